//! Test scenarios for Millstream on Kafka, with a cluster harness and an independent observer client.
pub mod app;
pub mod applications;
pub mod behaviour;
pub mod chaos;
pub mod fold;
pub mod history;
pub mod kafka;
pub mod proxy;
pub mod random;
pub mod simulation;
