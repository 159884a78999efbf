//! Who answers queries for which partitions? Groups tell their members, where instances say how they are reached.
use crate::TopicPartition;

/// An instance that answers queries, with the partitions of source and repartition topics whose tasks it has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryEndpoint {
    /// Name or address, as `application_server` says.
    pub host: String,
    /// Port.
    pub port: u16,
    /// Partitions of tasks that run there.
    pub active: Vec<TopicPartition>,
    /// Partitions of tasks of whose state it keeps a copy.
    pub standby: Vec<TopicPartition>,
}
