//! Restores the state of a task from its changelogs.
//!
//! Restoration reads from the store's checkpoint to the changelog's high watermark at the time the task was opened. The
//! last stable offset is not enough under exactly-once: a transaction may have committed the task's input offsets
//! before its commit marker reaches the changelog. A `read_committed` consumer cannot read past an open transaction.
//! When it reaches the high watermark, all earlier transactions have therefore ended.
//!
//! This module uses no clock or thread. [`RestoringTask::step`] applies what the consumer has fetched.

mod age;
pub mod keys;
mod mover;
mod placement;
mod plan;
mod replay;
mod task;
#[cfg(test)]
mod tests;

pub use age::{DELETIONS_KEPT_MS, is_too_old};
pub use mover::{MoveStep, Mover, MovingStore};
pub use placement::{Finding, PlacementScan};
pub use plan::{ChangelogBounds, Lost, StorePlan};
pub use replay::Replay;
pub use task::{Changelog, Progress, Purpose, RestoringTask, StoreStanding};
