//! Deploys this version of the application at start-up: [`review`]s its changes, recreates the group if necessary, and
//! records its manifest. Nothing is written before the review has passed.
//!
//! A *manifest* describes the stores, their settings and the internal topics of one version of the application.

mod backfills;
mod cluster_admin;
mod group;
mod manifests;
mod partitioning;
mod retention;
mod returning;
mod review;
mod scan;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

pub(super) use backfills::{BackfillDryRun, backfill_error};
pub(super) use cluster_admin::BATCH_OFFSETS;
pub(crate) use cluster_admin::ClusterAdmin;
pub(super) use manifests::{ManifestReader, StoredManifest, create_topic};
pub(crate) use manifests::{ManifestWriter, UnrecordedManifest};
use review::Review;
pub(super) use review::has_processed;
pub(super) use scan::{Scan, ScanBatch, retry_if_missing};

use super::{REQUEST_TIMEOUT, topology};
use crate::cluster::codes::*;
use crate::{
    clock::Now,
    cluster::{
        Cluster, ClusterError, ErrorClass, GroupDescription, TopologyDescription,
        derivation::{declare_existing, inputs},
    },
    config::{StreamsConfig, TopologyChanges},
    dsl::{
        engine::{OffsetReset, TopicRef, Topology},
        topology::{changes, manifest::Manifest},
    },
    error::{Error, ErrorKind, Result},
    membership::changes::{Changes, changes, forget_derived},
};

const BACKOFF: Duration = Duration::from_millis(200);
/// The interval at which clients are polled.
const POLL: Duration = Duration::from_millis(5);
/// How long another version is given to join the group after it has recorded its manifest.
const JOIN_GRACE_PERIOD: Duration = Duration::from_secs(3);
const CHANGES_DISABLED: &str = "topology_changes is set to Never";
const AUTHORIZATION_ERRORS: [i32; 3] = [
    TOPIC_AUTHORIZATION_FAILED,
    GROUP_AUTHORIZATION_FAILED,
    CLUSTER_AUTHORIZATION_FAILED,
];

/// Why an attempt at a start-up step has not succeeded, and whether to retry it.
pub(super) enum Failure {
    /// Retry until the start-up timeout, then report this error.
    Retriable(Error),
    /// A client is waiting for a response. Poll again soon, and report this error at the start-up timeout.
    Pending(Error),
    /// The work is making progress, so the timeout restarts. Continue after this delay.
    Unfinished(Duration),
    Fatal(Error),
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Self {
        match error.class {
            ErrorClass::Fatal => Self::Fatal(error.into()),
            _ => Self::Retriable(error.into()),
        }
    }
}

/// The error has the kind `Retry` unless the failure is fatal.
impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Fatal(error) => error,
            Failure::Retriable(error) | Failure::Pending(error) if error.kind() == ErrorKind::Retry => error,
            Failure::Retriable(error) | Failure::Pending(error) => {
                Self::new(ErrorKind::Retry, error.message()).caused_by(error)
            }
            Failure::Unfinished(_) => Self::new(ErrorKind::Retry, "the step is unfinished"),
        }
    }
}

pub(super) type AttemptResult<T = ()> = std::result::Result<T, Failure>;

/// The stages of a deployment. A failed stage is retried, and starts by reading the cluster's current state.
enum Stage {
    /// Waits until the group can admit this version.
    Inspect,
    Read(ManifestReader),
    Review(Box<Review>),
    /// The review has rejected this version against the manifest with this generation. Rereads the manifest, and
    /// reports the error only if it is unchanged. Otherwise a faster instance of this same version may have caused the
    /// rejection.
    Reject(ManifestReader, u64, Error),
    /// The review has passed, but a new manifest must also wait for the check of the key encodings.
    CheckKeys,
    /// Prepares the group. Holds the manifest to record, if there is a new one.
    PrepareGroup(Option<ReviewedManifest>),
    Write(ManifestWriter),
    /// Checks whether another version has recorded its manifest first.
    Confirm(ManifestReader),
    Done,
}

struct ReviewedManifest {
    unrecorded: UnrecordedManifest,
    /// Whether to record the manifest only after the instance has been assigned a task. Until then, the leader of a
    /// classic group may reject this instance, and the running version must still be able to restart.
    awaits_tasks: bool,
    changed_changelogs: Vec<String>,
    corrections: Vec<returning::MetadataCorrection>,
}

/// Prepares the group and the manifest for this topology.
pub(crate) struct Deployment {
    config: Arc<StreamsConfig>,
    cluster: Arc<dyn Cluster>,
    topology: Topology,
    manifest: Manifest,
    stage: Stage,
    /// The streams group at the last inspection.
    group: Option<GroupDescription>,
    /// Whether the topics of each keyed operator have been checked for co-partitioning.
    copartitioning_checked: bool,
    /// Whether a new key encoding could move rows between partitions, and that has not been checked.
    has_unchecked_keys: bool,
    /// Whether start-up has already waited `JOIN_GRACE_PERIOD` for a concurrently starting version to join the group.
    has_waited_for_join: bool,
    unrecorded: Option<UnrecordedManifest>,
    reads_compact_offsets: bool,
    /// The description of the topology, as the application declares it.
    declared: Arc<TopologyDescription>,
    /// The description to join with: `declared`, but repartition topics whose input has grown keep their partition
    /// count.
    description: Arc<TopologyDescription>,
    /// Any one source topic whose reset policy is `earliest`. `commit_start_offset` commits an offset for it.
    source: Option<Arc<str>>,
    began: Option<Duration>,
    /// When a failure first led back to `Stage::Inspect`. Each successful stage resets `began`, so an endless loop
    /// through the stages would never time out. The timeout of such a loop is measured from this time instead.
    repeats_since: Option<Duration>,
    /// Whether the group's configuration has been applied.
    configured: bool,
    /// Whether members with another topology were found in the group.
    pub(super) found_previous_version: bool,
}

impl Deployment {
    pub(crate) fn new(topology: &Topology, config: &Arc<StreamsConfig>, cluster: Arc<dyn Cluster>) -> Self {
        let declared = topology::describe(topology, config);
        let has_routes = |part| !changes::input_routes(topology, part, &config.application_id).is_empty();
        Self {
            has_unchecked_keys: topology.subtopologies().iter().any(has_routes),
            description: declared.clone(),
            declared,
            cluster,
            topology: topology.clone(),
            manifest: changes::manifest_of(topology, &config.application_id),
            stage: Stage::Inspect,
            group: None,
            copartitioning_checked: false,
            has_waited_for_join: false,
            unrecorded: None,
            reads_compact_offsets: false,
            config: config.clone(),
            source: source_read_from_earliest(topology),
            began: None,
            repeats_since: None,
            configured: false,
            found_previous_version: false,
        }
    }

    /// Returns the description with which members join.
    pub(crate) fn description(&self) -> Arc<TopologyDescription> {
        self.description.clone()
    }

    /// Returns the manifest that the instance must record once the group has given it a task.
    pub(crate) fn unrecorded(&self) -> Option<UnrecordedManifest> {
        self.unrecorded.clone()
    }

    /// Returns whether tasks write their offset metadata in the compact format. Unordered topologies never do, so that
    /// Kafka Streams can still continue from their offsets.
    pub(crate) fn compact_offsets(&self) -> bool {
        self.manifest.ordered && self.reads_compact_offsets
    }

    /// Returns whether the caller must check the key encodings before the next step. That can take long, so the next
    /// step inspects the cluster again.
    pub(crate) fn take_key_check(&mut self) -> bool {
        let is_due = matches!(self.stage, Stage::CheckKeys);
        if is_due {
            (self.stage, self.has_unchecked_keys, self.repeats_since) = (Stage::Inspect, false, None);
        }
        is_due
    }

    /// Returns the backoff before the next step. Returns `None` once the application may join its group, unless
    /// [`take_key_check`](Self::take_key_check) returns true.
    pub(crate) fn step(&mut self, mut admin: ClusterAdmin<'_>, now: Now) -> Result<Option<Duration>> {
        while !self.description.subtopologies.is_empty() && !matches!(self.stage, Stage::CheckKeys | Stage::Done) {
            let mut began = *self.began.get_or_insert(now.elapsed);
            let was_inspecting = matches!(self.stage, Stage::Inspect);
            let outcome = self.attempt(&mut admin, now);
            if !was_inspecting && matches!((&outcome, &self.stage), (Err(Failure::Retriable(_)), Stage::Inspect)) {
                began = *self.repeats_since.get_or_insert(now.elapsed);
            }
            let in_time = now.elapsed < began + self.config.startup_timeout;
            match outcome {
                Ok(next) => (self.stage, self.began) = (next, None),
                Err(Failure::Unfinished(pause)) => {
                    self.began = None;
                    return Ok(Some(pause));
                }
                Err(Failure::Retriable(_)) if in_time => return Ok(Some(BACKOFF)),
                Err(Failure::Pending(_)) if in_time => return Ok(Some(POLL)),
                Err(Failure::Retriable(error) | Failure::Pending(error) | Failure::Fatal(error)) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Runs the current stage, and returns the next one.
    fn attempt(&mut self, admin: &mut ClusterAdmin<'_>, now: Now) -> AttemptResult<Stage> {
        let (cluster, id) = (self.cluster.clone(), &self.config.application_id.clone());
        match &mut self.stage {
            Stage::Inspect => self.inspect(admin).map(|()| Stage::Read(ManifestReader::default())),
            Stage::Read(reader) => {
                let stored = reader.read(&*cluster, admin, id)?;
                self.reads_compact_offsets = matches!(&stored, StoredManifest::Manifest(m) if m.reads_compact_offsets);
                Ok(Stage::Review(Box::new(Review::new(self, stored))))
            }
            Stage::Review(review) => {
                let record = match review.run(admin) {
                    Err(Failure::Fatal(error)) if error.kind() == ErrorKind::TopologyChanged => {
                        return Ok(Stage::Reject(ManifestReader::default(), review.generation(), error));
                    }
                    Err(Failure::Retriable(error)) if error.kind() == ErrorKind::TopologyChanged => {
                        return Err(self.await_previous_version(error));
                    }
                    record => record?,
                };
                // With a backup, the group may lack its offsets. The interrupted deployment has passed the check.
                if record.is_some() && self.has_unchecked_keys && admin.backup_offsets(id)?.is_empty() {
                    return Ok(Stage::CheckKeys);
                }
                if review.assumes_no_other_version && !std::mem::replace(&mut self.has_waited_for_join, true) {
                    self.stage = Stage::Inspect;
                    return Err(Failure::Unfinished(JOIN_GRACE_PERIOD));
                }
                review.log_changes();
                Ok(Stage::PrepareGroup(record))
            }
            Stage::CheckKeys => Ok(Stage::CheckKeys),
            Stage::Reject(reader, generation, error) => match reader.read(&*cluster, admin, id)? {
                StoredManifest::Manifest(current) if current.generation != *generation => Ok(Stage::Inspect),
                _ => Err(Failure::Fatal(error.clone())),
            },
            Stage::PrepareGroup(_) => {
                self.prepare_group(admin)?;
                self.correct_offsets(admin)?;
                Ok(self.after_preparation(now))
            }
            Stage::Write(writer) => {
                let is_first = self.unrecorded.as_ref().is_some_and(|own| own.manifest.generation == 1);
                let next = match writer.step(admin.topics, now.elapsed) {
                    // The application's first manifest cannot be written yet. The instance starts anyway and its tasks
                    // wait, as they do for any internal topic that cannot be created yet.
                    Some(_) if is_first && writer.is_overdue => return Ok(Stage::Done),
                    Some(pause) if is_first => return Err(Failure::Unfinished(pause)),
                    Some(POLL) => return Err(Failure::Pending(writer.error())),
                    Some(_) => return Err(Failure::Retriable(writer.error())),
                    None if writer.is_written => Stage::Confirm(ManifestReader::default()),
                    None => Stage::Done,
                };
                self.unrecorded = None;
                Ok(next)
            }
            Stage::Confirm(reader) => match reader.read(&*cluster, admin, id)? {
                StoredManifest::Manifest(first) if !first.agrees_with(&self.manifest) => {
                    (self.stage, self.has_waited_for_join) = (Stage::Inspect, false);
                    Err(self.concurrent_change())
                }
                StoredManifest::Manifest(first) => {
                    self.reads_compact_offsets = first.reads_compact_offsets;
                    Ok(Stage::Done)
                }
                _ => Ok(Stage::Done),
            },
            Stage::Done => Ok(Stage::Done),
        }
    }

    fn after_preparation(&mut self, now: Now) -> Stage {
        let Stage::PrepareGroup(Some(record)) = std::mem::replace(&mut self.stage, Stage::Done) else {
            return Stage::Done;
        };
        let unrecorded = self.unrecorded.insert(record.unrecorded);
        match record.awaits_tasks {
            true => Stage::Done,
            false => Stage::Write(ManifestWriter::new(
                &self.cluster,
                &self.config,
                unrecorded,
                now.wall_ms,
            )),
        }
    }

    fn inspect(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        self.fetch_partition_counts(admin)?;
        let group = &self.config.application_id;
        if !self.copartitioning_checked {
            partitioning::check_copartitioned(&self.topology, group, &self.description, admin)?;
            self.copartitioning_checked = true;
        }
        self.group = match admin.groups.describe(group, REQUEST_TIMEOUT) {
            Err(error) if error.code == UNSUPPORTED_VERSION && self.config.group.is_classic() => None,
            // The join will fail with the same error, and explain it better.
            Err(error) if error.code == UNSUPPORTED_VERSION => {
                self.stage = Stage::Done;
                return Err(Failure::Unfinished(Duration::ZERO));
            }
            found => found?,
        };
        let members = self.group.as_ref().map_or(0, |group| group.members);
        // A classic group has no topology, so only members of a streams group can conflict with it.
        if self.config.group.is_classic() && members > 0 {
            let message = format!(
                "{members} threads of the application are members of the streams group {group}, or were killed less than a minute ago, and this \
                 instance is set to classic groups: stop them all first, or start it with GroupProtocol::Streams"
            );
            return Err(Failure::Retriable(Error::new(ErrorKind::Configuration, message)));
        }
        let found = self.group.clone().filter(|_| !self.config.group.is_classic());
        let Some(changes) = found.and_then(|found| self.changes_since(found)) else {
            return Ok(());
        };
        if members > 0 {
            let why = format!(
                "{members} threads of the previous version are still members of the group, or were killed less than a \
                 minute ago; stop them all, then start this version"
            );
            return Err(self.await_previous_version(self.topology_error(&why, &changes)));
        }
        match self.config.topology_changes {
            TopologyChanges::Never => Err(Failure::Fatal(self.topology_error(CHANGES_DISABLED, &changes))),
            _ => Ok(()),
        }
    }

    fn await_previous_version(&mut self, error: Error) -> Failure {
        if !std::mem::replace(&mut self.found_previous_version, true) {
            tracing::warn!("waiting up to {:?}: {}", self.config.startup_timeout, error.message());
        }
        self.stage = Stage::Inspect;
        Failure::Retriable(error)
    }

    fn changes_since(&self, group: GroupDescription) -> Option<Changes> {
        let mut old = group.topology?;
        if group.members == 0 {
            // After the input has grown, this version declares partition counts that the coordinator used to derive.
            // The coordinator rejects a declared count even if it equals the derived count, so treat that as a change.
            forget_derived(&mut old, &self.declared);
        }
        changes(&old, &self.description)
    }

    fn fetch_partition_counts(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        let mut description = (*self.declared).clone();
        let names = description.subtopologies.iter().flat_map(inputs);
        let names: Vec<String> = names.map(str::to_owned).collect();
        let counts = admin.topics.partition_counts(&names, REQUEST_TIMEOUT)?;
        let count = |name: &str| counts.iter().find(|(n, _)| n == name).map(|(_, count)| *count);
        declare_existing(&mut description, count);
        self.description = Arc::new(description);
        Ok(())
    }

    /// Returns an error that lists the changes, and the reason why the group is not recreated.
    fn topology_error(&self, why: &str, changes: &Changes) -> Error {
        let list = review::format_list(changes.sentences.iter());
        let group = &self.config.application_id;
        let message = format!("the topology differs from the one the group {group} was created with ({list}): {why}");
        Error::new(ErrorKind::TopologyChanged, message)
    }

    fn concurrent_change(&self) -> Failure {
        let message = format!(
            "the group {} changed while it was being inspected",
            self.config.application_id
        );
        Failure::Retriable(Error::new(ErrorKind::Retry, message))
    }
}

fn source_read_from_earliest(topology: &Topology) -> Option<Arc<str>> {
    topology.subtopologies().iter().find_map(|s| {
        let mut sources = s.sources.iter().zip(&s.resets);
        sources.find_map(|(source, reset)| match (source, reset) {
            (TopicRef::External(name), None | Some(OffsetReset::Earliest)) => Some(name.clone()),
            _ => None,
        })
    })
}

/// Returns whether a join failed because the group has another topology, or the same topology in another order.
pub(super) fn is_other_topology(error: &ClusterError) -> bool {
    error.code == INVALID_REQUEST && error.message.contains("Topology updates")
}

/// Converts the fatal error of a join into an error with advice. The topologies may differ in a way that describing the
/// group does not show. `input_has_grown` is true if the member declared counts that the group may have derived.
pub(super) fn join_error(error: ClusterError, input_has_grown: bool) -> Error {
    if !is_other_topology(&error) {
        return error.into();
    }
    if input_has_grown {
        let message = "partitions were added to the input, and instances that started earlier are still running: they \
             stop automatically, and all resume once restarted";
        return Error::new(ErrorKind::PartitionsAdded, message)
            .advised("start this instance again")
            .caused_by(error);
    }
    let message = "the group was created with another topology. Another version started, or partitions were added to \
         the input, after this instance checked: start it again to see what changed. If this error appears \
         once more, other topics are joined, or a repartition topic is declared with another number of \
         partitions: export the committed offsets with kafka-streams-groups, delete the group, and import \
         them";
    Error::new(ErrorKind::TopologyChanged, message).caused_by(error)
}
