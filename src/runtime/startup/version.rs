//! Registers an application with a journal as a *version* of a service: the first as the live one, any other as its follower.
//! A version that is registered keeps its stored role, whatever `follow` says.
use std::{collections::BTreeMap, time::Duration};

use super::session::{Session, count_in};
use crate::{
    cluster::{Isolation, TopicInfo},
    dsl::engine::Topology,
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        connect::ConnectorSetup,
        io::{
            manifests::create_topic,
            retry::{AUTHORIZATION_ERRORS, AttemptResult, pending},
        },
        shared::topology::{external_names, repartition_topics},
        versions::{
            log::Log,
            service::{Follows, Origin, Program, Service, Version, refusal, versions_topic},
        },
    },
    task::{
        CommittedMetadata,
        order::version::{journal_topic, results_topic, rows_topic},
    },
};

const DAY_MS: i64 = 86_400_000;
/// The room for the trailer of a record, beyond the `max.message.bytes` of its own topic.
const TRAILER_BYTES: i64 = 1_024;

pub(super) struct Registration {
    pub(super) service: String,
    version: Version,
    topics: Vec<TopicInfo>,
}

/// Returns `None` for an application without a journal. Writes nothing.
pub(super) async fn inspect(
    session: &mut Session<'_>,
    topology: &Topology,
    connectors: &ConnectorSetup,
) -> AttemptResult<Option<Registration>> {
    let (config, id) = (session.config, &session.config.application_id);
    let Some(retention) = config.journal else {
        return require_no_version(session, topology).map(|()| None);
    };
    if let Some(obstacle) = topology.journal_obstacle() {
        return Err(Error::new(
            ErrorKind::Configuration,
            format!("the application cannot keep a journal: {obstacle}"),
        )
        .into());
    }
    let program = describe(session, topology, connectors, retention)?;
    let topics = own_topics(session, topology, &program)?;
    // Read the offsets first. If another instance has committed them, its registration is then visible.
    let committed = session
        .last_committed(&Vec::from_iter(program.sources.iter().cloned()))
        .await?;
    let has_run = committed
        .values()
        .any(|offset| CommittedMetadata::decode(&offset.metadata).partition_time >= 0);
    let mut service = Log::find(session.timer, session.cluster, id, id).await?.service;
    let mut version = Version {
        role_since_ms: session.timer.now().wall_ms,
        program,
        ..Version::default()
    };
    if service.versions.contains_key(id) {
        version = Version {
            program: version.program,
            ..service.version(id)?.clone()
        };
    } else if let Some(leader) = &config.follow {
        service = Log::find(session.timer, session.cluster, id, leader).await?.service;
        if has_run {
            return Err(refusal(format!(
                "{id} has processed input, so it cannot begin to follow; use a new application ID"
            ))
            .into());
        }
        inherit(session, topology, (&service, leader), &mut version).await?;
    } else if service.generation > 0 {
        return Err(refusal(format!(
            "{id} has begun to register as a follower; start it with follow(\"{}\")",
            service.live
        ))
        .into());
    } else {
        service.name.clone_from(id);
    }
    for topic in version.program.sources.clone() {
        if !version.origins.contains_key(&topic) {
            let origin = own_origin(session, topology, &topic, has_run || config.move_state_from.is_some()).await?;
            version.origins.insert(topic, origin);
        }
    }
    if version.follows.is_some() {
        check_follower(&service, &version, connectors)?;
    }
    Ok(Some(Registration {
        service: service.name,
        version,
        topics,
    }))
}

/// A version that started without its journal would ignore its role, and write beside the live one.
fn require_no_version(session: &mut Session<'_>, topology: &Topology) -> AttemptResult {
    let topic = [versions_topic(&session.config.application_id)];
    let found = match topology
        .event_time()
        .is_exact()
        .then(|| session.admin.partition_counts(&topic, REQUEST_TIMEOUT))
    {
        Some(Err(error)) if AUTHORIZATION_ERRORS.contains(&error.code) => None,
        found => found.transpose()?.and_then(|mut found| found.pop()),
    };
    found.map_or(Ok(()), |(topic, _)| {
        Err(refusal(format!(
            "{topic} makes the application a version of a service, so it needs journal()"
        ))
        .into())
    })
}

fn check_follower(service: &Service, version: &Version, connectors: &ConnectorSetup) -> Result<(), Error> {
    let live = service
        .versions
        .get(&service.live)
        .map(|live| live.program.clone())
        .unwrap_or_default();
    let mut sources = connectors.source_endpoints();
    let unknown =
        sources.find(|source| live.sources.contains(&source.topic) && !live.connectors.contains(&source.name));
    let unknown = unknown.map(|s| {
        format!(
            "its source {} would write to {}, which the live version reads; add it after the promotion",
            s.name, s.topic
        )
    });
    let obstacle = version.program.obstacle.clone().or(unknown);
    obstacle.map_or(Ok(()), |obstacle| {
        Err(refusal(format!("the application cannot follow: {obstacle}")))
    })
}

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

fn describe(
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
    Ok(Program {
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

/// Returns the topics of a version. Fails if one has fewer partitions than the topic that it copies.
fn own_topics(session: &mut Session<'_>, topology: &Topology, program: &Program) -> AttemptResult<Vec<TopicInfo>> {
    let (id, replicas) = (
        &session.config.application_id,
        session.config.replication_factor.unwrap_or(-1),
    );
    let kept_for = |ms: i64| {
        [
            ("cleanup.policy", "delete".to_owned()),
            ("retention.ms", if ms == i64::MAX { -1 } else { ms }.to_string()),
        ]
    };
    let compacted_after = |ms: i64| {
        [
            ("cleanup.policy", "compact".to_owned()),
            ("min.compaction.lag.ms", ms.to_string()),
        ]
    };
    let journals = program.sources.iter().map(|source| {
        let is_compacted = program.source_tables.contains(source) && program.retention_ms < i64::MAX;
        let policy = if is_compacted {
            compacted_after(program.retention_ms)
        } else {
            kept_for(program.retention_ms)
        };
        (journal_topic(id, source), vec![source.clone()], policy, true)
    });
    let rows = program
        .tables
        .iter()
        .map(|output| (rows_topic(id, output), vec![output.clone()], compacted_after(0), true));
    let others = [
        (
            results_topic(id),
            outputs(topology),
            kept_for(program.retention_ms.min(7 * DAY_MS)),
            false,
        ),
        (versions_topic(id), Vec::new(), kept_for(i64::MAX), false),
    ];
    let mut topics = Vec::new();
    for (name, originals, policy, keeps_partitions) in journals.chain(rows).chain(others) {
        let (mut partitions, mut max_bytes) = (1, None);
        for original in &originals {
            partitions = partitions.max(session.partitions(std::slice::from_ref(original))?.len());
            max_bytes = max_bytes
                .max(setting(session, original, "max.message.bytes")?.and_then(|bytes| bytes.parse::<i64>().ok()));
        }
        if keeps_partitions && (1..partitions).contains(&session.partitions(std::slice::from_ref(&name))?.len()) {
            let message = format!(
                "{} has grown to {partitions} partitions, but {name} has not",
                originals.concat()
            );
            return Err(Error::new(ErrorKind::PartitionsAdded, message)
                .advised(GROWTH_ADVICE)
                .into());
        }
        let fixed = [
            ("message.timestamp.type", "CreateTime"),
            ("retention.bytes", "-1"),
            ("segment.ms", "86400000"),
        ];
        let mut topic = TopicInfo::new(&name, partitions as i32, replicas, &fixed);
        let max_bytes = max_bytes.map(|bytes| {
            (
                "max.message.bytes",
                (bytes + TRAILER_BYTES).min(i32::MAX.into()).to_string(),
            )
        });
        topic.configs.extend(
            policy
                .into_iter()
                .chain(max_bytes)
                .map(|(name, value)| (name.to_owned(), value)),
        );
        topics.push(topic);
    }
    Ok(topics)
}

const GROWTH_ADVICE: &str = "if the state does not depend on that partition count, add the partitions with kafka-topics --alter; \
    otherwise start a follower with Consumed::repartition(), and force its promotion; see docs/versions.md";

/// What a topic retains.
struct Head {
    starts: Vec<i64>,
    /// If records have been deleted, the time from which all partitions are whole.
    deleted_before: Option<i64>,
    earliest: i64,
}

async fn head(session: &mut Session<'_>, topic: &str) -> AttemptResult<Head> {
    let (bounds, now) = (
        session.bounds(&[topic.to_owned()], Isolation::ReadUncommitted)?,
        session.timer.now().wall_ms,
    );
    if count_in(&bounds, topic) == 0 {
        return Err(pending(&format!("the topic {topic} is missing")));
    }
    let ranges = Vec::from_iter(
        bounds
            .into_iter()
            .map(|(partition, all)| (partition, all.start..all.end.min(all.start + 20))),
    );
    let mut times = vec![None; ranges.len()];
    let read = session.read(&ranges, Isolation::ReadUncommitted, |index, record| {
        times[index].get_or_insert(record.timestamp);
        Ok(())
    });
    read.await?;
    let cut = ranges.iter().zip(&times).filter(|((_, range), _)| range.start > 0);
    Ok(Head {
        deleted_before: cut.map(|(_, time)| time.unwrap_or(now).saturating_add(1)).max(),
        earliest: times.into_iter().flatten().fold(now, i64::min),
        starts: ranges.iter().map(|(_, range)| range.start).collect(),
    })
}

/// Returns the origin of a source that the version reads directly.
async fn own_origin(
    session: &mut Session<'_>,
    topology: &Topology,
    topic: &str,
    has_gap: bool,
) -> AttemptResult<Origin> {
    let (source, history) = (head(session, topic).await?, topology.history_plan());
    let cut_over = history.cut_over.filter(|_| history.topics.contains(topic));
    Ok(Origin {
        began_ms: session.timer.now().wall_ms,
        has_gap,
        partitions: source.starts.len() as i32,
        whole_since: cut_over.or(source.deleted_before).unwrap_or(source.earliest),
        ..Origin::default()
    })
}

/// Makes a new version follow the journals of `leader` from their start.
async fn inherit(
    session: &mut Session<'_>,
    topology: &Topology,
    (service, leader): (&Service, &String),
    version: &mut Version,
) -> AttemptResult {
    let Some(live) = service.versions.get(leader).filter(|_| service.live == *leader) else {
        return Err(refusal(match service.generation {
            0 => format!("{leader} cannot be followed, because it has no journal; deploy it with journal() first"),
            _ => format!(
                "a new version must follow the live one, which is {}, not {leader}",
                service.live
            ),
        })
        .into());
    };
    let (manifest, now) = (
        session.manifest(leader).await?.get().cloned().unwrap_or_default(),
        session.timer.now().wall_ms,
    );
    let (history, mut starts) = (topology.history_plan(), BTreeMap::new());
    for topic in version.program.sources.intersection(&live.program.sources) {
        let (journal, source) = (
            head(session, &journal_topic(leader, topic)).await?,
            head(session, topic).await?,
        );
        let (mut origin, known) = (
            live.origins.get(topic).copied().unwrap_or_default(),
            manifest.whole_since.get(topic).copied(),
        );
        if origin.partitions < source.starts.len() as i32
            && topology.placed_inputs().any(|input| **input.topic.name() == **topic)
        {
            return Err(refusal(format!(
                "{topic} has gained partitions, so a key has records in several; read it with Consumed::repartition()"
            ))
            .into());
        }
        let had_history = manifest.history.contains_key(topic) || known.is_some_and(|known| known < origin.whole_since);
        let gap = source
            .deleted_before
            .map(|time| time.min(origin.began_ms))
            .max(had_history.then_some(origin.whole_since));
        let compacted = Some(now - live.program.retention_ms)
            .filter(|time| *time > origin.began_ms && live.program.source_tables.contains(topic));
        origin.lost_before = origin
            .lost_before
            .max(journal.deleted_before)
            .max(gap.filter(|_| origin.has_gap))
            .max(compacted);
        origin.whole_since = known.unwrap_or(origin.whole_since).max(origin.lost_before.unwrap_or(0));
        if let Some(cut_over) = history.cut_over.filter(|_| history.topics.contains(&**topic)) {
            if let Some(lost) = origin.lost_before.filter(|lost| *lost > cut_over) {
                return Err(refusal(format!(
                    "the journal of {topic} begins at {lost}, after the cut-over {cut_over}; export a newer history"
                ))
                .into());
            }
            (origin.lost_before, origin.whole_since) = (None, origin.whole_since.max(cut_over));
        }
        version.origins.insert(
            topic.clone(),
            Origin {
                is_inherited: true,
                has_gap: false,
                partitions: source.starts.len() as i32,
                ..origin
            },
        );
        starts.insert(topic.clone(), journal.starts);
    }
    version.follows = Some(Follows {
        version: leader.clone(),
        starts,
        tables: version.program.tables.clone(),
    });
    Ok(())
}

impl Registration {
    pub(super) fn adapt(&self, topology: &Topology) -> Topology {
        let inherited = self.version.origins.iter().filter(|(_, origin)| origin.is_inherited);
        topology.as_version(
            inherited
                .map(|(topic, origin)| (topic.clone(), origin.whole_since))
                .collect(),
        )
    }

    /// Creates the version's topics, and records it. Of several instances, the first decides where a follower starts.
    pub(super) async fn apply(&self, session: &mut Session<'_>) -> AttemptResult {
        let id = &session.config.application_id;
        for topic in &self.topics {
            create_topic(session.admin, topic.clone())?;
        }
        let mut log = Log::new(session.timer, session.cluster, id, id)?;
        let name_service = |service: &mut Service| {
            service.name.clone_from(&self.service);
            Ok(())
        };
        if self.service != *id {
            log.update(name_service).await?;
            log = Log::new(session.timer, session.cluster, id, &self.service)?;
        }
        let own = &self.version;
        log.update(|service| {
            if service.versions.is_empty() {
                (service.name, service.live) = (id.clone(), id.clone());
            }
            let stored = service.versions.entry(id.clone()).or_insert_with(|| Version {
                role_since: service.generation,
                ..own.clone()
            });
            if (stored.program.retention_ms, &stored.program.source_tables)
                != (own.program.retention_ms, &own.program.source_tables)
            {
                for topic in &self.topics {
                    session
                        .admin
                        .set_topic_configs(&topic.name, &topic.configs, REQUEST_TIMEOUT)?;
                }
            }
            stored.program = Program {
                corrects: stored.program.corrects || own.program.corrects,
                ..own.program.clone()
            };
            stored.origins = own.origins.clone().into_iter().chain(stored.origins.clone()).collect();
            Ok(())
        })
        .await
    }
}
