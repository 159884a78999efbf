//! Finds the old records of a stream that an exact topology cannot process in order: those whose rows a joined table no
//! longer has, and those of an added source that the application's state has passed.

use std::{collections::BTreeSet, ops::Range, slice::from_ref};

use crate::{
    clock::before,
    cluster::{Isolation, TopicPartition},
    config::TopologyChanges,
    dsl::{
        engine::{OffsetReset, TopicRef},
        internal::{JITTER_MS, SourceTiming, changes, date, manifest::Manifest},
        topology::Topology,
    },
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        io::{retry::AttemptResult, scan::first_gap},
        shared::topology::external_names,
        startup::session::{Offsets, Session},
    },
    task::CommittedMetadata,
};

/// The number of offsets that are read at the start of each partition of a stream.
const HEAD_OFFSETS: i64 = 200;

/// Returns the rejections.
pub(super) async fn check(
    session: &mut Session<'_>,
    topology: &Topology,
    stored: Option<&Manifest>,
) -> AttemptResult<Vec<Error>> {
    let (plan, config) = (topology.plan(), session.config);
    // A follower reads the journal of its version instead of the topic.
    let timings = (plan.order_plan().timings.iter()).filter(|(topic, _)| plan.inherited_since(topic).is_none());
    let checks_tables = plan.refuses_missing_history() && config.move_state_from.is_none();
    let tables = Vec::from_iter(
        timings
            .clone()
            .filter(|(_, own)| checks_tables && !own.joined_by.is_empty()),
    );
    let stored = stored.filter(|_| config.topology_changes != TopologyChanges::Always);
    let streams =
        Vec::from_iter(timings.filter(|(topic, own)| stored.is_some_and(|old| may_be_added(old, topic, own))));
    if tables.is_empty() && streams.is_empty() {
        return Ok(Vec::new());
    }
    let sources = topology.subtopologies().iter().flat_map(|part| &part.sources);
    let committed = session.last_committed(&Vec::from_iter(external_names(sources)))?;
    let mut found = Vec::new();
    for (topic, timing) in tables.into_iter().filter(|_| committed.is_empty()) {
        found.extend(check_table(session, topology, (topic, timing)).await?);
    }
    for ((topic, timing), old) in streams.into_iter().zip(stored.into_iter().cycle()) {
        if committed.keys().all(|partition| partition.topic != *topic) {
            found.extend(check_added(session, topology, (topic, timing), (old, &committed)).await?);
        }
    }
    Ok(found)
}

/// Returns whether a stream reaches an existing store that depends on its order, and the old manifest does not name it.
fn may_be_added(old: &Manifest, topic: &str, timing: &SourceTiming) -> bool {
    let mut stores = old.stores.values();
    timing
        .tolerances_ms
        .keys()
        .any(|store| old.stores.contains_key(&**store))
        && stores.all(|store| !store.sources.contains(topic) && !store.task_inputs.contains(topic))
}

fn reset_of(topology: &Topology, topic: &str) -> Option<OffsetReset> {
    let mut sources = (topology.subtopologies().iter()).flat_map(|part| part.sources.iter().zip(&part.resets));
    *sources.find(|(own, _)| **own == TopicRef::External(topic.into()))?.1
}

/// Returns the event time of the oldest record that a source without offsets will process.
async fn oldest_ms(session: &mut Session<'_>, topology: &Topology, topic: &str) -> AttemptResult<Option<i64>> {
    let (now_ms, history) = (session.timer.now().wall_ms, topology.plan().history_plan());
    let start_ms = match reset_of(topology, topic).unwrap_or(OffsetReset::Earliest) {
        _ if history.topics.contains(topic) => return Ok(Some(0)),
        OffsetReset::Latest | OffsetReset::None => return Ok(None),
        OffsetReset::ByDuration(age) => before(now_ms, age),
        OffsetReset::Earliest => 0,
    };
    let bounds = session
        .bounds(&[topic.to_owned()], Isolation::ReadCommitted)?
        .into_iter();
    let heads =
        Vec::from_iter(bounds.map(|(partition, all)| (partition, all.start..all.end.min(all.start + HEAD_OFFSETS))));
    let (event_time, mut oldest) = (
        changes::event_times(topology, &TopicRef::External(topic.into()), now_ms),
        None,
    );
    let read = session.read(&heads, Isolation::ReadCommitted, |_, record| {
        oldest = oldest.into_iter().chain(event_time(record)).min();
        Ok(())
    });
    read.await.map(|()| oldest.map(|time| time.max(start_ms)))
}

async fn check_added(
    session: &mut Session<'_>,
    topology: &Topology,
    (topic, timing): (&str, &SourceTiming),
    (old, committed): (&Manifest, &Offsets),
) -> AttemptResult<Option<Error>> {
    let clock_of = |sources: &BTreeSet<String>| {
        let offsets = committed
            .values()
            .filter(|offset| sources.contains(&*offset.partition.topic));
        offsets
            .map(|offset| CommittedMetadata::decode(&offset.metadata).partition_time)
            .max()
    };
    let limits = timing.tolerances_ms.iter().filter_map(|(store, tolerance_ms)| {
        let clock_ms = clock_of(&old.stores.get(&**store)?.sources)?;
        Some((clock_ms.saturating_sub(*tolerance_ms), clock_ms, store))
    });
    let has_start = matches!(
        reset_of(topology, topic),
        Some(OffsetReset::Latest | OffsetReset::ByDuration(_))
    );
    let Some((limit_ms, clock_ms, store)) = limits.max().filter(|(limit_ms, ..)| *limit_ms > 0 && !has_start) else {
        return Ok(None);
    };
    let oldest_ms = oldest_ms(session, topology, topic)
        .await?
        .filter(|time| *time < limit_ms);
    Ok(oldest_ms.map(|oldest_ms| {
        let message = format!(
            "the added source {} has records from {} on, but the store {store} depends on their order and has reached {}. Remedy: \
             skip them with `.offset_reset(OffsetReset::Latest)` on its Consumed, or commit a start offset for the topic",
            timing.name,
            date(oldest_ms),
            date(clock_ms)
        );
        Error::new(ErrorKind::TopologyChanged, message).advised(
            "apply the remedy, or process them out of order with topology_changes(TopologyChanges::Always) for one deployment",
        )
    }))
}

/// What the log of a table has.
#[derive(Default)]
struct Rows {
    newest_ms: i64,
    /// The highest Kafka timestamp.
    written_ms: i64,
    /// The part of each partition after its snapshot or its history.
    updates: Vec<(TopicPartition, Range<i64>)>,
    /// The highest time of an update that precedes a row of the snapshot.
    blocks_snapshot_ms: i64,
}

async fn check_table(
    session: &mut Session<'_>,
    topology: &Topology,
    (topic, timing): (&str, &SourceTiming),
) -> AttemptResult<Option<Error>> {
    let name = topic.to_owned();
    // Without the ACL for the setting, the log must tell.
    let policy = session
        .admin
        .topic_setting(from_ref(&name), "cleanup.policy", REQUEST_TIMEOUT);
    let may_compact =
        (policy.ok().and_then(|mut values| values.pop()?)).is_none_or(|policy| policy.contains("compact"));
    let mut oldest = None;
    for stream in timing
        .joined_by
        .iter()
        .filter(|_| may_compact || timing.snapshot_ms.is_some())
    {
        let time = oldest_ms(session, topology, stream).await?;
        oldest = oldest.into_iter().chain(time.map(|time| (time, stream))).min();
    }
    let Some((oldest_ms, stream)) = oldest else {
        return Ok(None);
    };
    let history = topology.plan().history_plan();
    let cut_over = history.cut_over.filter(|_| history.topics.contains(topic));
    let all = Vec::from_iter(session.bounds(from_ref(&name), Isolation::ReadCommitted)?);
    // The rows that a snapshot or a history covers may be compacted.
    let covered_below = cut_over.or(timing.snapshot_ms.map(|_| 1));
    if covered_below.is_none() && !has_gap(session, &all).await? {
        return Ok(None);
    }
    let rows = read_rows(session, topology, (topic, &all), covered_below.unwrap_or(0)).await?;
    let problem = if rows.blocks_snapshot_ms > oldest_ms && timing.snapshot_ms.is_some() && cut_over.is_none() {
        "has rows of its snapshot behind later ones"
    } else if rows.newest_ms > oldest_ms
        && (covered_below.is_none() || (may_compact && has_gap(session, &rows.updates).await?))
    {
        "has lost replaced rows to compaction"
    } else {
        return Ok(None);
    };
    let remedy = match cut_over {
        Some(_) => format!(
            "export its history again, and choose a cut-over after {}",
            date(rows.newest_ms)
        ),
        None => format!(
            "to join them with the rows that it has now, {}set `.snapshot_until({})` on the Consumed of the table",
            if timing.is_table {
                ""
            } else {
                "read it with `builder.table`, and "
            },
            rows.written_ms
        ),
    };
    let stream = &topology.plan().order_plan().timings[stream].name;
    let message = format!(
        "the table {} {problem}, and has rows up to {}, so the records of {stream} from {} on would miss theirs; {remedy}; or \
         accept missing rows with `builder.accept(Risk::MissingHistory);`",
        timing.name,
        date(rows.newest_ms),
        date(oldest_ms)
    );
    Ok(Some(Error::new(ErrorKind::Configuration, message).advised(
        "change the topology as the error says; nothing has been written",
    )))
}

async fn has_gap(session: &Session<'_>, ranges: &[(TopicPartition, Range<i64>)]) -> AttemptResult<bool> {
    for (partition, range) in ranges.iter().filter(|(_, range)| !range.is_empty()) {
        let client = (session.timer, session.cluster, &*session.config.application_id);
        if (first_gap(client, partition, range.clone()).await?).is_some_and(|gap| range.contains(&gap)) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn read_rows(
    session: &Session<'_>,
    topology: &Topology,
    (topic, all): (&str, &[(TopicPartition, Range<i64>)]),
    covered_below: i64,
) -> AttemptResult<Rows> {
    let event_time = changes::event_times(topology, &TopicRef::External(topic.into()), session.timer.now().wall_ms);
    let updates = Vec::from_iter(
        all.iter()
            .map(|(partition, range)| (partition.clone(), range.end..range.end)),
    );
    // For each partition, the highest event time and Kafka timestamp of an update so far.
    let (mut rows, mut highest) = (
        Rows {
            updates,
            ..Rows::default()
        },
        vec![(0, 0); all.len()],
    );
    let read = session.read(all, Isolation::ReadCommitted, |index, record| {
        let Some(time) = event_time(record) else { return Ok(()) };
        let ((newest_ms, written_ms), update) = (&mut highest[index], &mut rows.updates[index].1);
        rows.written_ms = rows.written_ms.max(record.timestamp);
        if time >= covered_below {
            (*newest_ms, *written_ms) = (time.max(*newest_ms), record.timestamp.max(*written_ms));
            (update.start, rows.newest_ms) = (update.start.min(record.offset), rows.newest_ms.max(time));
        } else if *written_ms - record.timestamp > JITTER_MS {
            // Several producers always overlap a little at the end of the snapshot.
            rows.blocks_snapshot_ms = rows.blocks_snapshot_ms.max(*newest_ms);
        }
        Ok(())
    });
    read.await.map(|()| rows)
}
