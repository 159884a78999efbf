//! Tests of individual librdkafka and native client calls against a Kafka broker.
mod applications;
mod faults;
mod groups;
mod records;
mod support;
mod tls;
mod topics;
mod transactions;
