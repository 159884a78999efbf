//! Turns a typed [`Input`] into the serialized rows of a source topic, partitioned and in stamp order. A row's *stamp*
//! is its position in the order of all input, which sorts by event time first.
use std::{
    ops::RangeInclusive,
    path::Path,
    rc::Rc,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use super::{
    Input, InputError, RowOrder,
    codec::{Codec, codecs, unknown_topic},
    packed::{CHUNK_BYTES, NewRow, RawRow},
    resources::graph_options,
    sorter::Sorter,
    spool::Spool,
};
use crate::{
    clock::millis,
    dsl::{
        engine::{Handlers, ProcessError, RawHeaders, RawRecord, TopicRef},
        internal::{GraphPart, NoOutput, SourceIndex, Stamp, TaskEnvironment, TaskGraph},
        prelude::Headers,
        serde::{SerdeContext, SerdeError},
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    runtime::shared::patterns::Patterns,
    state::{
        StateEngine,
        internal::{NoChangelog, TaskState},
    },
    task::{Sticky, order::replay::SourceStamps, partition_of},
};

/// The number of rows between two updates of the progress.
const PROGRESS_ROWS: u64 = 1024;
/// The writer ID of input rows. It differs from the writer ID of every task.
const WRITER: [u16; 2] = [u16::MAX, 0];

pub(crate) struct SourceSettings {
    pub(crate) application_id: Arc<str>,
    pub(crate) partitions: i32,
    /// The index of the topic among the source topics. It orders rows of different topics with equal times.
    pub(crate) rank: usize,
    /// The error handlers. Unreadable rows go to the deserialization handler.
    pub(crate) handlers: Arc<Handlers>,
    /// The memory budget for sorting. Rows beyond the budget are moved to `spool`.
    pub(crate) sort_bytes: usize,
    pub(crate) spool: Spool,
    pub(crate) now_ms: i64,
    /// In a warm start, the event time at which the live topic takes over. Rows at or after this time are skipped.
    pub(crate) cut_over: Option<i64>,
}

/// How far a [`Source`] has been read. Shared with other threads.
#[derive(Default)]
pub(crate) struct SourceProgress {
    /// The rows read so far, including skipped ones.
    pub(crate) read: AtomicU64,
    pub(crate) skipped: AtomicU64,
    /// The rows that came too late for `Consumed::sort_within`.
    pub(crate) beyond_bound: AtomicU64,
    /// The rows that the sorter has passed on.
    pub(crate) delivered: AtomicU64,
    /// The fraction of the input that has been read, in millionths, or 0 if it is unknown.
    pub(crate) millionths: AtomicU64,
    /// In a warm start, the event times of all rows once they have been read, including those after the cut-over.
    pub(crate) times: OnceLock<RangeInclusive<i64>>,
    /// Set this to make `Source::read` return an error soon, even while it is collecting rows to sort.
    pub(crate) is_cancelled: AtomicBool,
}

/// An input with the serdes of its topic.
pub(crate) struct Source {
    topology: Topology,
    pub(crate) topic: Arc<str>,
    /// The topic or the pattern that the topology declares.
    pub(crate) declared: TopicRef,
    input: Box<dyn RawInput>,
}

impl Source {
    /// Fails if the topology does not read the topic, or reads it with other types.
    pub(crate) fn new<I: Input>(topology: &Topology, topic: &str, mut input: I) -> Result<Self> {
        input.adapt(
            topology.plan().refuses_missing_history(),
            topology.plan().wait_for(topic),
        );
        let mut sources = topology.plan().source_topics();
        sources.retain(|source| source.serdes.is_some());
        let pattern = Patterns::new(topology, "")?
            .matching_source(topic)
            .and_then(|(id, source)| {
                let part = topology.subtopologies().iter().find(|part| part.id == id)?;
                part.sources.get(source.0 as usize).cloned()
            });
        let declared = pattern.unwrap_or_else(|| TopicRef::External(topic.into()));
        let Some(source) = sources.iter().find(|source| source.topic == declared) else {
            let names = sources.iter().map(|source| &**source.topic.name());
            return Err(unknown_topic(topic, "read", names));
        };
        let (key, value) = codecs(topic, source.serdes.as_slice())?;
        Ok(Self {
            topology: topology.clone(),
            topic: topic.into(),
            declared,
            input: Box::new(TypedInput { input, key, value }),
        })
    }

    /// Passes every row to `deliver`, ordered by the time in its stamp, then by partition, then by input position.
    pub(crate) fn read(
        &mut self,
        settings: &SourceSettings,
        progress: &SourceProgress,
        mut deliver: impl FnMut(RawRow<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut reader = Reader::new(self, settings)?;
        let mut sorter = Sorter::new(settings.spool.clone(), settings.sort_bytes);
        let (mut row, mut read, mut delivered) = (SerializedRow::default(), 0, 0);
        let mut deliver = |row: RawRow<'_>| {
            delivered += 1;
            progress.delivered.store(delivered, Relaxed);
            deliver(row)
        };
        loop {
            if read % PROGRESS_ROWS == 0 {
                self.publish_progress(read, progress)?;
            }
            match self.input.read(&self.topic, settings.partitions, &mut row) {
                Ok(true) => {
                    let before = reader.time;
                    let Some(row) = reader.stamp(self, &row, settings.cut_over)? else {
                        read += 1;
                        continue;
                    };
                    // Rows with equal times must be sorted by partition. The sorter can therefore be drained only when
                    // a row with a later time shows that no more rows of the previous time will follow.
                    if reader.order == RowOrder::Sorted
                        && reader.bound_ms == 0
                        && reader.time > before
                        && sorter.exceeds(CHUNK_BYTES)
                    {
                        sorter.drain(&mut deliver)?;
                    }
                    sorter.push(&row)?;
                }
                Ok(false) => break,
                Err(InputError::BadRow(error)) => {
                    let decision = reader.graph.context().reject_row(&self.topic, error.message());
                    decision.map_err(|_| error)?;
                    progress.skipped.fetch_add(1, Relaxed);
                }
                Err(InputError::Fatal(error)) => return Err(error),
            }
            read += 1;
        }
        self.publish_progress(read, progress)?;
        progress.beyond_bound.store(reader.beyond_bound, Relaxed);
        progress.times.get_or_init(|| reader.times.0..=reader.times.1);
        progress.millionths.store(1_000_000, Relaxed);
        sorter.drain(&mut deliver)
    }

    /// Returns the `Input::position` of the row with this stamp. Rows do not carry a position, so the input is reread.
    pub(super) fn position_of(&mut self, stamp: Stamp, settings: &SourceSettings) -> Option<String> {
        if stamp.topic() != Some(settings.rank) || !self.input.rewind() {
            return None;
        }
        let (mut reader, mut row) = (Reader::new(self, settings).ok()?, SerializedRow::default());
        loop {
            match self.input.read(&self.topic, settings.partitions, &mut row) {
                Ok(true) if reader.stamp(self, &row, None).ok()??.stamp == stamp => return Some(self.input.position()),
                Ok(true) | Err(InputError::BadRow(_)) => {}
                Ok(false) | Err(InputError::Fatal(_)) => return None,
            }
        }
    }

    pub(super) fn reads(&self, file: &Path) -> bool {
        self.input.reads(file)
    }

    fn publish_progress(&self, read: u64, progress: &SourceProgress) -> Result<()> {
        progress.read.store(read, Relaxed);
        let fraction = self.input.progress().unwrap_or(0.0);
        progress.millionths.store((fraction * 1e6) as u64, Relaxed);
        match progress.is_cancelled.load(Relaxed) {
            true => Err(Error::new(ErrorKind::IllegalState, "reading the input was cancelled")),
            false => Ok(()),
        }
    }

    #[cold]
    fn row_error(&self, what: &str) -> Error {
        let message = format!("{} (topic `{}`): {what}", self.input.position(), self.topic);
        Error::new(ErrorKind::Processing, message)
    }
}

/// Finds the event time and the stamp of each row.
struct Reader {
    /// A graph with only the source node, for its timestamp extractor and deserialization handler.
    graph: TaskGraph,
    order: RowOrder,
    /// The argument of `Consumed::sort_within`, or zero.
    bound_ms: i64,
    /// Also true for a bound of zero.
    is_sorted: bool,
    beyond_bound: u64,
    /// The last valid event time, or in a sorted input the highest.
    time: i64,
    /// In a warm start, the lowest and the highest event time.
    times: (i64, i64),
    /// For each partition, the generator of its stamps and its highest event time so far.
    partitions: Vec<(SourceStamps, i64)>,
}

impl Reader {
    fn new(source: &Source, settings: &SourceSettings) -> Result<Self> {
        let database = StateEngine::in_memory().open_task("input", &[]);
        let database = database.map_err(|e| Error::new(ErrorKind::State, e.to_string()))?;
        let environment = TaskEnvironment {
            application_id: settings.application_id.clone(),
            task_id: "input".into(),
            partition: -1,
            // No dead letter is written, because an unreadable row has no serialized form.
            collector: Rc::new(NoOutput),
            state: TaskState::new(database, Rc::new(NoChangelog), 0),
            handlers: settings.handlers.clone(),
            wall_clock_ms: settings.now_ms,
        };
        let options = graph_options(GraphPart::Source(&source.declared), settings.now_ms);
        let graph = source.topology.plan().instantiate(environment, options);
        let mut graph = graph.map_err(|e| Error::new(ErrorKind::Topology, e.message.clone()).caused_by(*e))?;
        // As in a task, a misplaced row must not advance the stamps. A warm start needs its time to apply the cut-over.
        if settings.cut_over.is_none() {
            source
                .topology
                .plan()
                .reject_misplaced(&mut graph, |_| settings.partitions);
        }
        let plan = source.topology.plan().order_plan();
        let bound = plan.sort_bound(&source.declared);
        let (bound_ms, is_sorted) = (bound.map_or(0, millis), bound.is_some());
        let holds_fast_records = plan.lane_of(&source.declared).is_some()
            && plan.timing(&source.declared).is_some_and(|own| own.holds_fast_records);
        let stamps = |partition| {
            (
                SourceStamps::new(settings.rank, partition, settings.now_ms)
                    .sorted_within(bound_ms, holds_fast_records),
                -1,
            )
        };
        Ok(Self {
            graph,
            order: match source.input.order() {
                // All of a history is known before its first row is processed, so none has to be late.
                RowOrder::Arrival if is_sorted && settings.cut_over.is_some() => RowOrder::Sort,
                RowOrder::Arrival if plan.written_by.contains_key(source.declared.name()) => RowOrder::Sort,
                order => order,
            },
            bound_ms,
            is_sorted,
            beyond_bound: 0,
            time: -1,
            times: (i64::MAX, -1),
            partitions: (0..settings.partitions).map(stamps).collect(),
        })
    }

    /// Assigns the row its stamp. Returns `None` for a row at or after the cut-over.
    #[inline]
    fn stamp<'a>(
        &mut self,
        source: &Source,
        row: &'a SerializedRow,
        cut_over: Option<i64>,
    ) -> Result<Option<NewRow<'a>>> {
        let count = self.partitions.len();
        let Some((stamps, partition_time)) = self.partitions.get_mut(row.partition as usize) else {
            let what = format!("the row is for partition {}, but the topic has {count}", row.partition);
            return Err(source
                .row_error(&what)
                .advised("give the topic its number of partitions"));
        };
        let record = row.record();
        // For the timestamp extractor, the wall-clock time is the row's own timestamp.
        self.graph.context().set_wall_clock(row.timestamp);
        self.graph.set_partition(row.partition);
        let topic = Some(&*source.topic);
        let time = self
            .graph
            .extract_timestamp(SourceIndex(0), &RawRecord { topic, ..record }, *partition_time);
        let time = time.map_err(|e| extractor_error(source, &e, row.timestamp))?;
        if cut_over.is_some() && time >= 0 {
            self.times = (time.min(self.times.0), time.max(self.times.1));
        }
        match cut_over {
            Some(cut_over) if time >= cut_over => return Ok(None),
            // A warm start writes the row to Kafka, which would reject a negative timestamp.
            Some(_) if row.timestamp < 0 => return Err(timestamp_error(source, &describe_timestamp(row.timestamp))),
            _ => {}
        }
        if self.order == RowOrder::Sorted && (0..self.time.saturating_sub(self.bound_ms)).contains(&time) {
            let earlier = if self.bound_ms == 0 {
                "the one before it"
            } else {
                "an earlier one, which exceeds sort_within"
            };
            let what = format!("the row is {} ms older than {earlier}", self.time - time);
            return Err(source.row_error(&what).advised(UNSORTED_ADVICE));
        }
        // A row without a valid time is ordered after the previous row. Its task drops the row or calls a handler.
        let stamp_time = if time >= 0 { time } else { self.time };
        if time >= 0 {
            *partition_time = time.max(*partition_time);
            self.time = if self.order == RowOrder::Sorted {
                self.time.max(time)
            } else {
                time
            };
        }
        let stamp = match self.order {
            RowOrder::Arrival => stamps.in_arrival_order(time.max(row.clock.unwrap_or(time)), &record),
            _ => stamps.in_time_order(stamp_time),
        };
        self.beyond_bound += u64::from(self.is_sorted && (0..stamp.time()).contains(&time));
        Ok(Some(NewRow {
            stamp,
            timestamp: row.timestamp,
            partition: row.partition,
            writer: WRITER,
            key: record.key,
            value: record.value,
            headers: &row.headers,
        }))
    }
}

const UNSORTED_ADVICE: &str = "let the input sort its rows (`sort()`, or RowOrder::Sort in an input of your own), or keep their \
    order and accept late rows (`arrival_order()`, RowOrder::Arrival)";

#[cold]
fn extractor_error(source: &Source, error: &ProcessError, timestamp: i64) -> Error {
    let what = match error.kind {
        crate::dsl::engine::ProcessErrorKind::InvalidTimestamp => describe_timestamp(timestamp),
        _ => format!("the timestamp extractor failed: {}", error.message),
    };
    timestamp_error(source, &what)
}

fn describe_timestamp(timestamp: i64) -> String {
    format!("the row has the timestamp {timestamp}")
}

#[cold]
fn timestamp_error(source: &Source, what: &str) -> Error {
    source
        .row_error(what)
        .advised("give each row a time in milliseconds since 1970, or correct the source's timestamp extractor")
}

/// The current row in serialized form, in reused buffers. In `key` and `value`, the flag is false for null.
#[derive(Default)]
struct SerializedRow {
    key: (bool, Vec<u8>),
    value: (bool, Vec<u8>),
    timestamp: i64,
    clock: Option<i64>,
    partition: i32,
    headers: Headers,
    null_key_partitioner: Option<Sticky>,
}

impl SerializedRow {
    fn record(&self) -> RawRecord<'_> {
        RawRecord {
            topic: None,
            key: self.key.0.then_some(&self.key.1[..]),
            value: self.value.0.then_some(&self.value.1[..]),
            timestamp: self.timestamp,
            offset: -1,
            headers: RawHeaders::Lazy(&self.headers),
        }
    }
}

/// A type-erased [`Input`].
trait RawInput: Send {
    /// Serializes the next row into `out`. Returns `false` at the end.
    fn read(&mut self, topic: &str, partitions: i32, out: &mut SerializedRow) -> std::result::Result<bool, InputError>;
    fn position(&self) -> String;
    fn progress(&self) -> Option<f64>;
    fn order(&self) -> RowOrder;
    fn rewind(&mut self) -> bool;
    fn reads(&self, file: &Path) -> bool;
}

struct TypedInput<I: Input> {
    input: I,
    key: Codec<I::Key>,
    value: Codec<I::Value>,
}

impl<I: Input> TypedInput<I> {
    #[cold]
    fn serialization_error(&self, part: &str, error: SerdeError) -> InputError {
        let message = format!("{}: the {part} cannot be serialized: {error}", self.input.position());
        let kind = match error.is_unavailable() || error.is_wrong_type() {
            true => InputError::Fatal,
            false => InputError::BadRow,
        };
        kind(Error::new(ErrorKind::Processing, message).caused_by(error))
    }
}

impl<I: Input> RawInput for TypedInput<I> {
    fn read(&mut self, topic: &str, partitions: i32, out: &mut SerializedRow) -> std::result::Result<bool, InputError> {
        let Some(row) = self.input.next_row()? else {
            return Ok(false);
        };
        let (key_at, value_at) = (
            SerdeContext::key(topic, &row.headers),
            SerdeContext::value(topic, &row.headers),
        );
        let key = self.key.encode(row.key, &key_at, &mut out.key.1);
        out.key.0 = key.map_err(|e| self.serialization_error("key", e))?;
        let value = self.value.encode(row.value, &value_at, &mut out.value.1);
        out.value.0 = value.map_err(|e| self.serialization_error("value", e))?;
        out.partition = match row.partition {
            Some(partition) => partition,
            None if out.key.0 => partition_of(self.key.partition_bytes(&out.key.1), partitions),
            None => {
                let sticky = out.null_key_partitioner.get_or_insert(Sticky::starting_at(0));
                sticky.next(out.value.1.len(), partitions)
            }
        };
        (out.timestamp, out.clock, out.headers) = (row.timestamp, row.clock, row.headers);
        Ok(true)
    }

    fn position(&self) -> String {
        self.input.position()
    }

    fn progress(&self) -> Option<f64> {
        self.input.progress()
    }

    fn order(&self) -> RowOrder {
        self.input.order()
    }

    fn rewind(&mut self) -> bool {
        self.input.rewind()
    }

    fn reads(&self, file: &Path) -> bool {
        self.input.reads(file)
    }
}
