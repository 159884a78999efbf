//! Our own client for records: polled by the thread that owns it, over sockets that `connection` opens.
//!
//! `channel` is one connection, `brokers` all of them together with what the cluster looks like; a consumer and a
//! producer each have their own.
mod alarm;
pub(in crate::cluster) mod batch;
pub(in crate::cluster) mod brokers;
pub(in crate::cluster) mod channel;
pub(in crate::cluster) mod consumer;
pub(in crate::cluster) mod control;
mod frames;
mod incoming;
mod links;
mod metadata;
mod outgoing;
pub(in crate::cluster) mod producer;
#[cfg(test)]
mod tests;
