//! What a version reads and writes, and the internal topics that it needs for that.
use std::{
    collections::{BTreeMap, BTreeSet},
    slice::from_ref,
    time::Duration,
};

use crate::{
    cluster::Isolation,
    config::StreamsConfig,
    dsl::{internal::IntoOrdered, topology::Topology},
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        connectors::{ConnectorSetup, lacks_stored_offset},
        io::retry::{AttemptResult, Failure},
        shared::topology::{external_names, repartition_topics},
        startup::session::Session,
        topics::Topic,
        versions::service::{Program, Rows, Version},
    },
    task::order::version::{journal_topic, rows_topic},
};

fn outputs(topology: &Topology) -> Vec<String> {
    let mut topics = Vec::from_iter(external_names(
        topology.subtopologies().iter().flat_map(|part| &part.sinks),
    ));
    topics.sort();
    topics.dedup();
    topics
}

/// Returns a setting of a topic that may not exist.
pub(super) fn setting(session: &mut Session<'_>, topic: &String, name: &str) -> AttemptResult<Option<String>> {
    match session.admin.topic_setting(from_ref(topic), name, REQUEST_TIMEOUT) {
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
    let (declared, mut tables, mut expiring_tables) = (
        &topology.plan().history_plan().journal,
        Vec::<String>::new(),
        BTreeMap::new(),
    );
    for topic in outputs(topology) {
        let policy = setting(session, &topic, "cleanup.policy")?.unwrap_or_default();
        let has_sink = connectors.keeps_last_value(&topic);
        if !has_sink && policy.contains("compact") && policy.contains("delete") {
            let retention = setting(session, &topic, "retention.ms")?.and_then(|ms| ms.parse::<i64>().ok());
            expiring_tables.extend(retention.filter(|ms| *ms >= 0).map(|ms| (topic.clone(), ms)));
        }
        tables.extend((has_sink || policy.contains("compact")).then_some(topic));
    }
    let (tables, skipped_tables): (Vec<_>, _) =
        (tables.into_iter()).partition(|topic| topology.plan().follower_computes(topic));
    expiring_tables.retain(|topic, _| topology.plan().follower_computes(topic));
    let output = |topic: &String| (topic.clone(), topology.plan().follower_computes(topic));
    let mut broker_timed_tables = BTreeSet::new();
    for table in &tables {
        let has_broker_times = setting(session, table, "message.timestamp.type")?.as_deref() == Some("LogAppendTime");
        broker_timed_tables.extend(has_broker_times.then(|| table.clone()));
    }
    Ok(Program {
        broker_timed_tables,
        unfenced_tables: BTreeSet::new(),
        outputs: outputs(topology).iter().map(output).into_map(),
        retention_ms: i64::try_from(retention.as_millis()).unwrap_or(i64::MAX),
        sources: external_names(topology.subtopologies().iter().flat_map(|part| &part.sources)).into_set(),
        source_tables: declared.tables.iter().map(ToString::to_string).into_set(),
        repartition_topics: repartition_topics(topology, &session.config.application_id).collect(),
        tables,
        connectors: connectors
            .source_endpoints()
            .map(|source| source.name.clone())
            .into_set(),
        max_delay_ms: topology
            .plan()
            .longest_delay()
            .min(Duration::from_secs(86_400))
            .as_millis() as u64,
        corrects: !declared.corrections.is_empty(),
        obstacle: topology.plan().follower_obstacle(),
        expiring_tables,
        skipped_tables,
        sort_bounds_ms: (topology.plan().order_plan().sort_bounds.iter())
            .map(|(topic, bound)| (topic.to_string(), crate::clock::millis(*bound)))
            .into_map(),
        paths: Some(topology.plan().paths()),
    })
}

/// Returns the tables whose sinks have written to a target that stores no offset.
pub(super) fn unfenced_tables(
    session: &mut Session<'_>,
    connectors: &ConnectorSetup,
    service: &str,
) -> AttemptResult<BTreeSet<String>> {
    let mut tables = BTreeSet::new();
    for (group, topic) in connectors.last_value_sinks(service) {
        let offsets = match session.committed(&group) {
            // A follower needs that ACL only once it is live.
            Err(Failure::Fatal(_)) => continue,
            offsets => offsets?,
        };
        tables.extend(offsets.values().any(lacks_stored_offset).then(|| topic.clone()));
    }
    Ok(tables)
}

/// Returns the low bits of the topic ID of a version's journal, unless the brokers have no IDs.
pub(super) fn journal_id(session: &mut Session<'_>, owner: &str, source: &str) -> AttemptResult<Option<u64>> {
    let mut ids = (session.admin).topic_ids(&[journal_topic(owner, source)], REQUEST_TIMEOUT)?;
    Ok(ids.pop().flatten().map(|id| id.bits() as u64))
}

/// Returns the journal that the version `owner` keeps of a source.
pub(super) fn journal(config: &StreamsConfig, (owner, program): (&str, &Program), source: &str) -> Topic {
    let is_table = program.source_tables.contains(source);
    Topic::journal(config, (owner, source), program.retention_ms, is_table)
}

/// Returns the topics of a version. Fails if a journal has fewer partitions than its source.
pub(super) fn own_topics(
    session: &mut Session<'_>,
    topology: &Topology,
    program: &Program,
) -> AttemptResult<Vec<Topic>> {
    let (config, mut topics) = (session.config, Vec::new());
    let journals =
        (program.sources.iter()).map(|source| (journal(config, (&config.application_id, program), source), source));
    for (topic, original) in journals {
        let topic = sized_like(session, topic, from_ref(original))?;
        let partitions = topic.info.partitions;
        if (1..partitions as usize).contains(&session.partitions(from_ref(topic.name()))?.len()) {
            let message = format!(
                "{original} has grown to {partitions} partitions, but {} has not",
                topic.name()
            );
            return Err(Error::new(ErrorKind::PartitionsAdded, message)
                .advised(GROWTH_ADVICE)
                .into());
        }
        topics.push(topic);
    }
    for output in &program.tables {
        let rows = Topic::rows(config, output, program.expiring_tables.get(output).copied());
        topics.push(sized_like(session, rows, from_ref(output))?);
    }
    let results = Topic::results(config, program.retention_ms);
    topics.extend([
        sized_like(session, results, &outputs(topology))?,
        Topic::versions(config),
    ]);
    Ok(topics)
}

/// Returns what the rows topic of each output table has.
pub(super) fn kept_rows(session: &mut Session<'_>, version: &Version) -> AttemptResult<BTreeMap<String, Rows>> {
    let (config, mut all) = (session.config, BTreeMap::new());
    let mut is_empty = |topic: &String| -> AttemptResult<bool> {
        let bounds = session.bounds(from_ref(topic), Isolation::ReadUncommitted)?;
        Ok(bounds.values().all(|range| range.end == 0))
    };
    for output in &version.program.tables {
        let rows = match version.rows_of(output) {
            Rows::Stale
                if !version.rows.contains_key(output) && is_empty(&rows_topic(&config.application_id, output))? =>
            {
                match version.follows.is_none() && is_empty(output)? {
                    true => Rows::All,
                    false => Rows::Recent,
                }
            }
            known => known,
        };
        all.insert(output.clone(), rows);
    }
    Ok(all)
}

/// Returns the source tables whose journals may lose a deleted key. A follower that has read the row must still find its
/// tombstone. That is uncertain if it reads the rows of a gap from the source.
pub(super) fn tombstone_journals(session: &mut Session<'_>, version: &Version) -> AttemptResult<BTreeSet<String>> {
    let mut sources = BTreeSet::new();
    for source in &version.program.source_tables {
        let journal = journal_topic(&session.config.application_id, source);
        let kept_ms = setting(session, &journal, "delete.retention.ms")?.and_then(|ms| ms.parse().ok());
        let is_complete = version.origins.get(source).is_some_and(|origin| !origin.has_gap);
        if is_complete && kept_ms >= Some(Topic::tombstones_ms(version.program.retention_ms)) {
            sources.insert(source.clone());
        }
    }
    Ok(sources)
}

/// Gives a topic the highest partition count and record size of the `originals`.
fn sized_like(session: &mut Session<'_>, topic: Topic, originals: &[String]) -> AttemptResult<Topic> {
    let (mut partitions, mut max_bytes) = (1, None);
    for original in originals {
        partitions = partitions.max(session.partitions(from_ref(original))?.len() as i32);
        let limit = setting(session, original, "max.message.bytes")?;
        max_bytes = max_bytes.max(limit.and_then(|bytes| bytes.parse::<i32>().ok()));
    }
    Ok(topic
        .with_partitions(partitions)
        .copying(originals, max_bytes.map(i64::from)))
}

const GROWTH_ADVICE: &str = "if the state does not depend on that partition count, add the partitions with kafka-topics --alter; \
    otherwise start a follower with Consumed::repartition(), and force its promotion; see docs/versions.md";
