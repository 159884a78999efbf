//! Plans a move to more partitions: compares the old application with this one, and decides which stores to copy.

use std::collections::{BTreeMap, BTreeSet};

use super::{RESTART_ADVICE, StateMove, copy::Progress, rejection, rows::Store, store_rejection};
use crate::{
    cluster::{
        Isolation, OffsetToCommit, TopicInfo,
        internal::derivation::{derive, inputs},
    },
    config::TopologyChanges,
    dsl::{
        engine::TopicRef,
        internal::{
            IntoOrdered, changes,
            fnv::hash64,
            manifest::{Exposure, compare},
            moves::Growth,
        },
        topology::Subtopology,
    },
    error::{Error, ErrorKind},
    runtime::{
        io::{
            manifests::StoredManifest,
            retry::{AttemptResult, Failure, pending},
            scan::require_whole,
            writer::SourceRecord,
        },
        shared::topology::describe,
        startup::session::{Bounds, Offsets, count_in},
        topics::{self, Completeness, Kind, Topic},
    },
    task::{Lineage, order::HistoryPhase},
};

const SAME_VERSION_ADVICE: &str = "run this version under the old application ID first, with the old partition counts";

/// The requests to send again, by topic.
pub(super) type Resent = BTreeMap<String, Vec<SourceRecord>>;

pub(super) struct Plan {
    pub(super) resent: Resent,
    topics: Vec<Topic>,
    pub(super) stores: Vec<Store>,
    pub(super) offsets: Vec<OffsetToCommit>,
    /// A hash of the old application's offsets and the new partition counts, to detect changes during the move.
    pub(super) fingerprint: u64,
}

/// The offsets and topics of the old application, and the partition counts of the new application's inputs.
pub(super) struct Inventory {
    pub(super) committed: Offsets,
    /// The offset ranges of the source topics and the old internal topics.
    pub(super) bounds: Bounds,
    pub(super) new_counts: BTreeMap<String, i32>,
}

pub(super) fn lineage(offset: &OffsetToCommit) -> Option<Lineage> {
    Lineage::of_offset(&offset.partition.topic, offset.offset, &offset.metadata)
}

impl Inventory {
    /// Returns how many partitions of an input the old application has read. Offset metadata also records this count
    /// (the `coverage`), so a partition whose own offset has expired is included.
    pub(super) fn old_count(&self, topic: &str) -> i32 {
        let covered = self
            .committed
            .values()
            .filter_map(|offset| lineage(offset)?.coverage(topic));
        covered.fold(count_in(&self.committed, topic), |count, covered| {
            count.max(covered.offset as i32)
        })
    }

    pub(super) fn new_count(&self, topic: &str) -> i32 {
        self.new_counts.get(topic).copied().unwrap_or(0)
    }
}

impl StateMove<'_> {
    pub(super) async fn plan(&mut self) -> AttemptResult<Plan> {
        let (config, topology) = (self.session.config, self.topology);
        let exposures = self.check_versions().await?;
        let (old, description) = (self.fetch_inventory()?, describe(topology, config));
        self.check_completeness(&old, exposures).await?;
        let (growths, mut resent) = (self.growths(&old)?, Resent::new());
        let (mut stores, mut offsets) = (Vec::new(), Vec::new());
        let mut topics = Topic::of_topology(topology, &description, config);
        for (n, part) in topology.subtopologies().iter().enumerate() {
            let is_own = |name: &String| {
                description.subtopologies[n]
                    .internal_topics()
                    .any(|own| own.name == *name)
            };
            for Topic { info, .. } in topics.iter_mut().filter(|topic| is_own(topic.name())) {
                info.partitions = old.new_counts.get(&info.name).copied().unwrap_or(growths[n].new);
            }
            let mut own = self.stores(part, &growths)?;
            offsets.extend(self.offsets(&old, part, growths[n], &own, &mut resent).await?);
            stores.append(&mut own);
        }
        let changelogs: BTreeSet<&str> = stores.iter().map(|store| &*store.source).into_set();
        let ends = old.bounds.iter().filter(|(p, _)| changelogs.contains(&*p.topic));
        let ends = ends.map(|(p, range)| format!("{} {},", p.topic, range.end));
        let positions = old.committed.iter().map(|(p, o)| format!("{} {},", p.topic, o.offset));
        let counts = topics
            .iter()
            .map(|topic| format!("{} {},", topic.name(), topic.info.partitions));
        let fingerprint = hash64(&ends.chain(positions).chain(counts).collect::<String>());
        Ok(Plan {
            resent,
            topics,
            stores,
            offsets,
            fingerprint,
        })
    }

    /// Fails if a changelog of the old application has lost rows.
    async fn check_completeness(&mut self, old: &Inventory, exposures: BTreeSet<Exposure>) -> AttemptResult {
        let (mut config, now_ms) = (self.session.config.clone(), self.session.timer.now().wall_ms);
        self.from.clone_into(&mut config.application_id);
        let topics = Topic::of_topology(self.topology, &describe(self.topology, &config), &config);
        let changelogs = topics.into_iter().filter(|topic| topic.kind == Kind::Changelog);
        let completeness = Completeness::new(&config, changelogs, exposures, move || now_ms);
        let (session, committed) = (&mut self.session, Vec::from_iter(old.committed.values().cloned()));
        for partition in &old.bounds {
            let own = (&*session.config.application_id, &completeness);
            require_whole(
                (session.timer, session.cluster, session.admin),
                own,
                partition,
                &committed,
            )
            .await?;
        }
        Ok(())
    }

    /// Returns the exposures of the old application's topics.
    async fn check_versions(&mut self) -> AttemptResult<BTreeSet<Exposure>> {
        let (from, own) = (self.from, changes::manifest_of(self.topology, self.from));
        let mut sources = self.topology.subtopologies().iter().flat_map(|part| &part.sources);
        if sources.any(|source| matches!(source, TopicRef::Pattern(_))) {
            return Err(rejection(
                "a source reads topics by a pattern",
                "first deploy a version that names the topics",
            ));
        }
        if self.connectors.is_some_and(|all| all.has_sources()) {
            let remedy = "keep the partition count, or run the sources in an application of their own";
            return Err(rejection(
                "the positions of sources belong to the old application ID",
                remedy,
            ));
        }
        if !own.history.is_empty() {
            let remedy = "complete the warm start, and remove history_before from the new application";
            return Err(rejection("a warm start would load its history again", remedy));
        }
        let mut stored = self.session.manifest(from).await?;
        if let StoredManifest::Manifest(old) = &mut stored
            && !std::mem::take(&mut old.history).is_empty()
        {
            self.check_warm_start()?;
        }
        match stored {
            StoredManifest::Manifest(old) if old.agrees_with(&own) || old.agrees_with(&own.outline()) => {
                Ok(old.exposures)
            }
            StoredManifest::Manifest(old) => {
                let changes: String = compare(&old, &own)
                    .iter()
                    .map(|change| format!("; {}", change.what))
                    .collect();
                Err(rejection(
                    format!("the topology differs from that of {from}{changes}"),
                    SAME_VERSION_ADVICE,
                ))
            }
            StoredManifest::Nothing => Err(rejection(
                format!(
                    "{from} has no manifest: the ID is wrong, it has no state, or only an earlier release has run it"
                ),
                SAME_VERSION_ADVICE,
            )),
            StoredManifest::Forbidden => Err(rejection(
                format!("the manifest of {from} may not be read"),
                "grant READ on the topics and the group of the old application",
            )),
        }
    }

    /// Checks that the old application no longer depends on its `history_before`.
    fn check_warm_start(&mut self) -> AttemptResult {
        let sources = self.topology.subtopologies().iter().flat_map(|part| &part.sources);
        let inputs = sources.map(|topic| topic.full_name(self.from)).into_set();
        let committed = self.session.committed(self.from)?;
        let mut own = committed.values().filter(|o| inputs.contains(&*o.partition.topic));
        match own.all(|o| HistoryPhase::of_offset(&o.metadata) == Some(HistoryPhase::Done)) {
            true => Ok(()),
            false => Err(rejection(
                "the warm start is not complete",
                "run the old application until it is ready",
            )),
        }
    }

    fn fetch_inventory(&mut self) -> AttemptResult<Inventory> {
        let (from, description) = (self.from, describe(self.topology, self.session.config));
        if self.session.count_members(from)? > 0 {
            let cause = format!("instances of {from} are still running, or stopped less than a session timeout ago");
            self.fail_unless_dry_run(rejection(cause, "stop all instances of the old application"))?;
        }
        let committed = self.session.committed(from)?;
        if committed.is_empty() {
            return Err(rejection(
                format!("{from} has no committed offsets"),
                SAME_VERSION_ADVICE,
            ));
        }
        let internal = Vec::from_iter(
            changes::manifest_of(self.topology, from)
                .internal_topics()
                .into_iter()
                .cloned(),
        );
        let mut bounds = self.session.bounds(&internal, Isolation::ReadCommitted)?;
        if let Some(missing) = internal.iter().find(|topic| count_in(&bounds, topic) == 0) {
            return Err(rejection(format!("{missing} does not exist"), SAME_VERSION_ADVICE));
        }
        if bounds != self.session.bounds(&internal, Isolation::ReadUncommitted)? {
            let error = Error::new(ErrorKind::Retry, format!("{from} has an open transaction"));
            self.fail_unless_dry_run(Failure::Retriable(error))?;
        }
        let parts = || description.subtopologies.iter();
        let sources: Vec<String> = parts().flat_map(|part| part.source_topics.clone()).collect();
        bounds.extend(self.session.bounds(&sources, Isolation::ReadUncommitted)?);
        let declared = parts().flat_map(|part| &part.repartition_source_topics);
        let mut new_counts: BTreeMap<_, _> = declared.map(|topic| (topic.name.clone(), topic.partitions)).into_map();
        new_counts.extend(sources.iter().map(|topic| (topic.clone(), count_in(&bounds, topic))));
        new_counts.retain(|_, count| *count > 0);
        derive(&description, &mut new_counts);
        if let Some(topic) = parts().flat_map(inputs).find(|topic| !new_counts.contains_key(*topic)) {
            let cause = format!("the partition count of {topic} is unknown");
            return Err(rejection(cause, "declare it with Repartitioned::partitions"));
        }
        Ok(Inventory {
            committed,
            bounds,
            new_counts,
        })
    }

    fn growths(&self, inventory: &Inventory) -> AttemptResult<Vec<Growth>> {
        let (config, parts) = (self.session.config, self.topology.subtopologies());
        let old_count = |topic: &TopicRef| inventory.old_count(&topic.full_name(self.from));
        let new_count = |topic: &TopicRef| inventory.new_count(&topic.full_name(&config.application_id));
        let mut growths = Vec::new();
        for part in parts {
            let changelog = part.stores.iter().find_map(|store| store.changelog.as_ref());
            let old = changelog.map(|topic| count_in(&inventory.bounds, &topic.full_name(self.from)));
            let old = old.or_else(|| part.sources.iter().map(old_count).max()).unwrap_or(0);
            let new = part.sources.iter().map(new_count).max().unwrap_or(0);
            let stateful = changes::stateful_inputs(self.topology, part);
            let rehashes = stateful
                .iter()
                .any(|topic| old != new || old_count(topic) != new_count(topic));
            if let Some(small) = stateful
                .iter()
                .find(|topic| rehashes && new_count(topic) < old.max(new))
            {
                let (name, count) = (small.full_name(&config.application_id), new_count(small));
                let cause = format!(
                    "{name} has {count} partitions, but its sub-topology needs {}",
                    old.max(new)
                );
                return Err(rejection(
                    cause,
                    "give the inputs of a sub-topology one partition count, at least the old one",
                ));
            }
            growths.push(Growth { old, new, rehashes });
        }
        if growths.iter().all(|growth| !growth.rehashes) {
            if !config.move_dry_run {
                let remedy = "add partitions to the source topics, or raise Repartitioned::partitions";
                return Err(rejection("no store gets more partitions", remedy));
            }
            // Partitions cannot be removed, so a dry run must work before any are added. Check as if every store grew.
            for (growth, part) in growths.iter_mut().zip(parts) {
                growth.rehashes = !changes::stateful_inputs(self.topology, part).is_empty();
            }
        }
        Ok(growths)
    }

    fn stores(&self, part: &Subtopology, growths: &[Growth]) -> AttemptResult<Vec<Store>> {
        let (id, mut stores) = (&self.session.config.application_id, Vec::new());
        let accepts_loss = self.session.config.topology_changes == TopologyChanges::Always;
        let changelog = |name: &str, id: &str| {
            let store = self.topology.all_stores().find(|store| *store.spec.name == *name);
            store
                .and_then(|store| Some(store.changelog.as_ref()?.full_name(id)))
                .unwrap_or_default()
        };
        for name in part.stores.iter().map(|store| &store.spec.name) {
            let planned = changes::store_move(self.topology, name, id, growths, accepts_loss);
            if let Some(planned) = planned.map_err(|obstacle| store_rejection(name, obstacle))? {
                let source = changelog(planned.rows.source().as_ref().unwrap_or(name), self.from);
                stores.push(Store::new(planned, source, changelog(name, id)));
            }
        }
        Ok(stores)
    }

    /// Fails if this application has records, offsets or members that do not come from this move.
    pub(super) async fn check_target(&mut self, plan: &Plan, progress: Option<&Progress>) -> AttemptResult {
        let id = &self.session.config.application_id;
        progress.map_or(Ok(()), |progress| progress.check(plan))?;
        let names: Vec<String> = plan.topics.iter().map(|topic| topic.name().clone()).collect();
        let bounds = self.session.bounds(&names, Isolation::ReadUncommitted)?;
        let differs = |topic: &&TopicInfo| ![0, topic.partitions].contains(&count_in(&bounds, &topic.name));
        if let Some(TopicInfo { name, partitions, .. }) = plan.topics.iter().map(|topic| &topic.info).find(differs) {
            return Err(rejection(
                format!("{name} exists, but not with {partitions} partitions"),
                RESTART_ADVICE,
            ));
        }
        let is_used = match progress {
            Some(progress) if progress.is_verified => false,
            None if bounds.values().any(|range| range.end > 0) => true,
            _ => !self.session.committed(id)?.is_empty(),
        };
        if !is_used && self.session.count_members(id)? == 0 {
            return Ok(());
        }
        match Progress::read_latest(&mut self.session).await?.as_ref() == progress {
            true => Err(rejection(format!("{id} has already run"), RESTART_ADVICE)),
            false => Err(pending("another instance is moving the state")),
        }
    }

    pub(super) fn create_topics(&mut self, plan: &Plan) -> AttemptResult {
        let positions = Topic::positions(self.session.config, &self.session.config.application_id);
        let all = [&[positions], &plan.topics[..]].concat();
        Ok(topics::create_or_repair(self.session.admin, &all)?)
    }
}
