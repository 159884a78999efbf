//! End-state checks of a simulation: no transaction is open, visible records persist, and stores equal their
//! changelogs.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    CheckResult, Checker,
    changelog::{self, ConcurrentWrites},
    error_text, partition_of, read,
};
use crate::testing::{
    observation::Observation,
    report::{Records, SeenRecord},
    simulator::Plan,
    world::lock,
};
use crate::{
    cluster::{Isolation, TaskId, TopicPartition},
    dsl::{
        engine::InternalTopic,
        topology::{StoreDefinition, Subtopology, Topology},
    },
    state::{
        StateEngine, StoreBackend, StoreKind, StoreSpec,
        internal::{ChangelogRecord, MemoryDisk, StoreIndex, TaskDatabase},
    },
    task::task_name,
};

const GLOBAL_TASK: &str = "global";

type Logs = BTreeMap<TopicPartition, Vec<SeenRecord>>;
type Changelogs = BTreeMap<TopicPartition, Vec<ChangelogEntry>>;

pub(super) struct ChangelogEntry {
    pub(super) record: SeenRecord,
    /// The ID of the producer that wrote the record.
    pub(super) writer: i64,
}

impl Checker {
    /// Runs the checks after all instances have stopped. Returns the committed records of all topics and the number of
    /// compared rows. `compacted` means that changelogs may lack overwritten records.
    pub(in crate::testing) fn finish<'a>(
        &mut self,
        plan: &Plan,
        disks: impl Iterator<Item = (usize, &'a MemoryDisk)>,
        compacted: bool,
    ) -> CheckResult<(Records, u64)> {
        self.check_progress()?;
        if let Some(left) = self.unfinished_work(plan, false)? {
            return Err(format!("after the last instance had stopped, {left}"));
        }
        self.check_no_open_transactions()?;
        let logs = self.read_logs()?;
        let records = self.check_visible_records(plan, &logs, compacted)?;
        let mut rows = 0;
        let changelogs = self.changelogs(plan, logs)?;
        // Disks keep the tasks of earlier versions. Check the disks only if each task ID always had the same stores.
        let has_same_stores = |earlier: &Topology| {
            earlier.subtopologies().len() <= plan.topology.subtopologies().len()
                && stores_by_task(earlier) == stores_by_task(&plan.topology)
        };
        for (instance, disk) in disks.filter(|_| plan.earlier_versions.iter().all(has_same_stores)) {
            rows += self.check_stores(plan, instance, disk, compacted, &changelogs)?;
        }
        Ok((records, rows))
    }

    /// Reads the committed records of all partitions, counts those of changelogs, and adds all to the fingerprint.
    fn read_logs(&mut self) -> CheckResult<Logs> {
        let mut logs = Logs::new();
        for topic in self.cluster.topics() {
            for partition in self.partitions(&topic)? {
                let log = read(&self.cluster, &partition, Isolation::ReadCommitted, 0)?;
                let mut world = lock(&self.world);
                for record in &log {
                    world
                        .trace
                        .absorb((record.offset, record.timestamp, &record.key, &record.value));
                }
                if topic.ends_with("-changelog") {
                    *world.happened.entry("record in a changelog").or_default() += log.len() as u64;
                }
                logs.insert(partition, log);
            }
        }
        Ok(logs)
    }

    fn check_no_open_transactions(&mut self) -> CheckResult {
        for topic in self.cluster.topics() {
            for partition in self.partitions(&topic)? {
                let end = self.bounds(&partition, Isolation::ReadUncommitted)?.1;
                let stable = self.bounds(&partition, Isolation::ReadCommitted)?.1;
                let committed = self.committed.get(&partition).copied();
                let left = match committed {
                    Some(from) => read(&self.cluster, &partition, self.isolation, from)?.len() as u64,
                    None => 0,
                };
                let TopicPartition { topic, partition } = partition;
                if stable != end {
                    return Err(format!(
                        "{topic}-{partition} hangs: it ends at {end}, stable is only {stable}"
                    ));
                }
                lock(&self.world).observe(Observation::AtRest {
                    topic,
                    partition,
                    end,
                    stable,
                    committed,
                    left,
                });
            }
        }
        Ok(())
    }

    fn check_visible_records(&self, plan: &Plan, logs: &Logs, compacted: bool) -> CheckResult<Records> {
        let mut records = BTreeMap::new();
        for watched in &self.watched {
            let mut of_topic = Vec::new();
            for (partition, seen) in (0..).zip(&watched.seen) {
                let topic_partition = partition_of(&watched.topic, partition);
                let found = logs.get(&topic_partition).map_or(&[][..], Vec::as_slice);
                let may_expire = plan.expiring.iter().any(|topic| **topic == *watched.topic);
                let is_compacted_input = plan.compacted.iter().any(|topic| **topic == *watched.topic);
                let has_gaps = compacted && (watched.topic.ends_with("-changelog") || is_compacted_input);
                let mut rest = seen.iter();
                let is_intact = found == seen
                    || (may_expire && seen.ends_with(found))
                    || (has_gaps && found.iter().all(|kept| rest.any(|record| record == kept)));
                if !is_intact {
                    return Err(format!(
                        "committed records of {}-{partition} are not those that were seen before",
                        watched.topic
                    ));
                }
                self.observe_committed(&topic_partition, found)?;
                of_topic.extend_from_slice(seen);
            }
            records.insert(watched.topic.clone(), of_topic);
        }
        Ok(records)
    }

    fn observe_committed(&self, topic_partition: &TopicPartition, found: &[SeenRecord]) -> CheckResult {
        let writers = self.cluster.writers(topic_partition).map_err(error_text)?;
        let mut world = lock(&self.world);
        for record in found {
            world.observe(Observation::Found {
                record: record.clone(),
                writer: writer_of(&writers, record.offset),
            });
        }
        Ok(())
    }

    /// Checks that every key-value store on disk equals its changelog up to its checkpoint. Returns the number of
    /// compared rows.
    fn check_stores(
        &mut self,
        plan: &Plan,
        instance: usize,
        disk: &MemoryDisk,
        compacted: bool,
        changelogs: &Changelogs,
    ) -> CheckResult<u64> {
        let engine = StateEngine::on_memory_disk(disk);
        let mut compared = 0;
        // Global stores have no changelog of their own.
        for task in disk.tasks().into_iter().filter(|task| task != GLOBAL_TASK) {
            let (subtopology, id) = known_task(plan, &task)?;
            let specs: Vec<StoreSpec> = subtopology.stores.iter().map(|s| s.spec.clone()).collect();
            let database = match engine.open_task(&task, &specs) {
                Ok(database) => database,
                // The store is corrupt and was never reopened.
                Err(error) if error.is_corruption() => continue,
                Err(error) => return Err(error_text(error)),
            };
            let mut restored_database = StateEngine::in_memory().open_task(&task, &specs).map_err(error_text)?;
            for (index, store) in (0..).map(StoreIndex).zip(&subtopology.stores) {
                let Some(changelog) = comparable_changelog(store) else {
                    continue;
                };
                let topic_partition = partition_of(&changelog.full_name(&self.application_id).into(), id.partition);
                let log = changelogs.get(&topic_partition).map_or(&[][..], Vec::as_slice);
                let checkpoint = database.offset(index).unwrap_or(0);
                if compacted && log.last().is_some_and(|last| last.record.offset >= checkpoint) {
                    continue;
                }
                let below = &log[..log.partition_point(|l| l.record.offset < checkpoint)];
                let records: Vec<ChangelogRecord<'_>> = below.iter().map(|l| change(&l.record)).collect();
                restored_database
                    .restore(index, &records, checkpoint)
                    .map_err(error_text)?;
                let rows = database.rows(index).map_err(error_text)?;
                let expected = restored_database.rows(index).map_err(error_text)?;
                let concurrent =
                    (self.isolation == Isolation::ReadUncommitted).then_some(ConcurrentWrites { below, compacted });
                if let Some(what) = changelog::difference(&rows, &expected, concurrent.as_ref()) {
                    let of = format!("the store {} of task {task}", store.spec.name);
                    return Err(format!(
                        "{of} differs from its changelog below offset {checkpoint}: {what}"
                    ));
                }
                compared += rows.len() as u64;
                let end = self.bounds(&topic_partition, self.isolation)?.1;
                self.observe_rows(instance, &store.spec, id.partition, index, &database, end)?;
            }
        }
        Ok(compared)
    }

    /// Returns the changelogs of all comparable stores, including those that no instance holds any more.
    fn changelogs(&mut self, plan: &Plan, mut logs: Logs) -> CheckResult<Changelogs> {
        let mut changelogs = Changelogs::new();
        let stores = plan.topology.subtopologies().iter().flat_map(|s| &s.stores);
        for (store, changelog) in stores.filter_map(|store| Some((store, comparable_changelog(store)?))) {
            for topic_partition in self.partitions(&changelog.full_name(&self.application_id))? {
                let log = self.with_writers(&topic_partition, logs.remove(&topic_partition).unwrap_or_default())?;
                self.observe_changes(&store.spec.name, &log);
                changelogs.insert(topic_partition, log);
            }
        }
        Ok(changelogs)
    }

    fn with_writers(&self, topic_partition: &TopicPartition, log: Vec<SeenRecord>) -> CheckResult<Vec<ChangelogEntry>> {
        let writers = self.cluster.writers(topic_partition).map_err(error_text)?;
        let written = log.into_iter().map(|record| {
            let (writer, _) = writer_of(&writers, record.offset);
            ChangelogEntry { record, writer }
        });
        Ok(written.collect())
    }

    fn observe_changes(&self, store: &Arc<str>, log: &[ChangelogEntry]) {
        let mut world = lock(&self.world);
        for ChangelogEntry { record, writer } in log {
            world.observe(Observation::Change {
                store: store.clone(),
                record: record.clone(),
                writer: *writer,
            });
        }
    }

    fn observe_rows(
        &self,
        instance: usize,
        spec: &StoreSpec,
        partition: i32,
        index: StoreIndex,
        database: &TaskDatabase,
        end: i64,
    ) -> CheckResult {
        let mut world = lock(&self.world);
        let prefix = if spec.kind.is_timestamped() { 8 } else { 0 };
        for (key, value) in database.rows(index).map_err(error_text)? {
            world.observe(Observation::Row {
                instance,
                store: spec.name.clone(),
                partition,
                key: key.into(),
                value: value.get(prefix..).unwrap_or_default().to_vec(),
            });
        }
        world.observe(Observation::Mark {
            instance,
            store: spec.name.clone(),
            partition,
            offset: database.offset(index).unwrap_or(0),
            end,
        });
        Ok(())
    }
}

/// Returns the producer ID and epoch of the batch that contains `offset`, or -1 if there is none. `batches` has the
/// last offset, the producer ID and the epoch of each batch, in offset order.
fn writer_of(batches: &[(i64, i64, i16)], offset: i64) -> (i64, i16) {
    let batch = batches.partition_point(|(last, ..)| *last < offset);
    batches.get(batch).map_or((-1, -1), |(_, id, epoch)| (*id, *epoch))
}

/// Returns the changelog of a persistent key-value store, which must match the store row by row. Returns `None` for
/// other stores, which may expire rows at different times than their changelogs.
fn comparable_changelog(store: &StoreDefinition) -> Option<&InternalTopic> {
    let on_disk = store.spec.backend == StoreBackend::Persistent;
    let is_plain = matches!(store.spec.kind, StoreKind::KeyValue { .. });
    store.changelog.as_ref().filter(|_| on_disk && is_plain)
}

fn stores_by_task(topology: &Topology) -> Vec<(u32, &Arc<str>, &StoreKind)> {
    let parts = topology.subtopologies().iter();
    parts
        .flat_map(|part| {
            part.stores
                .iter()
                .map(|store| (part.id, &store.spec.name, &store.spec.kind))
        })
        .collect()
}

fn known_task<'a>(plan: &'a Plan, task: &str) -> CheckResult<(&'a Subtopology, TaskId)> {
    let found = plan.topology.subtopologies().iter().find_map(|s| {
        let partition = task.strip_prefix(&format!("{}_", s.id))?.parse().ok()?;
        let id = TaskId::new(s.id, partition);
        (task_name(id) == task).then_some((s, id))
    });
    found.ok_or_else(|| format!("the disk has a task {task} which the topology does not have"))
}

fn change(record: &SeenRecord) -> ChangelogRecord<'_> {
    ChangelogRecord {
        key: record.key.as_deref().unwrap_or_default(),
        value: record.value.as_deref(),
        timestamp: record.timestamp,
        offset: record.offset,
        headers: None,
    }
}
