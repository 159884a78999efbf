//! Application settings: [`StreamsConfig`], its defaults and its validation.

mod cluster;
mod group;
mod load;
mod memory;
mod properties;
mod registry;
pub(crate) mod replicas;
mod reserved;
mod rules;
mod streams;

pub use group::GroupProtocol;
pub(crate) use group::{GroupSettings, KAFKA_SESSION_TIMEOUT};
pub use millstream_kafka::{SaslToken, SaslTokens};
pub use properties::Property;
#[cfg(not(feature = "rocksdb"))]
pub(crate) use streams::default_state_dir;
pub use streams::{ProcessingGuarantee, StreamsConfig, TopologyChanges};
