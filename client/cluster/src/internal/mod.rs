//! The clients that follow the Kafka protocol, and what their implementations share.
pub mod classic;
pub mod codes;
mod consumer;
pub mod derivation;
pub mod failpoint;
mod group;
pub mod layout;
pub mod log_throttle;
mod producer;
mod record_size;
mod rejected;
mod throttling;
mod topic_rules;
mod waker;

pub use self::{
    classic::ClassicMember,
    consumer::{Consumer, ConsumerConfig, Fetched, Fetching, RecordBatch},
    group::{
        CopartitionGroup, GroupClient, GroupIdentity, GroupRequest, GroupResponse, HeartbeatRequest, HeartbeatResponse,
        MemberDescription, RequestId, SubtopologyDescription, TaskLists, TopologyDescription,
    },
    producer::{Producer, ProducerConfig, ProducerRecord, Sent, Step, TopicHandle},
    record_size::RecordSize,
    rejected::{RecordPrint, RefusedRecord},
    throttling::{Stopwatch, Throttling},
    topic_rules::TopicRules,
    waker::{NoopWaker, Waker},
};
pub use crate::read_failures::{REPORT_INTERVAL, ReadFailures};
