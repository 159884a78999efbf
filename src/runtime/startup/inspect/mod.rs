//! Reads the [`Facts`] that a plan depends on. Nothing here writes to the cluster.

mod backlog;
mod coverage;
mod encodings;
mod input_partitioning;
mod input_samples;
mod internal_topics;
mod placement;
pub(super) mod protocol;
pub(super) mod sources;
mod survey;
mod topic_settings;

use std::{collections::HashSet, time::Duration};

use super::{
    facts::{Counted, Facts, Known, Unknown},
    history::WarmStart,
    session::{Offsets, Session, tails},
};
use crate::{
    cluster::{
        Isolation,
        internal::{codes::UNSUPPORTED_VERSION, derivation::all_inputs},
    },
    dsl::topology::Topology,
    error::Result,
    runtime::{
        REQUEST_TIMEOUT, hash,
        io::{manifests::StoredManifest, retry::AttemptResult},
        restore::identity::cluster_hash,
        shared::topology::describe,
        topics,
    },
    state::StateEngine,
    task::partition_of,
};

/// The number of records that are sampled at the end of each changelog partition. The count of unread records also
/// stops at this number.
const SAMPLE_RECORDS: i64 = 10_000;
/// After a longer survey of the rows, all other facts are read again.
const LONG_SURVEY: Duration = Duration::from_secs(1);

pub(super) struct Inspector<'a> {
    topology: &'a Topology,
    engine: &'a StateEngine,
    warm_start: &'a mut WarmStart,
    facts: Facts,
}

impl<'a> Inspector<'a> {
    pub(super) async fn new(
        session: &mut Session<'_>,
        topology: &'a Topology,
        engine: &'a StateEngine,
        warm_start: &'a mut WarmStart,
    ) -> Result<Self> {
        let facts = session.retry(async |session| basic_facts(session, topology)).await?;
        Ok(Self {
            topology,
            engine,
            warm_start,
            facts,
        })
    }

    /// Reads facts until `function` has all that it needs. Fails if one cannot be read.
    pub(super) async fn evaluate<T>(
        &mut self,
        session: &mut Session<'_>,
        function: impl Fn(&Facts) -> Known<T>,
    ) -> Result<T> {
        loop {
            match function(&self.facts) {
                Ok(value) => return Ok(value),
                Err(unknown) => {
                    session
                        .retry(async |session| self.read(session, &unknown).await)
                        .await?
                }
            }
        }
    }

    /// Returns whether another instance has deployed during the inspection. If it runs this same version, its rows
    /// could be mistaken for those of the previous one.
    pub(super) async fn is_overtaken(&self, session: &mut Session<'_>) -> AttemptResult<bool> {
        let (id, facts) = (&session.config.application_id, &self.facts);
        let generation = |stored: &StoredManifest| stored.get().map(|manifest| manifest.generation);
        if let Some(stored) = &facts.manifest
            && generation(stored) != generation(&session.manifest(id).await?)
        {
            return Ok(true);
        }
        Ok(facts.has_offsets == Some(false)
            && (session.has_offsets()? || basic_facts(session, self.topology)?.group != facts.group))
    }

    async fn read(&mut self, session: &mut Session<'_>, unknown: &Unknown) -> AttemptResult {
        let (id, facts) = (&session.config.application_id, &mut self.facts);
        let topology = facts
            .placement
            .as_ref()
            .map_or(self.topology, |found| &found.topology)
            .clone();
        match unknown {
            Unknown::Manifest => facts.manifest = Some(session.manifest(id).await?),
            Unknown::Members => facts.members = Some(session.count_members(id)?),
            Unknown::HasBackup => facts.has_backup = Some(!session.backup_offsets()?.is_empty()),
            Unknown::HasOffsets => facts.has_offsets = Some(session.has_offsets()?),
            Unknown::Offsets => (facts.offsets, facts.bounds) = (Some(all_offsets(session)?), Default::default()),
            Unknown::LastOffsets => facts.last_offsets = Some(session.all_last_committed()?),
            Unknown::Bounds(topics) => {
                facts
                    .bounds
                    .1
                    .extend(session.bounds(topics, Isolation::ReadUncommitted)?);
                facts.bounds.0.extend(topics.iter().cloned());
            }
            Unknown::CleanupPolicy(topic) => {
                let policy =
                    session
                        .admin
                        .topic_setting(std::slice::from_ref(topic), "cleanup.policy", REQUEST_TIMEOUT)?;
                facts
                    .only_compacts
                    .insert(topic.clone(), policy == [Some("compact".to_owned())]);
            }
            Unknown::UnsuitableSettings => {
                facts.unsuitable_settings = Some(topic_settings::unsuitable_settings(session.admin, &topology)?)
            }
            Unknown::MetadataLimit => facts.metadata_limit = Some(topic_settings::metadata_limit(session.admin)),
            Unknown::Settings(names) => {
                facts.settings = Some((topics::read(session.admin, names)?, session.timer.now().wall_ms))
            }
            Unknown::Count(what) => {
                let count = count(session, self.topology, what).await?;
                facts.counted.insert(what.clone(), count);
            }
            Unknown::Placement => {
                let began = session.timer.now().elapsed;
                let placement = placement::survey(session, self.topology, self.engine).await?;
                if session.timer.now().elapsed > began + LONG_SURVEY {
                    *facts = session
                        .retry(async |session| basic_facts(session, self.topology))
                        .await?;
                }
                facts.placement = Some(placement);
            }
            Unknown::KeySamples => facts.key_samples = Some(encodings::sample_keys(session, &topology).await?),
            Unknown::InputSamples => facts.input_samples = Some(input_samples::take(session, &topology).await?),
            Unknown::Unconvertible => {
                facts.unconvertible = Some(encodings::find_unconvertible(session, &topology).await?)
            }
            Unknown::WholeSince => {
                let stored = facts.manifest.as_ref().and_then(StoredManifest::get);
                facts.whole_since = Some(coverage::measure(session, &topology, self.warm_start, stored).await?);
            }
            Unknown::Backlog => {
                let stored = facts.manifest.as_ref().and_then(StoredManifest::get);
                facts.backlog = Some(backlog::check(session, &topology, stored).await?);
            }
            Unknown::InternalTopics => facts.internal_topics = Some(internal_topics::list(session, &topology)?),
            Unknown::Cluster => facts.cluster = Some(cluster_hash(session.admin)?),
            Unknown::Histories => facts.histories = Some(self.warm_start.inspect(session).await?),
        }
        Ok(())
    }
}

/// Reads what every plan needs.
fn basic_facts(session: &mut Session<'_>, topology: &Topology) -> AttemptResult<Facts> {
    let (config, mut facts) = (session.config, Facts::default());
    if topology.subtopologies().is_empty() {
        return Ok(facts);
    }
    let description = describe(topology, config);
    let changelogs = description.subtopologies.iter().flat_map(|s| &s.state_changelog_topics);
    let mut topics = all_inputs(&description);
    topics.extend(changelogs.map(|topic| topic.name.clone()));
    facts
        .counts
        .extend(session.admin.partition_counts(&topics, REQUEST_TIMEOUT)?);
    (facts.can_describe_group, facts.group) = match session.groups.describe(&config.application_id, REQUEST_TIMEOUT) {
        // A member of a streams group will fail to join with the same error, and explain it better.
        Err(error) if error.code == UNSUPPORTED_VERSION => (config.group.is_classic(), None),
        found => (true, found?),
    };
    facts.members = (!config.group.is_classic()).then(|| facts.group.as_ref().map_or(0, |group| group.members));
    Ok(facts)
}

fn all_offsets(session: &mut Session<'_>) -> AttemptResult<Offsets> {
    let mut offsets = session.backup_offsets()?;
    offsets.extend(session.committed(&session.config.application_id)?);
    Ok(offsets)
}

async fn count(session: &mut Session<'_>, topology: &Topology, what: &Counted) -> AttemptResult<usize> {
    match what {
        Counted::Rows(topic) => count_rows(session, topic, i64::MAX, |_, _| true).await,
        Counted::MisplacedRows {
            topic,
            store,
            partitions,
        } => {
            let is_misplaced = |partition, key: &[u8]| {
                let key = crate::dsl::internal::record_key(topology, store, key);
                key.is_some_and(|key| partition_of(&key, *partitions) != partition)
            };
            count_rows(session, topic, SAMPLE_RECORDS, is_misplaced).await
        }
        Counted::Unread(topics) => {
            let committed = all_offsets(session)?;
            let bounds = session.bounds(topics, Isolation::ReadUncommitted)?;
            session.count_unread(bounds, &committed, SAMPLE_RECORDS as usize).await
        }
    }
}

/// Counts the rows in the `last` records of each changelog partition. `selects` gets a row's partition and key.
async fn count_rows(
    session: &mut Session<'_>,
    topic: &str,
    last: i64,
    selects: impl Fn(i32, &[u8]) -> bool,
) -> AttemptResult<usize> {
    let ranges = tails(session.bounds(&[topic.to_owned()], Isolation::ReadUncommitted)?, last);
    let mut rows = HashSet::new();
    let read = session.read(&ranges, Isolation::ReadCommitted, |index, record| {
        let (partition, key) = (ranges[index].0.partition, record.key.unwrap_or_default());
        match record.value.is_some() && selects(partition, key) {
            true => rows.insert(hash((partition, key))),
            false => rows.remove(&hash((partition, key))),
        };
        Ok(())
    });
    read.await.map(|()| rows.len())
}
