//! The history inputs of a warm start. A history input, such as a file, supplies the records of a source topic from
//! before a *cut-over* time. Each input is read, serialized and sorted on its own thread, as in a replay.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::Ordering::Relaxed,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    time::Duration,
};

use super::KafkaStreamsBuilder;
use crate::{
    application_scope,
    clock::Clock,
    cluster::Cluster,
    config::StreamsConfig,
    dsl::topology::Topology,
    error::{Error, ErrorKind, Result},
    replay::{
        Input,
        source::{Source, SourceProgress, SourceSettings},
        spool::Spool,
    },
    runtime::{
        io::writer::SourceRecord,
        startup::history::{Histories, Records, WarmStart},
    },
};

/// The maximum number of rows in one transaction.
const BATCH_ROWS: usize = 10_000;
/// The number of rows that the reader thread may read ahead.
const QUEUED_ROWS: usize = 1_024;
/// The memory for sorting, beyond which a temporary file in the state directory is used.
const SORT_BYTES: usize = 64 << 20;
const RECEIVE_TIMEOUT: Duration = Duration::from_millis(20);

/// Combines an input with the serdes that the topology uses for its topic.
type BindToTopology = Box<dyn FnOnce(&Topology) -> Result<Source> + Send>;

/// The history inputs of a builder. The mutex exists only to make the builder `Sync`.
#[derive(Default)]
pub(super) struct Inputs(Mutex<Vec<BindToTopology>>);

impl KafkaStreamsBuilder {
    /// Supplies the records of a source topic from before the cut-over that
    /// [`Consumed::history_before`](crate::prelude::Consumed::history_before) sets. Rows from the cut-over on are left out.
    ///
    /// Start-up copies the records to an internal topic exactly once, however many instances start or crash. Once that
    /// copy is complete, the input is not read again, so its files may be deleted. The application
    /// [is ready](crate::StreamsHandle::is_ready) when it has processed the history. It needs
    /// [`read_committed`](Self::read_committed), which is the default.
    ///
    /// The input is read as by [`Replay::input`](crate::replay::Replay::input). An unreadable row goes to the
    /// deserialization handler, without a dead letter.
    ///
    /// # Loading
    ///
    /// One instance copies the input. Another takes over if the copy stalls for 3 s. After the copy, this call may be
    /// left out, until `millstream reset` deletes the history. The lag includes the history, which is purged once it is
    /// processed. The application is ready when every task has passed the cut-over and the records that its topics had
    /// when it opened. No live record is needed for that.
    ///
    /// Start-up fails in these cases:
    ///
    /// - Rows that were already loaded have changed. Undo the change, or reset. The serdes must write the same bytes
    ///   each time.
    /// - A row is unreadable, and the handler fails. Correct it and start again; the load continues.
    /// - A row is out of order. Sort the input, or keep its arrival order. Beyond 64 MiB, both use a temporary file in
    ///   `state_dir`. If sorting moves a row among those already loaded, reset.
    /// - Records after the cut-over may have been deleted from the topic. A partition passes if it still has an older
    ///   record, is compacted, or has a `retention.ms` that covers the cut-over. Each task checks this again when it
    ///   reaches the topic.
    /// - Recent keys of the topic are in other partitions than their history, and a store depends on that. Call
    ///   `repartition()`, or give each row its partition. An empty topic cannot be checked.
    /// - The input ends before the cut-over, and the topic has a record in between. Supply a longer export.
    /// - The input has rows, but none before the cut-over. Check that the cut-over is in milliseconds.
    ///
    /// The last two cases are only warnings under `StreamsBuilder::like_kafka_streams()` or with `Risk::MissingHistory`. There is also a
    /// warning if the records in between may have been deleted. Rolling features then count as complete only from the
    /// cut-over.
    ///
    /// # Processing
    ///
    /// - Stores, windows, timers, processors, `peek` and dead letters work as usual. Errors and dead letters have
    ///   offsets of the history topic.
    /// - The task's clock decides whether an output is skipped, not the timestamp of the result. A table that goes to a
    ///   skipping `to` has no record cache.
    /// - A record from before the cut-over that arrives after the start is dropped as late, with a warning. This
    ///   includes the messages of a [`source`](Self::source).
    /// - Requests in the history get no replies. A retry whose first attempt is in the topic before the cut-over is not
    ///   counted again, and gets an error reply. Under `like_kafka_streams()`, an ID that was used again after its retention counts
    ///   only once.
    /// - Global tables and read-only stores cannot have history. `join_global` drops history from before the first
    ///   version of a versioned global table, so an exact topology rejects it. Use `left_join_global`. Alternatively,
    ///   write the earlier versions with their own timestamps before you set `LogAppendTime`, and accept
    ///   `Risk::MissingHistory`.
    /// - The simulator takes the history from its input.
    ///
    /// # Removing the history
    ///
    /// Once the application is ready, you can remove `history_before`, also in a rolling deployment. You may then
    /// delete the history topics, and `APP-millstream-positions` unless the application has a [`source`](Self::source).
    pub fn history(mut self, topic: impl Into<String>, input: impl Input) -> Self {
        let (topic, inputs) = (topic.into(), self.histories.0.get_mut());
        let bind = move |topology: &Topology| Source::new(topology, &topic, input);
        inputs.unwrap_or_else(PoisonError::into_inner).push(Box::new(bind));
        self
    }
}

impl Inputs {
    /// Checks the inputs against the topology, without reading them.
    pub(super) fn prepare(
        self,
        topology: &Topology,
        config: &Arc<StreamsConfig>,
        cluster: &Arc<dyn Cluster>,
    ) -> Result<WarmStart> {
        let mut histories = Histories::new();
        for bind in self.0.into_inner().unwrap_or_else(PoisonError::into_inner) {
            let (source, config, plan) = (bind(topology)?, config.clone(), topology.plan().history_plan());
            let (topic, cut_over) = (source.topic.to_string(), plan.cut_over);
            if !plan.topics.contains(&source.topic) {
                let message = format!("there is a history for the topic {topic}, but no source of it has a cut-over");
                return Err(Error::new(ErrorKind::Configuration, message)
                    .advised("read the topic with Consumed::history_before, or remove the call of history()"));
            }
            let open = move |partitions| Reader::start(source, &config, partitions, cut_over);
            if histories.insert(topic.clone(), Box::new(open)).is_some() {
                let error = Error::new(
                    ErrorKind::Configuration,
                    format!("the topic {topic} has more than one history"),
                );
                return Err(error.advised("pass one input that reads all the files"));
            }
        }
        WarmStart::new(topology, config, cluster, histories, BATCH_ROWS)
    }
}

/// A message from the reader thread. `Ok(None)` ends the input. If the thread panics, the channel closes without it.
type Message = Result<Option<SourceRecord>>;

struct Reader {
    rows: Receiver<Message>,
    progress: Arc<SourceProgress>,
}

impl Reader {
    fn start(source: Source, config: &StreamsConfig, partitions: i32, cut_over: Option<i64>) -> Result<Records> {
        let settings = SourceSettings {
            application_id: config.application_id.as_str().into(),
            partitions,
            rank: 0,
            handlers: config.handlers.clone(),
            sort_bytes: SORT_BYTES,
            spool: Spool::new(config.state_dir.clone(), 0),
            now_ms: Clock::new().now().wall_ms,
            cut_over,
        };
        let ((sender, rows), progress) = (sync_channel(QUEUED_ROWS), Arc::<SourceProgress>::default());
        let (id, shared) = (Some(config.application_id.clone()), progress.clone());
        let run = move || application_scope::within(id, || read(source, &settings, &shared, &sender));
        let spawned = std::thread::Builder::new().name("history-reader".into()).spawn(run);
        spawned.map_err(|e| Error::new(ErrorKind::Fatal, format!("no thread can be started to read it: {e}")))?;
        Ok(Records {
            rows: Box::new(Self {
                rows,
                progress: progress.clone(),
            }),
            times: Box::new(move || progress.times.get().cloned()),
        })
    }
}

fn read(mut source: Source, settings: &SourceSettings, progress: &SourceProgress, sender: &SyncSender<Message>) {
    let topic = source.topic.clone();
    let cancelled = |_| Error::new(ErrorKind::IllegalState, "the load has ended");
    let outcome = source.read(settings, progress, |row| {
        sender
            .send(Ok(Some(SourceRecord::copy_of(row.partition(), &row.record()))))
            .map_err(cancelled)
    });
    let (read, skipped) = (progress.read.load(Relaxed), progress.skipped.load(Relaxed));
    if outcome.is_ok() && skipped > 0 {
        tracing::warn!(
            topic = &*topic,
            read,
            skipped,
            "the history lacks the unreadable rows of its input"
        );
    }
    // The receiver is gone if another instance has completed the load.
    sender.send(outcome.map(|()| None)).ok();
}

impl Iterator for Reader {
    type Item = Result<Option<SourceRecord>>;

    /// Yields `Ok(None)` if no row has arrived in time, so that the caller does not block.
    fn next(&mut self) -> Option<Self::Item> {
        match self.rows.recv_timeout(RECEIVE_TIMEOUT) {
            Ok(Ok(None)) => None,
            Ok(message) => Some(message),
            Err(RecvTimeoutError::Timeout) => Some(Ok(None)),
            Err(RecvTimeoutError::Disconnected) => {
                let error = Error::new(ErrorKind::Processing, "its input or a serde has panicked");
                Some(Err(error.advised("see the panic message on the standard error stream")))
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.progress.is_cancelled.store(true, Relaxed);
    }
}
