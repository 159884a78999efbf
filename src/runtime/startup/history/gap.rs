//! Finds a gap between the last row of a history and its cut-over. Tasks skip the topic's records from that period.

use std::{ops::RangeInclusive, sync::Arc};

use crate::{
    cluster::{Isolation, TopicPartition},
    dsl::{engine::TopicRef, internal::changes::event_times, topology::Topology},
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        io::retry::{AttemptResult, Failure, retry_if_missing},
        restore::history::history_covers_deleted,
        startup::session::Session,
    },
};

/// The number of offsets that are read at least on each side of the cut-over.
const MARGIN: i64 = 1_000;

/// What a source topic has from before the cut-over.
#[derive(Default)]
pub(super) struct Overlap {
    cut_over: i64,
    /// The event time, partition and offset of the latest record.
    latest: Option<(i64, i32, i64)>,
    /// The partitions from which records have been deleted.
    shortened: Vec<TopicPartition>,
}

impl Overlap {
    pub(super) async fn read(
        session: &mut Session<'_>,
        topology: &Topology,
        source: &Arc<str>,
        cut_over: i64,
    ) -> AttemptResult<Self> {
        let bounds = session.bounds(&[source.to_string()], Isolation::ReadCommitted)?;
        let mut partitions = Vec::from_iter(bounds.keys().cloned());
        let firsts = session
            .admin
            .offsets_since(&partitions, cut_over, REQUEST_TIMEOUT)
            .map_err(retry_if_missing)?;
        let mut ranges = Vec::from_iter(bounds.iter().zip(firsts).map(|((partition, all), first)| {
            let first = first.unwrap_or(all.end).min(all.end);
            (
                partition.clone(),
                all.start.max(first - MARGIN)..all.end.min(first + MARGIN),
            )
        }));
        let event_time = event_times(
            topology,
            &TopicRef::External(source.clone()),
            session.timer.now().wall_ms,
        );
        let mut latest = None;
        // Event times can lag far behind Kafka timestamps, so a partition is read on while it has earlier records.
        while !ranges.is_empty() {
            let mut continues = vec![false; ranges.len()];
            let read = session.read(&ranges, Isolation::ReadCommitted, |index, record| {
                if let Some(time) = event_time(record).filter(|time| *time < cut_over) {
                    latest = latest.max(Some((time, ranges[index].0.partition, record.offset)));
                    continues[index] |= record.offset >= ranges[index].1.end - MARGIN;
                }
                Ok(())
            });
            read.await?;
            let next = ranges
                .into_iter()
                .zip(continues)
                .filter_map(|((partition, read), continues)| {
                    let next = read.end..bounds[&partition].end.min(read.end + 2 * (read.end - read.start));
                    (continues && !next.is_empty()).then_some((partition, next))
                });
            ranges = next.collect();
        }
        partitions.retain(|partition| bounds[partition].start > 0);
        Ok(Self {
            cut_over,
            latest,
            shortened: partitions,
        })
    }

    /// Returns the time from which a history with these event `times` lacks no record. A proven gap fails an exact topology.
    pub(super) fn whole_since(
        &self,
        session: &mut Session<'_>,
        topology: &Topology,
        topic: &str,
        times: RangeInclusive<i64>,
    ) -> AttemptResult<i64> {
        let (cut_over, end) = (self.cut_over, times.end().saturating_add(1));
        let extent = match times.is_empty() {
            true => "the history is empty".to_owned(),
            false => format!("the history ends at {}", times.end()),
        };
        if let Some((time, partition, offset)) = self.latest.filter(|(time, ..)| *time >= end) {
            let message = format!(
                "{extent}, but the topic has records up to {time} that are before the cut-over {cut_over}, so they count on neither side"
            );
            let error = Error::new(ErrorKind::Configuration, message).at(topic, partition).offset(offset).advised(
                "supply an export that reaches the cut-over, or run `millstream reset` and choose a cut-over within the export",
            );
            if topology.plan().refuses_missing_history() {
                return Err(Failure::Fatal(error));
            }
            tracing::warn!(%error, "the history has a gap; a corrected one needs `millstream reset`");
            return Ok(cut_over);
        }
        for partition in self.shortened.iter().filter(|_| end < cut_over) {
            if !history_covers_deleted(session.admin, partition, end, session.timer.now().wall_ms)? {
                tracing::warn!(
                    topic,
                    cut_over,
                    "{extent}, and later records may have been deleted, so the input counts as whole only from the cut-over"
                );
                return Ok(cut_over);
            }
        }
        Ok(cut_over.min(*times.start()))
    }
}
