//! Converts between the group requests of the client traits and the messages of `kafka-protocol`.
pub(crate) mod classic;
pub(crate) mod coordinator;
#[cfg(test)]
mod decoders;
pub(crate) mod describe;
pub(crate) mod heartbeat;
pub(crate) mod offsets;
pub(crate) mod primitives;
#[cfg(test)]
mod vectors;

use kafka_protocol::protocol::StrBytes;

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
