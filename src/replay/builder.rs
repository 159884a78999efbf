//! The [`Replay`] builder. It holds the settings of a replay, starts the replay's threads and creates the report.
use std::{
    collections::BTreeMap,
    io::IsTerminal,
    path::PathBuf,
    sync::{Arc, Mutex, atomic::Ordering::Relaxed, mpsc::channel},
    thread,
    time::{Duration, Instant},
};

use super::{
    Input, Output, Report,
    plan::{Partitions, Plan, invalid},
    progress::Progress,
    resources::{MemoryShare, Resources, TemporaryDirectory},
    rounds::{Outcome, Rounds},
    sink::{self, Sink},
    source::{Source, SourceSettings},
    spool::Spool,
    threads::{ReaderThread, Thread, WriterThread},
    worker::Failure,
};
use crate::{
    application_scope,
    clock::Clock,
    dsl::{
        engine::{DropReason, Handlers},
        internal::{calls::CallRuntime, repeats::Repeats},
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    runtime::instance::calls::on_current_runtime,
    state::StateEngine,
};

const MIN_MEMORY_BYTES: usize = 1 << 20;

/// Opens an output, given the topology and the dead-letter topic.
type OpenSink = Box<dyn FnOnce(&Topology, Option<&str>) -> Result<Box<dyn Sink>> + Send>;

/// The threads work in steps, and each step waits for the slowest. With more threads than cores, the OS scheduler evens out
/// their work. But each further thread shrinks the row cache that a task can borrow in a long round.
fn default_threads() -> usize {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    cores + (cores / 2).min(4)
}

/// Runs a topology over finite inputs, without a broker.
///
/// If the topology uses [`EventTime::ordered`](crate::prelude::EventTime::ordered), each output partition receives the
/// same records as in a live run with exactly-once and no record cache. The number of threads does not affect the rows
/// or their order.
///
/// ```
/// use millstream::{prelude::*, replay::{MemoryInput, MemoryOutput, Replay}};
///
/// let builder = StreamsBuilder::exact();
/// builder.stream::<String, i64>("payments").group_by_key().count().to_stream().to("counts");
///
/// let payments = [("ada", 5_i64, 1_000), ("bob", 7, 2_000), ("ada", 9, 3_000)];
/// let counts = MemoryOutput::<String, i64>::new();
/// let report = Replay::new(&builder.build()?)
///     .partitions(4)
///     .input("payments", MemoryInput::new(payments.map(|(card, amount, at)| (card.to_owned(), amount, at))))
///     .output("counts", counts.clone())
///     .run()?;
/// assert_eq!((report.read, report.written), (3, 3));
/// assert_eq!(counts.take().iter().map(|row| row.value).collect::<Vec<_>>(), [Some(1), Some(1), Some(2)]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Differences from a live run
///
/// - Slack and `close_when_idle` have no effect. `Topology::warnings` lists the parts that are not ordered.
/// - Live runs vary in how several tasks interleave in one output partition, and in the intermediate results of a
///   foreign-key join that no exact topology observes. A replay has all of those results.
/// - Without ordering, records pass through all topics as in an application that never lags. Only records advance time
///   then, so a window in a quiet partition stays open until the end.
/// - The wall clock is the time of the current row, timer or closing window. Wall-clock timers and punctuations run at
///   the first row, of any partition, that reaches them. `max_ahead` uses the real time.
/// - A topic that the topology writes and reads needs no input, and is ordered like a repartition topic. It is an error
///   to choose such a topic per record.
/// - Only rows with request headers get replies, which have the key `()`.
/// - Changelogs are discarded, and record sizes are not checked against the limits of a broker.
#[must_use = "call `run`"]
pub struct Replay {
    topology: Topology,
    application_id: Arc<str>,
    partitions: Partitions,
    sources: Vec<Result<Source>>,
    sinks: Vec<(Arc<str>, OpenSink)>,
    output_files: Vec<PathBuf>,
    handlers: Handlers,
    threads: usize,
    round_rows: usize,
    always_evicts: bool,
    memory_bytes: usize,
    temporary_directory: PathBuf,
    state_in_memory: bool,
    closes_windows: bool,
    fires_timers: bool,
    allows_calls: bool,
    shows_progress: bool,
}
millstream_dsl::internal::opaque_debug!(Replay { application_id });

impl Replay {
    /// Creates a replay without inputs or outputs.
    pub fn new(topology: &Topology) -> Self {
        Self {
            topology: topology.clone(),
            application_id: "replay".into(),
            partitions: Partitions {
                default: 1,
                of_topic: BTreeMap::new(),
            },
            sources: Vec::new(),
            sinks: Vec::new(),
            output_files: Vec::new(),
            handlers: Handlers::default(),
            threads: default_threads(),
            round_rows: usize::MAX,
            always_evicts: false,
            memory_bytes: 256 << 20,
            temporary_directory: std::env::temp_dir(),
            state_in_memory: false,
            closes_windows: true,
            fires_timers: false,
            allows_calls: false,
            shows_progress: std::io::stderr().is_terminal(),
        }
    }

    /// Adds the input of a source topic. Its rows pass through the serdes and the timestamp extractor of the source.
    ///
    /// The key and value types of the input must match the types of the source. An `Option` in a source type may be
    /// omitted. The key type `()` means null keys. If both types are `Vec<u8>`, the rows are treated as already
    /// serialized.
    pub fn input(mut self, topic: &str, input: impl Input) -> Self {
        self.sources.push(Source::new(&self.topology, topic, input));
        self
    }

    /// Adds an output for a sink topic or the dead-letter topic. It receives records in the order of the input that
    /// caused them.
    ///
    /// The types follow the rules of [`input`](Self::input). Records for a topic without an output are only counted.
    pub fn output(mut self, topic: &str, output: impl Output) -> Self {
        let name: Arc<str> = topic.into();
        self.output_files.extend(output.file().map(PathBuf::from));
        let open: OpenSink = Box::new(move |topology, dead_letters| sink::open(topology, dead_letters, name, output));
        self.sinks.push((topic.into(), open));
        self
    }

    /// Sets the number of partitions of all source and sink topics. Use the partition count of the live topics. There
    /// is one task per partition, and tasks run in parallel. Default: 1.
    pub fn partitions(mut self, count: i32) -> Self {
        self.partitions.default = count;
        self
    }

    /// Sets the number of partitions of one source or sink topic.
    pub fn partitions_of(mut self, topic: &str, count: i32) -> Self {
        self.partitions.of_topic.insert(topic.into(), count);
        self
    }

    /// Sets the error handlers and the dead-letter topic. The deserialization handler also handles unreadable rows.
    /// Default: any error ends the replay.
    ///
    /// An unreadable row has no bytes, and so no dead letter.
    pub fn handlers(mut self, handlers: Handlers) -> Self {
        self.handlers = handlers;
        self
    }

    /// Sets the ID that processors and schema registry serdes see. Default: `replay`.
    pub fn application_id(mut self, id: &str) -> Self {
        self.application_id = id.into();
        self
    }

    /// Sets the maximum number of threads that run tasks. Each input and output has an additional thread. Default: half as
    /// many again as there are cores, but at most four more.
    ///
    /// Tasks process the input in parallel, in *rounds* of about 2 MiB. No row may overtake the results of an earlier
    /// one, so a cycle in the topology limits the replay to one row at a time.
    ///
    /// An ordered foreign-key join is an exception. Loading its left table is parallel until a key repeats, and so is
    /// joining a stream with the result. These cases are slower:
    ///
    /// - A row of the left table has its own round if it can update a key twice, as through a repartition or
    ///   `flat_map_values`.
    /// - Every row of the left table has its own round if the right table's sub-topology, or one upstream, has async
    ///   calls, custom processors or operators that time triggers.
    /// - With such operators on the left side, the whole replay takes one row at a time.
    pub fn threads(mut self, count: usize) -> Self {
        self.threads = count;
        self
    }

    /// Sets the memory budget for stores, sorting and buffers. Data beyond the budget is written to the temporary
    /// directory. Default: 256 MiB.
    ///
    /// In-memory stores, and about 8 MiB of buffers for each input and output, are outside the budget.
    ///
    /// If the state in use exceeds the row cache, each [round](Self::threads) takes input of up to twice the budget.
    /// The tasks of a thread then use the cache in turns, and read each row from RocksDB once per round. The temporary
    /// directory needs room for a round and its results.
    ///
    /// For many keys, raise [`partitions`](Self::partitions) until the state of one task fits into 40 % of the budget,
    /// divided by the number of threads. This does not help if a cycle ends the rounds early.
    pub fn memory_bytes(mut self, bytes: usize) -> Self {
        self.memory_bytes = bytes;
        self
    }

    /// Sets the parent of the replay's temporary directory, which is deleted at the end. Default: `std::env::temp_dir`.
    ///
    /// The directory remains if the process is killed.
    pub fn temporary_directory(mut self, parent: impl Into<PathBuf>) -> Self {
        self.temporary_directory = parent.into();
        self
    }

    /// Keeps all stores in memory, whatever their size, as a build without the feature `rocksdb` does. Default: false.
    pub fn state_in_memory(mut self, yes: bool) -> Self {
        self.state_in_memory = yes;
        self
    }

    /// Sets whether the end of the input closes all windows, like [`KafkaStreams::finish`](crate::KafkaStreams::finish).
    /// Otherwise the clock stops at the highest timestamp. Default: true.
    pub fn close_windows(mut self, yes: bool) -> Self {
        self.closes_windows = yes;
        self
    }

    /// Sets whether the end of the input fires each pending event-time timer once. Default: false.
    ///
    /// The clock advances to the last timer, so windows close and rows with a TTL expire in the meantime. Timers that the
    /// results set downstream fire too. A timer can move or cancel a pending timer, but one that it adds is discarded, so
    /// a periodic timer ends.
    pub fn fire_timers(mut self, yes: bool) -> Self {
        self.fires_timers = yes;
        self
    }

    /// Allows async operators to make their calls, on a tokio runtime that the replay starts. By default, an async
    /// operator is an error: a call for an old record may have side effects, or return data that was not known then.
    ///
    /// Where the latency of calls affects the order of live results, it does so in a replay too.
    pub fn allow_async_calls(mut self) -> Self {
        self.allows_calls = true;
        self
    }

    /// Sets whether progress is shown on standard error. Default: true if that is a terminal.
    pub fn show_progress(mut self, yes: bool) -> Self {
        self.shows_progress = yes;
        self
    }

    /// Limits how many input rows are processed together, so that tests can show that results do not depend on it.
    #[doc(hidden)]
    pub fn round_rows(mut self, rows: usize) -> Self {
        self.round_rows = rows.max(1);
        self
    }

    /// Commits after each record and empties the row caches after each round, so that tests can show that results do
    /// not depend on eviction.
    #[doc(hidden)]
    pub fn always_evict(mut self, yes: bool) -> Self {
        self.always_evicts = yes;
        self
    }

    /// Processes all input and commits the outputs. It blocks the calling thread.
    ///
    /// If an operator fails, the replay reads the input again to report the file and line of the row. That is
    /// impossible for a pipe, and for a result that time triggers, such as a closed window.
    ///
    /// # Errors
    /// `Configuration` for an unknown topic, wrong types, a source without input, or an output file that belongs to an
    /// input. `Processing` for a row out of order.
    /// Any error of an input, an output or the topology. Outputs are committed only after all have been flushed.
    pub fn run(mut self) -> Result<Report> {
        let start = Instant::now();
        self.check()?;
        let sources: Vec<Source> = self.sources.drain(..).collect::<Result<_>>()?;
        let dead_letters = self.handlers.dead_letter_topic.as_deref();
        let open = |(topic, open): (Arc<str>, OpenSink)| Ok((topic, open(&self.topology, dead_letters)?));
        let sinks: Vec<_> = self.sinks.drain(..).map(open).collect::<Result<_>>()?;
        let calls = self.allows_calls.then(AsyncCallExecutor::start).transpose()?;
        let resources = self.resources(&sources, &sinks, calls.as_ref().map(|calls| calls.shared.clone()))?;
        for warning in self.topology.warnings() {
            tracing::warn!("{warning}");
        }
        let progress = Progress {
            sources: sources.iter().map(|_| Default::default()).collect(),
            ..Progress::default()
        };
        let id = Some(self.application_id.to_string());
        let execute = || Repeats::default().collect(|| self.execute(&resources, sources, sinks, &progress));
        let mut outcome = application_scope::within(id, execute)?;
        outcome.sinks.iter_mut().try_for_each(|sink| sink.commit())?;
        let late = outcome.dropped.of(DropReason::Late);
        let out_of_order = resources
            .disorder()
            .records(progress.sum(|source| &source.beyond_bound));
        Ok(Report {
            read: progress.sum(|source| &source.read),
            written: progress.written.load(Relaxed),
            late,
            skipped: progress.sum(|source| &source.skipped) + outcome.dropped.total() - late,
            left_out: progress.left_out.load(Relaxed) + outcome.left_out,
            out_of_order,
            elapsed: start.elapsed(),
        })
    }

    fn check(&self) -> Result<()> {
        if self.threads == 0 {
            return Err(invalid("a replay cannot run on 0 threads".into(), "choose at least 1"));
        }
        if self.memory_bytes < MIN_MEMORY_BYTES {
            let message = format!("a memory budget of {} bytes is too small", self.memory_bytes);
            return Err(invalid(message, "choose at least 1 MiB"));
        }
        for file in &self.output_files {
            if let Some(source) = self.sources.iter().flatten().find(|source| source.reads(file)) {
                let message = format!(
                    "the output {} belongs to the input of `{}`",
                    file.display(),
                    source.topic
                );
                return Err(invalid(
                    message,
                    "write to a file outside the input's directory or pattern",
                ));
            }
        }
        Ok(())
    }

    fn resources(
        &self,
        sources: &[Source],
        sinks: &[(Arc<str>, Box<dyn Sink>)],
        calls: Option<Arc<CallRuntime>>,
    ) -> Result<Resources> {
        let inputs: Vec<_> = sources.iter().map(|source| source.topic.clone()).collect();
        let outputs: Vec<_> = sinks.iter().map(|(topic, _)| topic.clone()).collect();
        let (id, partitions) = (self.application_id.clone(), self.partitions.clone());
        let plan = Plan::new(&self.topology, id, partitions, &inputs, &outputs)?;
        let parts = plan.tasks.iter().filter_map(|task| plan.subtopology(task.subtopology));
        let databases = parts.filter(|part| !part.stores.is_empty()).count();
        let databases = databases + usize::from(!self.topology.global_stores().is_empty());
        let directory = TemporaryDirectory::within(&self.temporary_directory);
        let is_on_disk = !self.state_in_memory && self.topology.all_stores().any(|store| store.spec.is_on_disk());
        let engine = match is_on_disk {
            true => directory.engine(self.memory_bytes)?,
            false => StateEngine::in_memory(),
        };
        engine.expect_databases(databases);
        Ok(Resources {
            plan: Arc::new(plan),
            handlers: Arc::new(self.handlers.clone()),
            calls,
            engine,
            spool: Spool::new(
                directory.path().into(),
                MemoryShare::Batches.bytes_of(self.memory_bytes),
            ),
            memory_bytes: self.memory_bytes,
            databases,
            is_on_disk: is_on_disk && cfg!(feature = "rocksdb"),
            always_evicts: self.always_evicts,
            now_ms: Clock::new().now().wall_ms,
            disorder: Mutex::default(),
            directory,
        })
    }

    fn execute(
        &self,
        resources: &Resources,
        mut sources: Vec<Source>,
        sinks: Vec<(Arc<str>, Box<dyn Sink>)>,
        progress: &Progress,
    ) -> Result<Outcome> {
        let sort_bytes = MemoryShare::Sorting.bytes_of(self.memory_bytes) / sources.len().max(1);
        let settings = |source: &Source| SourceSettings {
            application_id: self.application_id.clone(),
            partitions: self.partitions.count_for(&source.topic),
            rank: resources.plan.topic(&source.topic).unwrap_or_default(),
            handlers: resources.handlers.clone(),
            sort_bytes,
            // The sorter keeps its sorted runs until the input ends. It has its own spool, which writes directly to
            // disk, so that the runs do not use up `MemoryShare::Batches`.
            spool: Spool::new(resources.directory.path().into(), 0),
            now_ms: resources.now_ms,
            cut_over: None,
        };
        let outcome = thread::scope(|scope| {
            let (_running, until_closed) = channel::<()>();
            if self.shows_progress {
                Thread::spawn(scope, resources, "replay-progress".into(), move || {
                    progress.show(&until_closed);
                    Ok(())
                })?;
            }
            let readers = sources.iter_mut().zip(&progress.sources).map(|(source, progress)| {
                let settings = settings(source);
                ReaderThread::spawn(scope, resources, (source, settings), progress)
            });
            let writers = sinks
                .into_iter()
                .map(|sink| WriterThread::spawn(scope, resources, sink, progress));
            let ends = (readers.collect::<Result<_>>()?, writers.collect::<Result<_>>()?);
            Rounds::start(scope, resources, ends, (self.threads, self.round_rows))?
                .run(self.fires_timers, self.closes_windows)
        });
        resources.disorder().log_due(Duration::MAX);
        outcome.map_err(|Failure { error, stamp }| {
            let position = |source: &mut Source| source.position_of(stamp?, &settings(source));
            match sources.iter_mut().find_map(position) {
                Some(position) => error.after(&position),
                None => error,
            }
        })
    }
}

struct AsyncCallExecutor {
    runtime: Option<tokio::runtime::Runtime>,
    shared: Arc<CallRuntime>,
}

impl AsyncCallExecutor {
    fn start() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
        let runtime = runtime.map_err(|e| Error::new(ErrorKind::Fatal, format!("tokio cannot be started: {e}")))?;
        let entered = runtime.enter();
        let shared = on_current_runtime();
        drop(entered);
        Ok(Self {
            runtime: Some(runtime),
            shared,
        })
    }
}

impl Drop for AsyncCallExecutor {
    /// Shuts down in the background, because dropping the runtime would panic if the caller is an async task.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
