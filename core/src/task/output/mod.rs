//! The output of a task. Its collector partitions each record, and passes it to the producer of the thread.
//!
//! Under at-least-once, changelog records are *held* in memory until the output that they caused is acknowledged.

mod backfill;
mod changelog_writer;
mod collector;
mod counts;
mod held_changes;
mod inferred;
mod known_rules;
mod partitioner;
mod producer;
mod rejections;
mod retention;
mod sizes;
mod stamper;
mod withholding;
mod written;

use std::rc::Rc;

pub use changelog_writer::ChangelogWriter;
pub(super) use collector::TargetTopic;
pub use collector::TaskCollector;
pub use counts::KnownCounts;
pub use known_rules::{KnownRules, RulesLookup};
pub use partitioner::{Sticky, partition_of};
pub use producer::{Output, ProducerFactory};
pub use retention::tombstone_key as retention_tombstone_key;
pub(super) use stamper::SinkWriter;
pub use stamper::Stamper;
pub(super) use withholding::Withholding;
pub(super) use written::Written;

use crate::{error::Result, state::internal::StoreIndex};

/// The output that a task has not passed to the producer yet.
#[derive(Default)]
pub(super) struct TaskOutput {
    /// The collector, if it holds changelog records.
    holder: Option<Rc<TaskCollector>>,
}

impl TaskOutput {
    pub(super) fn new(collector: &Rc<TaskCollector>) -> Self {
        let holder = collector.holds_changes().then(|| collector.clone());
        Self { holder }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.holder.as_ref().map_or(0, |collector| collector.held_bytes())
    }

    /// Releases the records of each changelog for which `is_ready` accepts the stores that its changes affect.
    pub(super) fn release(&self, is_ready: impl Fn(Option<&[StoreIndex]>) -> bool) -> Result<()> {
        let Some(collector) = &self.holder else { return Ok(()) };
        Ok(collector.release_changes(is_ready)?)
    }
}
