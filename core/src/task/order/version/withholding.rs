//! Diverts the output of a follower to its own topics.
use super::{Instruction, Withheld, results_topic, rows_topic};
use crate::{
    cluster::ClusterError,
    dsl::engine::OutgoingRecord,
    task::{TaskCollector, collector::TargetTopic},
};

pub(in crate::task) struct Withholding {
    results: TargetTopic,
    /// The output topics that are tables, each with the topic of its rows.
    tables: Vec<(String, TargetTopic)>,
    value: Vec<u8>,
}

impl Withholding {
    pub(super) fn new(
        Instruction {
            application_id, tables, ..
        }: &Instruction,
    ) -> Self {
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

    pub(in crate::task) fn send(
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
        let clock = collector.stamper.current.get().1.time();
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
