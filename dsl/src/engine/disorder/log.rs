//! Combines the disorder that the tasks have seen into one warning for each source, which advises a bound for sorting.
//!
//! The warning waits until the bound has stopped growing. It is repeated only if that bound turns out to be too short.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{Behind, Disorder, OrderNeed};
use crate::engine::TaskGraph;

/// How long the advised bound must stay the same before it is logged.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// The shortest time between two warnings about one source.
const INTERVAL: Duration = Duration::from_secs(60);
const HOUR_MS: i64 = 3_600_000;
/// The functions that create a duration, each with its milliseconds and the first value for which the next one is used.
const UNITS: [(&str, i64, i64); 4] = [
    ("millis", 1, 10_000),
    ("seconds", 1_000, 600),
    ("minutes", 60_000, 600),
    ("hours", HOUR_MS, 240),
];

/// The disorder that an instance, a replay or a test driver has seen, by source.
#[derive(Debug, Default)]
pub struct DisorderLog(BTreeMap<String, SourceDisorder>);

#[derive(Debug)]
struct SourceDisorder {
    need: Arc<OrderNeed>,
    behind: Behind,
    seen_at: Duration,
    /// Set while the log lacks the current advice.
    log_at: Option<Duration>,
    silent_until: Duration,
}

impl TaskGraph {
    fn disorder(&self) -> impl Iterator<Item = &Disorder> {
        let all = self.entries.iter().filter_map(|entry| entry.disorder.as_ref());
        all.filter(|disorder| disorder.behind.borrow().records > 0)
    }

    /// Whether [`DisorderLog::collect`] would find records.
    pub fn has_disorder(&self) -> bool {
        self.disorder().next().is_some()
    }
}

impl DisorderLog {
    /// Takes what a task has counted since the last call. Returns the number of those records, apart from those of sorted
    /// sources, which are counted as they are sorted, whatever operators follow.
    pub fn collect(&mut self, graph: &TaskGraph, now: Duration) -> u64 {
        let mut records = 0;
        for Disorder { need, behind, .. } in graph.disorder() {
            let source = self.0.entry(need.source.clone()).or_insert_with(|| SourceDisorder {
                need: need.clone(),
                behind: Behind::default(),
                seen_at: now,
                log_at: Some(now + SETTLE_TIME),
                silent_until: now,
            });
            let behind = behind.take();
            if need.sorted_within_ms.is_none() {
                records += behind.records - behind.late_records;
            }
            source.add(behind, now);
        }
        records
    }

    /// Returns the number of all records out of order, given the number that the caller got too late to sort.
    pub fn records(&self, too_late: u64) -> u64 {
        let count = |is_sorted: bool| -> u64 {
            let sources = self.0.values();
            let sources = sources.filter(|source| source.need.sorted_within_ms.is_some() == is_sorted);
            sources.map(|source| source.behind.records).sum()
        };
        // The caller does not sort the records that the topology itself writes to a source.
        count(false) + count(true).max(too_late)
    }

    /// Returns the number of records of each source, when the last one was collected, and the text of the warning.
    pub fn sources(&self) -> impl Iterator<Item = (u64, Duration, String)> {
        let sources = self.0.values();
        sources.map(|source| (source.behind.records, source.seen_at, source.text()))
    }

    /// Logs the warnings that are due. `Duration::MAX` logs all.
    pub fn log_due(&mut self, now: Duration) {
        for source in self.0.values_mut() {
            if source.log_at.take_if(|at| *at <= now).is_none() {
                continue;
            }
            source.silent_until = now.checked_add(INTERVAL).unwrap_or_default();
            let (count, furthest, text) = (source.behind.records, &source.behind.furthest, source.text());
            match source.need.is_ordered {
                true => tracing::warn!(count, furthest, "{text}"),
                false => tracing::info!(count, furthest, "{text}"),
            }
        }
    }
}

impl SourceDisorder {
    fn add(&mut self, behind: Behind, now: Duration) {
        let advice = rounded_up(self.distance_ms());
        self.behind.records += behind.records;
        self.seen_at = now;
        if behind.max_ms > self.behind.max_ms {
            (self.behind.max_ms, self.behind.furthest) = (behind.max_ms, behind.furthest);
        }
        if rounded_up(self.distance_ms()) != advice {
            self.log_at = Some(self.silent_until.max(now + SETTLE_TIME));
        }
    }

    /// Returns the bound that would have covered all records. A sorted source measures from its watermark.
    fn distance_ms(&self) -> i64 {
        self.behind
            .max_ms
            .saturating_add(self.need.sorted_within_ms.unwrap_or(0))
    }

    fn text(&self) -> String {
        let (need, ms) = (&*self.need, self.distance_ms());
        let (source, operator, (unit, value)) = (&need.source, &need.operator, rounded_up(ms));
        let depends = if need.is_by_key { "may depend" } else { "depends" };
        let problem = format!(
            "records of {source} are up to {ms} ms behind their partition, and {operator} {depends} on their order"
        );
        if need.reads_requests {
            return format!(
                "{problem}; requests cannot be sorted, so use their Kafka timestamps with message.timestamp.type=LogAppendTime"
            );
        }
        let place = match &need.written_by {
            Some(application) => format!("the sources of {application}, and let no other producer write the topic"),
            None => "the Consumed of that source".to_owned(),
        };
        let mut text = format!("{problem}; set `.sort_within({unit}({value}))` on {place}");
        if !need.is_ordered {
            text += ", with EventTime::ordered()";
        }
        if need.is_by_key {
            text += ", or add `builder.accept(Risk::ArrivalOrder);` if the last row of a key in its partition is the right one \
                     for every table, and every function of `reduce` and `aggregate` is commutative";
        }
        if ms > HOUR_MS {
            text += "; sorted results wait that long, so first check for wrong timestamps, and make a table with old rows \
                     versioned, or load it before the stream starts; if the table has a custom extractor, check its \
                     Consumed::tombstone_time";
        }
        text
    }
}

/// Returns a unit and a value with two significant digits that cover `ms`.
fn rounded_up(ms: i64) -> (&'static str, u64) {
    let fitting = UNITS.iter().find(|(_, unit_ms, limit)| ms < unit_ms * limit);
    let (unit, unit_ms) = fitting.map_or(("days", 24 * HOUR_MS), |(unit, unit_ms, _)| (*unit, *unit_ms));
    let value = ms.unsigned_abs().div_ceil(unit_ms.unsigned_abs());
    let step = 10_u64.pow(value.max(10).ilog10() - 1);
    (unit, value.next_multiple_of(step))
}
