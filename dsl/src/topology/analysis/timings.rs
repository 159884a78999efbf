//! What is known about the time of each source topic: the options of its `Consumed`, and what the operators downstream need.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{order_needs, ties};
use crate::topology::{
    EventTime, TopicRef, TopologyWriter,
    node::{descendants, topic_readers},
};

/// The timings by topic.
pub(crate) type Timings = BTreeMap<Arc<str>, SourceTiming>;

/// Not a stable interface.
#[derive(Clone, Debug, Default)]
pub struct SourceTiming {
    /// The topic, with the user's source line.
    pub name: String,
    pub max_delay: Option<Duration>,
    pub snapshot_ms: Option<i64>,
    pub written_by: Option<Arc<str>>,
    /// Whether a function extracts the event time.
    pub has_own_time: bool,
    /// Whether a record that is ahead of its neighbours waits alone. See `engine/pace.rs`.
    pub holds_fast_records: bool,
    pub is_table: bool,
    /// The topics of the streams that look up rows of this one, or rows that are computed from it.
    pub joined_by: BTreeSet<Arc<str>>,
    /// For a stream, the stores that depend on the order of its records, each with how far one may be behind.
    pub tolerances_ms: BTreeMap<Arc<str>, i64>,
}

/// Returns the longest `max_delay` of any source.
pub(crate) fn longest_delay(timings: &Timings, settings: EventTime) -> Duration {
    let own = timings.values().filter_map(|timing| timing.max_delay);
    own.fold(settings.producer_delay(), Duration::max)
}

fn source_of(writer: &TopologyWriter, topic: &Arc<str>) -> Option<usize> {
    topic_readers(&writer.nodes, &TopicRef::External(topic.clone())).next()
}

/// Rejects the options that do not fit the topology.
pub(super) fn check(writer: &mut TopologyWriter) {
    let mut problems = Vec::new();
    for (topic, timing) in &writer.timings {
        let Some(source) = source_of(writer, topic) else {
            continue;
        };
        let expires = |n: &usize| writer.has_deadlines(&writer.nodes[*n]);
        let problem = if timing.max_delay.is_some() && !writer.event_time.ordered {
            "max_delay requires StreamsBuilder::exact() or EventTime::ordered()".to_owned()
        } else if timing.snapshot_ms.is_none() {
            continue;
        } else if !writer.history.journal.tables.contains(topic) {
            "snapshot_until applies only to tables".to_owned()
        } else if let Some(node) = descendants(&writer.nodes, source).into_iter().find(expires) {
            format!(
                "the rows of a snapshot have the time zero, so the TTL or the timers of {} would be due immediately; remove those, \
                 or replace snapshot_until by an event_time",
                writer.name_with_location(node)
            )
        } else {
            continue;
        };
        problems.push((writer.nodes[source].name.clone(), problem));
    }
    for (name, problem) in problems {
        writer.violation(&name, problem);
    }
}

/// Adds what the operators of an exact topology need.
pub(super) fn complete(writer: &TopologyWriter, timings: &mut Timings) {
    let tables = &writer.history.journal.tables;
    for (topic, timing) in timings.iter_mut() {
        if let Some(source) = source_of(writer, topic) {
            timing.holds_fast_records = order_needs::holds_fast_records(writer, source);
            timing.is_table = tables.contains(topic);
            if !timing.is_table {
                timing.tolerances_ms = order_needs::tolerances_ms(writer, source);
            }
        }
    }
    for (table, stream) in ties::joined_topics(writer) {
        if let Some(timing) = timings.get_mut(&table) {
            timing.joined_by.insert(stream);
        }
    }
}
