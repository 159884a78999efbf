//! The Kafka clients against a real broker: what librdkafka and the wire client do there, call by call.
mod applications;
mod faults;
mod groups;
mod records;
mod support;
mod tls;
mod topics;
mod transactions;
