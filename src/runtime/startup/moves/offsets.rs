//! Checks that a move to more partitions loses no unprocessed record, and derives the start offsets of the new tasks.

use super::{
    StateMove,
    plan::{Inventory, Resent, lineage},
    rejection,
    rows::Store,
};
use crate::{
    cluster::{Isolation, OffsetToCommit, TopicPartition},
    dsl::{
        engine::TopicRef,
        internal::{
            changes,
            moves::{Growth, Obstacle},
        },
        topology::Subtopology,
    },
    runtime::{
        REQUEST_TIMEOUT, connectors::sink_offset::with_first_group, io::retry::AttemptResult,
        restore::identity::TopicIds, startup::session::commit,
    },
    task::{Lineage, LogId, LogPosition, Succession, partition_of},
};

/// How many processed records per source partition are sampled to identify the producers' partitioner. This is needed
/// only if the stored keys do not reveal the partitioner.
const SAMPLE_RECORDS: i64 = 200;
const DRAIN_ADVICE: &str =
    "pause the producers, and run the old application until its lag is zero; see docs/more-partitions.md";
const REPAIR_ADVICE: &str = "run the old application, which repairs or explains this; see docs/cluster-events.md";

impl StateMove<'_> {
    /// Returns the first offsets of the new tasks of a sub-topology. Adds to `resent` the topics whose waiting requests
    /// must be sent again, which these offsets skip.
    pub(super) async fn offsets(
        &mut self,
        old: &Inventory,
        part: &Subtopology,
        growth: Growth,
        stores: &[Store],
        resent: &mut Resent,
    ) -> AttemptResult<Vec<OffsetToCommit>> {
        let id = &self.session.config.application_id;
        let names = |topic: &TopicRef| [topic.full_name(self.from), topic.full_name(id)];
        let inputs: Vec<_> = part.sources.iter().map(names).collect();
        let topics = inputs.iter().flatten().chain(stores.iter().map(|store| &store.source));
        let ids = TopicIds::fetch(self.session.admin, topics.cloned().collect(), REQUEST_TIMEOUT)?;
        let cluster = Lineage::hash(&self.session.admin.cluster_id(REQUEST_TIMEOUT)?.unwrap_or_default());
        let stateful = changes::stateful_inputs(self.topology, part);
        for (input, [name, _]) in part.sources.iter().zip(&inputs) {
            let is_rehashed = growth.rehashes && stateful.contains(input);
            let count = old.old_count(name).max(if is_rehashed { growth.old } else { 0 });
            let is_internal = matches!(input, TopicRef::Internal(_));
            let mut partitions = (0..count).map(|n| TopicPartition::new(&**name, n));
            partitions.try_for_each(|partition| check_logs(old, &partition, is_internal, stores, &ids))?;
            if is_internal {
                self.check_drained(old, name).await?;
            } else if is_rehashed && self.check_source(old, name, growth, stores).await? {
                resent.insert(name.clone(), self.waiting_requests(old, name).await?);
            }
        }
        let emitting = stores.iter().filter(|store| store.plan.has_emit_position);
        let emitting: Vec<&str> = emitting.map(|store| &*store.plan.spec.name).collect();
        let reject = |Obstacle(cause, remedy)| rejection(format!("sub-topology {}: {cause}", part.id), remedy);
        let (clocks, mut offsets) = (changes::coupled_clocks(self.topology, part), Vec::new());
        for n in 0..growth.new {
            let of_task = |n| {
                inputs
                    .iter()
                    .filter_map(move |[name, _]| old.committed.get(&TopicPartition::new(&**name, n)))
            };
            let succession = Succession::new(growth, growth.predecessors(n).flat_map(of_task));
            succession
                .check()
                .or_else(|obstacle| self.fail_unless_dry_run(reject(obstacle)))?;
            if let Some(clock) = clocks
                .iter()
                .find(|clock| succession.spread_ms(clock) > clock.tolerance_ms)
            {
                let (store, ms) = (&clock.store, succession.spread_ms(clock));
                let cause = format!(
                    "store {store}: the clocks of its partitions differ by {ms} ms, so held results would be late"
                );
                self.fail_unless_dry_run(rejection(cause, Obstacle::NEEDS_MULTIPLE))?;
            }
            for [old_name, name] in inputs.iter().filter(|[_, name]| n < old.new_count(name)) {
                let partition = TopicPartition::new(&**name, n);
                let (offset, leader_epoch) = start_of(old, &partition, resent.contains_key(name));
                let lineage = Lineage {
                    cluster,
                    generation: self.session.timer.now().wall_ms,
                    logs: vec![LogPosition::new(name, ids.get(name), offset)],
                    leader_epoch,
                };
                let metadata = succession.metadata(old_name, lineage, &emitting).map_err(reject)?;
                // Commit no offset for a source that the old application never read, so that its reset policy applies.
                if old_name != name || growth.rehashes || old.committed.keys().any(|p| *p.topic == **name) {
                    offsets.push(OffsetToCommit::new(partition, offset, metadata));
                }
            }
        }
        Ok(offsets)
    }

    /// Lets each sink continue where that of the old application has stopped.
    pub(super) fn copy_sink_offsets(&mut self) -> AttemptResult {
        let from = self.from;
        for (group, old) in self.connectors.into_iter().flat_map(|all| all.sink_groups(from)) {
            let (mut missing, present) = (self.session.committed(&old)?, self.session.committed(group)?);
            missing.retain(|partition, _| !present.contains_key(partition));
            let offsets = Vec::from_iter(missing.into_values().map(|offset| with_first_group(offset, &old)));
            commit(&mut self.session, group, &offsets)?;
        }
        Ok(())
    }

    async fn check_drained(&mut self, old: &Inventory, topic: &str) -> AttemptResult {
        let bounds = self.session.bounds(&[topic.to_owned()], Isolation::ReadCommitted)?;
        match self.session.count_unread(bounds, &old.committed, usize::MAX).await? {
            0 => Ok(()),
            unread => self.fail_unless_dry_run(rejection(
                format!("{topic} has up to {unread} unprocessed records"),
                DRAIN_ADVICE,
            )),
        }
    }

    /// Checks that each unprocessed source record is already in the new partition of its key, because records cannot
    /// move within a source topic. Only requests can be sent again: returns whether that is needed.
    async fn check_source(
        &mut self,
        old: &Inventory,
        topic: &str,
        growth: Growth,
        stores: &[Store],
    ) -> AttemptResult<bool> {
        let samples = stores.iter().any(|store| store.plan.is_shared);
        let next = |partition| old.committed.get(partition).map_or(0, |o: &OffsetToCommit| o.offset);
        let partitions = old.bounds.iter().filter(|(partition, _)| *partition.topic == *topic);
        let sample = if samples { SAMPLE_RECORDS } else { 0 };
        let ranges: Vec<_> = partitions
            .map(|(p, all)| (p.clone(), all.start.max(next(p) - sample)..all.end))
            .collect();
        let (mut unread, mut is_foreign) = (0, false);
        let read = self
            .session
            .read(&ranges, Isolation::ReadCommitted, |index, record| {
                let partition = &ranges[index].0;
                let is_misplaced = |count| {
                    record
                        .key
                        .is_some_and(|key| partition_of(key, count) != partition.partition)
                };
                if is_misplaced(growth.new) {
                    is_foreign |= is_misplaced(growth.old);
                    unread += u64::from(record.offset >= next(partition));
                }
                Ok(())
            })
            .await;
        read?;
        if is_foreign {
            let cause = format!("the producers of {topic} do not use Kafka's default partitioner");
            return Err(rejection(
                cause,
                "keep its partition count, or rebuild the state from the input",
            ));
        }
        match unread {
            0 => Ok(false),
            _ if self.topology.plan().reads_requests(topic) => Ok(true),
            _ => Err(rejection(
                format!("{topic} has {unread} unprocessed records in their old partitions"),
                "let the old application process them through a repartition topic with the old count, as in \
                 docs/errors.md#added-partitions, and then move with a higher count for that topic",
            )),
        }
    }
}

/// Returns the first offset of a new task, with the leader epoch of the record before it.
fn start_of(old: &Inventory, partition: &TopicPartition, is_resent: bool) -> (i64, Option<i32>) {
    let all = old.bounds.get(partition).cloned().unwrap_or_default();
    match old.committed.get(partition) {
        // If retention has passed the offset, the task must still find that out.
        next if is_resent && next.is_none_or(|next| next.offset >= all.start) => (all.end, None),
        Some(next) => (next.offset, lineage(next).and_then(|lineage| lineage.leader_epoch)),
        None => (all.start, None),
    }
}

/// Checks that no input or changelog was recreated or truncated. The new tasks could not detect that later, because
/// their offsets are committed with the current topic IDs.
fn check_logs(
    old: &Inventory,
    input: &TopicPartition,
    is_internal: bool,
    stores: &[Store],
    ids: &TopicIds,
) -> AttemptResult {
    let name = format!("{}-{}", input.topic, input.partition);
    let end = |topic: &str| {
        old.bounds
            .get(&TopicPartition::new(topic, input.partition))
            .map_or(0, |all| all.end)
    };
    let lineage = match old.committed.get(input).map(|offset| (offset.offset, lineage(offset))) {
        Some((_, Some(lineage))) => lineage,
        // A partition with only ordering markers has no offset. If nothing was purged, `check_drained` checks it.
        None if is_internal && old.bounds.get(input).is_some_and(|all| all.start == 0) => return Ok(()),
        None if end(&input.topic) > 0 => {
            return Err(rejection(format!("{name} has no committed offset"), REPAIR_ADVICE));
        }
        Some((1.., None)) if !stores.is_empty() => {
            return Err(rejection(
                format!("a tool has set the offset of {name}, so it lacks the clocks"),
                REPAIR_ADVICE,
            ));
        }
        _ => return Ok(()),
    };
    let own = stores
        .iter()
        .filter(|store| store.plan.rows.source().is_none_or(|name| name == store.plan.spec.name));
    let changelogs = own.map(|store| (&*store.source, lineage.changelog(&store.plan.spec.name, &store.source)));
    for (topic, known) in changelogs.chain([(&*input.topic, lineage.position(&input.topic))]) {
        if known.is_some_and(|known| LogId::differ(known.id, ids.get(topic)) || known.offset > end(topic)) {
            return Err(rejection(
                format!("{topic} was recreated or truncated after the last commit"),
                REPAIR_ADVICE,
            ));
        }
    }
    Ok(())
}
