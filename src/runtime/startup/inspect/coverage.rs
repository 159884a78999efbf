//! Finds the event time since which each source of rolling features is *whole*: the application has processed, or will
//! process, all its records from then on. The time never falls, and is too late rather than too early.

use std::{collections::BTreeSet, ops::Range};

use crate::{
    cluster::{Isolation, OffsetToCommit, TopicPartition},
    dsl::{
        engine::{OffsetReset, TopicRef},
        internal::{changes, manifest::Manifest},
        topology::Topology,
    },
    runtime::{
        REQUEST_TIMEOUT,
        io::retry::{AttemptResult, Failure},
        restore::history::history_covers_deleted,
        shared::patterns::Patterns,
        startup::{
            facts::WholeSince,
            history::WarmStart,
            session::{Offsets, Session, count_in},
        },
    },
    task::{CommittedMetadata, Lineage, partition_of},
};

/// The number of offsets that are read where the application starts in a partition.
const HEAD_OFFSETS: i64 = 200;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    History,
    Journal,
    FirstRecord,
    Merged,
    Skipped,
    Grown,
}

impl Cause {
    fn text(self) -> &'static str {
        match self {
            Self::History => "its history has no more",
            Self::Journal => "the followed journal has no more",
            Self::FirstRecord => "it has no earlier record",
            Self::Merged => "its earlier records did not reach them",
            Self::Skipped => "earlier records were deleted or are skipped; a warm start can supply them",
            Self::Grown => {
                "it has gained partitions, so a key's earlier records reach another task; read it with \
                Consumed::repartition(), and reset the application"
            }
        }
    }
}

pub(super) async fn measure(
    session: &mut Session<'_>,
    topology: &Topology,
    warm_start: &WarmStart,
    stored: Option<&Manifest>,
) -> AttemptResult<WholeSince> {
    let (operators, mut found) = (
        Vec::from_iter(changes::feature_sources(topology)),
        WholeSince::default(),
    );
    let moved = match &session.config.move_state_from {
        Some(old) if stored.is_none() && !operators.is_empty() => session.manifest(old).await?.get().cloned(),
        _ => None,
    };
    let stored = stored.or(moved.as_ref());
    for part in topology.subtopologies() {
        for (index, topic) in part.sources.iter().enumerate() {
            let (name, fed) = (
                topic.name().to_string(),
                operators.iter().filter(|(_, source)| source == topic),
            );
            if fed.clone().next().is_none() {
                continue;
            }
            let known = stored.and_then(|manifest| manifest.whole_since.get(&name)).copied();
            let mut stores = fed.filter_map(|(operator, _)| stored?.stores.get(*operator));
            let source = Source {
                topology,
                topic,
                names: topic_names(session, topology, topic, (part.id, index))?,
                reset: part.resets.get(index).copied().flatten(),
                is_known: known.is_some(),
                is_newly_merged: stores.any(|store| !store.sources.is_empty() && !store.sources.contains(&name)),
                divides_state: changes::stateful_inputs(topology, part).contains(topic),
            };
            let of_history = warm_start.whole_since(&name).map(|time| (time, Cause::History));
            let latest = source.inspect(session).await?.max(of_history);
            let later = latest.filter(|(time, _)| *time > known.unwrap_or(0));
            if let Some((time, cause)) = later {
                let sentences = if cause > Cause::FirstRecord {
                    &mut found.losses
                } else {
                    &mut found.beginnings
                };
                sentences.push(format!(
                    "rolling features of {name} are incomplete while their horizon starts before {time}, because {}",
                    cause.text()
                ));
            }
            found
                .times
                .extend(later.map(|(time, _)| time).or(known).map(|time| (name, time)));
        }
    }
    Ok(found)
}

/// Returns the topics of a source. `place` is its sub-topology and its index there.
fn topic_names(
    session: &mut Session<'_>,
    topology: &Topology,
    topic: &TopicRef,
    place: (u32, usize),
) -> AttemptResult<Vec<String>> {
    if !topic.is_pattern() {
        return Ok(vec![topic.name().to_string()]);
    }
    let patterns = Patterns::new(topology, &session.config.application_id)?;
    let mut names = session.admin.topics(REQUEST_TIMEOUT)?;
    names.retain(|name| {
        patterns
            .matching_source(name)
            .is_some_and(|(id, n)| (id, n.0 as usize) == place)
    });
    Ok(names)
}

fn partition_time(offset: &OffsetToCommit) -> i64 {
    CommittedMetadata::decode(&offset.metadata).partition_time
}

/// Whether a task has committed the offset. A tool may have skipped records.
fn is_from_task(offset: &OffsetToCommit) -> bool {
    partition_time(offset) >= 0
        || Lineage::of_offset(&offset.partition.topic, offset.offset, &offset.metadata).is_some()
}

struct Source<'a> {
    topology: &'a Topology,
    topic: &'a TopicRef,
    names: Vec<String>,
    reset: Option<OffsetReset>,
    /// Whether the manifest has its time.
    is_known: bool,
    /// Whether this version connects it to an operator that has run without it.
    is_newly_merged: bool,
    /// Whether it reaches a store before any repartition topic.
    divides_state: bool,
}

impl Source<'_> {
    /// Returns the time since which the source is whole, as far as its topics and offsets show.
    async fn inspect(&self, session: &mut Session<'_>) -> AttemptResult<Option<(i64, Cause)>> {
        let committed = session.last_committed(&self.names)?;
        let processed = committed.values().map(partition_time).max().filter(|time| *time >= 0);
        let history = self.topology.plan().history_plan();
        let cut_over = history.cut_over.filter(|_| history.topics.contains(self.topic.name()));
        let merged = processed
            .filter(|_| self.is_newly_merged)
            .map(|time| (time.saturating_add(1), Cause::Merged));
        if let Some(since) = self.topology.plan().inherited_since(self.topic.name()) {
            return Ok(merged.max((Some(since) > cut_over).then_some((since, Cause::Journal))));
        }
        let is_new = !self.is_known && processed.is_none() && cut_over.is_none();
        let partitions = session.partitions(&self.names)?;
        let continues = !is_new && partitions.iter().all(|p| committed.get(p).is_some_and(is_from_task));
        if continues && self.reset.is_none() {
            return Ok(merged);
        }
        match self.inspect_log(session, &committed, is_new, cut_over).await {
            // An offline partition must not prevent a restart. Its task reports a gap itself.
            Err(Failure::Retriable(_) | Failure::Pending(_)) if continues => Ok(merged),
            found => Ok(found?.max(merged)),
        }
    }

    async fn inspect_log(
        &self,
        session: &mut Session<'_>,
        committed: &Offsets,
        is_new: bool,
        cut_over: Option<i64>,
    ) -> AttemptResult<Option<(i64, Cause)>> {
        let bounds = session.bounds(&self.names, Isolation::ReadUncommitted)?;
        let (now, mut ranges, mut skipped) = (session.timer.now().wall_ms, Vec::new(), None);
        for (partition, all) in &bounds {
            let next = committed.get(partition).filter(|next| next.offset >= all.start);
            match (next, self.reset) {
                (Some(next), _) if !is_new && is_from_task(next) => continue,
                (None, Some(OffsetReset::Latest)) if all.end > 0 => skipped = Some(now),
                (None, Some(OffsetReset::ByDuration(age))) if all.end > 0 => {
                    skipped = i64::try_from(age.as_millis()).ok().map(|age| now - age);
                }
                _ => {}
            }
            let start = next.map_or(all.start, |next| next.offset);
            // The warm start itself fails unless its history covers what was deleted before its first task ran.
            if let Some(cut_over) = cut_over.filter(|_| start == all.start)
                && (next.is_none() || start == 0 || history_covers_deleted(session.admin, partition, cut_over, now)?)
            {
                continue;
            }
            ranges.push((partition.clone(), start..all.end));
        }
        let heads = Heads::read(session, self.topology, self.topic, &ranges).await?;
        let cut = ranges
            .iter()
            .zip(&heads.written)
            .filter(|((_, range), _)| range.start > 0);
        let deleted = cut
            .map(|(_, time)| time.map_or(now, |time| time.saturating_add(1)))
            .max();
        // `like_kafka_streams()` takes a topic from which nothing was deleted for all that has ever happened.
        let begins = is_new && self.topology.event_time().is_exact();
        let has_grown =
            is_new && self.divides_state && heads.fit_fewer_partitions(count_in(&bounds, self.topic.name()));
        let found = [
            skipped.max(deleted).map(|time| (time, Cause::Skipped)),
            begins.then_some((heads.earliest.unwrap_or(now), Cause::FirstRecord)),
            has_grown.then_some((now, Cause::Grown)),
        ];
        Ok(found.into_iter().flatten().max())
    }
}

/// The first records of some offset ranges.
struct Heads {
    /// For each range, the later of the Kafka timestamp and the event time of its first record. The records before it
    /// were written earlier, so their event times are no later.
    written: Vec<Option<i64>>,
    /// The earliest event time.
    earliest: Option<i64>,
    /// The keys, with their partitions.
    keys: BTreeSet<(Vec<u8>, i32)>,
}

impl Heads {
    async fn read(
        session: &Session<'_>,
        topology: &Topology,
        topic: &TopicRef,
        ranges: &[(TopicPartition, Range<i64>)],
    ) -> AttemptResult<Self> {
        let head =
            |(p, all): &(TopicPartition, Range<i64>)| (p.clone(), all.start..all.end.min(all.start + HEAD_OFFSETS));
        let ranges = Vec::from_iter(ranges.iter().map(head));
        let event_time = changes::event_times(topology, topic, session.timer.now().wall_ms);
        let (mut written, mut earliest, mut keys) = (vec![None; ranges.len()], None, BTreeSet::new());
        let read = session.read(&ranges, Isolation::ReadUncommitted, |index, record| {
            if let Some(time) = event_time(record) {
                written[index].get_or_insert(time.max(record.timestamp));
                earliest = Some(time.min(earliest.unwrap_or(time)));
                keys.extend(record.key.map(|key| (key.to_vec(), ranges[index].0.partition)));
            }
            Ok(())
        });
        read.await.map(|()| Self {
            written,
            earliest,
            keys,
        })
    }

    /// Whether there are misplaced keys, and a lower partition count explains them all.
    fn fit_fewer_partitions(&self, count: i32) -> bool {
        let misplaced = Vec::from_iter(self.keys.iter().filter(|(key, at)| partition_of(key, count) != *at));
        !misplaced.is_empty() && (1..count).any(|old| misplaced.iter().all(|(key, at)| partition_of(key, old) == *at))
    }
}
