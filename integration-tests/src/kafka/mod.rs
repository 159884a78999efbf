//! A real Kafka cluster for tests, with or without a container runtime.
//!
//! [`KafkaServer::start`] uses the first of these that is available:
//! 1. `MILLSTREAM_TEST_BOOTSTRAP`: a running cluster, in which tests may freely create and delete data;
//! 2. containers (cargo feature `containers`); a container that does not start is an error;
//! 3. JVM brokers on loopback, from the jars of Maven Central.
//!
//! With `MILLSTREAM_TEST_SECURED=1`, brokers that the harness starts have an authorizer and a second listener with TLS
//! and password authentication, which [`KafkaServer::access`] uses.
//!
//! [`Observer`] creates topics, produces and consumes through the `rdkafka` crate. Tests use it so that the work of
//! Millstream's own clients is always verified by an independent client.
mod access;
mod observer;
mod read;
mod security;
mod server;

pub use access::Access;
pub use millstream_test_broker::{
    HarnessError, KAFKA_VERSION, Realm, Result, ServerConfig, Signal, Version, cache_dir, free_ports, kafka_libs,
    send_signal,
};
pub use observer::{NewRecord, Observer, producer_config};
pub use read::{ObservedRecord, View};
pub use security::{CertKind, Security};
pub use server::KafkaServer;
