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
    pub(crate) fn new(collector: &TaskCollector, application_id: &str, tables: &[String]) -> Self {
        let rows = |topic| collector.copy_target(rows_topic(application_id, topic), Some(topic));
        Self {
            results: collector.copy_target(results_topic(application_id), None),
            tables: tables
                .iter()
                .map(|topic| (topic.clone(), rows(topic.as_str())))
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
        let clock = collector.stamper().current().time();
        Withheld {
            topic,
            partition,
            timestamp,
            clock,
            value,
        }
        .write(&mut self.value);
        let (spread, pair) = (|count| task_partition % count, (key, Some(&*self.value)));
        let result = collector.copy_for(&self.results, spread, pair, collector.wall_ms(), headers)?;
        if let Some((_, rows)) = self.tables.iter().find(|(name, _)| name == topic && key.is_some()) {
            // A handler may skip the record, which must then be in neither topic.
            collector.check_size(&self.results, &result)?;
            collector.send_to(
                rows,
                &collector.copy_for(rows, |_| partition, (key, value), timestamp, headers)?,
            )?;
        }
        collector.send_to(&self.results, &result)
    }
}
