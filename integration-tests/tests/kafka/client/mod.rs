//! Tests individual calls of the native clients against a Kafka broker.
mod applications;
mod faults;
mod groups;
mod records;
mod support;
mod tls;
mod topics;
mod transactions;
