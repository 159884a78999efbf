//! Exactly-once counts on real clusters of two brokers, through upgrades, restarts and failures, with both clients.
//!
//! The scenarios in `kraft` share a cluster. `SCENARIOS=part-of-a-name,another` selects some of them.

mod consumers;
mod counting;
mod kraft;
mod restoring;
mod zookeeper;
