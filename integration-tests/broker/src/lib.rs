//! Runs Apache Kafka on loopback: downloads the jars, configures brokers and ports, and stops the processes on drop.
//!
//! The crate has no Kafka client and no native dependencies, so it builds in seconds. It compiles on Windows, but
//! its servers need a Unix shell.
mod config;
mod connect;
mod containers;
mod detached;
#[cfg(feature = "containers")]
mod docker;
mod error;
mod jars;
mod jvm;
mod node;
mod ports;
#[cfg(unix)]
mod postgres;
mod process;
mod properties;
mod queues;
mod rabbitmq;
mod realm;
mod redis;
mod registry;
mod server;
mod version;
mod zookeeper;

pub use config::{Listener, ServerConfig};
pub use connect::ConnectWorker;
pub use containers::{Containers, start_containers};
pub use detached::{DetachedCluster, start_detached, stop_detached};
pub use error::{Context, HarnessError, Result};
pub use jars::{cache_dir, kafka_libs, kafka_libs_of, kafka_streams_libs, spring_kafka_libs};
pub use jvm::JvmCluster;
pub use ports::free_ports;
#[cfg(unix)]
pub use postgres::PostgresServer;
pub use process::{Signal, send_signal};
pub use properties::common as common_properties;
pub use queues::{PULSAR_TOKEN, QueueClient, QueueMessage, QueueServer, QueueSystem};
pub use rabbitmq::RabbitServer;
pub use realm::Realm;
pub use redis::RedisServer;
pub use registry::RegistryServer;
pub use version::{KAFKA_VERSION, Version};
