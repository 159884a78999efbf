//! Wraps a client of a cluster, so that a test implements only the methods that it changes.
//!
//! Implement one of the `...Wrapper` traits, whose methods forward to `inner` by default, and put the value into
//! [`Forwarding`]. The methods that the client traits derive from others see the changed ones.
#![allow(dead_code, unreachable_pub, reason = "each test program wraps only some clients")]
use std::time::Duration;

use millstream::{
    cluster::{
        Admin, GroupAdmin, GroupDescription, GroupKind, GroupMembers, Isolation, OffsetToCommit, Result, StartOffset,
        TopicId, TopicInfo, TopicPartition,
    },
    internal::cluster::{
        Consumer, Fetched, GroupIdentity, Producer, ProducerRecord, RecordSize, RefusedRecord, Sent, Step, TopicHandle,
    },
};

/// Turns a wrapper into a client.
pub struct Forwarding<W>(pub W);

macro_rules! wrapper {
    (
        $wrapper:ident for $client:ident;
        $(&self { $(fn $getter:ident($($key:ident: $key_type:ty),*) -> $value:ty;)* })?
        &mut self { $(fn $method:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)* }
    ) => {
        pub trait $wrapper: Send {
            fn inner(&self) -> &dyn $client;
            fn inner_mut(&mut self) -> &mut dyn $client;
            $($(fn $getter(&self, $($key: $key_type),*) -> $value {
                self.inner().$getter($($key),*)
            })*)?
            $(fn $method(&mut self, $($argument: $type),*) $(-> $result)? {
                self.inner_mut().$method($($argument),*)
            })*
        }

        impl<W: $wrapper> $client for Forwarding<W> {
            $($(fn $getter(&self, $($key: $key_type),*) -> $value {
                self.0.$getter($($key),*)
            })*)?
            $(fn $method(&mut self, $($argument: $type),*) $(-> $result)? {
                self.0.$method($($argument),*)
            })*
        }
    };
}

wrapper! {
    ConsumerWrapper for Consumer;
    &self {
        fn end(partition: &TopicPartition) -> Option<i64>;
        fn topic_id(partition: &TopicPartition) -> Option<TopicId>;
        fn truncated_at(partition: &TopicPartition) -> Option<i64>;
        fn leader_epoch(partition: &TopicPartition, position: i64) -> Option<i32>;
    }
    &mut self {
        fn assign(partition: &TopicPartition, start: StartOffset) -> Result<()>;
        fn unassign(partition: &TopicPartition);
        fn seek(partition: &TopicPartition, offset: i64) -> Result<()>;
        fn fetch(partition: &TopicPartition, max_records: usize) -> Result<Fetched>;
        fn serve() -> Result<()>;
        fn bounds(partition: &TopicPartition) -> Result<Option<(i64, i64)>>;
        fn validate(partition: &TopicPartition, leader_epoch: i32);
    }
}

wrapper! {
    ProducerWrapper for Producer;
    &self {
        fn is_settled() -> bool;
    }
    &mut self {
        fn topic(name: &str) -> Result<TopicHandle>;
        fn partition_count(topic: TopicHandle) -> Result<i32>;
        fn partition_count_now(topic: TopicHandle) -> Result<i32>;
        fn send(record: &ProducerRecord<'_>) -> Result<Sent>;
        fn measure(record: &ProducerRecord<'_>, above: usize) -> Result<Option<RecordSize>>;
        fn accept_copies(topic: &str, max_bytes: usize);
        fn take_refused() -> Vec<RefusedRecord>;
        fn serve() -> Result<()>;
        fn poll_init_transactions() -> Result<Step<()>>;
        fn begin_transaction() -> Result<()>;
        fn poll_flush() -> Result<Step<()>>;
        fn poll_commit(offsets: &[OffsetToCommit], group: &GroupIdentity) -> Result<Step<()>>;
        fn poll_abort() -> Result<Step<()>>;
        fn take_acknowledged(f: &mut dyn FnMut(TopicHandle, i32, i64));
    }
}

wrapper! {
    AdminWrapper for Admin;
    &mut self {
        fn cluster_id(timeout: Duration) -> Result<Option<String>>;
        fn topic_ids(topics: &[String], timeout: Duration) -> Result<Vec<Option<TopicId>>>;
        fn topic_setting(topics: &[String], name: &str, timeout: Duration) -> Result<Vec<Option<String>>>;
        fn partition_counts(topics: &[String], timeout: Duration) -> Result<Vec<(String, i32)>>;
        fn topics(timeout: Duration) -> Result<Vec<String>>;
        fn create_topics(topics: &[TopicInfo], timeout: Duration) -> Result<()>;
        fn delete_topics(topics: &[String], timeout: Duration) -> Result<()>;
        fn offsets(partitions: &[TopicPartition], isolation: Isolation, timeout: Duration) -> Result<Vec<(i64, i64)>>;
        fn offsets_since(partitions: &[TopicPartition], since_ms: i64, timeout: Duration) -> Result<Vec<Option<i64>>>;
        fn delete_records(below: &[(TopicPartition, i64)], timeout: Duration) -> Result<()>;
        fn set_topic_configs(topic: &str, configs: &[(String, String)], timeout: Duration) -> Result<()>;
        fn unwritable_topics(topics: &[String], timeout: Duration) -> Result<Vec<String>>;
    }
}

wrapper! {
    GroupAdminWrapper for GroupAdmin;
    &mut self {
        fn describe(group: &str, timeout: Duration) -> Result<Option<GroupDescription>>;
        fn members(group: &str, timeout: Duration) -> Result<Option<GroupMembers>>;
        fn protocol(group: &str, timeout: Duration) -> Result<Option<GroupKind>>;
        fn groups(timeout: Duration) -> Result<Vec<String>>;
        fn committed(group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>>;
        fn last_committed(group: &str, timeout: Duration) -> Result<Vec<OffsetToCommit>>;
        fn has_open_transaction(transactional_id: &str, timeout: Duration) -> Result<bool>;
        fn commit(group: &str, offsets: &[OffsetToCommit], timeout: Duration) -> Result<()>;
        fn set_configs(group: &str, configs: &[(String, String)], timeout: Duration) -> Result<()>;
        fn delete(group: &str, timeout: Duration) -> Result<()>;
    }
}
