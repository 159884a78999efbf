//! The broker connections of a consumer or producer, polled by the thread that owns it.
//!
//! `channel` is one connection. `brokers` holds all connections of a client, together with its cluster metadata.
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
