//! Kafka Streams for Rust: typed, stateful stream processing with exactly-once semantics.
//!
//! Build an immutable topology with a [`StreamsBuilder`](prelude::StreamsBuilder) and run it in an ordinary binary. To
//! scale out, start more instances: Kafka distributes the partitions among them.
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
//! [`KafkaStreams`] runs a topology on a real cluster or on the in-process
//! [`MemoryCluster`](cluster::memory::MemoryCluster), and [`testing::TopologyTestDriver`] tests it record by record.
//! See [`dsl`] for operators, [`state`] for state stores and [`cluster`] for Kafka clients.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]

mod application_scope;
pub mod client;
mod clock;
pub mod cluster;
pub mod config;
mod handle;
mod hosting;
#[cfg(feature = "http")]
pub mod http;
#[cfg(doctest)]
mod manual;
pub mod metrics;
pub mod queries;
mod runtime;
mod streams;
pub mod testing;

#[doc(hidden)]
pub use application_scope::current_application_id;
/// For other crates of this project that use TLS.
#[doc(hidden)]
pub use cluster::connection::crypto_provider;
pub use cluster::kafka::Client;
pub use config::{GroupProtocol, ProcessingGuarantee, StreamsConfig, TopologyChanges};
pub use error::{Error, ErrorKind, Result};
pub use handle::StreamsHandle;
pub use metrics::{MetricsHandle, MetricsSnapshot};
use millstream_cluster::{failpoint, log_throttle};
use millstream_core::{assignor, commit, mutants, restore, task};
#[doc(inline)]
pub use millstream_core::{error, membership};
pub use millstream_dsl as dsl;
pub use millstream_dsl::json_serde;
pub use millstream_state as state;
pub use runtime::{Stall, State};
pub use streams::{CloseOptions, KafkaStreams, KafkaStreamsBuilder, UncaughtAction};
pub use task::partition_of;

/// The former name of [`Stall`].
#[deprecated(note = "renamed to `Stall`")]
pub type Standstill = Stall;

/// Common imports: the DSL and the runtime.
pub mod prelude {
    pub use crate::{
        CloseOptions, GroupProtocol, KafkaStreams, KafkaStreamsBuilder, MetricsHandle, MetricsSnapshot,
        ProcessingGuarantee, State, StreamsConfig, StreamsHandle, UncaughtAction,
        client::ClusterExt,
        cluster::{kafka::KafkaCluster, memory::MemoryCluster},
        dsl::prelude::*,
    };
}
