//! Which settings can come from outside, under which names, and what does a value do?
use std::sync::Arc;

use super::values::{DURATION, Given, NUMBER, SIZE, YES_OR_NO};
use crate::{
    cluster::kafka::Client,
    config::{GroupProtocol, ProcessingGuarantee, StreamsConfig, TopologyChanges},
    dsl::engine::{Handlers, LogAndContinue, LogAndFail},
};

/// A setting of [`StreamsConfig`].
pub(crate) struct Setting {
    /// Ours first, then those of Kafka Streams and its clients.
    pub(crate) names: &'static [&'static str],
    /// What sets it in code.
    pub(crate) method: &'static str,
    /// What a value looks like.
    pub(super) expected: &'static str,
    /// None: the value is not what was expected.
    pub(super) take: fn(&mut StreamsConfig, &Given<'_>) -> Option<()>,
}

type Take = fn(&mut StreamsConfig, &Given<'_>) -> Option<()>;

const fn setting(names: &'static [&'static str], method: &'static str, expected: &'static str, take: Take) -> Setting {
    Setting {
        names,
        method,
        expected,
        take,
    }
}

/// `field = value`, if the value can be read.
macro_rules! set {
    ($($field:ident).+ = Some($read:ident)) => {
        |config, given| {
            config.$($field).+ = Some(given.$read()?);
            Some(())
        }
    };
    ($($field:ident).+ = $read:ident) => {
        |config, given| {
            config.$($field).+ = given.$read()?;
            Some(())
        }
    };
}

pub(super) const HTTP_TOKEN: &str = "http_token";
const HANDLER: &str = "fail or continue, or the class of Kafka Streams that does so; for others use handlers(..)";

pub(crate) const SETTINGS: &[Setting] = &[
    setting(
        &["application_id", "application.id"],
        "KafkaStreams::builder(application_id)",
        "a name",
        |config, given| {
            config.application_id = given.text.into();
            Some(())
        },
    ),
    setting(
        &["bootstrap_servers", "bootstrap.servers", "metadata.broker.list"],
        "bootstrap_servers(..)",
        "host:port,host:port",
        |config, given| {
            config.bootstrap_servers = given.list().join(",");
            Some(())
        },
    ),
    setting(
        &["client_id", "client.id"],
        "client_id(..)",
        "a name",
        |config, given| {
            config.client_id = (!given.text.is_empty()).then(|| given.text.into());
            Some(())
        },
    ),
    setting(
        &["processing_guarantee", "processing.guarantee"],
        "processing_guarantee(..)",
        "at_least_once or exactly_once_v2",
        |config, given| {
            config.guarantee = given.one_of(&[
                ("at_least_once", ProcessingGuarantee::AtLeastOnce),
                ("exactly_once", ProcessingGuarantee::ExactlyOnce),
                ("exactly_once_beta", ProcessingGuarantee::ExactlyOnce),
                ("exactly_once_v2", ProcessingGuarantee::ExactlyOnce),
            ])?;
            Some(())
        },
    ),
    setting(
        &["commit_interval", "commit.interval.ms"],
        "commit_interval(..)",
        DURATION,
        set!(commit_interval = Some(duration)),
    ),
    setting(
        &["stream_threads", "num.stream.threads"],
        "stream_threads(..)",
        NUMBER,
        set!(stream_threads = number),
    ),
    setting(
        &["state_dir", "state.dir"],
        "state_dir(..)",
        "a folder",
        |config, given| {
            config.state_dir = given.text.into();
            Some(())
        },
    ),
    setting(
        &["state_cleanup_delay", "state.cleanup.delay.ms"],
        "state_cleanup_delay(..)",
        DURATION,
        set!(state_cleanup_delay = duration),
    ),
    setting(
        &["state_memory_bytes"],
        "state_memory_bytes(..)",
        SIZE,
        set!(state_memory_bytes = bytes),
    ),
    setting(
        &[
            "record_cache_bytes",
            "statestore.cache.max.bytes",
            "cache.max.bytes.buffering",
        ],
        "record_cache_bytes(..)",
        SIZE,
        set!(record_cache_bytes = bytes),
    ),
    setting(
        &["uncommitted_bytes", "statestore.uncommitted.max.bytes"],
        "uncommitted_bytes(..)",
        SIZE,
        set!(uncommitted_bytes = bytes),
    ),
    setting(
        &["buffered_records_per_partition", "buffered.records.per.partition"],
        "buffered_records_per_partition(..)",
        NUMBER,
        set!(buffered_records = number),
    ),
    setting(
        &["max_task_idle", "max.task.idle.ms"],
        "max_task_idle(..)",
        "a duration like 100ms or 5 s, or -1 to wait never; under max.task.idle.ms also a plain number of milliseconds",
        |config, given| {
            let never = given.text == "-1";
            config.max_task_idle = if never { None } else { Some(given.duration()?) };
            Some(())
        },
    ),
    setting(
        &["transaction_timeout", "transaction.timeout.ms"],
        "transaction_timeout(..)",
        DURATION,
        set!(transaction_timeout = duration),
    ),
    setting(
        &["rebalance_timeout", "max.poll.interval.ms"],
        "rebalance_timeout(..)",
        DURATION,
        set!(rebalance_timeout = duration),
    ),
    setting(
        &["startup_timeout"],
        "startup_timeout(..)",
        DURATION,
        set!(startup_timeout = duration),
    ),
    setting(
        &["missing_topic_timeout"],
        "missing_topic_timeout(..)",
        DURATION,
        set!(missing_topic_timeout = duration),
    ),
    setting(
        &["restore_batch_records", "restore.consumer.max.poll.records"],
        "restore_batch_records(..)",
        NUMBER,
        set!(restore_batch_records = number),
    ),
    setting(
        &["poll_interval", "poll.ms"],
        "poll_interval(..)",
        DURATION,
        set!(poll_interval = duration),
    ),
    setting(
        &["repartition_purge_interval", "repartition.purge.interval.ms"],
        "repartition_purge_interval(..)",
        DURATION,
        set!(repartition_purge_interval = duration),
    ),
    setting(
        &["metadata_max_age", "metadata.max.age.ms"],
        "metadata_max_age(..)",
        DURATION,
        set!(metadata_max_age = duration),
    ),
    setting(
        &["replication_factor", "replication.factor"],
        "replication_factor(..)",
        "a whole number, or -1 for what the brokers give a topic",
        |config, given| {
            config.replication_factor = Some(given.number()?).filter(|replicas: &i16| *replicas != -1);
            Some(())
        },
    ),
    setting(
        &["topology_changes"],
        "topology_changes(..)",
        "never, when_nothing_is_lost or always",
        |config, given| {
            config.topology_changes = given.one_of(&[
                ("never", TopologyChanges::Never),
                ("when_nothing_is_lost", TopologyChanges::WhenNothingIsLost),
                ("always", TopologyChanges::Always),
            ])?;
            Some(())
        },
    ),
    setting(
        &["group_protocol", "group.protocol"],
        "group_protocol(..)",
        "streams or classic",
        |config, given| {
            config.group.protocol =
                given.one_of(&[("streams", GroupProtocol::Streams), ("classic", GroupProtocol::Classic)])?;
            Some(())
        },
    ),
    setting(
        &["join_kafka_streams"],
        "join_kafka_streams(..)",
        YES_OR_NO,
        set!(group.with_kafka_streams = yes_or_no),
    ),
    setting(
        &["standby_replicas", "num.standby.replicas"],
        "standby_replicas(..)",
        NUMBER,
        set!(group.standby_replicas = Some(number)),
    ),
    setting(
        &["session_timeout", "session.timeout.ms"],
        "session_timeout(..)",
        DURATION,
        set!(group.session_timeout = Some(duration)),
    ),
    setting(
        &["warmup_replicas", "max.warmup.replicas"],
        "warmup_replicas(..)",
        NUMBER,
        set!(group.warmup_replicas = number),
    ),
    setting(
        &["acceptable_recovery_lag", "acceptable.recovery.lag"],
        "acceptable_recovery_lag(..)",
        NUMBER,
        set!(group.acceptable_recovery_lag = number),
    ),
    setting(
        &["probing_interval", "probing.rebalance.interval.ms"],
        "probing_interval(..)",
        DURATION,
        set!(group.probing_interval = duration),
    ),
    setting(
        &["spread_standbys_over", "rack.aware.assignment.tags"],
        "spread_standbys_over(..)",
        "names of client tags, separated by commas",
        |config, given| {
            config.group.standby_tags = given.list();
            Some(())
        },
    ),
    setting(
        &["application_server", "application.server"],
        "application_server(..)",
        "host:port",
        |config, given| {
            config.application_server = match given.text.rsplit_once(':') {
                Some((host, port)) => Some((host.into(), port.parse().ok()?)),
                None if given.text.is_empty() => None,
                None => return None,
            };
            Some(())
        },
    ),
    setting(&[HTTP_TOKEN], "http_token(..)", "a token", |config, given| {
        config.http_token = Some(given.text.into());
        Some(())
    }),
    setting(&["client"], "client(..)", "native or rdkafka", |config, given| {
        config.client = Some(given.one_of(&[("native", Client::Native), ("rdkafka", Client::Rdkafka)])?);
        Some(())
    }),
    setting(
        &[
            "deserialization_handler",
            "deserialization.exception.handler",
            "default.deserialization.exception.handler",
        ],
        "handlers(..)",
        HANDLER,
        |config, given| {
            handlers(config).deserialization = if goes_on(given)? {
                Arc::new(LogAndContinue)
            } else {
                Arc::new(LogAndFail)
            };
            Some(())
        },
    ),
    setting(
        &["processing_handler", "processing.exception.handler"],
        "handlers(..)",
        HANDLER,
        |config, given| {
            handlers(config).processing = if goes_on(given)? {
                Arc::new(LogAndContinue)
            } else {
                Arc::new(LogAndFail)
            };
            Some(())
        },
    ),
    setting(
        &[
            "production_handler",
            "production.exception.handler",
            "default.production.exception.handler",
        ],
        "handlers(..)",
        HANDLER,
        |config, given| {
            handlers(config).production = if goes_on(given)? {
                Arc::new(LogAndContinue)
            } else {
                Arc::new(LogAndFail)
            };
            Some(())
        },
    ),
    setting(
        &[
            "processing_handler_of_global_tables",
            "processing.exception.handler.global.enabled",
        ],
        "handlers(..)",
        YES_OR_NO,
        |config, given| {
            handlers(config).processing_of_global_tables = given.yes_or_no()?;
            Some(())
        },
    ),
    setting(
        &["dead_letter_topic", "errors.dead.letter.queue.topic.name"],
        "handlers(..)",
        "the name of a topic",
        |config, given| {
            handlers(config).dead_letter_topic = (!given.text.is_empty()).then(|| given.text.into());
            Some(())
        },
    ),
];

fn handlers(config: &mut StreamsConfig) -> &mut Handlers {
    Arc::make_mut(&mut config.handlers)
}

/// Whether a record that fails is left out, with a line in the log.
fn goes_on(given: &Given<'_>) -> Option<bool> {
    match given.class() {
        "continue" | "LogAndContinueExceptionHandler" | "LogAndContinueProcessingExceptionHandler" => Some(true),
        "fail"
        | "LogAndFailExceptionHandler"
        | "LogAndFailProcessingExceptionHandler"
        | "DefaultProductionExceptionHandler" => Some(false),
        _ => None,
    }
}
