//! The *versions* of a service: applications with the same input, of which one is live and the others follow a journal.
//!
//! Their roles are one record in Kafka ([`service`]), which changes only by compare-and-set ([`log`]). A [`command`] merely
//! requests a promotion. The candidate's [`coordinator`] takes it through its phases, and every instance's [`runner`] tells its tasks.
pub(crate) mod command;
mod coordinator;
mod handover;
pub(in crate::runtime) mod log;
mod progress;
pub(crate) mod runner;
pub(crate) mod service;
mod wait;
