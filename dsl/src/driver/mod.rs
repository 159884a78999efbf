//! Tests a topology without Kafka: pipe input, advance the clock, read the output and inspect the stores.
//!
//! One task runs all sub-topologies, and every topic has one partition. Processing is synchronous: when `pipe` returns,
//! all results are readable, including those that passed through repartition topics. The driver commits after each
//! record, which flushes the record caches.
use std::{rc::Rc, time::Duration};

use millstream_state::{Header, Headers, StoreKind, StoreSpec, internal::TaskState};

mod builder;
mod calls;
mod capture;
mod clock;
mod core;
mod error;
mod feeds;
mod input;
mod log;
mod output;
mod query;
mod queues;
mod request;
mod sorting;
mod stores;
pub use builder::DriverBuilder;
pub use error::{DriverError, Result};
pub use input::{InputRecord, TestInput};
pub use log::ProducedRef;
pub use output::{OutputRecord, TestOutput};
pub use stores::{KeyValueView, SessionView, Version, VersionedView, WindowView};

use self::stores::Codec;
use self::{capture::OutputHandling, core::Core, queues::PipedRecord};
use crate::{
    serde::{DefaultSerde, IntoSerde},
    topology::Topology,
    window::whole_millis,
};

/// A record the topology produced, as bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducedRecord {
    /// The full topic name, including the application ID prefix of internal topics.
    pub topic: Rc<str>,
    /// Serialized key.
    pub key: Option<Vec<u8>>,
    /// Serialized value.
    pub value: Option<Vec<u8>>,
    /// Milliseconds since the epoch; `None`: the broker would assign the time (changelogs of suppress buffers).
    pub timestamp: Option<i64>,
    /// The headers, in insertion order.
    pub headers: Vec<Header>,
}

impl From<ProducedRef<'_>> for ProducedRecord {
    fn from(record: ProducedRef<'_>) -> Self {
        Self {
            topic: record.topic.into(),
            key: record.key.map(Into::into),
            value: record.value.map(Into::into),
            timestamp: record.timestamp,
            headers: record.headers.map(Headers::to_vec).unwrap_or_default(),
        }
    }
}

/// Runs a [`Topology`] in this thread, without Kafka.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let counts = builder.stream::<String, String>("words").group_by(|_, word: &String| word.clone()).count_with("counts");
/// counts.to_stream().to("out");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// let words = driver.input("words", StringSerde, StringSerde)?;
/// for (word, time) in [("a", 10), ("b", 20), ("a", 30)] {
///     words.at_ms(time).pipe("line", word)?;
/// }
/// let out = driver.output("out", StringSerde, I64Serde)?;
/// assert_eq!(out.read_key_values()?, [("a".into(), 1), ("b".into(), 1), ("a".into(), 2)]);
/// assert_eq!(driver.key_value_store("counts", StringSerde, I64Serde)?.get(&"a".into())?, Some(2));
/// assert_eq!(driver.stream_time_ms(), 30);
/// assert_eq!(driver.dropped_records(), 0);
/// assert!(driver.store_spec("counts")?.kind.is_timestamped());
///
/// // Bytes, of every topic: what another language would see.
/// let changelog = driver.produced_to("app-counts-changelog");
/// assert_eq!(changelog[2].value.as_deref(), Some(&2i64.to_be_bytes()[..]));
/// assert_eq!(driver.produced().len(), 9, "repartitioned, logged and written");
/// let mut topics = Vec::new();
/// driver.for_each_produced(|record| topics.push(record.topic.to_owned()));
/// assert_eq!(topics[0], "app-ordered-counts-repartition");
/// driver.clear_produced();
/// driver.on_output("out", |record| assert_eq!(record.key, Some(&b"b"[..])));
/// driver.pipe_bytes("words", Some(b"line"), Some(b"b"), 40, &Headers::new())?;
/// assert!(driver.produced_to("out").is_empty(), "handed over, not kept");
/// driver.discard_outputs();
/// driver.advance_wall_clock(seconds(5))?;
/// assert_eq!(driver.wall_clock_ms(), 5_000);
/// driver.close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "TestDriver")]
pub struct TopologyTestDriver {
    core: Rc<Core>,
}
millstream_record::opaque_debug!(TopologyTestDriver);

impl TopologyTestDriver {
    /// Creates a driver with default settings. Use [`TopologyTestDriver::builder`] to change them.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").map_values(|n| n * 2).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("in", StringSerde, I64Serde)?.pipe("a", 21)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [42]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if a store cannot be opened or a processor fails to initialize.
    pub fn new(topology: &Topology) -> Result<Self> {
        Self::builder(topology).build()
    }

    /// Returns a builder for setting the application ID, record cache, wall clock and error handlers.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let topology = builder.build()?;
    /// let driver = TopologyTestDriver::builder(&topology).initial_wall_clock_ms(1_000).build()?;
    /// assert_eq!(driver.wall_clock_ms(), 1_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn builder(topology: &Topology) -> DriverBuilder<'_> {
        DriverBuilder::new(topology)
    }

    /// Creates a typed handle that pipes records into a source topic.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// assert_eq!(driver.produced_to("out").len(), 1);
    /// assert!(driver.input("typo", StringSerde, I64Serde).is_err(), "not a source topic");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the topology does not read the topic.
    #[doc(alias = "createInputTopic")]
    pub fn input<K, V>(
        &self,
        topic: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
    ) -> Result<TestInput<K, V>> {
        TestInput::new(self.core.clone(), topic, key.into_serde(), value.into_serde())
    }

    /// Creates a typed handle that reads the records of a topic, each once.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// let output = driver.output("out", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// assert_eq!(output.read_key_values()?, [("a".to_owned(), 1)]);
    /// assert!(driver.output("typo", StringSerde, I64Serde).is_err(), "not a sink topic");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the topology cannot write to the topic.
    #[doc(alias = "createOutputTopic")]
    pub fn output<K, V>(
        &self,
        topic: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
    ) -> Result<TestOutput<K, V>> {
        TestOutput::new(self.core.clone(), topic, key.into_serde(), value.into_serde())
    }

    /// Returns a typed view for reading and writing a key-value store from outside the topology.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key().count_with("counts");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 7)?;
    /// let counts = driver.key_value_store("counts", StringSerde, I64Serde)?;
    /// assert_eq!(counts.get(&"a".into())?, Some(1));
    /// assert!(driver.window_store("counts", StringSerde, I64Serde).is_err(), "it is of another type");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the store is unknown or has a different type.
    pub fn key_value_store<K, V>(
        &self,
        name: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
    ) -> Result<KeyValueView<K, V>> {
        self.core.store_spec(name)?;
        let store = self
            .state()?
            .key_value(name)
            .ok_or_else(|| wrong_type(name, "key-value"))?;
        Ok(KeyValueView {
            codec: codec(name, key, value),
            store,
        })
    }

    /// Creates a typed view of a window store.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let windows = TimeWindows::of(seconds(10)).grace(seconds(0));
    /// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count_with("counts");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.at_ms(12_000).pipe("a", 7)?;
    /// let counts = driver.window_store("counts", StringSerde, I64Serde)?;
    /// assert_eq!(counts.get(&"a".into(), 10_000)?, Some(1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Same as [`key_value_store`](Self::key_value_store).
    pub fn window_store<K, V>(
        &self,
        name: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
    ) -> Result<WindowView<K, V>> {
        let StoreKind::Window { window_size_ms, .. } = self.core.store_spec(name)?.kind else {
            return Err(wrong_type(name, "window"));
        };
        let store = self.state()?.window(name).ok_or_else(|| wrong_type(name, "window"))?;
        Ok(WindowView {
            codec: codec(name, key, value),
            store,
            window_size_ms,
            varying: Box::new(self.core.topology.plan().varying_windows(name)),
        })
    }

    /// Creates a typed view of a session store.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let visits = SessionWindows::of(minutes(30)).grace(seconds(0));
    /// builder.stream::<String, i64>("in").group_by_key().windowed_by(visits).count_with("visits");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.at_ms(1_000).pipe("ann", 7)?;
    /// let visits = driver.session_store("visits", StringSerde, I64Serde)?;
    /// assert_eq!(visits.fetch(&"ann".into())?, [(Window { start: 1_000, end: 1_000 }, 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Same as [`key_value_store`](Self::key_value_store).
    pub fn session_store<K, V>(
        &self,
        name: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
    ) -> Result<SessionView<K, V>> {
        self.core.store_spec(name)?;
        let store = self.state()?.session(name).ok_or_else(|| wrong_type(name, "session"))?;
        Ok(SessionView {
            codec: codec(name, key, value),
            store,
        })
    }

    /// Creates a typed view of a versioned store.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table_with::<String, i64>("in", Materialized::named("prices").versioned(hours(1)));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.at_ms(1_000).pipe("tea", 3)?;
    /// let prices = driver.versioned_store("prices", StringSerde, I64Serde)?;
    /// assert_eq!(prices.get_as_of(&"tea".into(), 2_000)?.map(|price| price.value), Some(3));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Same as [`key_value_store`](Self::key_value_store).
    pub fn versioned_store<K, V>(
        &self,
        name: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
    ) -> Result<VersionedView<K, V>> {
        self.core.store_spec(name)?;
        let store = self
            .state()?
            .versioned(name)
            .ok_or_else(|| wrong_type(name, "versioned"))?;
        Ok(VersionedView {
            codec: codec(name, key, value),
            store,
        })
    }

    /// Returns a store's specification: its kind, backend, caching and logging.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::LostState);
    /// builder.stream::<String, i64>("in").group_by_key().count_with(Materialized::named("counts").logging(false));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let counts = driver.store_spec("counts")?;
    /// assert!(!counts.logging && counts.kind.is_timestamped());
    /// assert!(driver.store_spec("typo").is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the store is unknown.
    pub fn store_spec(&self, name: &str) -> Result<&StoreSpec> {
        self.core.store_spec(name)
    }

    /// Pipes a record at the current wall-clock time, using each type's [`DefaultSerde`]. For other serdes, use
    /// [`input`](Self::input).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").map_values(|n| n * 2).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 7i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 14)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn pipe<K: DefaultSerde, V: DefaultSerde>(&self, topic: &str, key: K, value: V) -> Result<()> {
        self.pipe_at(topic, key, value, self.wall_clock_ms())
    }

    /// Like [`pipe`](Self::pipe), with a timestamp in milliseconds since the epoch.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 7i64, 1_000)?;
    /// assert_eq!(driver.stream_time_ms(), 1_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn pipe_at<K: DefaultSerde, V: DefaultSerde>(
        &self,
        topic: &str,
        key: K,
        value: V,
        timestamp_ms: i64,
    ) -> Result<()> {
        let input = self.input(topic, K::default_serde(), V::default_serde())?;
        input.at_ms(timestamp_ms).pipe_ref(&key, &value)
    }

    /// Returns the unread keys and values of a topic, using each type's [`DefaultSerde`]. For other serdes, timestamps
    /// or headers, use [`output`](Self::output).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 7i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 7)]);
    /// assert!(driver.read::<String, i64>("out")?.is_empty(), "each record is read once");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn read<K: DefaultSerde, V: DefaultSerde>(&self, topic: &str) -> Result<Vec<(K, V)>> {
        self.output(topic, K::default_serde(), V::default_serde())?
            .read_key_values()
    }

    /// Pipes raw bytes into a source or internal topic, for example to test malformed input. The timestamp is in
    /// milliseconds since the epoch.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::driver::DriverError;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let no_number = driver.pipe_bytes("in", Some(b"a"), Some(b"?"), 1_000, &Headers::new());
    /// assert!(no_number.is_err_and(|e| e.to_string().contains("Deserialization")));
    /// driver.pipe_bytes("in", Some(b"a"), Some(&[0, 0, 0, 0, 0, 0, 0, 7]), 1_000, &Headers::new())?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [7]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the topology does not read the topic, or if processing fails. The output of the failed step is
    /// discarded, as in an aborted transaction.
    pub fn pipe_bytes(
        &self,
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        timestamp_ms: i64,
        headers: &Headers,
    ) -> Result<()> {
        let input = self.core.input_source(topic)?;
        self.core.pipe(
            input.source,
            PipedRecord {
                topic: input.topic.as_ref(),
                key,
                value,
                timestamp: timestamp_ms,
                headers,
            },
        )
    }

    /// Advances the wall clock, runs due wall-clock punctuations, commits, and processes records that were waiting.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::WallClock);
    /// struct Beats;
    /// impl FixedKeyProcessor<String, i64, i64> for Beats {
    ///     fn init(&mut self, ctx: &FixedKeyContext<'_, '_, String, i64>) -> Result<(), BoxError> {
    ///         ctx.schedule(seconds(1), PunctuationType::WallClock)?;
    ///         Ok(())
    ///     }
    ///     fn process(
    ///         &mut self,
    ///         _: &FixedKeyContext<'_, '_, String, i64>,
    ///         _: FixedKeyRecord<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         Ok(())
    ///     }
    ///     fn punctuate(
    ///         &mut self,
    ///         ctx: &FixedKeyContext<'_, '_, String, i64>,
    ///         run: Punctuation,
    ///     ) -> Result<(), BoxError> {
    ///         BEATS.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    ///         assert_eq!(run.timestamp % 1_000, 0);
    ///         assert_eq!(ctx.wall_clock_ms(), run.timestamp);
    ///         Ok(())
    ///     }
    /// }
    /// static BEATS: std::sync::atomic::AtomicI64 = std::sync::atomic::AtomicI64::new(0);
    /// let beats = || BEATS.load(std::sync::atomic::Ordering::Relaxed);
    /// builder.stream::<String, i64>("in").process_values(|| Beats);
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.advance_wall_clock(millis(999))?; // `Beats` is punctuated every second
    /// assert_eq!(beats(), 0);
    /// driver.advance_wall_clock(millis(1))?;
    /// assert_eq!((beats(), driver.wall_clock_ms()), (1, 1_000));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if a punctuation or a record fails.
    #[doc(alias = "advanceWallClockTime")]
    pub fn advance_wall_clock(&self, by: Duration) -> Result<()> {
        self.core.advance_wall_clock(whole_millis(by))?;
        self.core
            .idle_time()
            .map_or(Ok(()), |time| self.advance_stream_time(time))
    }

    /// Advances stream time to a timestamp without a record: windows close, outer joins and `suppress` emit, and stream-time
    /// punctuations run. Time never goes back, so an earlier timestamp closes nothing.
    ///
    /// # Errors
    /// Fails if an operator fails.
    pub fn advance_stream_time(&self, timestamp_ms: i64) -> Result<()> {
        self.core.advance_time(Some(timestamp_ms))
    }

    /// Closes every open window and emits all results that wait for time to pass, like `KafkaStreams::finish`.
    ///
    /// # Errors
    /// Fails if an operator fails.
    pub fn finish(&self) -> Result<()> {
        self.core.advance_time(None)?;
        self.core.log_disorder();
        Ok(())
    }

    /// Like [`finish`](Self::finish), but first fires each pending event-time timer once.
    ///
    /// Stream time advances to the last timer and the last open window, so rows with a TTL expire in the meantime. Timers that the
    /// results set downstream fire too. A timer can move or cancel a pending timer, but one that it adds is discarded, so
    /// a periodic timer ends.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let reports = builder.stream::<String, i64>("in").process_keyed("total", |total: &mut i64, event, out| {
    ///     match event {
    ///         KeyedEvent::Record(amount) => *total += amount,
    ///         KeyedEvent::Timer(_) => out.emit(*total),
    ///     }
    ///     out.timer_in("report", seconds(10));
    /// });
    /// reports.to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// driver.finish_with_timers()?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("ann".to_owned(), 5)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if an operator fails.
    pub fn finish_with_timers(&self) -> Result<()> {
        self.core.fire_timers()?;
        self.finish()
    }

    /// Returns the driver's wall-clock time in milliseconds since the epoch. It starts at 0, or
    /// [as set](DriverBuilder::initial_wall_clock_ms), and only advances explicitly.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.advance_wall_clock(minutes(1))?;
    /// assert_eq!(driver.wall_clock_ms(), 60_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn wall_clock_ms(&self) -> i64 {
        self.core.wall_clock_ms()
    }

    /// Returns all retained output, repartition and changelog records in the order produced, whether read or not.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key().count_with("counts").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 7)?;
    /// let topics: Vec<String> = driver.produced().iter().map(|record| record.topic.to_string()).collect();
    /// assert_eq!(topics, ["app-counts-changelog", "out"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn produced(&self) -> Vec<ProducedRecord> {
        let mut all = Vec::new();
        self.core.capture.for_each(|record| all.push(record.into()));
        all
    }

    /// Calls `f` with each retained record in the order produced, without copying. `f` must not use the driver.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// input.pipe("a", 2)?;
    /// let mut bytes = 0;
    /// driver.for_each_produced(|record| bytes += record.value.map_or(0, <[u8]>::len));
    /// assert_eq!(bytes, 16);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn for_each_produced(&self, f: impl FnMut(ProducedRef<'_>)) {
        self.core.capture.for_each(f);
    }

    /// Returns the retained records of one topic, in the order produced.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key().count_with("counts").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 7)?;
    /// let logged = driver.produced_to("app-counts-changelog");
    /// assert_eq!(logged[0].value.as_deref(), Some(&1i64.to_be_bytes()[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn produced_to(&self, topic: &str) -> Vec<ProducedRecord> {
        let mut all = Vec::new();
        self.core.capture.for_each(|record| {
            if record.topic == topic {
                all.push(record.into());
            }
        });
        all
    }

    /// Discards all records produced so far, for example during test setup. Output handles no longer see them.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// let out = driver.output("out", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// driver.clear_produced();
    /// input.pipe("a", 2)?;
    /// assert_eq!(out.read_values()?, [2]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn clear_produced(&self) {
        self.core.capture.clear();
    }

    /// Stops retaining output, repartition and changelog records, to bound memory in benchmarks and long runs.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key().count_with("counts").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// driver.discard_outputs();
    /// for _ in 0..100 {
    ///     input.pipe("a", 7)?;
    /// }
    /// assert_eq!(driver.produced(), []);
    /// assert_eq!(driver.key_value_store("counts", StringSerde, I64Serde)?.get(&"a".into())?, Some(100));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn discard_outputs(&self) {
        self.core.capture.set_handling_of_all(&OutputHandling::Discard);
    }

    /// Passes each new record for `topic` to `f` instead of retaining it. `f` must not use the driver.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// use std::{cell::Cell, rc::Rc};
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// let seen = Rc::new(Cell::new(0));
    /// let count = seen.clone();
    /// driver.on_output("out", move |_| count.set(count.get() + 1));
    /// input.pipe("a", 1)?;
    /// assert_eq!(seen.get(), 1);
    /// assert_eq!(driver.produced_to("out"), []);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn on_output(&self, topic: &str, f: impl FnMut(ProducedRef<'_>) + 'static) {
        self.core
            .capture
            .set_handling(topic, OutputHandling::Callback(Rc::new(std::cell::RefCell::new(f))));
    }

    /// Returns the number of records that operators dropped, such as late records and those with null keys.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let windows = TimeWindows::of(seconds(10)).grace(seconds(0));
    /// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.at_ms(60_000).pipe("a", 1)?;
    /// assert_eq!(driver.dropped_records(), 0);
    /// input.at_ms(1_000).pipe("a", 1)?; // its window is closed
    /// assert_eq!(driver.dropped_records(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "dropped-records-total")]
    pub fn dropped_records(&self) -> u64 {
        self.core.graph.dropped_records()
    }

    /// Returns the number of input records that were behind an earlier record of their topic, although an operator depends on
    /// their order. A grace period that covers the difference excuses them. With `sort_within`, every record that came
    /// too late to be sorted counts, as in an application.
    ///
    /// A warning for each source gives the `sort_within` that would have covered them. It is logged by
    /// [`finish`](Self::finish), or when the driver is closed or dropped.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let windows = TimeWindows::of(minutes(1)).grace(seconds(1));
    /// let _counts = builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for time in [5_000, 4_000, 3_000] {
    ///     driver.pipe_at("in", "ann".to_owned(), 1i64, time)?;
    /// }
    /// assert_eq!(driver.out_of_order_records(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn out_of_order_records(&self) -> u64 {
        self.core.out_of_order_records()
    }

    /// Returns the stream time (the highest timestamp so far) in milliseconds since the epoch, or -1 before the first
    /// record.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// assert_eq!(driver.stream_time_ms(), -1);
    /// input.at_ms(2_000).pipe("a", 1)?;
    /// input.at_ms(1_000).pipe("a", 2)?;
    /// assert_eq!(driver.stream_time_ms(), 2_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn stream_time_ms(&self) -> i64 {
        self.core.graph.stream_time()
    }

    /// Returns the untyped stores. For typed views, see [`TopologyTestDriver::key_value_store`] and related methods.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key().count_with("counts");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 7)?;
    /// let counts = driver.state()?.key_value("counts").ok_or("no such store")?;
    /// let mut value = Vec::new();
    /// counts.get(b"a", &mut value)?;
    /// assert_eq!(value, 1i64.to_be_bytes());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if pending writes cannot be applied to a store.
    pub fn state(&self) -> Result<&TaskState> {
        self.core.state()
    }

    /// Closes the processors.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// struct Connection(std::sync::mpsc::Sender<&'static str>);
    /// impl FixedKeyProcessor<String, i64, i64> for Connection {
    ///     fn process(
    ///         &mut self,
    ///         _: &FixedKeyContext<'_, '_, String, i64>,
    ///         _: FixedKeyRecord<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         Ok(())
    ///     }
    ///     fn close(&mut self) -> Result<(), BoxError> {
    ///         Ok(self.0.send("closed")?)
    ///     }
    /// }
    /// let (sender, closed) = std::sync::mpsc::channel();
    /// // A processor whose `close` says so.
    /// builder.stream::<String, i64>("in").process_values(move || Connection(sender.clone()));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// assert!(closed.try_recv().is_err());
    /// driver.close()?;
    /// assert_eq!(closed.try_recv()?, "closed");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Fails if a processor fails to close.
    pub fn close(self) -> Result<()> {
        self.core.close()
    }
}

fn wrong_type(store: &str, wanted: &'static str) -> DriverError {
    DriverError::WrongStoreType {
        store: store.to_owned(),
        wanted,
    }
}

fn codec<K, V>(store: &str, key: impl IntoSerde<K>, value: impl IntoSerde<V>) -> Codec<K, V> {
    Codec {
        store: store.to_owned(),
        key: key.into_serde(),
        value: value.into_serde(),
    }
}
