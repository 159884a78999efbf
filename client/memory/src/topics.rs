//! The topics of the cluster and their settings.
use std::{
    collections::{BTreeMap, btree_map::Entry as MapEntry},
    sync::Arc,
};

use millstream_cluster::{Result, TopicId, TopicInfo, TopicPartition, internal::codes::*};

use crate::{
    errors::{ToError, unknown_partition},
    log::PartitionLog,
};

/// Kafka's topic settings. As on a broker, any other name is rejected.
const KNOWN_CONFIGS: &[&str] = &[
    "cleanup.policy",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "delete.retention.ms",
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "index.interval.bytes",
    "local.retention.bytes",
    "local.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "preallocate",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.index.bytes",
    "segment.jitter.ms",
    "segment.ms",
    "unclean.leader.election.enable",
];

/// The settings of a topic. `raw` holds all of them, but only those with their own field below have an effect.
#[derive(Clone, Debug)]
pub(crate) struct TopicConfig {
    pub(crate) raw: BTreeMap<String, String>,
    pub(crate) compact: bool,
    pub(crate) delete: bool,
    /// `retention.ms`; -1 means unlimited.
    pub(crate) retention_ms: i64,
    /// `retention.bytes`, per partition; -1 means unlimited.
    pub(crate) retention_bytes: i64,
    /// How long tombstones stay after the first compaction.
    pub(crate) delete_retention_ms: i64,
    /// How long after its timestamp a record is exempt from compaction.
    pub(crate) min_compaction_lag_ms: i64,
    /// The maximum record size, or `i64::MAX` if it is not set.
    pub(crate) max_message_bytes: i64,
    /// Whether the cluster's time replaces the timestamps of producers.
    pub(crate) log_append_time: bool,
    /// How far a timestamp may be before and after the cluster's time.
    pub(crate) timestamp_bounds_ms: (i64, i64),
}

impl TopicConfig {
    pub(crate) fn parse(configs: &[(String, String)]) -> Result<Self> {
        let raw: BTreeMap<String, String> = configs.iter().cloned().collect();
        if let Some(name) = raw.keys().find(|name| !KNOWN_CONFIGS.contains(&name.as_str())) {
            return Err(INVALID_CONFIG.error(format!("Unknown topic config name: {name}")));
        }
        let log_append_time = match raw.get("message.timestamp.type").map(String::as_str) {
            None | Some("CreateTime") => false,
            Some("LogAppendTime") => true,
            Some(other) => {
                let message = format!("Invalid value {other} for configuration message.timestamp.type");
                return Err(INVALID_CONFIG.error(message));
            }
        };
        let policies: Vec<&str> = raw
            .get("cleanup.policy")
            .map_or("delete", String::as_str)
            .split(',')
            .map(str::trim)
            .filter(|p| !p.is_empty())
            .collect();
        if let Some(policy) = policies.iter().find(|p| !matches!(**p, "compact" | "delete")) {
            return Err(INVALID_CONFIG.error(format!("Invalid value {policy} for configuration cleanup.policy")));
        }
        Ok(TopicConfig {
            compact: policies.contains(&"compact"),
            delete: policies.contains(&"delete"),
            retention_ms: parse_number(&raw, "retention.ms", 7 * 24 * 3_600_000)?,
            retention_bytes: parse_number(&raw, "retention.bytes", -1)?,
            delete_retention_ms: parse_number(&raw, "delete.retention.ms", 24 * 3_600_000)?,
            min_compaction_lag_ms: parse_number(&raw, "min.compaction.lag.ms", 0)?,
            max_message_bytes: parse_number(&raw, "max.message.bytes", i64::MAX)?,
            log_append_time,
            timestamp_bounds_ms: (
                parse_number(&raw, "message.timestamp.before.max.ms", i64::MAX)?,
                parse_number(&raw, "message.timestamp.after.max.ms", i64::MAX)?,
            ),
            raw,
        })
    }
}

fn parse_number(raw: &BTreeMap<String, String>, name: &str, default: i64) -> Result<i64> {
    raw.get(name).map_or(Ok(default), |text| {
        text.parse()
            .map_err(|_| INVALID_CONFIG.error(format!("Invalid value {text} for configuration {name}: not a number")))
    })
}

pub(crate) struct Topic {
    /// Distinguishes a topic from a recreated one with the same name.
    pub(crate) id: u64,
    pub(crate) config: TopicConfig,
    pub(crate) replicas: usize,
    pub(crate) partitions: Vec<PartitionLog>,
    /// Whether clients lack the ACL to read the settings.
    pub(crate) hides_settings: bool,
    pub(crate) fetches: u64,
}

/// All topics by name, in name order.
#[derive(Default)]
pub(crate) struct Topics {
    by_name: BTreeMap<Arc<str>, Topic>,
    last_id: u64,
}

impl Topics {
    pub(crate) fn with_ids_after(last_id: u64) -> Self {
        let by_name = BTreeMap::new();
        Self { by_name, last_id }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Topic> {
        self.by_name.get(name)
    }

    /// Returns a topic, or UNKNOWN_TOPIC_OR_PARTITION if there is none with this name.
    pub(crate) fn require_topic(&mut self, name: &str) -> Result<&mut Topic> {
        let unknown = || UNKNOWN_TOPIC_OR_PARTITION.error(format!("topic {name} does not exist"));
        self.by_name.get_mut(name).ok_or_else(unknown)
    }

    pub(crate) fn id(&self, name: &str) -> Option<TopicId> {
        TopicId::new(self.get(name)?.id.into())
    }

    pub(crate) fn setting(&self, topic: &str, name: &str) -> Option<String> {
        // With these defaults of Apache Kafka, an application checks its topics and relies on `LogAppendTime` as there.
        let default = match name {
            "cleanup.policy" => Some("delete"),
            "compression.type" => Some("producer"),
            "index.interval.bytes" => Some("4096"),
            _ => None,
        };
        let own = self
            .get(topic)
            .filter(|topic| !topic.hides_settings)?
            .config
            .raw
            .get(name);
        own.map(String::as_str).or(default).map(str::to_owned)
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.by_name.keys().map(|name| name.to_string()).collect()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Topic> {
        self.by_name.values_mut()
    }

    pub(crate) fn log(&self, partition: &TopicPartition) -> Result<&PartitionLog> {
        usize::try_from(partition.partition)
            .ok()
            .and_then(|at| self.by_name.get(&partition.topic)?.partitions.get(at))
            .ok_or_else(|| unknown_partition(partition))
    }

    pub(crate) fn log_mut(&mut self, partition: &TopicPartition) -> Result<(&mut PartitionLog, &TopicConfig)> {
        let topic = self.by_name.get_mut(&partition.topic);
        let Some(Topic { config, partitions, .. }) = topic else {
            return Err(unknown_partition(partition));
        };
        let log = usize::try_from(partition.partition)
            .ok()
            .and_then(|at| partitions.get_mut(at));
        log.map(|log| (log, &*config))
            .ok_or_else(|| unknown_partition(partition))
    }

    pub(crate) fn create(&mut self, info: &TopicInfo, default_partitions: i32) -> Result<()> {
        let name = info.name.as_str();
        if !is_legal_name(name) {
            return Err(INVALID_TOPIC_EXCEPTION.error(format!("Topic name {name} is not a valid topic name.")));
        }
        let count = if info.partitions == -1 {
            default_partitions
        } else {
            info.partitions
        };
        if count < 1 {
            return Err(INVALID_PARTITIONS.error(format!("Topic {name} needs at least one partition.")));
        }
        // Tests and demos write small timestamps, which Kafka's default retention would delete at once.
        let unlimited = [("retention.ms".to_owned(), "-1".to_owned())];
        let config = TopicConfig::parse(if info.configs.is_empty() {
            &unlimited
        } else {
            &info.configs
        })?;
        match self.by_name.entry(name.into()) {
            MapEntry::Occupied(_) => Err(TOPIC_ALREADY_EXISTS.error(format!("Topic '{name}' already exists."))),
            MapEntry::Vacant(vacant) => {
                self.last_id += 1;
                vacant.insert(Topic {
                    id: self.last_id,
                    hides_settings: false,
                    fetches: 0,
                    config,
                    replicas: usize::try_from(info.replication_factor).unwrap_or(0).max(1),
                    partitions: (0..count).map(|_| PartitionLog::default()).collect(),
                });
                Ok(())
            }
        }
    }

    /// Changes the given settings of a topic and keeps the others.
    pub(crate) fn configure(&mut self, name: &str, configs: &[(String, String)]) -> Result<()> {
        let topic = self.require_topic(name)?;
        let all = topic.config.raw.clone().into_iter().chain(configs.iter().cloned());
        topic.config = TopicConfig::parse(&all.collect::<Vec<_>>())?;
        Ok(())
    }

    /// Adds partitions to a topic. Fails if `count` is below the current count.
    pub(crate) fn add_partitions(&mut self, name: &str, count: i32) -> Result<()> {
        let topic = self.require_topic(name)?;
        let new_count = usize::try_from(count).unwrap_or(0);
        if new_count < topic.partitions.len() {
            return Err(INVALID_PARTITIONS.error(format!("topic {name} cannot lose partitions")));
        }
        topic.partitions.resize_with(new_count, PartitionLog::default);
        Ok(())
    }

    pub(crate) fn delete(&mut self, name: &str) -> Result<()> {
        self.require_topic(name)?;
        self.by_name.remove(name);
        Ok(())
    }
}

/// Returns whether Kafka allows this topic name.
pub(crate) fn is_legal_name(name: &str) -> bool {
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    !name.is_empty() && name.len() <= 249 && name != "." && name != ".." && name.chars().all(legal)
}
