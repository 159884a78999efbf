//! Counts the source records that are behind their partition, if an operator depends on their order.
//!
//! Only a source can see that: after a repartition, the task of the operator receives a mix of all partitions.
mod jumps;
mod log;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

pub use log::{DisorderLog, RecentDisorder, duration_call};

use self::jumps::Jumps;
use super::{
    RawRecord, SourceIndex, TaskContext, TaskGraph,
    warnings::{date, is_date, unit_hint},
};

/// A record is *jitter* if it has a Kafka timestamp, is at most this far behind its partition, and the clock has not passed it.
/// Two producers of one topic cause that, and it gives the same result in every run.
pub const JITTER_MS: i64 = 1_000;
/// The value of `Disorder::highest` until the time of the partition is known.
const UNKNOWN: i64 = i64::MIN;

/// What the operators downstream of a source require of its order. All tasks share it.
#[derive(Debug)]
pub(crate) struct OrderNeed {
    /// The topics of the source, with the user's source line.
    pub(crate) source: String,
    /// The operator with the lowest tolerance, with the user's source line.
    pub(crate) operator: String,
    /// How far a record may be behind without changing a result.
    pub(crate) tolerance_ms: i64,
    /// Whether that operator can depend only on the order within a key, which `Risk::ArrivalOrder` accepts.
    pub(crate) is_by_key: bool,
    /// The argument of `Consumed::sort_within`. Records are sorted before they reach the source.
    pub(crate) sorted_within_ms: Option<i64>,
    /// The argument of `Consumed::written_by`.
    pub(crate) written_by: Option<Arc<str>>,
    /// Whether the source reads requests, which cannot be sorted.
    pub(crate) reads_requests: bool,
    /// Whether the topology promises any order. Otherwise disorder is normal, as in Kafka Streams, and logged at level INFO.
    pub(crate) is_ordered: bool,
    pub(crate) is_table: bool,
    /// Whether a function extracts the event time.
    pub(crate) has_own_time: bool,
}

/// A number of records that were processed out of order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutOfOrder {
    /// All of them.
    pub records: u64,
    /// Those of an ordered topology that are not jitter.
    pub misordered: u64,
}

impl OutOfOrder {
    /// Adds another count.
    pub fn add(&mut self, other: Self) {
        (self.records, self.misordered) = (self.records + other.records, self.misordered + other.misordered);
    }

    /// Adds one record.
    pub fn count(&mut self, is_misordered: bool) {
        (self.records, self.misordered) = (self.records + 1, self.misordered + u64::from(is_misordered));
    }
}

/// Records that were behind their partition by more than the tolerance.
#[derive(Debug, Default)]
struct Behind {
    all: OutOfOrder,
    /// How many of them the task has also counted as later than `max_delay`.
    late_records: u64,
    /// Their number by the rounded distance from the newest record of their partition.
    distances: BTreeMap<i64, u64>,
    max_ms: i64,
    /// Describes the record with that distance.
    furthest: String,
}

impl Behind {
    fn add(&mut self, other: &Self) {
        self.all.add(other.all);
        for (distance, count) in &other.distances {
            *self.distances.entry(*distance).or_default() += count;
        }
        if other.max_ms > self.max_ms {
            (self.max_ms, self.furthest) = (other.max_ms, other.furthest.clone());
        }
    }
}

/// Follows the timestamps of one source topic, or of the topics of one pattern, in one task.
pub(crate) struct Disorder {
    need: Arc<OrderNeed>,
    /// Earlier records are not processed: they have no valid time, or the history of a warm start covers them.
    pub(super) start_ms: i64,
    /// For a sorted source, the highest time that sorting has passed, even if no record has that time.
    highest: Cell<i64>,
    /// The offset of the last record that was not behind, or -1.
    highest_offset: Cell<i64>,
    /// For a pattern, it replaces `highest`.
    highest_by_topic: Option<RefCell<BTreeMap<Rc<str>, i64>>>,
    jumps: Option<Jumps>,
    /// The timestamp of the last record that the task has counted as late.
    late_ms: Cell<i64>,
    /// What no [`DisorderLog`] has collected yet.
    behind: RefCell<Behind>,
}

impl Disorder {
    pub(crate) fn new(need: Arc<OrderNeed>, is_pattern: bool, cx: &TaskContext) -> Self {
        Self {
            need,
            start_ms: 0,
            highest: Cell::new(UNKNOWN),
            highest_offset: Cell::new(-1),
            highest_by_topic: is_pattern.then(RefCell::default),
            jumps: cx.exact_rules.is_exact.then(Jumps::default),
            late_ms: Cell::new(UNKNOWN),
            behind: RefCell::default(),
        }
    }

    /// Continues from the time that the partition had reached before the task was opened. Only the first call counts.
    #[inline]
    pub(super) fn resume(&self, partition_time: i64) {
        if self.highest.get() == UNKNOWN {
            self.highest.set(partition_time);
        }
    }

    /// Returns how far the current record is behind its partition, if that exceeds the tolerance.
    #[inline]
    pub(super) fn observe(&self, cx: &TaskContext, topic: &Rc<str>, timestamp: i64) -> Option<i64> {
        if timestamp < self.start_ms {
            return None;
        }
        let highest = match &self.highest_by_topic {
            None => self.highest.replace(self.highest.get().max(timestamp)),
            Some(all) => advance_topic(&mut all.borrow_mut(), topic, timestamp),
        };
        let behind_ms = highest.max(0) - timestamp;
        if behind_ms < 0 {
            self.highest_offset.set(cx.offset());
        }
        if let Some(jumps) = &self.jumps {
            jumps.observe(cx, timestamp, behind_ms);
        }
        (behind_ms > self.need.tolerance_ms).then_some(behind_ms)
    }

    #[inline(never)]
    pub(super) fn count(&self, cx: &TaskContext, record: &RawRecord<'_>, timestamp: i64, behind_ms: i64) {
        let (need, mut behind) = (&*self.need, self.behind.borrow_mut());
        // A sorted source measures from the time that sorting has passed.
        let distance_ms = behind_ms.saturating_add(need.sorted_within_ms.unwrap_or(0));
        let is_late = self.late_ms.replace(UNKNOWN) == timestamp;
        (behind.all).count(need.is_ordered && (is_late || need.has_own_time || distance_ms > JITTER_MS));
        behind.late_records += u64::from(is_late);
        *behind.distances.entry(log::rounded_up(distance_ms)).or_default() += 1;
        if distance_ms > behind.max_ms {
            let (topic, partition, offset) = (record.topic.unwrap_or_default(), cx.partition(), record.offset);
            let (time, hint) = (date(timestamp), unit_hint(timestamp));
            let newest = self.describe_newest(cx, timestamp.saturating_add(distance_ms));
            behind.max_ms = distance_ms;
            behind.furthest =
                format!("{topic}-{partition} offset {offset} at {time}, {distance_ms} ms behind {newest}{hint}");
        }
    }

    /// Either of two records that are far apart may have the wrong timestamp.
    fn describe_newest(&self, cx: &TaskContext, time: i64) -> String {
        let is_known = self.need.sorted_within_ms.is_none() && self.highest_by_topic.is_none();
        let mut text = match self.highest_offset.get() {
            offset @ 0.. if is_known => format!("offset {offset} at {}", date(time)),
            _ => date(time),
        };
        if time - JITTER_MS > cx.real_time_ms().max(cx.earliest_now_ms.get()) && is_date(cx.real_time_ms()) {
            text += ", which has moved stream time into the future";
        }
        text
    }
}

impl TaskGraph {
    /// Notes that sorting has passed `time` on a source, before a record that may be older is processed. The records that
    /// were released do not show that, because the newer ones are still held.
    pub fn note_sorted_until(&self, source: SourceIndex, time: i64) {
        if let Some(disorder) = self.sorted_disorder(source) {
            disorder.highest.set(disorder.highest.get().max(time));
        }
    }

    /// Notes that the next record of a source is already counted as out of order, so that it does not count twice.
    pub fn note_late(&self, source: SourceIndex, timestamp: i64) {
        if let Some(disorder) = self.disorder_of(source) {
            disorder.late_ms.set(timestamp);
        }
    }

    /// Whether any change in the order of a source's records can change a result.
    pub fn depends_on_order(&self, source: SourceIndex) -> bool {
        self.disorder_of(source)
            .is_some_and(|disorder| disorder.need.tolerance_ms == 0)
    }

    /// Whether [`note_sorted_until`](Self::note_sorted_until) has an effect.
    pub fn reports_sorting(&self, source: SourceIndex) -> bool {
        self.sorted_disorder(source).is_some()
    }

    fn sorted_disorder(&self, source: SourceIndex) -> Option<&Disorder> {
        self.disorder_of(source)
            .filter(|disorder| disorder.need.sorted_within_ms.is_some())
    }

    fn disorder_of(&self, source: SourceIndex) -> Option<&Disorder> {
        self.entries.get(source.0 as usize)?.disorder.as_ref()
    }
}

/// Returns the highest timestamp of `topic` before this one.
#[inline(never)]
fn advance_topic(all: &mut BTreeMap<Rc<str>, i64>, topic: &Rc<str>, timestamp: i64) -> i64 {
    let highest = all.entry(topic.clone()).or_insert(-1);
    std::mem::replace(highest, timestamp.max(*highest))
}
