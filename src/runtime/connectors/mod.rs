//! Runs the sources and sinks of an application. Each source and each sink has its own thread. A source consists of
//! *splits*, which are read independently. An *adapter* is the code that talks to the external system.
//!
//! The protocols are polled state machines. Only [`adapter`] and [`writers`] are asynchronous, and run on the application's executor.
//!
//! - `setup` checks adapters and topics at start-up. `runner` starts and stops splits and partitions with their tasks.
//! - `source` and `transaction` claim a split, then read, commit and acknowledge. A fenced source waits for a new
//!   heartbeat before it claims its split again.
//! - `position` and `ids` define the records of the positions topic.
//! - `event_time` follows the committed watermarks on every instance.
//! - `outbox` sends records, and turns invalid or rejected ones into dead letters.
//! - `sink` publishes a partition. `sink_offset` chooses between the offset of the group and that of the target, and
//!   `sink_flow` continues after a partial write.
//! - `caught_up` checks whether the sources and sinks of all instances have caught up.

mod adapter;
mod caught_up;
mod event_time;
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
mod sink_flow;
pub(super) mod sink_offset;
mod source;
mod transaction;
mod writers;

pub(crate) use caught_up::CatchUp;
pub(crate) use runner::ConnectorRunner;
pub(crate) use setup::{ConnectorSetup, DeclaredConnectors};
pub(in crate::runtime) use sink_offset::lacks_stored_offset;
