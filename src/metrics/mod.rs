//! The metrics of an instance, assembled on demand.
//!
//! Threads publish metrics after each commit and every 100 ms, never per record. [`MetricsHandle::report`] combines
//! them, and [`MetricsReport::openmetrics`] formats them for Prometheus.

pub(crate) mod activity;
#[cfg(any(feature = "metrics", feature = "opentelemetry"))]
mod adapters;
mod assemble;
pub(crate) mod counters;
mod families;
mod histogram;
#[cfg(feature = "http")]
mod history;
mod memory;
mod openmetrics;
pub(crate) mod registry;
mod report;
pub(crate) mod stores;
pub(crate) mod summary;
pub(crate) mod thread;
pub(crate) mod waits;

pub use crate::cluster::UnreadablePartition;
pub use crate::dsl::engine::{CallMetrics, DropReason, DroppedRecords};
#[doc(inline)]
pub use crate::task::order::BlockedTask;
pub use counters::{MetricsHandle, MetricsSnapshot};
pub use families::{Labels, MetricFamily, MetricKind, MetricSample, MetricValue};
pub use histogram::Histogram;
pub use memory::MemoryReport;
pub use report::{ConnectorReport, MetricsReport, PartitionReport, StoreReport, TaskReport, ThreadReport};
