//! Kafka Streams for Rust: typed, stateful stream processing with exactly-once semantics.
//!
//! Build an immutable topology with a [`StreamsBuilder`](prelude::StreamsBuilder) and run it in an ordinary binary. To
//! scale out, start more instances: Kafka distributes the partitions among them.
//!
//! ```
//! use millstream::prelude::*;
//!
//! let builder = StreamsBuilder::exact();
//! builder
//!     .stream::<Option<String>, String>("lines")
//!     .flat_map_values(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
//!     .group_by(|_, word| word.clone())
//!     .count()
//!     .updates()
//!     .to("counts");
//! let topology = builder.build()?;
//!
//! // The test driver needs no broker. `KafkaStreams` runs the same topology on Kafka.
//! let driver = TopologyTestDriver::new(&topology)?;
//! driver.pipe("lines", None::<String>, "to be or not to be".to_owned())?;
//! assert_eq!(driver.read::<String, i64>("counts")?.pop(), Some(("be".to_owned(), 2)));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`StreamsBuilder::exact`](prelude::StreamsBuilder::exact) implies exactly-once and event-time order, and `build`
//! rejects what can give a wrong result, with your line and the fix. Use it for a new application.
//! [`StreamsBuilder::like_kafka_streams`](prelude::StreamsBuilder::like_kafka_streams) has the names,
//! formats and results of Kafka Streams, for ports and migrations.
//!
//! # Where to start
//!
//! Most applications need only the types below, and [`prelude`] imports them. You can also search this documentation
//! by Kafka Streams names.
//!
//! ## Build a topology
//!
//! - [`StreamsBuilder`](prelude::StreamsBuilder) reads topics as streams and tables, and builds a
//!   [`Topology`](prelude::Topology).
//! - [`KStream`](prelude::KStream) is a stream of events. Filter, map, join and group it, or write it to a topic.
//! - [`KTable`](prelude::KTable) has the latest value of each key, and [`GlobalKTable`](prelude::GlobalKTable) is a
//!   table that every instance holds in full.
//! - [`Consumed`](prelude::Consumed) and [`Produced`](prelude::Produced) configure a source and a sink.
//! - A [`Serde`](prelude::Serde) converts keys and values to bytes. [`json_serde!`] gives a type a default one.
//!
//! ## Aggregate and join over time
//!
//! - [`KGroupedStream`](prelude::KGroupedStream) counts, reduces and aggregates by key.
//! - [`TimeWindows`](prelude::TimeWindows) and [`SessionWindows`](prelude::SessionWindows) divide an aggregation into
//!   windows, and [`JoinWindows`](prelude::JoinWindows) bounds a join of two streams.
//! - [`Materialized`](prelude::Materialized) names and configures the store of a table.
//!
//! ## Write your own operator
//!
//! - [`process_keyed`](prelude::KStream::process_keyed) calls a closure with the state and the timers of each key.
//! - A [`Processor`](prelude::Processor) can also change keys and use several stores, each defined by a
//!   [`Store`](prelude::Store).
//!
//! ## Run and query an application
//!
//! - [`KafkaStreams`] runs a topology, with the settings of a [`StreamsConfig`]. It fails with an [`Error`].
//! - [`StreamsHandle`] gives other tasks and threads access to its state, [`metrics`] and interactive [`queries`].
//!
//! ## Test without Kafka
//!
//! - [`TopologyTestDriver`](testing::TopologyTestDriver) runs a topology record by record.
//! - [`MemoryCluster`](cluster::memory::MemoryCluster) is an in-process cluster for a whole application.
//! - [`Replay`](replay::Replay) runs a topology on recorded input, such as files.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]

mod application_scope;
pub mod client;
mod clock;
pub mod cluster;
pub mod config;
pub mod connect;
pub mod dsl;
mod handle;
mod hosting;
#[cfg(feature = "http")]
pub mod http;
/// For the other crates of Millstream. It is no API, and changes with any release.
#[doc(hidden)]
pub mod internal;
#[cfg(doctest)]
mod manual;
pub mod metrics;
pub mod queries;
pub mod replay;
mod runtime;
pub mod state;
mod streams;
pub mod testing;
pub mod versions;

pub use cluster::kafka::Client;
pub use config::{GroupProtocol, ProcessingGuarantee, StreamsConfig, TopologyChanges};
pub use error::{Error, ErrorKind, Result};
pub use handle::StreamsHandle;
pub use metrics::{MetricsHandle, MetricsSnapshot};
use millstream_cluster::internal::{failpoint, log_throttle};
#[doc(inline)]
pub use millstream_core::error;
use millstream_core::internal::{assignor, commit, membership, mutants, restore, task};
pub use millstream_dsl::json_serde;
pub use runtime::{DeploymentPlan, Stall, State};
pub use streams::{CloseOptions, KafkaStreams, KafkaStreamsBuilder, UncaughtAction};
#[doc(inline)]
pub use task::partition_of;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Common imports: the DSL and the runtime.
pub mod prelude {
    pub use crate::{
        CloseOptions, GroupProtocol, KafkaStreams, KafkaStreamsBuilder, MetricsHandle, MetricsSnapshot,
        ProcessingGuarantee, State, StreamsConfig, StreamsHandle, UncaughtAction,
        client::ClusterExt,
        cluster::{StartOffset, kafka::KafkaCluster, memory::MemoryCluster},
        dsl::prelude::*,
    };
}
