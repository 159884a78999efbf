//! What a version reads and writes, and the internal topics that it needs for that.
use std::time::Duration;

use crate::{
    cluster::TopicInfo,
    dsl::engine::Topology,
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        connect::ConnectorSetup,
        io::retry::AttemptResult,
        shared::topology::{external_names, repartition_topics},
        startup::session::Session,
        versions::service::{Program, versions_topic},
    },
    task::order::version::{journal_topic, results_topic, rows_topic},
};

const DAY_MS: i64 = 86_400_000;
/// The room for the trailer of a record, beyond the `max.message.bytes` of its own topic.
const TRAILER_BYTES: i32 = 1_024;

fn outputs(topology: &Topology) -> Vec<String> {
    let mut topics = Vec::from_iter(external_names(
        topology.subtopologies().iter().flat_map(|part| &part.sinks),
    ));
    topics.sort();
    topics.dedup();
    topics
}

/// Returns a setting of a topic that may not exist.
fn setting(session: &mut Session<'_>, topic: &String, name: &str) -> AttemptResult<Option<String>> {
    match session
        .admin
        .topic_setting(std::slice::from_ref(topic), name, REQUEST_TIMEOUT)
    {
        Err(error) if error.is_unknown_topic() => Ok(None),
        values => Ok(values?.pop().flatten()),
    }
}

pub(super) fn describe(
    session: &mut Session<'_>,
    topology: &Topology,
    connectors: &ConnectorSetup,
    retention: Duration,
) -> AttemptResult<Program> {
    let (declared, mut tables) = (&topology.history_plan().journal, Vec::new());
    for topic in outputs(topology)
        .into_iter()
        .filter(|topic| topology.follower_computes(topic))
    {
        let is_compacted = setting(session, &topic, "cleanup.policy")?.is_some_and(|policy| policy.contains("compact"));
        tables.extend((is_compacted || connectors.keeps_last_value(&topic)).then_some(topic));
    }
    let output = |topic: &String| (topic.clone(), topology.follower_computes(topic));
    Ok(Program {
        outputs: outputs(topology).iter().map(output).collect(),
        retention_ms: i64::try_from(retention.as_millis()).unwrap_or(i64::MAX),
        sources: external_names(topology.subtopologies().iter().flat_map(|part| &part.sources)).collect(),
        source_tables: declared.tables.iter().map(ToString::to_string).collect(),
        repartition_topics: repartition_topics(topology, &session.config.application_id).collect(),
        tables,
        connectors: connectors
            .source_endpoints()
            .map(|source| source.name.clone())
            .collect(),
        max_delay_ms: topology
            .event_time()
            .producer_delay()
            .min(Duration::from_secs(86_400))
            .as_millis() as u64,
        corrects: !declared.corrections.is_empty(),
        obstacle: topology.follower_obstacle(),
    })
}

enum Cleanup {
    DeleteAfter(i64),
    CompactAfter(i64),
}

/// Returns the topics of a version. Fails if one has fewer partitions than the topic that it copies.
pub(super) fn own_topics(
    session: &mut Session<'_>,
    topology: &Topology,
    program: &Program,
) -> AttemptResult<Vec<TopicInfo>> {
    let (id, retention_ms) = (&session.config.application_id, program.retention_ms);
    let journals = program.sources.iter().map(|source| {
        let cleanup = match program.source_tables.contains(source) && retention_ms < i64::MAX {
            true => Cleanup::CompactAfter(retention_ms),
            false => Cleanup::DeleteAfter(retention_ms),
        };
        (journal_topic(id, source), source, cleanup)
    });
    let rows = program
        .tables
        .iter()
        .map(|output| (rows_topic(id, output), output, Cleanup::CompactAfter(0)));
    let mut topics = Vec::new();
    for (name, original, cleanup) in journals.chain(rows) {
        let topic = topic_like(session, &name, std::slice::from_ref(original), cleanup)?;
        if (1..topic.partitions as usize).contains(&session.partitions(&[name])?.len()) {
            let message = format!(
                "{original} has grown to {} partitions, but {} has not",
                topic.partitions, topic.name
            );
            return Err(Error::new(ErrorKind::PartitionsAdded, message)
                .advised(GROWTH_ADVICE)
                .into());
        }
        topics.push(topic);
    }
    let results = Cleanup::DeleteAfter(retention_ms.min(7 * DAY_MS));
    topics.push(topic_like(session, &results_topic(id), &outputs(topology), results)?);
    topics.push(topic_like(
        session,
        &versions_topic(id),
        &[],
        Cleanup::DeleteAfter(i64::MAX),
    )?);
    Ok(topics)
}

/// Returns a topic with the highest partition count and record size of the `originals`.
fn topic_like(
    session: &mut Session<'_>,
    name: &str,
    originals: &[String],
    cleanup: Cleanup,
) -> AttemptResult<TopicInfo> {
    let (mut partitions, mut max_bytes) = (1, None);
    for original in originals {
        partitions = partitions.max(session.partitions(std::slice::from_ref(original))?.len() as i32);
        let limit = setting(session, original, "max.message.bytes")?;
        max_bytes = max_bytes.max(limit.and_then(|bytes| bytes.parse::<i32>().ok()));
    }
    let (policy, age, ms) = match cleanup {
        Cleanup::DeleteAfter(i64::MAX) => ("delete", "retention.ms", -1),
        Cleanup::DeleteAfter(ms) => ("delete", "retention.ms", ms),
        Cleanup::CompactAfter(ms) => ("compact", "min.compaction.lag.ms", ms),
    };
    let (ms, max_bytes) = (
        ms.to_string(),
        max_bytes.map(|bytes| bytes.saturating_add(TRAILER_BYTES).to_string()),
    );
    let mut configs = vec![
        ("cleanup.policy", policy),
        (age, &ms),
        ("message.timestamp.type", "CreateTime"),
        ("retention.bytes", "-1"),
        ("segment.ms", "86400000"),
    ];
    configs.extend(max_bytes.as_deref().map(|bytes| ("max.message.bytes", bytes)));
    Ok(TopicInfo::new(
        name,
        partitions,
        session.config.replication_factor.unwrap_or(-1),
        &configs,
    ))
}

const GROWTH_ADVICE: &str = "if the state does not depend on that partition count, add the partitions with kafka-topics --alter; \
    otherwise start a follower with Consumed::repartition(), and force its promotion; see docs/versions.md";
