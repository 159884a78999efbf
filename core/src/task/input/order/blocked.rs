//! Reports what blocks a task's records in a topology with ordered repartition.

use std::{fmt, sync::Arc, time::Duration};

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
        match (&self.writer, &self.application) {
            (_, Some(application)) => write!(
                f,
                "the application {application}, which writes to {topic}: check that it runs and makes progress; \
                 if its input is quiet, give it EventTime::close_when_idle"
            ),
            (Some(writer), None) => write!(
                f,
                "task {writer}, which writes to {topic}: check that it is assigned, restored and not paused; \
                 if its input is idle, it waits for EventTime::max_delay"
            ),
            (None, None) => write!(
                f,
                "the end of {topic}: check that it is readable and has no open transaction"
            ),
        }
    }
}
