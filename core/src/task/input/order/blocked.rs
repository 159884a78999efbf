//! Reports what blocks a task's records in a topology with ordered repartition.

use std::{fmt, sync::Arc, time::Duration};

/// Why an earlier record may still arrive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// The partition has not been read to its end.
    #[default]
    End,
    /// An upstream task has not passed the time.
    Task,
    /// The partition has no record, and `max_delay` has not passed.
    IdlePartition,
    /// The bound of its `sort_within` has not passed.
    Bound(Duration),
    /// Its timestamps advance, but are far behind.
    LaggingPartition,
    /// The record is ahead of the wall clock.
    WallClock,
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
}

impl fmt::Display for BlockedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            task, topic, records, ..
        } = self;
        write!(
            f,
            "task {task} holds {records} records and has waited {} s for ",
            self.lasting.as_secs()
        )?;
        match (&self.writer, &self.application, self.awaited) {
            (_, Some(application), _) => write!(f, "the application {application}, which writes to {topic}"),
            (Some(writer), ..) => write!(f, "task {writer}, which writes to {topic}"),
            (.., Awaited::End | Awaited::Task) => write!(f, "the end of {topic}"),
            _ => write!(f, "{topic}"),
        }?;
        let awaited = match (&self.writer, &self.application) {
            (_, Some(_)) => Awaited::Application,
            (Some(_), _) => Awaited::Task,
            _ => self.awaited,
        };
        write!(f, ": {awaited}")
    }
}

/// Says what to do.
impl fmt::Display for Awaited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::End => "check that it is readable and has no open transaction",
            Self::Task => "check that it is assigned, restored and not paused; if its own input is quiet, it waits for that",
            Self::IdlePartition => "an idle partition is awaited for EventTime::max_delay",
            Self::Bound(bound) => return write!(f, "a record waits for later ones, or until the bound of sort_within ({bound:?}) has passed"),
            Self::LaggingPartition => "its timestamps advance, but are far behind those of the others; let its producer catch up, or correct that clock",
            Self::WallClock => "the next record is ahead of this instance's clock; correct the clock of the instance or of the producer",
            Self::Application => "check that it runs and makes progress; if its input is quiet, give it EventTime::close_when_idle",
            Self::Promotion => "a promotion has stopped the input; `millstream lag` shows its phase",
        })
    }
}
