//! Reads and writes the topic that holds the manifests of an application. A *manifest* describes the stores and
//! internal topics of one version of the application, so that the next version can detect incompatible changes.
//!
//! A new version appends its manifest with the next *generation* number. If two versions append the same generation,
//! the first record wins, and the other version is compared with it. Keys are unique, so compaction removes neither.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use sha2::{Digest, Sha256};

use super::{
    retry::{AUTHORIZATION_ERRORS, AttemptResult, BACKOFF, Failure, POLL, retry_if_missing},
    scan::Scan,
    wake::ThreadWaker,
};
use crate::{
    cluster::{
        self, Admin, Cluster, ErrorClass, Isolation,
        internal::{Producer, ProducerConfig, ProducerRecord, Sent, Step},
    },
    config::StreamsConfig,
    dsl::internal::manifest::{self, Manifest, Unreadable},
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        topics::{self, Topic},
    },
};

const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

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
        scan.poll(|_, record| {
            match Manifest::decode(record.value.unwrap_or_default()) {
                Ok(next) if current.as_ref().is_none_or(|last| next.generation > last.generation) => {
                    cut_overs.extend(next.history.clone());
                    *current = Some(next);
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
    /// Whether the application has processed input under an earlier release, without a manifest. A failed write must
    /// not block that upgrade, so the writer gives up after [`WRITE_TIMEOUT`].
    pub(in crate::runtime) has_run_before: bool,
}

/// Appends a manifest. It retries during an outage, and warns if the cluster rejects the write permanently.
pub(crate) struct ManifestWriter {
    cluster: Arc<dyn Cluster>,
    config: Arc<StreamsConfig>,
    key: String,
    value: String,
    producer: Option<Box<dyn Producer>>,
    pub(in crate::runtime) is_sent: bool,
    began: Option<Duration>,
    /// Why the write has not completed yet, for log and error messages.
    delay_reason: String,
    is_optional: bool,
    /// Whether the write has taken longer than [`WRITE_TIMEOUT`].
    pub(in crate::runtime) is_overdue: bool,
    pub(in crate::runtime) is_written: bool,
}

impl ManifestWriter {
    /// `nonce` distinguishes the keys of instances that write the same manifest.
    pub(crate) fn new(
        cluster: &Arc<dyn Cluster>,
        config: &Arc<StreamsConfig>,
        unrecorded: &UnrecordedManifest,
        nonce: i64,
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
            is_sent: false,
            began: None,
            delay_reason: "no acknowledgement".to_owned(),
            is_optional: unrecorded.has_run_before,
            is_overdue: false,
            is_written: false,
        }
    }

    /// Returns `None` once the write has succeeded or been abandoned, or else the backoff before the next step.
    pub(crate) fn step(&mut self, admin: &mut dyn Admin, now: Duration) -> Option<Duration> {
        let topic = manifest::topic(&self.config.application_id);
        let in_time = now < *self.began.get_or_insert(now) + WRITE_TIMEOUT;
        let pause = match self.write(admin, &topic) {
            Ok(Step::Done(())) => {
                tracing::info!(topic, "recorded the settings of the stateful operators");
                self.is_written = true;
                return None;
            }
            Ok(Step::Pending) => Some(POLL),
            Err(error) => {
                let pause = is_temporary(&error).then_some(BACKOFF);
                (self.producer, self.is_sent, self.delay_reason) = (None, false, error.message);
                pause
            }
        };
        if pause.is_some() && (in_time || !self.is_optional) {
            if !in_time {
                tracing::warn!(
                    topic,
                    error = self.delay_reason,
                    "no task starts until the manifest is recorded"
                );
                (self.began, self.is_overdue) = (Some(now), true);
            }
            return pause;
        }
        tracing::warn!(
            topic,
            error = self.delay_reason,
            "could not record the manifest, so the next deployment cannot be compared with this one; check the topic and \
             the ACLs CREATE, READ and WRITE on it"
        );
        None
    }

    pub(in crate::runtime) fn error(&self) -> Error {
        let message = format!("could not record the manifest: {}", self.delay_reason);
        Error::new(ErrorKind::Retry, message)
            .at(manifest::topic(&self.config.application_id), 0)
            .advised("check the leader and the in-sync replicas of this partition, and start again")
    }

    fn write(&mut self, admin: &mut dyn Admin, topic: &str) -> cluster::Result<Step<()>> {
        let producer = match &mut self.producer {
            Some(producer) => producer,
            none => {
                topics::create(admin, &[Topic::manifest(&self.config)])?;
                let client_id = format!("{}-start", self.config.application_id);
                let config = ProducerConfig::new(&client_id, None, self.config.transaction_timeout);
                none.insert(self.cluster.producer(&config, Arc::new(ThreadWaker::default()))?)
            }
        };
        producer.serve()?;
        if !self.is_sent {
            let (key, value) = (self.key.as_bytes(), self.value.as_bytes());
            let record = ProducerRecord::new(producer.topic(topic)?, 0, Some(key), Some(value));
            producer.partition_count(record.topic)?;
            self.is_sent = matches!(producer.send(&record)?, Sent::Queued);
        }
        match self.is_sent {
            true => producer.poll_flush(),
            false => Ok(Step::Pending),
        }
    }
}

fn is_temporary(error: &cluster::ClusterError) -> bool {
    let is_final =
        matches!(error.class, ErrorClass::Fatal | ErrorClass::Refused) || AUTHORIZATION_ERRORS.contains(&error.code);
    // The metadata of a new topic takes time to reach all brokers.
    error.is_unknown_topic() || !is_final
}
