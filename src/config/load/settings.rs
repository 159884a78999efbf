//! The table of all loadable settings. The tables in `docs/configuration.md` are generated from it.
use std::sync::Arc;

use super::values::{DURATION, NUMBER, RawValue, SIZE, YES_OR_NO};
use crate::{
    cluster::kafka::Client,
    config::{GroupProtocol, ProcessingGuarantee, StreamsConfig, TopologyChanges},
    dsl::engine::{Handlers, LogAndContinue, LogAndFail},
};

/// A setting of [`StreamsConfig`].
pub(crate) struct Setting {
    /// Millstream's name for the setting, followed by its names in Kafka Streams and the Kafka clients.
    pub(crate) names: &'static [&'static str],
    /// The method that sets it in code.
    pub(crate) method: &'static str,
    /// A description of the valid values.
    pub(super) expected: &'static str,
    /// Applies a value, or returns `None` if it is invalid.
    pub(super) apply: fn(&mut StreamsConfig, &RawValue<'_>) -> Option<()>,
    /// The section heading, the default and the description for `docs/configuration.md`.
    #[cfg(test)]
    pub(super) manual: [&'static str; 3],
}

macro_rules! settings {
    (|$config:ident, $given:ident| $($section:literal {$(
        $(#[doc = $text:literal])+
        $name:ident [$($alias:literal),*] $(in $method:literal)? = $default:literal, $expected:expr => $take:expr;
    )+})+) => {
        pub(crate) const SETTINGS: &[Setting] = &[$($(Setting {
            names: &[stringify!($name), $($alias),*],
            method: [$($method,)? concat!(stringify!($name), "(..)")][0],
            expected: $expected,
            apply: |$config, $given| {
                $take;
                Some(())
            },
            #[cfg(test)]
            manual: [$section, $default, concat!($($text),+)],
        },)+)+];
    };
}

pub(super) const HTTP_TOKEN: &str = "http_token";
const HANDLER: &str = "fail or continue, or the class of Kafka Streams that does so; for others use handlers(..)";

// Each row is: name [Kafka names] in "setter method" = "default", "expected value" => assignment. The `in` part is
// optional. In the assignment, `c` is the configuration and `v` is the raw value. The doc comments go into the manual.
settings! { |c, v|
    "Main settings" {
        /// Names the group, internal topics, transactional IDs and state subdirectory.
        application_id ["application.id"] in "KafkaStreams::builder(application_id)" = "required", "a name"
            => c.application_id = v.text.into();
        /// Brokers, as `host:port,host:port`.
        bootstrap_servers ["bootstrap.servers", "metadata.broker.list"] = "required by `start`", "host:port,host:port"
            => c.bootstrap_servers = v.list().join(",");
        /// Or `at_least_once`, which `exact()` rejects; see [guarantees](guarantees.md).
        processing_guarantee ["processing.guarantee"] = "`exactly_once_v2`", "at_least_once or exactly_once_v2"
            => c.guarantee = Some(v.one_of(&[("at_least_once", ProcessingGuarantee::AtLeastOnce),
            ("exactly_once", ProcessingGuarantee::ExactlyOnce), ("exactly_once_beta", ProcessingGuarantee::ExactlyOnce),
            ("exactly_once_v2", ProcessingGuarantee::ExactlyOnce)])?);
        /// Or `streams`, `classic`; see [group protocols](operations.md#group-protocols).
        group_protocol ["group.protocol"] = "`auto`", "auto, streams or classic"
            => c.group.protocol = v.one_of(&[("auto", None), ("streams", Some(GroupProtocol::Streams)),
            ("classic", Some(GroupProtocol::Classic))])?;
        /// Directory for local state.
        state_dir ["state.dir"] = "under the system's temporary directory", "a folder" => c.state_dir = v.text.into();
        /// Processing threads, up to 1,024.
        stream_threads ["num.stream.threads"] = "`1`", NUMBER => c.stream_threads = v.number()?;
        /// Replicas of new [internal topics](internal-topics.md#replicas). With -1, three if the cluster has as many brokers.
        replication_factor ["replication.factor"] = "`-1`", "an integer, or -1 for the default"
            => c.replication_factor = Some(v.number()?).filter(|n: &i16| *n != -1);
    }
    "Processing and memory" {
        /// Under exactly-once it must be below `transaction_timeout`. Under at-least-once the default is 30 s.
        commit_interval ["commit.interval.ms"] = "`100ms`", DURATION => c.commit_interval = Some(v.duration()?);
        /// Also commits as soon as input runs out, for [low latency](performance.md#latency).
        commit_when_idle [] = "`false`", YES_OR_NO => c.commit_when_idle = v.yes_or_no()?;
        /// The broker aborts a transaction that stays open longer. Under both guarantees it also [bounds cache
        /// flushes](operations.md#slow-functions).
        transaction_timeout ["transaction.timeout.ms"] = "`10s`", DURATION => c.transaction_timeout = v.duration()?;
        /// Skips aborted input. Only at-least-once can do without. `isolation.level` and `consumer.isolation.level` also set it.
        read_committed [] = "`true`", YES_OR_NO => c.read_committed = Some(v.yes_or_no()?);
        /// Wait for an empty input partition. 0 waits only for records already on the broker; -1 (`None`) never waits.
        max_task_idle ["max.task.idle.ms"] = "`0ms`",
            "a duration like 100ms or 5 s, or -1 to never wait; under max.task.idle.ms also a plain number of \
             milliseconds"
            => c.max_task_idle = if v.text == "-1" { None } else { Some(v.duration()?) };
        /// [Bounds the instance's memory](operations.md#memory), at least 64 MiB. Replaces the defaults of the next three settings.
        memory_bytes [] = "none", SIZE => c.memory.total = Some(v.bytes()?);
        /// [Record cache](concepts.md#record-cache) size; 0 disables it.
        record_cache_bytes ["statestore.cache.max.bytes", "cache.max.bytes.buffering"] = "`10MiB`", SIZE
            => c.memory.record_cache = Some(v.bytes()?);
        /// Memory for all persistent stores of the process.
        state_memory_bytes [] = "`64MiB`", SIZE => c.memory.state = Some(v.bytes()?);
        /// Uncommitted store writes per thread. Reaching it forces a commit.
        uncommitted_bytes ["statestore.uncommitted.max.bytes"] = "`16MiB`", SIZE => c.memory.uncommitted = Some(v.bytes()?);
        /// Records that a task buffers per partition; fewer if they exceed 512 bytes.
        buffered_records_per_partition ["buffered.records.per.partition"] = "`1000`", NUMBER
            => c.buffered_records = v.number()?;
        /// Changelog records applied per batch during restoration.
        restore_batch_records ["restore.consumer.max.poll.records"] = "`1000`", NUMBER
            => c.restore_batch_records = v.number()?;
        /// Epoch milliseconds to which tasks return [after a timestamp from the
        /// future](cluster-events.md#recover-from-a-bad-timestamp).
        rewind_stream_time [] = "none", NUMBER => c.rewind_stream_time = Some(v.number()?);
        /// The ID of a stopped application whose state this one continues with [more partitions](more-partitions.md).
        move_state_from [] = "none", "a name" => c.move_state_from = v.non_empty();
        /// Only checks whether that state can move, and stops.
        move_dry_run [] = "`false`", YES_OR_NO => c.move_dry_run = v.yes_or_no()?;
        /// How long the admitted input is kept for other [versions](versions.md).
        journal [] = "none", DURATION => c.journal = Some(v.duration()?);
        /// The ID of the live version from whose journal a new application builds its state.
        follow [] = "none", "a name" => c.follow = v.non_empty();
        /// Longest sleep of an idle thread.
        poll_interval ["poll.ms"] = "`100ms`", DURATION => c.poll_interval = v.duration()?;
        /// How long the state of a task that has moved stays on disk.
        state_cleanup_delay ["state.cleanup.delay.ms"] = "`10min`", DURATION => c.state_cleanup_delay = v.duration()?;
        /// How often processed records are deleted from repartition topics.
        repartition_purge_interval ["repartition.purge.interval.ms"] = "`30s`", DURATION
            => c.repartition_purge_interval = v.duration()?;
    }
    "Group membership" {
        /// A unique name, such as that of the pod, for [immediate replacement](operations.md#named-instances).
        instance_name ["group.instance.id"] = "none", "a name" => c.group.instance_name = v.non_empty();
        /// Standby replicas per stateful task.
        standby_replicas ["num.standby.replicas"] = "0, or the group's setting", NUMBER
            => c.group.standby_replicas = Some(v.number()?);
        /// Time without a heartbeat before an instance loses its tasks; 6 s for an [exact topology](operations.md#pauses-of-an-exact-topology).
        session_timeout ["session.timeout.ms"] = "45 s, or the group's setting", DURATION
            => c.group.session_timeout = Some(v.duration()?);
        /// Time allowed to hand over tasks.
        rebalance_timeout ["max.poll.interval.ms"] = "`300s`", DURATION => c.rebalance_timeout = v.duration()?;
        /// Or `never`, `always`; see [deploying changes](deploying-changes.md).
        topology_changes [] = "`when_nothing_is_lost`", "never, when_nothing_is_lost or always"
            => c.topology_changes = v.one_of(&[("never", TopologyChanges::Never),
            ("when_nothing_is_lost", TopologyChanges::WhenNothingIsLost), ("always", TopologyChanges::Always)])?;
        /// Classic groups: concurrent warm-up replicas.
        warmup_replicas ["max.warmup.replicas"] = "`2`", NUMBER => c.group.warmup_replicas = v.number()?;
        /// Classic groups: changelog lag at which a replica counts as caught up.
        acceptable_recovery_lag ["acceptable.recovery.lag"] = "`10000`", NUMBER
            => c.group.acceptable_recovery_lag = v.number()?;
        /// Classic groups: how often warm-up replicas are checked.
        probing_interval ["probing.rebalance.interval.ms"] = "`1min`", DURATION
            => c.group.probing_interval = v.duration()?;
        /// Classic groups: tags whose values should differ between replicas.
        spread_standbys_over ["rack.aware.assignment.tags"] = "none", "names of client tags, separated by commas"
            => c.group.standby_tags = v.list();
        /// Classic groups: allows [sharing the group with Java
        /// instances](from-kafka-streams.md#migrate-a-running-application).
        join_kafka_streams [] = "`false`", YES_OR_NO => c.group.with_kafka_streams = v.yes_or_no()?;
    }
    "Connections" {
        /// `native` or `rdkafka`: the client that reads and writes records.
        client [] = "native", "native or rdkafka"
            => c.client = Some(v.one_of(&[("native", Client::Native), ("rdkafka", Client::Rdkafka)])?);
        /// Prefix of the client IDs.
        client_id ["client.id"] = "application ID, and instance name or process ID", "a name" => c.client_id = v.non_empty();
        /// Time for `start` to reach the brokers and join the group.
        startup_timeout [] = "`25s`", DURATION => c.startup_timeout = v.duration()?;
        /// Time for which closing first [empties the repartition topics](deploying-changes.md#drain).
        drain_on_close [] = "`0s`", DURATION => c.drain_timeout = v.duration()?;
        /// Wait for a missing source or dead-letter topic.
        missing_topic_timeout [] = "`10s`", DURATION => c.missing_topic_timeout = v.duration()?;
        /// Output topics, or `*`, that may get [results older than their retention](errors.md#results-older-than-the-retention).
        accept_expired_results [] = "none", "topic,topic" => c.expiring_outputs = v.list();
        /// Allows a first start without [`DESCRIBE_CONFIGS`](acls.md#without-describe_configs) on the application's own topics.
        accept_unchecked_topics [] = "`false`", YES_OR_NO => c.accepts_unchecked_topics = v.yes_or_no()?;
        /// How long new partitions and matching topics can go unnoticed.
        metadata_max_age ["metadata.max.age.ms"] = "`30s`", DURATION => c.metadata_max_age = v.duration()?;
        /// This instance's `host:port` for [remote queries](queries.md#remote-queries).
        application_server ["application.server"] = "none", "host:port"
            => c.application_server = if v.text.is_empty() { None } else { Some(v.address()?) };
        /// Bearer token of the [HTTP service](security.md#http-service).
        http_token [] = "none", "a token" => c.http_token = Some(v.text.trim().into());
        /// Without a token, serves state and requests over HTTP to every client.
        allow_anonymous [] = "`false`", YES_OR_NO => c.allow_anonymous = v.yes_or_no()?;
    }
    "Error handling" {
        /// `continue` skips input that cannot be deserialized.
        deserialization_handler ["deserialization.exception.handler", "default.deserialization.exception.handler"]
            in "handlers(..)" = "`fail`", HANDLER
            => handlers(c).deserialization = if continues(v)? { Arc::new(LogAndContinue) } else { Arc::new(LogAndFail) };
        /// `continue` skips a record on which an operator fails.
        processing_handler ["processing.exception.handler"] in "handlers(..)" = "`fail`", HANDLER
            => handlers(c).processing = if continues(v)? { Arc::new(LogAndContinue) } else { Arc::new(LogAndFail) };
        /// `continue` skips output that cannot be written.
        production_handler ["production.exception.handler", "default.production.exception.handler"] in "handlers(..)"
            = "`fail`", HANDLER
            => handlers(c).production = if continues(v)? { Arc::new(LogAndContinue) } else { Arc::new(LogAndFail) };
        /// Applies the processing handler to global tables too.
        processing_handler_of_global_tables ["processing.exception.handler.global.enabled"] in "handlers(..)"
            = "`false`", YES_OR_NO => handlers(c).processing_of_global_tables = v.yes_or_no()?;
        /// Topic that receives skipped records.
        dead_letter_topic ["errors.dead.letter.queue.topic.name"] in "handlers(..)" = "none", "the name of a topic"
            => handlers(c).dead_letter_topic = v.non_empty();
    }
}

fn handlers(config: &mut StreamsConfig) -> &mut Handlers {
    Arc::make_mut(&mut config.handlers)
}

/// Parses a handler setting, and returns whether failed records are logged and skipped.
fn continues(given: &RawValue<'_>) -> Option<bool> {
    match given.class() {
        "continue" | "LogAndContinueExceptionHandler" | "LogAndContinueProcessingExceptionHandler" => Some(true),
        "fail"
        | "LogAndFailExceptionHandler"
        | "LogAndFailProcessingExceptionHandler"
        | "DefaultProductionExceptionHandler" => Some(false),
        _ => None,
    }
}
