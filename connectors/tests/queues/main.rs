//! ActiveMQ, SQS and Pulsar against their servers, with each system's Java client on the other side.
#![cfg(any(feature = "activemq", feature = "pulsar", feature = "sqs"))]
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failed step fails the test")]

#[macro_use]
#[path = "../harness/mod.rs"]
mod harness;
#[path = "../support/mod.rs"]
mod support;

#[cfg(feature = "activemq")]
mod activemq;
mod application;
#[cfg(feature = "pulsar")]
mod pulsar;
#[cfg(feature = "pulsar")]
mod pulsar_topics;
#[cfg(feature = "sqs")]
mod sqs;
#[cfg(feature = "sqs")]
mod sqs_protocol;
mod system;
