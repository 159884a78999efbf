//! Runs the sources and sinks of an application. Each source and each sink has its own thread. A source consists of
//! *splits*, which are read independently. An *adapter* is the code that talks to the external system.
//!
//! The protocols are polled state machines. Only [`adapter`] and [`writers`] are asynchronous, and run on the application's executor.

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
