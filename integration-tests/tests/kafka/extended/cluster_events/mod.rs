//! Exactly-once counts on real clusters of two brokers, through upgrades, restarts and failures, with both clients.
//!
//! Scenarios share a cluster. `SCENARIOS=part-of-a-name,another` selects some of those of `kraft`.

mod consumers;
mod counting;
mod kraft;
mod restoring;
mod zookeeper;
