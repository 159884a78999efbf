//! Runs the sources and sinks of an application. Each has a thread that steps its splits or partitions.
//!
//! The protocols are polled state machines. Only [`adapter`] is asynchronous, and runs on the application's executor.

mod adapter;
mod caught_up;
mod ids;
mod lag;
mod messages;
mod outbox;
mod position;
mod rejection;
mod retry;
mod runner;
mod setup;
mod sink;
mod sink_offset;
mod source;
mod transaction;

use std::sync::Arc;

pub(crate) use caught_up::CatchUp;
pub(crate) use runner::Runner;
pub(crate) use setup::{Declared, Setup};

use crate::{
    connect::{Sink, SourceOptions},
    dsl::engine::calls::Spawn,
};

/// The sources and sinks of an application, after their checks at start-up.
#[derive(Default)]
pub(crate) struct Connectors {
    pub(crate) sources: Vec<Arc<SourcePlan>>,
    pub(crate) sinks: Vec<Arc<SinkPlan>>,
}

/// What sources and sinks have in common.
pub(crate) struct Endpoint {
    pub(crate) name: String,
    pub(crate) topic: String,
    pub(crate) description: String,
    /// The sub-topology whose tasks it moves with.
    subtopology: u32,
    executor: Arc<dyn Spawn>,
}

pub(crate) struct SourcePlan {
    pub(crate) endpoint: Endpoint,
    options: SourceOptions,
    /// In the same order on every instance.
    pub(crate) splits: Vec<String>,
}

impl SourcePlan {
    /// Returns the key of a split in the positions topic. That of a history is a topic name, which has no slash.
    pub(crate) fn key(&self, split: &str) -> String {
        format!("{}/{split}", self.endpoint.name)
    }
}

pub(crate) struct SinkPlan {
    pub(crate) endpoint: Endpoint,
    adapter: Arc<dyn Sink>,
    /// The group that has its offsets.
    pub(crate) group: String,
}
