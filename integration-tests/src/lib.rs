//! Test scenarios for Millstream on Kafka, with a cluster harness and an independent observer client.
pub mod app;
pub mod behaviour;
pub mod chaos;
pub mod kafka;
pub mod proxy;
