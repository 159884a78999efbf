//! Restores the state of a task from its changelogs.
//!
//! Restoration reads from the store's checkpoint to the changelog's high watermark at the time the task was opened. The
//! last stable offset would not do under exactly-once: the transaction that committed the task's input offsets may not
//! have written its changelog marker yet. A `read_committed` consumer cannot pass an open transaction, so reaching the
//! high watermark proves that all of them have ended.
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
