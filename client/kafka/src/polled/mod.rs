//! The broker connections of a consumer or producer, polled by the thread that owns it.
//!
//! `channel` is one connection, `brokers` all of them together with what the cluster looks like; a consumer and a
//! producer each have their own.
pub(crate) mod brokers;
pub(crate) mod channel;
pub(crate) mod control;
mod frames;
mod incoming;
mod links;
pub(crate) mod outgoing;
#[cfg(test)]
mod tests;
pub(crate) mod timer;
