//! Diverts the output of a follower to its own topics. A version in either role also keeps the rows of its output tables.
use std::collections::BTreeMap;

use super::{TargetTopic, TaskCollector, partition_of};
use crate::{
    cluster::{ClusterError, ErrorClass, internal::ProducerRecord},
    dsl::internal::{OutgoingRecord, Stamp, following::DELAYED},
    state::Headers,
    task::format::journal::{DISTANCE, OUTPUT_PARTITION, Withheld, results_topic, rows_topic},
};

pub(crate) struct Withholding {
    results: TargetTopic,
    /// The output topics that are tables, each with the topic of its rows.
    tables: Vec<(String, TargetTopic)>,
    /// A live version withholds only the results of these topics, each up to a clock, and with the flag only delayed ones.
    until: Option<BTreeMap<String, (i64, bool)>>,
    /// The [distance](DELAYED) of the current result, if its operator has given one.
    pub(super) distance: Option<i64>,
    value: Vec<u8>,
}

impl Withholding {
    /// Returns `None` if there is nothing to do.
    pub(crate) fn new(
        collector: &TaskCollector,
        application_id: &str,
        tables: &[String],
        until: Option<BTreeMap<String, (i64, bool)>>,
    ) -> Option<Self> {
        let rows = |topic| collector.copy_target(rows_topic(application_id, topic), Some(topic));
        (!tables.is_empty() || until.as_ref().is_none_or(|until| !until.is_empty())).then(|| Self {
            results: collector.copy_target(results_topic(application_id), None),
            tables: tables
                .iter()
                .map(|topic| (topic.clone(), rows(topic.as_str())))
                .collect(),
            until,
            distance: None,
            value: Vec::new(),
        })
    }

    pub(super) fn applies_to(&self, topic: &str, cause: Stamp) -> bool {
        let is_written = |&(clock, only_delayed): &(i64, bool)| {
            cause.time() <= clock && (!only_delayed || self.distance == Some(DELAYED))
        };
        (self.until.as_ref()).is_none_or(|until| until.get(topic).is_some_and(is_written))
    }

    pub(super) fn keep_row(
        &self,
        collector: &TaskCollector,
        (topic, partition): (&str, i32),
        record: &OutgoingRecord<'_>,
    ) -> Result<(), ClusterError> {
        let Some(((_, rows), key)) = self.tables.iter().find(|(name, _)| name == topic).zip(record.key) else {
            return Ok(());
        };
        // If the output gains partitions, a key must stay where its earlier rows are.
        let place = |count| match record.partition {
            Some(chosen) => chosen % count,
            None => partition_of(record.partition_key.unwrap_or(key), count),
        };
        let row = collector.copy_for(rows, place, (Some(key), record.value), record.timestamp, record.headers)?;
        if row.partition == partition {
            return collector.send_to(rows, &row);
        }
        let headers = record.headers.clone();
        headers.add(OUTPUT_PARTITION, Some(&partition.to_be_bytes()));
        let headers = Some(&headers);
        collector.send_to(rows, &ProducerRecord { headers, ..row })
    }

    /// The input must also fit into `changelog`, where a promotion may have to write it.
    pub(super) fn send_call(
        &mut self,
        collector: &TaskCollector,
        call: Withheld<'_>,
        changelog: Option<&TargetTopic>,
    ) -> Result<(), ClusterError> {
        call.write_call(&mut self.value);
        let (spread, pair, headers) = (
            |count| call.partition % count,
            (None, Some(&*self.value)),
            Headers::new(),
        );
        let record = collector.copy_for(&self.results, spread, pair, collector.wall_ms(), &headers)?;
        let fits = changelog.map_or(Ok(()), |changelog| collector.check_size(changelog, &record));
        match fits.and_then(|()| collector.send_to(&self.results, &record)) {
            Err(error) if error.class == ErrorClass::Refused && call.value.is_some() => {
                self.send_call(collector, Withheld { value: None, ..call }, None)
            }
            sent => sent,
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
        let marked = self.distance.map(|distance| {
            let marked = headers.clone();
            marked.add(DISTANCE, Some(&distance.to_be_bytes()));
            marked
        });
        let headers = marked.as_ref().unwrap_or(headers);
        let result = collector.copy_for(&self.results, spread, pair, collector.wall_ms(), headers)?;
        if !self.tables.is_empty() {
            // A handler may skip the record, which must then be in neither topic.
            collector.check_size(&self.results, &result)?;
            self.keep_row(collector, (topic, partition), record)?;
        }
        collector.send_to(&self.results, &result)
    }
}
