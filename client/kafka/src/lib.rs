//! Millstream's Kafka client: implements the traits of `millstream-cluster` for real brokers.
#![deny(unsafe_code)]

mod admin;
mod batch;
mod cluster;
mod connection;
mod consumer;
mod group;
mod leader_epochs;
mod polled;
mod pool;
mod producer;
mod protocol;
#[cfg(feature = "rdkafka")]
mod rdkafka;
#[cfg(test)]
#[path = "../../../tests/corpus/replay.rs"]
mod replay;
#[cfg(test)]
mod tests;
mod wire;

pub use cluster::{Client, KafkaCluster};
pub use connection::token::{SaslToken, SaslTokens};

/// For the other crates of Millstream. It is no API, and changes with any release.
#[doc(hidden)]
pub mod internal {
    #[cfg(feature = "msk-iam")]
    pub use crate::connection::aws_context;
    pub use crate::connection::{
        Verdict, closest_of, crypto_provider, is_security, judge, open_connections, same,
        table::{ClientProperty, Effect, PROPERTIES, names},
    };
    pub use crate::wire::{WireClient, WireConfig};
}
