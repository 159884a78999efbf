//! Diverts the output of a follower to its own topics.
use super::{TargetTopic, TaskCollector};
use crate::{
    cluster::ClusterError,
    dsl::engine::OutgoingRecord,
    task::format::journal::{Withheld, results_topic, rows_topic},
};

pub(crate) struct Withholding {
    results: TargetTopic,
    /// The output topics that are tables, each with the topic of its rows.
    tables: Vec<(String, TargetTopic)>,
    value: Vec<u8>,
}

impl Withholding {
    pub(crate) fn new(application_id: &str, tables: &[String]) -> Self {
        let target = |name: String| TargetTopic::new(name.into(), 0);
        Self {
            results: target(results_topic(application_id)),
            tables: tables
                .iter()
                .map(|topic| (topic.clone(), target(rows_topic(application_id, topic))))
                .collect(),
            value: Vec::new(),
        }
    }

    pub(super) fn send(
        &mut self,
        collector: &TaskCollector,
        task_partition: i32,
        (topic, partition): (&str, i32),
        record: &OutgoingRecord<'_>,
    ) -> Result<(), ClusterError> {
        let OutgoingRecord {
            key,
            value,
            timestamp,
            headers,
            ..
        } = *record;
        if let Some((_, rows)) = self.tables.iter().find(|(name, _)| name == topic && key.is_some()) {
            collector.send_to(rows, |_| partition, (key, value), timestamp, headers)?;
        }
        let clock = collector.stamper().current().time();
        Withheld {
            topic,
            partition,
            timestamp,
            clock,
            value,
        }
        .write(&mut self.value);
        collector.send_to(
            &self.results,
            |count| task_partition % count,
            (key, Some(&self.value)),
            collector.wall_ms(),
            headers,
        )
    }
}
