//! The clusters that an application can run on: [`kafka::KafkaCluster`] for real brokers, and
//! [`memory::MemoryCluster`] for tests.
//!
//! Both implement [`Cluster`], whose [`Admin`] client manages topics. To write and read records, use
//! [`ClusterExt`](crate::client::ClusterExt).
pub(crate) use millstream_cluster::internal;
pub use millstream_cluster::{
    Admin, Cluster, ClusterError, ErrorClass, GroupAdmin, GroupDescription, GroupKind, GroupMember, GroupMembers,
    Headers, Isolation, OffsetToCommit, QueryEndpoint, Replication, Result, StartOffset, TaskId, TopicId, TopicInfo,
    TopicPartition, UnreadablePartition,
};
pub(crate) use millstream_kafka::internal::{self as connection, open_connections};

/// The client for real brokers.
pub mod kafka {
    pub use millstream_kafka::{Client, KafkaCluster};
}

/// An in-process Kafka cluster for examples and tests, with transactions, compaction and both kinds of group.
///
/// It has no authorization, quotas or consumer groups (KIP-848), and its streams groups have no static members or warm-up tasks.
pub mod memory {
    pub use millstream_memory::{Clock, ManualClock, MemoryCluster, MemoryClusterConfig, RequestKind, SystemClock};
}
