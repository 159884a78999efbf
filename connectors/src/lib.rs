//! Sources and sinks for Millstream. Each system has a cargo feature.
//!
//! # URLs and TLS
//!
//! Percent-encode special characters. Logs and errors show a URL without its credentials and parameters. An unknown
//! parameter, a wrong password or an untrusted certificate fails start-up.
//!
//! TLS always verifies the server's certificate and name, by default against the system's certificates. A self-signed
//! one needs `basicConstraints=CA:FALSE`. These parameters name PEM files, which each new connection reads again:
//!
//! | Parameter | Also spelled | File |
//! |---|---|---|
//! | `ca_file` | `sslrootcert`, `cacertfile` | The certificates to trust instead |
//! | `cert_file` | `sslcert`, `certfile` | The client's certificate chain |
//! | `key_file` | `sslkey`, `keyfile` | Its private key, without a password |
#![forbid(unsafe_code)]

#[cfg(feature = "activemq")]
mod activemq;
#[cfg(any(feature = "activemq", feature = "pulsar", feature = "sqs"))]
mod batch_builder;
#[cfg(any(feature = "pulsar", feature = "sqs"))]
mod client_log;
#[cfg(feature = "endpoint")]
#[allow(dead_code, reason = "no single adapter uses all of it")]
mod endpoint;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod json;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "pulsar")]
mod pulsar;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(feature = "redis")]
mod redis;
#[cfg(any(feature = "activemq", feature = "pulsar", feature = "rabbitmq", feature = "redis"))]
mod socket;
#[cfg(feature = "sqs")]
mod sqs;
#[cfg(feature = "redis")]
mod task;
#[cfg(feature = "endpoint")]
mod tls;

#[cfg(all(doctest, feature = "postgres", feature = "rabbitmq", feature = "redis"))]
#[cfg(all(feature = "activemq", feature = "pulsar", feature = "sqs"))]
#[doc = include_str!("../../docs/connectors.md")]
mod manual {}

#[cfg(feature = "activemq")]
pub use self::activemq::ActiveMq;
#[cfg(feature = "postgres")]
pub use self::postgres::Postgres;
#[cfg(feature = "pulsar")]
pub use self::pulsar::{Pulsar, PulsarSubscription};
#[cfg(feature = "rabbitmq")]
pub use self::rabbitmq::{RabbitMq, RabbitMqExchange, RabbitMqQueue};
#[cfg(feature = "redis")]
pub use self::redis::{Redis, RedisStream};
#[cfg(feature = "sqs")]
pub use self::sqs::Sqs;

// Only the tests use it; see `Cargo.toml`.
#[cfg(feature = "_rabbitmq-tests")]
use amqprs as _;
