//! A minimal single-task, in-memory runner for this crate's doc examples. Applications use `TopologyTestDriver`.
mod lend;

/// The paths of the crate `millstream`, so that examples here read as they do in an application.
pub mod millstream {
    pub use crate::{json_serde, prelude};
    /// This crate.
    pub mod dsl {
        pub use crate::{
            driver, engine, grouped, operators, options, prelude, processor, serde, store, stream, table, topology,
            window,
        };
    }
}

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    error::Error,
    rc::Rc,
    sync::Arc,
};

use millstream_state::{
    StateEngine,
    internal::{NoChangelog, TaskState},
};

use crate::{
    engine::{
        Collector, CollectorError, GraphOptions, GraphPart, Handlers, OutgoingRecord, ProcessError, ProcessErrorKind,
        RawHeaders, RawRecord, SinkTopic, SourceIndex, TaskEnvironment, TaskGraph, TopicRef, Upcoming,
    },
    serde::{DefaultSerde, read, write},
    topology::Topology,
};

pub use lend::{with_context, with_store, with_transformer, with_values};

type Bytes = Option<Vec<u8>>;
/// A record that was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// Full name of the topic.
    pub topic: String,
    /// Key bytes.
    pub key: Bytes,
    /// Value bytes.
    pub value: Bytes,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// The partition, if a custom partitioner chose one.
    pub partition: Option<i32>,
    /// Header names and values.
    pub headers: Vec<(String, Bytes)>,
}

struct CapturingCollector {
    sinks: RefCell<Vec<String>>,
    written: RefCell<Vec<Written>>,
}
impl Collector for CapturingCollector {
    fn send(&self, record: OutgoingRecord<'_>) -> Result<(), CollectorError> {
        let topic = match record.topic {
            SinkTopic::Dynamic(name) => name.to_owned(),
            SinkTopic::Static(index) => self.sinks.borrow().get(index.0 as usize).cloned().unwrap_or_default(),
        };
        let mut headers = Vec::new();
        record
            .headers
            .for_each(|name, value| headers.push((name.to_owned(), value.map(<[u8]>::to_vec))));
        self.written.borrow_mut().push(Written {
            topic,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            timestamp: record.timestamp,
            partition: record.partition,
            headers,
        });
        Ok(())
    }
    fn partition_count(&self, _: SinkTopic<'_>) -> Result<i32, CollectorError> {
        Ok(4)
    }
}

/// Runs a topology with one partition per topic. Repartition topics loop back immediately.
pub struct Runner {
    graph: TaskGraph,
    capture: Rc<CapturingCollector>,
    sources: HashMap<String, SourceIndex>,
    repartition_topics: Vec<String>,
    offsets: RefCell<HashMap<String, i64>>,
    loopback_index: Cell<usize>,
}
millstream_record::opaque_debug!(Runner);

impl Runner {
    /// Creates a runner with the default handlers and no record cache.
    ///
    /// ```
    /// # use millstream_dsl::{driver::TopologyTestDriver, prelude::*};
    /// # let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").map_values(|n| n * 2).to("out");
    /// # let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// runner.pipe("in", "a".to_owned(), 21i64)?;
    /// assert_eq!(runner.read::<String, i64>("out"), [("a".to_owned(), 42)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn new(topology: &Topology) -> Result<Self, Box<dyn Error>> {
        Self::with(topology, Handlers::default(), 0)
    }
    /// Creates a runner with these handlers and a record cache of `cache_bytes`.
    ///
    /// ```
    /// # use millstream_dsl::{prelude::*, internal::testing::Runner};
    /// # let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let handlers = Handlers { deserialization: std::sync::Arc::new(LogAndContinue), ..Handlers::default() };
    /// let runner = Runner::with(&builder.build()?, handlers, 0)?;
    /// assert!(runner.pipe("in", "a".to_owned(), "no number".to_owned()).is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn with(topology: &Topology, handlers: Handlers, cache_bytes: usize) -> Result<Self, Box<dyn Error>> {
        Self::with_options(
            topology,
            handlers,
            cache_bytes,
            GraphOptions::standalone(GraphPart::All),
        )
    }
    fn with_options(
        topology: &Topology,
        handlers: Handlers,
        cache_bytes: usize,
        options: GraphOptions<'_>,
    ) -> Result<Self, Box<dyn Error>> {
        let specs: Vec<_> = topology.all_stores().map(|s| s.spec.clone()).collect();
        let database = StateEngine::in_memory().open_task("0_0", &specs)?;
        let capture = Rc::new(CapturingCollector {
            sinks: RefCell::default(),
            written: RefCell::default(),
        });
        let environment = TaskEnvironment {
            application_id: "app".into(),
            task_id: "0_0".into(),
            partition: 0,
            collector: capture.clone(),
            state: TaskState::new(database, Rc::new(NoChangelog), cache_bytes),
            handlers: Arc::new(handlers),
            wall_clock_ms: 0,
        };
        let graph = topology.plan().instantiate(environment, options)?;
        let full_name = |topic: &TopicRef| topic.full_name("app");
        *capture.sinks.borrow_mut() = graph.sinks().iter().map(full_name).collect();
        let sources = graph
            .sources()
            .iter()
            .enumerate()
            .map(|(i, t)| (full_name(t), SourceIndex(i as u32)))
            .collect();
        let repartition_topics = graph
            .sources()
            .iter()
            .filter(|t| matches!(t, TopicRef::Internal(_)))
            .map(full_name)
            .collect();
        Ok(Self {
            graph,
            capture,
            sources,
            repartition_topics,
            offsets: RefCell::default(),
            loopback_index: Cell::new(0),
        })
    }
    /// Returns the task's operator graph.
    ///
    /// ```
    /// # use millstream_dsl::{driver::TopologyTestDriver, prelude::*};
    /// # let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// # let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// runner.pipe_at("in", "a".to_owned(), 1i64, 1_000)?;
    /// assert_eq!(runner.graph().stream_time(), 1_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn graph(&self) -> &TaskGraph {
        &self.graph
    }
    /// Pipes one record with the timestamp 0.
    ///
    /// ```
    /// # use millstream_dsl::{driver::TopologyTestDriver, prelude::*};
    /// # let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// # let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// runner.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(runner.written()[0].timestamp, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn pipe<K: DefaultSerde, V: DefaultSerde>(
        &self,
        topic: &str,
        key: K,
        value: V,
    ) -> Result<(), Box<ProcessError>> {
        self.pipe_at(topic, key, value, 0)
    }
    /// Pipes one record with a timestamp in milliseconds since the epoch.
    ///
    /// ```
    /// # use millstream_dsl::{driver::TopologyTestDriver, prelude::*};
    /// # let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// # let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// runner.pipe_at("in", "a".to_owned(), 1i64, 1_000)?;
    /// assert_eq!(runner.written()[0].timestamp, 1_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn pipe_at<K: DefaultSerde, V: DefaultSerde>(
        &self,
        topic: &str,
        key: K,
        value: V,
        timestamp: i64,
    ) -> Result<(), Box<ProcessError>> {
        let (mut k, mut v) = (Vec::new(), Vec::new());
        let serialization_error = |e| ProcessError::caused(ProcessErrorKind::Serialization, &"input".into(), e);
        let key = write(&*K::default_serde(), &key, &mut k)
            .map_err(serialization_error)?
            .then_some(k.as_slice());
        let value = write(&*V::default_serde(), &value, &mut v)
            .map_err(serialization_error)?
            .then_some(v.as_slice());
        self.pipe_bytes(topic, key, value, timestamp)
    }
    /// Pipes one serialized record.
    ///
    /// ```
    /// # use millstream_dsl::{driver::TopologyTestDriver, prelude::*};
    /// # let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// # let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// runner.pipe_bytes("in", Some(b"a"), Some(&7i64.to_be_bytes()), 0)?;
    /// assert!(runner.pipe_bytes("in", Some(b"a"), Some(b"no number"), 0).is_err());
    /// assert_eq!(runner.read::<String, i64>("out"), [("a".to_owned(), 7)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn pipe_bytes(
        &self,
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        timestamp: i64,
    ) -> Result<(), Box<ProcessError>> {
        self.process_one(topic, key, value, timestamp)?;
        loop {
            let next = self.capture.written.borrow().get(self.loopback_index.get()).cloned();
            let Some(record) = next else { return Ok(()) };
            self.loopback_index.set(self.loopback_index.get() + 1);
            if self.repartition_topics.contains(&record.topic) {
                self.process_one(
                    &record.topic,
                    record.key.as_deref(),
                    record.value.as_deref(),
                    record.timestamp,
                )?;
            }
        }
    }
    fn process_one(
        &self,
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        timestamp: i64,
    ) -> Result<(), Box<ProcessError>> {
        let source = self.sources.get(topic).copied().ok_or_else(|| {
            ProcessError::new(
                ProcessErrorKind::Other,
                &"input".into(),
                format!("no source reads {topic}"),
            )
        })?;
        let offset = {
            let mut offsets = self.offsets.borrow_mut();
            let next = offsets.entry(topic.to_owned()).or_default();
            *next += 1;
            *next - 1
        };
        let record = RawRecord {
            topic: None,
            key,
            value,
            timestamp,
            offset,
            headers: RawHeaders::None,
        };
        // Prefetch hints must not change results. To check that, also announce a record that never arrives.
        let other = Upcoming {
            key: topic.as_bytes(),
            timestamp: 0,
        };
        let next = Upcoming {
            key: key.unwrap_or_default(),
            timestamp,
        };
        self.graph.expect(source, &[other, next]);
        let timestamp = self.graph.extract_timestamp(source, &record, -1)?;
        self.graph.process(source, record, timestamp)?;
        self.graph.punctuate_stream_time()?;
        self.graph.flush_caches()
    }
    /// Returns all written records, including those of internal topics.
    ///
    /// ```
    /// # use millstream_dsl::{driver::TopologyTestDriver, prelude::*};
    /// # let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").repartition_with(Repartitioned::named("spread")).to("out");
    /// # let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// runner.pipe("in", "a".to_owned(), 1i64)?;
    /// let topics: Vec<String> = runner.written().into_iter().map(|record| record.topic).collect();
    /// assert_eq!(topics, ["app-ordered-spread-repartition", "out"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn written(&self) -> Vec<Written> {
        self.capture.written.borrow().clone()
    }
    /// Returns the keys and values written to a topic so far, omitting records that cannot be deserialized.
    ///
    /// ```
    /// # use millstream_dsl::{driver::TopologyTestDriver, prelude::*};
    /// # let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// # let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// runner.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(runner.read::<String, i64>("out"), [("a".to_owned(), 1)]);
    /// assert_eq!(runner.read::<String, i64>("elsewhere"), []);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn read<K: DefaultSerde, V: DefaultSerde>(&self, topic: &str) -> Vec<(K, V)> {
        let written = self.capture.written.borrow();
        let decode = |w: &Written| {
            let key = read(&*K::default_serde(), w.key.as_deref()).ok()?;
            Some((key, read(&*V::default_serde(), w.value.as_deref()).ok()?))
        };
        written.iter().filter(|w| w.topic == topic).filter_map(decode).collect()
    }
}

#[cfg(test)]
mod tests;
