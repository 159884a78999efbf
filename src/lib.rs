//! Kafka Streams for Rust: typed stream processing with state, exactly once.
//!
//! A topology is written with a [`StreamsBuilder`](prelude::StreamsBuilder), is immutable once built, and runs in an
//! ordinary binary. Start more copies of the binary to scale out: Kafka shares the partitions among them.
//!
//! ```
//! use millstream::prelude::*;
//!
//! let builder = StreamsBuilder::new();
//! builder
//!     .stream::<Option<String>, String>("lines")
//!     .flat_map_values(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
//!     .group_by(|_, word| word.clone())
//!     .count()
//!     .to_stream()
//!     .to("counts");
//! let topology = builder.build().unwrap();
//! assert_eq!(topology.subtopologies().len(), 2); // re-keyed records go through a repartition topic
//! ```
//!
//! [`KafkaStreams`] runs it on a real cluster, or on [`MemoryCluster`](cluster::memory::MemoryCluster) inside the
//! process; [`testing::TopologyTestDriver`] pipes single records through it. What the operators do is described in
//! [`dsl`], what a task remembers in [`state`], and what a cluster is to us in [`cluster`].
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]

mod application_scope;
mod assignor;
pub mod client;
mod clock;
pub mod cluster;
mod commit;
pub mod config;
pub mod error;
mod handle;
mod hosting;
#[cfg(feature = "http")]
pub mod http;
#[cfg(doctest)]
mod manual;
pub mod membership;
pub mod metrics;
mod mutants;
pub mod queries;
#[cfg(test)]
#[path = "../fuzz/replay.rs"]
mod replay;
mod restore;
mod runtime;
mod streams;
mod task;
pub mod testing;

#[doc(hidden)]
pub use application_scope::current_application_id;
/// For other crates of this project that speak TLS.
#[doc(hidden)]
pub use cluster::connection::crypto_provider;
pub use cluster::kafka::Client;
pub use config::{GroupProtocol, ProcessingGuarantee, StreamsConfig, TopologyChanges};
pub use error::{Error, ErrorKind, Result};
pub use handle::StreamsHandle;
pub use metrics::{MetricsHandle, MetricsSnapshot};
use millstream_cluster::{failpoint, repeated};
pub use millstream_dsl as dsl;
pub use millstream_state as state;
pub use runtime::{Standstill, State};
pub use streams::{CloseOptions, KafkaStreams, KafkaStreamsBuilder, UncaughtAction};
pub use task::partition_of;

/// What most applications need: the DSL and what runs it.
pub mod prelude {
    pub use crate::{
        CloseOptions, GroupProtocol, KafkaStreams, KafkaStreamsBuilder, MetricsHandle, MetricsSnapshot,
        ProcessingGuarantee, State, StreamsConfig, StreamsHandle, UncaughtAction,
        client::ClusterExt,
        cluster::{kafka::KafkaCluster, memory::MemoryCluster},
        dsl::prelude::*,
    };
}
