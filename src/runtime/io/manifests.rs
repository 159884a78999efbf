//! Reads and writes the topic that holds the manifests of an application. A *manifest* describes the stores and
//! internal topics of one version of the application, so that the next version can detect incompatible changes.
//!
//! A new version appends its manifest with the next *generation* number. If two versions append the same generation,
//! the first record wins, and the other version is compared with it. Keys are unique, so compaction removes neither.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use sha2::{Digest, Sha256};

use super::{
    retry::{AUTHORIZATION_ERRORS, AttemptResult, BACKOFF, Failure, POLL, pending, retry_if_missing},
    scan::Scan,
    wake::ThreadWaker,
};
use crate::{
    cluster::{
        self, Admin, Cluster, ErrorClass, Isolation,
        internal::{GroupIdentity, Producer, ProducerConfig, ProducerRecord, Sent, Step},
    },
    config::StreamsConfig,
    dsl::internal::manifest::{self, Manifest, Unreadable},
    error::{Error, ErrorKind, Result},
    runtime::{
        REQUEST_TIMEOUT,
        topics::{self, Topic},
    },
};

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
pub(in crate::runtime) const ACCESS_ADVICE: &str = "have the manifest topic created with cleanup.policy=compact, and READ and \
    WRITE on it granted; a topology that is not exact can instead run without a manifest and without checks of its changes, \
    with topology_changes(TopologyChanges::Always)";

pub(in crate::runtime) enum StoredManifest {
    Manifest(Box<Manifest>),
    Nothing,
    /// The principal may not read the topic.
    Forbidden,
}

impl StoredManifest {
    pub(in crate::runtime) fn get(&self) -> Option<&Manifest> {
        match self {
            Self::Manifest(manifest) => Some(manifest),
            Self::Nothing | Self::Forbidden => None,
        }
    }
}

#[derive(Default)]
pub(in crate::runtime) struct ManifestReader {
    scan: Option<Scan>,
    current: Option<Manifest>,
    /// The key of the record whose manifest counts.
    pub(in crate::runtime) current_key: Vec<u8>,
    /// The last cut-over of each source that has a history in any generation.
    pub(in crate::runtime) cut_overs: BTreeMap<String, i64>,
}

impl ManifestReader {
    pub(in crate::runtime) fn read(
        &mut self,
        cluster: &dyn Cluster,
        admin: &mut dyn Admin,
        id: &str,
    ) -> AttemptResult<StoredManifest> {
        match self.poll(cluster, admin, id) {
            Ok(()) => Ok(self
                .current
                .take()
                .map_or(StoredManifest::Nothing, |last| StoredManifest::Manifest(Box::new(last)))),
            Err(failure) if failure.has_code(&AUTHORIZATION_ERRORS) => Ok(StoredManifest::Forbidden),
            Err(failure) => {
                if matches!(failure, Failure::Retriable(_)) {
                    *self = Self::default();
                }
                Err(failure)
            }
        }
    }

    fn poll(&mut self, cluster: &dyn Cluster, admin: &mut dyn Admin, id: &str) -> AttemptResult {
        let topic = manifest::topic(id);
        let scan = match &mut self.scan {
            Some(scan) => scan,
            none => {
                let mut partitions = admin.partitions(std::slice::from_ref(&topic), REQUEST_TIMEOUT)?;
                partitions.truncate(1);
                if partitions.is_empty() {
                    return Ok(());
                }
                let bounds = admin.offsets(&partitions, Isolation::ReadUncommitted, REQUEST_TIMEOUT);
                let bounds = partitions.into_iter().zip(bounds.map_err(retry_if_missing)?);
                let ranges = bounds.map(|(partition, (first, end))| (partition, first..end));
                none.insert(Scan::new(cluster, id, ranges.collect())?)
            }
        };
        let (current, cut_overs, mut unreadable) = (&mut self.current, &mut self.cut_overs, None);
        let key = &mut self.current_key;
        scan.poll(|_, record| {
            match Manifest::decode(record.value.unwrap_or_default()) {
                Ok(next) if current.as_ref().is_none_or(|last| next.generation > last.generation) => {
                    cut_overs.extend(next.history.clone());
                    (*current, *key) = (Some(next), record.key.unwrap_or_default().to_vec());
                }
                Ok(_) => {}
                Err(why) => unreadable = Some((record.offset, why)),
            }
            unreadable.is_none()
        })?;
        let Some((offset, why)) = unreadable else { return Ok(()) };
        let message = format!("the manifest of the application cannot be read: {why}");
        let error = Error::new(ErrorKind::TopologyChanged, message)
            .at(topic, 0)
            .offset(offset);
        Err(Failure::Fatal(error.advised(match why {
            Unreadable::Newer(_) => {
                "upgrade Millstream; to downgrade, delete this topic and start without changing any operator"
            }
            Unreadable::Corrupt => {
                "delete this topic, and start the last deployed version, which records a new manifest"
            }
        })))
    }
}

/// A manifest that must be written before any task runs.
#[derive(Clone)]
pub(crate) struct UnrecordedManifest {
    pub(in crate::runtime) manifest: Manifest,
    /// Whether the application may run without any manifest, if the cluster refuses this first one.
    pub(in crate::runtime) is_optional: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::runtime) enum Phase {
    Unsent,
    Sent,
    /// The record of a transaction is in the topic. The next step begins to commit it.
    Prepared,
    Committing,
    Written,
}

/// Appends a manifest. It retries during an outage, and fails if the cluster rejects the write permanently.
pub(crate) struct ManifestWriter {
    cluster: Arc<dyn Cluster>,
    config: Arc<StreamsConfig>,
    pub(in crate::runtime) key: String,
    value: String,
    producer: Option<Box<dyn Producer>>,
    /// Set this before the first step.
    pub(in crate::runtime) is_transactional: bool,
    is_in_transaction: bool,
    pub(in crate::runtime) phase: Phase,
    began: Option<Duration>,
    /// Why the write has not completed yet, for log and error messages.
    delay_reason: String,
    is_optional: bool,
    /// Whether the write has taken longer than [`WRITE_TIMEOUT`].
    pub(in crate::runtime) is_overdue: bool,
}

impl ManifestWriter {
    /// `nonce` distinguishes the keys of instances that write the same manifest.
    pub(crate) fn new(
        cluster: &Arc<dyn Cluster>,
        config: &Arc<StreamsConfig>,
        unrecorded: &UnrecordedManifest,
        nonce: u64,
    ) -> Self {
        let value = unrecorded.manifest.encode();
        let hash: [u8; 32] = Sha256::digest(&value).into();
        let hash = u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default());
        Self {
            cluster: cluster.clone(),
            config: config.clone(),
            key: format!("{}-{hash:016x}-{nonce}", unrecorded.manifest.generation),
            value,
            producer: None,
            is_transactional: false,
            is_in_transaction: false,
            phase: Phase::Unsent,
            began: None,
            delay_reason: "no acknowledgement".to_owned(),
            is_optional: unrecorded.is_optional,
            is_overdue: false,
        }
    }

    /// Returns the backoff before the next step, or `None` once the manifest is written or an optional one is refused.
    pub(crate) fn step(&mut self, admin: &mut dyn Admin, now: Duration) -> Result<Option<Duration>> {
        let topic = manifest::topic(&self.config.application_id);
        let pause = match self.write(admin, &topic) {
            Ok(()) if self.phase == Phase::Written => {
                tracing::info!(topic, "recorded the settings of the stateful operators");
                return Ok(None);
            }
            Ok(()) => POLL,
            Err(error) if is_temporary(&error) => {
                (self.producer, self.is_in_transaction) = (None, false);
                (self.phase, self.delay_reason) = (Phase::Unsent, error.message);
                BACKOFF
            }
            Err(error) if self.is_optional => {
                tracing::warn!(topic, %error, "could not record the manifest, so the next deployment cannot be compared with this one");
                self.is_overdue = false;
                return Ok(None);
            }
            Err(error) => {
                let message = format!("could not record the manifest: {}", error.message);
                let rejection = Error::new(ErrorKind::Configuration, message).at(topic, 0);
                return Err(rejection.advised(ACCESS_ADVICE).caused_by(error));
            }
        };
        if now >= *self.began.get_or_insert(now) + WRITE_TIMEOUT {
            tracing::warn!(
                topic,
                error = self.delay_reason,
                "no task starts until the manifest is recorded"
            );
            (self.began, self.is_overdue) = (Some(now), true);
        }
        Ok(Some(pause))
    }

    /// Aborts the transaction, if one is open.
    pub(in crate::runtime) fn poll_abort(&mut self) -> AttemptResult {
        match self
            .producer
            .as_mut()
            .filter(|_| self.is_in_transaction)
            .map(|producer| producer.poll_abort())
            .transpose()?
        {
            Some(Step::Pending) => Err(pending("the transaction coordinator does not respond")),
            Some(Step::Done(())) | None => Ok(()),
        }
    }

    pub(in crate::runtime) fn error(&self) -> Error {
        let message = format!("could not record the manifest: {}", self.delay_reason);
        Error::new(ErrorKind::Retry, message)
            .at(manifest::topic(&self.config.application_id), 0)
            .advised("check the leader and the in-sync replicas of this partition, and start again")
    }

    fn connect(&self, admin: &mut dyn Admin) -> cluster::Result<Box<dyn Producer>> {
        topics::create(admin, &[Topic::manifest(&self.config)])?;
        let id = &self.config.application_id;
        // With a shared ID, instances that start together would keep fencing each other.
        let transactional_id = self.is_transactional.then(|| format!("{id}-@{}-manifest", self.key));
        // After a crash, every start waits for this timeout.
        let timeout = self.config.transaction_timeout.min(WRITE_TIMEOUT);
        let config = ProducerConfig::new(&format!("{id}-start"), transactional_id.as_deref(), timeout);
        self.cluster.producer(&config, Arc::new(ThreadWaker::default()))
    }

    /// Advances the phase as far as the brokers have responded, but not beyond `Prepared` in the same call.
    fn write(&mut self, admin: &mut dyn Admin, topic: &str) -> cluster::Result<()> {
        let producer = self.producer.take().map_or_else(|| self.connect(admin), Ok)?;
        let producer = self.producer.insert(producer);
        producer.serve()?;
        if self.is_transactional && !self.is_in_transaction {
            if let Step::Pending = producer.poll_init_transactions()? {
                return Ok(());
            }
            producer.begin_transaction()?;
            self.is_in_transaction = true;
        }
        if self.phase == Phase::Unsent {
            let (key, value) = (self.key.as_bytes(), self.value.as_bytes());
            let record = ProducerRecord::new(producer.topic(topic)?, 0, Some(key), Some(value));
            producer.partition_count(record.topic)?;
            if let Sent::Queued = producer.send(&record)? {
                self.phase = Phase::Sent;
            }
        }
        self.phase = match self.phase {
            Phase::Sent => match producer.poll_flush()? {
                Step::Pending => Phase::Sent,
                Step::Done(()) if self.is_transactional => Phase::Prepared,
                Step::Done(()) => Phase::Written,
            },
            Phase::Prepared | Phase::Committing => {
                match producer.poll_commit(&[], &GroupIdentity::non_member(&self.config.application_id))? {
                    Step::Pending => Phase::Committing,
                    Step::Done(()) => Phase::Written,
                }
            }
            phase @ (Phase::Unsent | Phase::Written) => phase,
        };
        Ok(())
    }
}

fn is_temporary(error: &cluster::ClusterError) -> bool {
    let is_final =
        matches!(error.class, ErrorClass::Fatal | ErrorClass::Refused) || AUTHORIZATION_ERRORS.contains(&error.code);
    // The metadata of a new topic takes time to reach all brokers.
    error.is_unknown_topic() || !is_final
}
