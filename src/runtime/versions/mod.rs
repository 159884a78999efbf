//! The *versions* of a service: applications with the same input, of which one is live and the others follow a journal.
//!
//! Their roles are one record in Kafka ([`service`]), which changes only by compare-and-set ([`log`]). A [`command`] merely
//! requests a promotion. The candidate's [`coordinator`] takes it through its phases, and every instance's [`runner`] tells its tasks.
//! The [`plan`] says what the promotion must write, and what it cannot make exact. The [`handover`] carries it out.
mod calls;
pub(crate) mod command;
mod comparison;
mod coordinator;
mod event_times;
mod expiry;
mod handover;
pub(in crate::runtime) mod log;
pub(crate) mod plan;
mod progress;
mod records;
mod replies;
pub(crate) mod runner;
mod scratch;
pub(crate) mod service;
mod sorted_sources;
mod tables;
mod timers;
mod wait;
