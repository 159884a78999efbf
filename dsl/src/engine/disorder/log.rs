//! Combines the disorder that the tasks have seen in the last minute into one message for each source, which advises a bound.
//!
//! The message waits until the bound has stopped growing. It is repeated only if that bound turns out to be too short, or
//! much too long.
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use super::{Behind, Disorder, OrderNeed, OutOfOrder};
use crate::engine::TaskGraph;

/// How long the advised bound must stay the same before it is logged.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// The time that a message covers, and the shortest between two about one source.
const INTERVAL: Duration = Duration::from_secs(60);
const BUCKET: Duration = Duration::from_secs(10);
const HOUR_MS: i64 = 3_600_000;
/// No bound is advised for a record that is further behind.
const DAY_MS: i64 = 24 * HOUR_MS;
/// The functions that create a duration, each with its milliseconds and the first value for which the next one is used.
const UNITS: [(&str, i64, i64); 3] = [("millis", 1, 10_000), ("seconds", 1_000, 600), ("minutes", 60_000, 600)];

/// The disorder that an instance, a replay or a test driver has seen, by source.
#[derive(Debug, Default)]
pub struct DisorderLog(BTreeMap<String, SourceDisorder>);

/// The disorder of one source in the last minute.
#[derive(Debug)]
pub struct RecentDisorder {
    /// The number of faults, or else of all records.
    pub records: u64,
    /// Whether none of them is a fault.
    pub is_jitter: bool,
    /// When the last record was collected.
    pub seen_at: Duration,
    /// The message, with its advice.
    pub text: String,
}

#[derive(Debug)]
struct SourceDisorder {
    need: Arc<OrderNeed>,
    total: OutOfOrder,
    /// What was collected, each from its time on.
    recent: VecDeque<(Duration, Behind)>,
    seen_at: Duration,
    /// The bound of the last message or the next, and whether that is about more than jitter.
    advice: Option<(Option<i64>, bool)>,
    /// Set while the log lacks the current advice.
    log_at: Option<Duration>,
    silent_until: Duration,
}

impl TaskGraph {
    fn disorder(&self) -> impl Iterator<Item = &Disorder> {
        let all = self.entries.iter().filter_map(|entry| entry.disorder.as_ref());
        all.filter(|disorder| disorder.behind.borrow().all.records > 0)
    }

    /// Whether [`DisorderLog::collect`] would find records.
    pub fn has_disorder(&self) -> bool {
        self.disorder().next().is_some()
    }
}

impl DisorderLog {
    /// Takes what a task has counted since the last call. Returns those records, apart from those that the task counts itself:
    /// the late ones, and all of sorted sources.
    pub fn collect(&mut self, graph: &TaskGraph, now: Duration) -> OutOfOrder {
        let mut found = OutOfOrder::default();
        for Disorder { need, behind, .. } in graph.disorder() {
            let source = self.0.entry(need.source.clone()).or_insert_with(|| SourceDisorder {
                need: need.clone(),
                total: OutOfOrder::default(),
                recent: VecDeque::new(),
                seen_at: now,
                advice: None,
                log_at: None,
                silent_until: now,
            });
            let behind = behind.take();
            if need.sorted_within_ms.is_none() {
                found.records += behind.all.records - behind.late_records;
                found.misordered += behind.all.misordered.saturating_sub(behind.late_records);
            }
            source.add(behind, now);
        }
        found
    }

    /// Returns the number of all records out of order, given the number that the caller got too late to sort.
    pub fn records(&self, too_late: u64) -> u64 {
        let count = |is_sorted: bool| -> u64 {
            let sources = self.0.values();
            let sources = sources.filter(|source| source.need.sorted_within_ms.is_some() == is_sorted);
            sources.map(|source| source.total.records).sum()
        };
        // The caller does not sort the records that the topology itself writes to a source.
        count(false) + count(true).max(too_late)
    }

    /// Returns the number of all records that were behind their partition, without jitter.
    pub fn misordered(&self) -> u64 {
        self.0.values().map(|source| source.total.misordered).sum()
    }

    /// Returns the sources that have had disorder in the last minute.
    pub fn recent(&self, now: Duration) -> impl Iterator<Item = RecentDisorder> {
        self.0.values().filter_map(move |source| {
            let behind = Some(source.last_minute(now)).filter(|behind| behind.all.records > 0)?;
            Some(RecentDisorder {
                records: behind.reported(),
                is_jitter: behind.all.misordered == 0,
                seen_at: source.seen_at,
                text: text(&source.need, &behind),
            })
        })
    }

    /// Logs the messages that are due. `Duration::MAX` logs all.
    pub fn log_due(&mut self, now: Duration) {
        for source in self.0.values_mut() {
            if source.log_at.take_if(|at| *at <= now).is_none() {
                continue;
            }
            source.silent_until = now.checked_add(INTERVAL).unwrap_or_default();
            let behind = source.last_minute(source.seen_at);
            let (count, text) = (behind.reported(), text(&source.need, &behind));
            match behind.all.misordered {
                0 => tracing::info!(count, "{text}"),
                _ => tracing::warn!(count, "{text}"),
            }
        }
    }
}

impl Behind {
    /// Jitter beside a fault would hide how rare that is.
    fn reported(&self) -> u64 {
        match self.all.misordered {
            0 => self.all.records,
            faults => faults,
        }
    }
}

impl SourceDisorder {
    fn add(&mut self, behind: Behind, now: Duration) {
        self.total.add(behind.all);
        self.seen_at = now;
        match self.recent.back_mut().filter(|(at, _)| now < *at + BUCKET) {
            Some((_, bucket)) => bucket.add(&behind),
            None => self.recent.push_back((now, behind)),
        }
        self.recent.retain(|(at, _)| now < *at + INTERVAL + BUCKET);
        let behind = self.last_minute(now);
        let (bound_ms, is_fault) = (advised_ms(&behind), behind.all.misordered > 0);
        // The margin of the logged bound covers a little growth.
        let holds = |(known_ms, was_fault): (Option<i64>, bool)| {
            let is_close = |(known, new): (i64, i64)| (known / 4..=known + known / 4).contains(&new);
            was_fault == is_fault && known_ms.zip(bound_ms).map_or(known_ms == bound_ms, is_close)
        };
        if !self.advice.is_some_and(holds) {
            // A message about jitter must not delay the first warning.
            if is_fault && self.advice.is_some_and(|(_, was_fault)| !was_fault) {
                (self.silent_until, self.log_at) = (now, None);
            }
            self.advice = Some((bound_ms, is_fault));
            let settled_at = self.silent_until.max(now + SETTLE_TIME);
            // A fault must be logged before it leaves the last minute.
            self.log_at = Some(settled_at.min(self.log_at.map_or(settled_at, |at| at + SETTLE_TIME / 2)));
        }
    }

    fn last_minute(&self, now: Duration) -> Behind {
        let mut all = Behind::default();
        for (_, behind) in self.recent.iter().filter(|(at, _)| now < *at + INTERVAL + BUCKET) {
            all.add(behind);
        }
        all
    }
}

/// Returns one and a half times the distance that covers 99 % of the records. Of ten or more, one is always left out.
fn advised_ms(behind: &Behind) -> Option<i64> {
    let plausible = || behind.distances.range(..=DAY_MS);
    let records: u64 = plausible().map(|(_, count)| count).sum();
    let (outliers, mut further) = (if records < 10 { 0 } else { records.div_ceil(100) }, 0);
    let (ms, _) = plausible().rev().find(|(_, count)| {
        further += **count;
        further > outliers
    })?;
    Some(ms + (ms + 1) / 2)
}

fn text(need: &OrderNeed, behind: &Behind) -> String {
    let depends = if need.is_by_key { "may depend" } else { "depends" };
    let mut text = format!(
        "records of {} are behind their partition, and {} {depends} on their order",
        need.source, need.operator
    );
    if need.is_ordered && behind.all.misordered == 0 {
        text += "; this is jitter of the producers, which gives the same result in every run";
    }
    if need.reads_requests {
        text += "; requests cannot be sorted, so use their Kafka timestamps with message.timestamp.type=LogAppendTime";
    } else if let Some(ms) = advised_ms(behind) {
        let place = match &need.written_by {
            Some(application) => format!("the sources of {application}, and let no other producer write the topic"),
            None => "the Consumed of that source".to_owned(),
        };
        text += &format!(
            "; to sort nearly all of them, set `.sort_within({})` on {place}",
            duration_call(ms)
        );
        if !need.is_ordered {
            text += ", with EventTime::ordered()";
        }
        if need.is_by_key {
            text += ", or add `builder.accept(Risk::ArrivalOrder);` if the last row of a key in its partition is the right one \
                     for every table, and every function of `reduce` and `aggregate` is commutative";
        }
    }
    text += &format!("; the furthest is {}", behind.furthest);
    if behind.max_ms > HOUR_MS {
        text += ", so check for wrong timestamps";
        if need.is_table {
            text += "; if the table begins with a snapshot, give Consumed::snapshot_until the Kafka timestamp of its last row";
        }
        if need.is_table && need.has_own_time {
            text += ", and check its Consumed::tombstone_time";
        }
    }
    text
}

/// Rounds up to two significant digits.
pub(super) fn rounded_up(value: i64) -> i64 {
    let step = 10_u64.pow(value.max(10).ilog10() - 1);
    value.unsigned_abs().next_multiple_of(step).try_into().unwrap_or(value)
}

/// Returns the code for a round duration that covers `ms`, such as `seconds(15)`.
pub fn duration_call(ms: i64) -> String {
    let fitting = UNITS.iter().find(|(_, unit_ms, limit)| ms < unit_ms * limit);
    let (unit, unit_ms) = fitting.map_or(("hours", HOUR_MS), |(unit, unit_ms, _)| (*unit, *unit_ms));
    format!("{unit}({})", rounded_up(ms.saturating_add(unit_ms - 1) / unit_ms))
}
