//! Sources and sinks for Millstream. Each system has a cargo feature.
#![forbid(unsafe_code)]

#[cfg(feature = "endpoint")]
#[allow(dead_code, reason = "no single adapter uses all of it")]
mod endpoint;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod json;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "redis")]
mod socket;
#[cfg(any(feature = "postgres", feature = "redis"))]
mod task;
#[cfg(feature = "endpoint")]
mod tls;

#[cfg(all(doctest, feature = "postgres", feature = "rabbitmq", feature = "redis"))]
#[doc = include_str!("../../docs/connectors.md")]
mod manual {}

#[cfg(feature = "postgres")]
pub use self::postgres::Postgres;
#[cfg(feature = "rabbitmq")]
pub use self::rabbitmq::{RabbitMq, RabbitMqExchange, RabbitMqQueue};
#[cfg(feature = "redis")]
pub use self::redis::{Redis, RedisStream};
