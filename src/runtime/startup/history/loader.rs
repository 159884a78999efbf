//! Loads the *history* of one source topic (its old records, from files) into an internal history topic.
//!
//! Each batch is committed with a *position*, the number of rows loaded. Any instance may *claim* the load, which
//! fences the previous loader. It does so only after the position has stalled, so instances do not keep fencing each
//! other.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use super::{
    History,
    batches::{Batches, Position},
    checks::{self, KeySample},
    gap::Overlap,
};
use crate::{
    clock::Now,
    cluster::{Cluster, Isolation, internal::NoopWaker},
    config::StreamsConfig,
    dsl::{
        internal::{HistoryPlan, is_in_seconds},
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    runtime::{
        io::{
            positions::PositionReader,
            retry::{AttemptResult, Failure},
            writer::SourceWriter,
        },
        startup::session::{Session, poll_to_completion},
    },
};

/// How long the position must stall before this instance takes over. It doubles with each further failed claim.
const LEASE: Duration = Duration::from_secs(3);
/// A loader that has no batch for this long commits its position again, to show that it is alive.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// How many consecutive claims may fail while the load makes no progress.
const MAX_FAILURES: u32 = 4;
const BACKOFF: Duration = Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(2);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

enum Stage {
    /// Follows the position of another instance.
    Watch,
    Claim(SourceWriter),
    /// Commits a position without records, either as a heartbeat or as the initial position. The initial position comes
    /// before any record, so a history topic with records always has a position.
    CommitPosition(SourceWriter, Position),
    /// Reads the batch after the position. If the batch is not ready by the given time, a heartbeat is committed.
    Read(SourceWriter, Position, Duration),
    /// Commits the batch with the position after it.
    Commit(SourceWriter, Position),
    Done(Position),
}

pub(super) struct Loader {
    pub(super) topology: Topology,
    config: Arc<StreamsConfig>,
    cluster: Arc<dyn Cluster>,
    pub(super) source: Arc<str>,
    topic: String,
    cut_over: i64,
    /// The partition count, once the topics have been checked and created.
    partitions: Option<i32>,
    /// The function that opens the history. `None` after it was called, or if this instance has no files.
    history: Option<History>,
    batches: Option<Batches>,
    batch_rows: usize,
    sample: KeySample,
    overlap: Overlap,
    positions: PositionReader,
    stage: Stage,
    /// The offset of the last position record, and when this instance first saw it.
    last_seen: Option<(Option<i64>, Duration)>,
    failures: u32,
    /// When the current run of failed or pending requests started.
    waiting_since: Option<Duration>,
    log_at: Duration,
}

impl Loader {
    pub(super) fn new(
        topology: &Topology,
        config: &Arc<StreamsConfig>,
        cluster: &Arc<dyn Cluster>,
        (source, history): (&Arc<str>, Option<History>),
        batch_rows: usize,
    ) -> Self {
        Self {
            topology: topology.clone(),
            config: config.clone(),
            cluster: cluster.clone(),
            source: source.clone(),
            topic: HistoryPlan::prefix(&config.application_id) + source,
            cut_over: topology.plan().history_plan().cut_over.unwrap_or(0),
            partitions: None,
            history,
            batches: None,
            batch_rows,
            sample: KeySample::default(),
            overlap: Overlap::default(),
            positions: PositionReader::new(&config.application_id, source),
            stage: Stage::Watch,
            last_seen: None,
            failures: 0,
            waiting_since: None,
            log_at: Duration::ZERO,
        }
    }

    /// Returns whether anything is left to load. Fails if the history and its topic would not fit together.
    pub(super) async fn inspect(&mut self, session: &mut Session<'_>) -> AttemptResult<bool> {
        if self.loaded().is_some() {
            return Ok(false);
        }
        let poll = || {
            self.positions
                .poll(session.cluster, session.admin, Isolation::ReadCommitted)
        };
        poll_to_completion(session.timer, self.config.startup_timeout, poll).await?;
        let position = match self.stored_position()? {
            None if checks::has_outlived_history(session, &self.source, &self.topic)? => {
                Some(Position::of_processed_history(self.cut_over))
            }
            stored => stored,
        };
        if let Some(position) = position.filter(|position| position.is_complete) {
            self.stage = Stage::Done(position);
            return Ok(false);
        }
        if self.history.is_some() {
            checks::check_source_is_complete(
                session,
                &self.topology,
                &self.source,
                self.cut_over,
                session.timer.now().wall_ms,
            )?;
            self.overlap = Overlap::read(session, &self.topology, &self.source, self.cut_over).await?;
            if self
                .topology
                .plan()
                .history_plan()
                .keeps_state_by_partition(&self.source)
            {
                self.sample = KeySample::take(session, &self.source).await?;
            }
        }
        Ok(true)
    }

    /// Returns the last position, once the history is complete.
    pub(super) fn loaded(&self) -> Option<Position> {
        match self.stage {
            Stage::Done(position) => Some(position),
            _ => None,
        }
    }

    pub(super) fn error(&self, cause: Error) -> Error {
        cause.after(&format!("the history of the topic {} cannot be loaded", self.source))
    }

    /// Returns `None` once the history is complete, or else the backoff before the next step.
    pub(super) fn step(&mut self, session: &mut Session<'_>, now: Now) -> Result<Option<Duration>> {
        let is_watching = matches!(self.stage, Stage::Watch);
        let in_time = now.elapsed < *self.waiting_since.get_or_insert(now.elapsed) + self.config.startup_timeout;
        let backoff = match self.attempt(session, now) {
            Ok(()) => Duration::ZERO,
            Err(Failure::Unfinished(backoff)) => backoff,
            Err(Failure::Pending(_)) if in_time => return Ok(Some(POLL)),
            Err(Failure::Retriable(_)) if in_time && is_watching => return Ok(Some(BACKOFF)),
            Err(Failure::Pending(error) | Failure::Retriable(error))
                if !is_watching && self.failures < MAX_FAILURES =>
            {
                tracing::info!(topic = &*self.source, %error, "the load of the history was interrupted, or taken over");
                (self.stage, self.last_seen, self.failures) = (Stage::Watch, None, self.failures + 1);
                BACKOFF
            }
            Err(Failure::Pending(error) | Failure::Retriable(error) | Failure::Fatal(error)) => {
                return Err(self.error(error));
            }
        };
        self.waiting_since = None;
        let is_loaded = self.loaded().is_some();
        self.batches.take_if(|_| is_loaded);
        Ok((!is_loaded).then_some(backoff))
    }

    fn attempt(&mut self, session: &mut Session<'_>, now: Now) -> AttemptResult {
        let no_records = VecDeque::new();
        let batch = self.batches.as_ref().map_or(&no_records, |batches| &batches.batch);
        match &mut self.stage {
            Stage::Watch => return self.watch(session, now),
            Stage::Claim(writer) => writer.claim(&*self.cluster, session.admin, &mut self.positions)?,
            Stage::CommitPosition(writer, position) => writer.commit(&no_records, &position.encode(), &[])?,
            Stage::Commit(writer, end) => writer.commit(batch, &end.encode(), &[])?,
            Stage::Read(..) | Stage::Done(_) => {}
        }
        self.stage = match std::mem::replace(&mut self.stage, Stage::Watch) {
            Stage::Claim(writer) => match self.stored_position()? {
                Some(position) if position.is_complete => Stage::Done(position),
                Some(position) => Stage::Read(writer, position, now.elapsed + HEARTBEAT),
                None => {
                    checks::check_no_earlier_input(session, &self.topic)?;
                    Stage::CommitPosition(writer, Position::start(self.cut_over))
                }
            },
            Stage::CommitPosition(writer, position) => self.continue_with(writer, position, now)?,
            Stage::Read(writer, position, due) => match self.read_after(&position).map_err(Failure::Fatal)? {
                Some(end) => Stage::Commit(writer, self.check_end(session, end)?),
                None if now.elapsed >= due => Stage::CommitPosition(writer, position),
                None => Stage::Read(writer, position, due),
            },
            Stage::Commit(writer, end) => {
                self.batches.iter_mut().for_each(|batches| batches.committed(end));
                self.continue_with(writer, end, now)?
            }
            stage @ (Stage::Watch | Stage::Done(_)) => stage,
        };
        Ok(())
    }

    /// Returns the stage after a successful commit.
    fn continue_with(&mut self, writer: SourceWriter, position: Position, now: Now) -> AttemptResult<Stage> {
        self.failures = 0;
        self.log_progress(&position, now);
        Ok(match position.is_complete {
            true => Stage::Done(position),
            false if writer.is_reusable() => Stage::Read(writer, position, now.elapsed + HEARTBEAT),
            false => self.claim()?,
        })
    }

    fn claim(&self) -> AttemptResult<Stage> {
        let waker = Arc::new(NoopWaker);
        SourceWriter::new(&*self.cluster, &self.config, &self.source, &self.topic, waker).map(Stage::Claim)
    }

    fn watch(&mut self, session: &mut Session<'_>, now: Now) -> AttemptResult {
        let before = self.positions.last.as_ref().map(|(offset, _)| *offset);
        self.positions
            .poll(&*self.cluster, session.admin, Isolation::ReadCommitted)?;
        let (stored, offset) = (
            self.stored_position()?,
            self.positions.last.as_ref().map(|(offset, _)| *offset),
        );
        if let Some(position) = stored.filter(|position| position.is_complete) {
            self.stage = Stage::Done(position);
            return Ok(());
        }
        if offset != before {
            self.failures = 0;
        }
        self.last_seen.take_if(|(known, _)| *known != offset);
        let since = self.last_seen.get_or_insert((offset, now.elapsed)).1;
        let has_input = self.history.is_some() || self.batches.is_some();
        let lease = match has_input {
            true if stored.is_none() && self.failures == 0 => Duration::ZERO,
            true => LEASE * (1 << self.failures.saturating_sub(1)),
            false => self.config.startup_timeout,
        };
        if now.elapsed < since + lease {
            if self.is_log_due(now) {
                let (topic, rows) = (&*self.source, stored.map_or(0, |position| position.rows));
                tracing::info!(topic, rows, "waiting in case another instance is loading the history");
            }
            return Err(Failure::Unfinished(BACKOFF));
        }
        if !has_input {
            let error = Error::new(
                ErrorKind::Configuration,
                "this instance has no input for it, and no other loads it",
            );
            return Err(Failure::Fatal(error.advised(
                "pass the files to KafkaStreamsBuilder::history until they have been loaded",
            )));
        }
        match self.partitions {
            // Preparation takes time, so the next step reads the position again before it claims the load.
            None => self.partitions = Some(self.prepare(session, stored.is_some(), now)?),
            Some(_) => self.stage = self.claim()?,
        }
        Ok(())
    }

    /// Checks the source topic and creates the topics of the load. Returns the partition count.
    fn prepare(&mut self, session: &mut Session<'_>, has_begun: bool, now: Now) -> AttemptResult<i32> {
        let partitions =
            checks::check_source_is_complete(session, &self.topology, &self.source, self.cut_over, now.wall_ms)?;
        checks::create_topics(session, (&self.topic, partitions), has_begun)?;
        Ok(partitions)
    }

    /// Returns the position after the next batch, once that is ready.
    fn read_after(&mut self, position: &Position) -> Result<Option<Position>> {
        if let Some((open, partitions)) = self.history.take().zip(self.partitions) {
            self.batches = Some(Batches::new(open(partitions)?, self.cut_over, self.batch_rows));
        }
        let Some(batches) = &mut self.batches else {
            return Err(Error::new(ErrorKind::IllegalState, "the input is not open"));
        };
        let end = batches.read_after(position)?;
        if end.is_some() {
            self.sample.compare(&self.source, &batches.batch)?;
        }
        Ok(end)
    }

    /// Checks the last position before it is committed, so that a longer export or another cut-over can still continue the load.
    fn check_end(&self, session: &mut Session<'_>, mut end: Position) -> AttemptResult<Position> {
        if end.is_complete
            && let Some(times) = self.batches.as_ref().and_then(|batches| (batches.records.times)())
        {
            if self.topology.event_time().is_exact()
                && !times.is_empty()
                && is_in_seconds(*times.start(), self.cut_over)
            {
                let message = format!(
                    "the time {} of its first row seems to be in seconds, unlike that of {}",
                    times.start(),
                    self.topology.plan().history_plan().cut_over_call
                );
                return Err(Failure::Fatal(Error::new(ErrorKind::Configuration, message).advised(
                    "give the rows times in milliseconds since the epoch, and load the history again after `millstream reset`",
                )));
            }
            if end.rows == 0 && !times.is_empty() && self.topology.plan().refuses_missing_history() {
                return Err(Failure::Fatal(self.all_rows_are_later(*times.start())));
            }
            end.whole_since = Some(self.overlap.whole_since(session, &self.topology, &self.source, times)?);
        }
        Ok(end)
    }

    fn all_rows_are_later(&self, first: i64) -> Error {
        let call = &self.topology.plan().history_plan().cut_over_call;
        let message = format!("its first row has the time {first}, so {call} would skip all of it");
        Error::new(ErrorKind::Configuration, message).advised(
            "pass a later cut-over, in milliseconds since the epoch; to start without these rows, add \
             `builder.accept(Risk::MissingHistory);`",
        )
    }

    fn stored_position(&self) -> AttemptResult<Option<Position>> {
        let Some((_, bytes)) = &self.positions.last else {
            return Ok(None);
        };
        let error = match Position::decode(bytes) {
            Some(position) if position.cut_over == self.cut_over => return Ok(Some(position)),
            Some(position) if position.rows == 0 && !position.is_complete => {
                return Ok(Some(Position::start(self.cut_over)));
            }
            Some(Position { cut_over, .. }) => {
                let message = format!(
                    "it was begun with the cut-over {cut_over}, which is now {}",
                    self.cut_over
                );
                Error::new(ErrorKind::TopologyChanged, message)
                    .advised("keep the value, or load the history again after `millstream reset`")
            }
            None => Error::new(
                ErrorKind::TopologyChanged,
                "its position is corrupt, or from a newer release",
            )
            .advised("upgrade Millstream, or load the history again after `millstream reset`"),
        };
        Err(Failure::Fatal(error))
    }

    fn is_log_due(&mut self, now: Now) -> bool {
        let is_due = now.elapsed >= self.log_at;
        if is_due {
            self.log_at = now.elapsed + LOG_INTERVAL;
        }
        is_due
    }

    fn log_progress(&mut self, position: &Position, now: Now) {
        let (is_due, topic, rows) = (self.is_log_due(now), &*self.source, position.rows);
        match position.is_complete {
            true if rows == 0 => tracing::warn!(
                topic,
                cut_over = self.cut_over,
                "the history has no row before the cut-over; check that both are in milliseconds since the epoch"
            ),
            true => tracing::info!(topic, rows, "loaded the history"),
            false if is_due => tracing::info!(topic, rows, "loading the history"),
            false => {}
        }
    }
}
