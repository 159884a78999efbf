//! The traits through which Millstream uses a Kafka cluster, and their implementations.
pub use millstream_cluster::*;
pub(crate) use millstream_kafka::internal::{self as connection, open_connections};
#[doc(inline)]
pub use millstream_memory as memory;

/// The client for real brokers.
pub mod kafka {
    pub use millstream_kafka::{Client, KafkaCluster};
}

/// The former module path of [`kafka::KafkaCluster`].
pub mod rdkafka {
    #[doc(no_inline)]
    pub use super::kafka::KafkaCluster;
}

/// The client for groups, offsets and topics, without a consumer or producer.
pub mod wire {
    pub use millstream_kafka::{WireClient, WireConfig};
}
