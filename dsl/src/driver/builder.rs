//! Settings of a driver before it starts.
use std::{sync::Arc, time::Duration};

use millstream_state::StateEngine;

use super::{
    TopologyTestDriver,
    core::{Core, Settings},
    error::Result,
};
use crate::{engine::Handlers, topology::Topology, window::whole_millis};

/// Builds a [`TopologyTestDriver`]; every setting has a default.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// builder.table_with::<String, i64>("in", Materialized::named("rows")).to_stream().to("out");
/// let topology = builder.build()?;
/// let driver = TopologyTestDriver::builder(&topology)
///     .application_id("shop")
///     .cache_bytes(1 << 20)
///     .initial_wall_clock_ms(1_000)
///     .max_task_idle(millis(100))
///     .emit_interval(seconds(1))
///     .handlers(Handlers::default())
///     .build()?;
/// driver.input("in", StringSerde, I64Serde)?.pipe("a", 1)?;
/// assert_eq!(driver.output("out", StringSerde, OptionSerde::new(I64Serde))?.read_values()?, [Some(1)]);
/// let changelog = driver.produced_to("shop-rows-changelog");
/// assert_eq!(changelog[0].timestamp, Some(1_000), "the wall clock");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub struct DriverBuilder<'t> {
    topology: &'t Topology,
    settings: Settings,
}
millstream_record::opaque_debug!(DriverBuilder<'t>);

impl<'t> DriverBuilder<'t> {
    pub(super) fn new(topology: &'t Topology) -> Self {
        let settings = Settings {
            application_id: "app".to_owned(),
            cache_bytes: 0,
            wall_clock_ms: 0,
            max_task_idle_ms: 0,
            emit_interval_ms: 0,
            manual_calls: false,
            handlers: Arc::default(),
            state: StateEngine::in_memory(),
        };
        Self { topology, settings }
    }

    /// Sets the application ID, which prefixes internal topic names. Default: `app`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table_with::<String, i64>("in", Materialized::named("rows"));
    /// let topology = builder.build()?;
    /// let driver = TopologyTestDriver::builder(&topology).application_id("shop").build()?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// assert_eq!(driver.produced()[0].topic.as_ref(), "shop-rows-changelog");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "application.id")]
    pub fn application_id(mut self, id: impl Into<String>) -> Self {
        self.settings.application_id = id.into();
        self
    }

    /// Sets the record cache size in bytes. Default: 0, which forwards every update immediately. The driver commits
    /// after each record, so a cache only merges updates caused by the same record.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let tens = |n: &i64| (0..*n).collect::<Vec<i64>>();
    /// let counts = builder.stream::<String, i64>("in").flat_map_values(tens).group_by_key().count();
    /// counts.to_stream().to("out");
    /// let topology = builder.build()?;
    /// let driver = TopologyTestDriver::builder(&topology).cache_bytes(1 << 20).build()?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 3)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [3], "without a cache: 1, 2, 3");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "statestore.cache.max.bytes")]
    pub fn cache_bytes(mut self, bytes: usize) -> Self {
        self.settings.cache_bytes = bytes;
        self
    }

    /// Sets the initial wall-clock time in milliseconds since the epoch. Records piped without a timestamp use the wall
    /// clock. Default: 0.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let topology = builder.build()?;
    /// let driver = TopologyTestDriver::builder(&topology).initial_wall_clock_ms(1_700_000_000_000).build()?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// assert_eq!(driver.stream_time_ms(), 1_700_000_000_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn initial_wall_clock_ms(mut self, now_ms: i64) -> Self {
        self.settings.wall_clock_ms = now_ms;
        self
    }

    /// Sets how long, in wall-clock time, the task waits for an empty topic. As in Kafka Streams, it waits for several
    /// empty topics in turn, in unspecified order. Default: zero (no wait).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::like_kafka_streams();
    /// builder.stream::<String, i64>("in").merge(&builder.stream("other")).to("out");
    /// let topology = builder.build()?;
    /// let driver = TopologyTestDriver::builder(&topology).max_task_idle(millis(100)).build()?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// let out = driver.output("out", StringSerde, I64Serde)?;
    /// assert!(out.is_empty(), "a record of the other topic may be older");
    /// driver.advance_wall_clock(millis(100))?;
    /// assert_eq!(out.read_values()?, [1]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "max.task.idle.ms")]
    pub fn max_task_idle(mut self, idle: Duration) -> Self {
        self.settings.max_task_idle_ms = whole_millis(idle);
        self
    }

    /// Sets the minimum wall-clock interval between emissions of closed windows and unmatched outer-join results.
    /// Default: zero, which emits them immediately. A running application emits after every batch. `EventTime` settings
    /// override the interval.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::like_kafka_streams();
    /// let windows = TimeWindows::of(seconds(10));
    /// let kept = Materialized::named("counts").retention(minutes(1));
    /// let per_window = builder.stream::<String, i64>("in").group_by_key().windowed_by(windows);
    /// let counts = per_window.emit(EmitStrategy::OnWindowClose);
    /// counts.count_with(kept).to_stream().map(|key, n| (key.key.clone(), *n)).to("out");
    /// let topology = builder.build()?;
    /// let driver = TopologyTestDriver::builder(&topology).emit_interval(seconds(1)).build()?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// let out = driver.output("out", StringSerde, I64Serde)?;
    /// for time in [0, 10_000, 20_000] {
    ///     input.at_ms(time).pipe("a", 1)?;
    /// }
    /// assert!(out.is_empty(), "two windows are closed, but the clock has not advanced");
    /// driver.advance_wall_clock(seconds(1))?;
    /// input.at_ms(20_001).pipe("a", 1)?;
    /// assert_eq!(out.len(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn emit_interval(mut self, interval: Duration) -> Self {
        self.settings.emit_interval_ms = whole_millis(interval);
        self
    }

    /// Sets the deserialization, processing and production error handlers. Default: the call returns the error.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let topology = builder.build()?;
    /// let handlers = Handlers { deserialization: std::sync::Arc::new(LogAndContinue), ..Handlers::default() };
    /// let driver = TopologyTestDriver::builder(&topology).handlers(handlers).build()?;
    /// let text = driver.input("in", StringSerde, StringSerde)?;
    /// text.pipe("a", "no number")?; // an error with the default handlers
    /// assert_eq!(driver.dropped_records(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn handlers(mut self, handlers: Handlers) -> Self {
        self.settings.handlers = Arc::new(handlers);
        self
    }

    /// Sets the storage engine for state stores. Default: in memory.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream_state::{MemoryDisk, StateEngine};
    /// let builder = StreamsBuilder::exact();
    /// builder.table_with::<String, i64>("in", Materialized::named("rows"));
    /// let topology = builder.build()?;
    /// let disk = MemoryDisk::new("instance-1"); // outlives the drivers: what does a restart find?
    /// let start = || TopologyTestDriver::builder(&topology).state(StateEngine::on_memory_disk(&disk)).build();
    /// let driver = start()?;
    /// driver.input("in", StringSerde, I64Serde)?.pipe("a", 1)?;
    /// driver.state()?; // commits
    /// driver.close()?;
    /// assert_eq!(start()?.key_value_store("rows", StringSerde, I64Serde)?.get(&"a".into())?, Some(1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn state(mut self, engine: StateEngine) -> Self {
        self.settings.state = engine;
        self
    }

    /// Makes `pipe` start async calls without waiting for them. Timeouts, backoff and the linger of batches then follow
    /// [`advance_wall_clock`](TopologyTestDriver::advance_wall_clock). By default, `pipe` completes all calls.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let hangs = |_| std::future::pending::<Result<i64, BoxError>>();
    /// builder.stream::<i64, i64>("in").map_values_async(hangs, Async::named("score").or_else(|_, _, _| -1)).to("out");
    /// let driver = TopologyTestDriver::builder(&builder.build()?).manual_calls().build()?;
    /// driver.pipe("in", 1i64, 1i64)?;
    /// driver.advance_wall_clock(seconds(30))?;
    /// assert_eq!(driver.read::<i64, i64>("out")?, [(1, -1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn manual_calls(mut self) -> Self {
        self.settings.manual_calls = true;
        self
    }

    /// Starts the topology: opens stores, initializes processors.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").map_values(|n| n * 2).to("out");
    /// let topology = builder.build()?;
    /// let driver = TopologyTestDriver::builder(&topology).build()?;
    /// driver.input("in", StringSerde, I64Serde)?.pipe("a", 21)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [42]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if a store cannot be opened or a processor fails to initialize.
    pub fn build(self) -> Result<TopologyTestDriver> {
        for warning in self.topology.warnings() {
            // Most tests install no subscriber.
            if tracing::enabled!(tracing::Level::WARN) {
                tracing::warn!("{warning}");
            } else {
                eprintln!("warning: {warning}");
            }
        }
        Ok(TopologyTestDriver {
            core: Core::start(self.topology, self.settings)?.into(),
        })
    }
}
