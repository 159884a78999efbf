//! Reports what blocks a task's records in a topology with ordered repartition.

use std::{fmt, sync::Arc, time::Duration};

use crate::dsl::internal::date;

/// Why an earlier record may still arrive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// The partition has not been read to its end.
    #[default]
    End,
    /// An upstream task has not passed the time.
    Task,
    /// The partition has no record, and `max_delay` has not passed. The source may have its own.
    IdlePartition(Option<Duration>),
    /// Rows of the snapshot up to this time may still arrive.
    Snapshot(i64),
    /// The bound of its `sort_within` has not passed.
    Bound(Duration),
    /// Its timestamps advance, but are far behind.
    LaggingPartition,
    /// The record is ahead of the wall clock.
    WallClock,
    /// The record is ahead of its Kafka timestamp, and no other waits.
    FastRecord,
    /// The application that `written_by` names has not reported the time.
    Application,
    Promotion,
}

/// Records that a task holds back because an earlier record may still arrive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlockedTask {
    /// The task that waits, as `<subtopology>_<partition>`.
    pub task: Arc<str>,
    /// The topic on which the earlier record would arrive.
    pub topic: Arc<str>,
    /// The slowest task that writes to the topic. `None` if the task waits for the brokers, or the topic is a source topic.
    pub writer: Option<Arc<str>>,
    /// The application that `Consumed::written_by` names for the topic.
    pub application: Option<Arc<str>>,
    /// The number of fetched records that are waiting.
    pub records: u64,
    /// How long the writer or topic has made no progress.
    pub lasting: Duration,
    #[doc(hidden)]
    pub awaited: Awaited,
    /// The part of the wait that the topology's settings explain.
    #[doc(hidden)]
    pub expected: Duration,
    /// The topic with the user's source line, unless it is a repartition topic.
    #[doc(hidden)]
    pub source: Option<String>,
    /// The time of the first record that waits.
    #[doc(hidden)]
    pub record_ms: Option<i64>,
    /// When the partition counts as idle, unless it gets a record.
    #[doc(hidden)]
    pub idle_in: Option<Duration>,
}

impl fmt::Display for BlockedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (task, records, seconds) = (&self.task, self.records, self.lasting.as_secs());
        let from = self
            .record_ms
            .map(|ms| format!(" from {} on,", date(ms)))
            .unwrap_or_default();
        write!(
            f,
            "task {task} holds {records} records{from} and has waited {seconds} s for "
        )?;
        let topic = self.source.as_deref().unwrap_or(&self.topic);
        match (self.awaited, self.writer.as_ref().or(self.application.as_ref())) {
            (Awaited::Application, Some(application)) => {
                write!(f, "the application {application}, which writes to {topic}")
            }
            (Awaited::Task, Some(writer)) => write!(f, "task {writer}, which writes to {topic}"),
            (Awaited::End, _) => write!(f, "the end of {topic}"),
            _ => write!(f, "{topic}"),
        }?;
        write!(f, ": {}", self.awaited)?;
        match self.idle_in.map(|left| left.as_secs()) {
            Some(seconds @ 1..) => write!(f, "; without a further record, it is idle in {seconds} s"),
            _ => Ok(()),
        }
    }
}

/// Says what to do.
impl fmt::Display for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::End => "check that it is readable and has no open transaction",
            Self::Task => "check that it is assigned, restored and not paused; if its own input is quiet, it waits for that",
            Self::IdlePartition(None) => "an idle partition is awaited for EventTime::max_delay",
            Self::IdlePartition(Some(delay)) => return write!(f, "an idle partition is awaited for the max_delay of its source ({delay:?})"),
            Self::Snapshot(until_ms) => return write!(f, "its snapshot comes first, and rows up to {} may still arrive", date(*until_ms)),
            Self::Bound(bound) => return write!(f, "a record waits for later ones, or until the bound of sort_within ({bound:?}) has passed"),
            Self::LaggingPartition => "its timestamps advance, but are far behind those of the others; let its producer catch up, or correct that clock",
            Self::WallClock => "the next record is ahead of this instance's clock; correct the clock of the instance or of the producer",
            Self::FastRecord => "the next record is ahead of its Kafka timestamp, so it waits alone until its time; check the clock of its device",
            Self::Application => "check that it runs and makes progress; if its input is quiet, give it EventTime::close_when_idle",
            Self::Promotion => "a promotion has stopped the input; `millstream lag` shows its phase",
        })
    }
}
