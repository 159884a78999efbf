//! The clusters that an application can run on: [`kafka::KafkaCluster`] for real brokers, and
//! [`memory::MemoryCluster`] for tests.
//!
//! Both implement [`Cluster`], whose [`Admin`] client manages topics. To write and read records, use
//! [`ClusterExt`](crate::client::ClusterExt).
pub use millstream_cluster::*;
pub(crate) use millstream_kafka::internal::{self as connection, open_connections};
#[doc(inline)]
pub use millstream_memory as memory;

/// The client for real brokers.
pub mod kafka {
    pub use millstream_kafka::{Client, KafkaCluster};
}

/// The client for groups, offsets and topics, without a consumer or producer.
#[doc(hidden)]
pub mod wire {
    pub use millstream_kafka::{WireClient, WireConfig};
}
