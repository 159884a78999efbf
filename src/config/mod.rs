//! What a user may set, with defaults: [`StreamsConfig`], and the table of rules it must obey.

mod cluster;
mod group;
mod outside;
mod properties;
mod registry;
mod reserved;
mod rules;
mod streams;

pub use group::GroupProtocol;
pub(crate) use group::GroupSettings;
pub use millstream_kafka::{SaslToken, SaslTokens};
pub use properties::Property;
pub use streams::{ProcessingGuarantee, StreamsConfig, TopologyChanges};
