//! Finds where the input of a new version begins, and what the followed journal no longer has.
use std::collections::BTreeMap;

use super::topics::{journal, journal_id, setting};
use crate::{
    cluster::{Isolation, TopicPartition},
    dsl::{
        internal::{
            manifest::{Exposure, Manifest},
            paths::OutputPaths,
        },
        topology::Topology,
    },
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            manifests::StoredManifest,
            retry::{AttemptResult, Failure, pending},
            scan::Scan,
        },
        startup::session::{Offsets, Session, count_in},
        topics::{Completeness, Topic, read},
        versions::service::{Caveat, Follows, Origin, Rows, Service, Version, rejection},
    },
    task::order::{
        HistoryPhase,
        version::{VersionMarks, journal_topic},
    },
};

/// The journals that a version follows, and the settings through which they may have lost records.
#[derive(Default)]
pub(in crate::runtime::startup) struct FollowedJournals {
    pub(in crate::runtime::startup) topics: Vec<Topic>,
    pub(in crate::runtime::startup) exposures: Vec<Exposure>,
}

impl FollowedJournals {
    /// Fails if the version is new, and the journal of a table has lost rows.
    pub(super) async fn inspect(
        session: &mut Session<'_>,
        service: &Service,
        version: &Version,
    ) -> AttemptResult<Self> {
        let follows = version.follows.as_ref();
        let Some((follows, leader)) = follows.and_then(|f| Some((f, service.versions.get(&f.version)?))) else {
            return Ok(Self::default());
        };
        let (config, now_ms) = (session.config, session.timer.now().wall_ms);
        let of_leader = |source: &String| journal(config, (&follows.version, &leader.program), source);
        let topics = Vec::from_iter(follows.starts.keys().map(of_leader));
        let names = Vec::from_iter(topics.iter().map(|topic| topic.name().clone()));
        let recorded = match session.manifest(&follows.version).await {
            // A follower that has begun does not depend on that manifest.
            Err(Failure::Fatal(_)) => None,
            stored => stored?.get().cloned(),
        };
        let ended = |mut exposure: Exposure| {
            exposure.ended_ms.get_or_insert(now_ms);
            exposure
        };
        let mut exposures = Vec::from_iter(recorded.unwrap_or_default().exposures.into_iter().map(ended));
        let settings = read(session.admin, &names)?;
        for topic in &topics {
            exposures.extend(
                settings
                    .get(topic.name())
                    .into_iter()
                    .flatten()
                    .flat_map(|found| found.exposures(topic)),
            );
        }
        if !service.versions.contains_key(&config.application_id) {
            let completeness = Completeness::new(config, topics.clone(), exposures.clone(), move || now_ms);
            for partition in &session.bounds(&names, Isolation::ReadUncommitted)? {
                completeness.check_read(session.admin, partition, 0, &[])?;
            }
        }
        Ok(Self { topics, exposures })
    }
}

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

/// Fails if a follower no longer knows its place in a journal. It would read that from the start, and count each record again.
pub(super) async fn require_cursors(
    session: &mut Session<'_>,
    version: &Version,
    committed: &Offsets,
) -> AttemptResult {
    let (config, followed) = (
        session.config,
        version.follows.iter().flat_map(|follows| follows.starts.keys()),
    );
    let id = &config.application_id;
    for topic in followed.filter(|topic| version.program.sources.contains(*topic)) {
        for (own, retained) in session.bounds(&[journal_topic(id, topic)], Isolation::ReadCommitted)? {
            let source = TopicPartition::new(topic.as_str(), own.partition);
            let has_cursor = |offsets: &Offsets| {
                (offsets.get(&source)).is_some_and(|offset| VersionMarks::of_offset(&offset.metadata).step > 0)
            };
            if has_cursor(committed) {
                continue;
            }
            // An entry of its own journal is committed together with a cursor.
            let mut has_entry = retained.start > 0;
            let mut scan = Scan::new(session.cluster, id, vec![(own, retained)])?;
            while !has_entry && let Some(batch) = session.next_batch(&mut scan).await? {
                has_entry = batch.records().next().is_some();
            }
            if has_entry && !has_cursor(&session.committed(id)?) {
                let message = format!(
                    "the offsets of the follower {id} have expired or were reset, so its place in the journal is unknown"
                );
                let error = Error::new(ErrorKind::OffsetsLost, message).at(source.topic, source.partition);
                return Err(error
                    .advised("retire this version, and start a follower with a new application ID")
                    .into());
            }
        }
    }
    Ok(())
}

/// Whether the records that a topic has deleted can include the last one of a key.
fn may_lack_rows(session: &mut Session<'_>, topic: &String, head: &Head) -> AttemptResult<bool> {
    Ok(head.deleted_before.is_some() && setting(session, topic, "cleanup.policy")?.as_deref() != Some("compact"))
}

/// Returns the origin of a source that the version reads directly. `followed` may have had more of it.
pub(super) async fn own_origin(
    session: &mut Session<'_>,
    topology: &Topology,
    (topic, has_gap): (&String, bool),
    followed: Option<(&String, &Version)>,
) -> AttemptResult<Origin> {
    let (source, history, config) = (
        head(session, topic).await?,
        topology.plan().history_plan(),
        session.config,
    );
    let cut_over = history.cut_over.filter(|_| history.topics.contains(topic.as_str()));
    let mut origin = Origin {
        began_ms: session.timer.now().wall_ms,
        has_gap,
        had_warm_start: had_warm_start(session, topic)?,
        partitions: source.starts.len() as i32,
        whole_since: cut_over.or(source.deleted_before).unwrap_or(source.earliest),
        ..Origin::default()
    };
    if origin.had_warm_start {
        let (_, cut_overs) = session.manifest_and_cut_overs(&config.application_id).await?;
        origin.has_unknown_history = cut_overs.is_empty();
    }
    let followed = followed.filter(|(_, version)| version.program.sources.contains(topic));
    let theirs = followed.and_then(|(id, version)| Some((id, version.origins.get(topic)?)));
    if let Some((leader, theirs)) = theirs.filter(|_| cut_over.is_none()) {
        let (_, cut_overs) = session.manifest_and_cut_overs(leader).await?;
        let history_end = cut_overs.get(topic).copied().max(theirs.history_before);
        origin.lost_before = source.deleted_before.max(history_end);
        origin.lacks_rows = history_end.is_some() || may_lack_rows(session, topic, &source)?;
    }
    Ok(origin)
}

/// Returns whether the tasks of a source have passed a cut-over, in this application or in the one whose state it takes.
fn had_warm_start(session: &mut Session<'_>, topic: &str) -> AttemptResult<bool> {
    let config = session.config;
    for group in config.move_state_from.iter().chain([&config.application_id]) {
        let mut offsets = session.last_committed_by(group)?.into_values();
        if offsets.any(|o| *o.partition.topic == *topic && HistoryPhase::of_offset(&o.metadata).is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes a new version follow the journals of `leader` from their start.
pub(super) async fn inherit(
    session: &mut Session<'_>,
    topology: &Topology,
    (service, leader): (&Service, &String),
    version: &mut Version,
) -> AttemptResult {
    let Some(live) = service.versions.get(leader).filter(|_| service.live == *leader) else {
        return Err(rejection(match service.generation {
            0 => format!("{leader} cannot be followed, because it has no journal; deploy it with journal() first"),
            _ => format!(
                "a new version must follow the live one, which is {}, not {leader}",
                service.live
            ),
        })
        .into());
    };
    let (stored, cut_overs) = session.manifest_and_cut_overs(leader).await?;
    if matches!(stored, StoredManifest::Forbidden) {
        let message = format!("the manifest of {leader} cannot be read; grant READ on its topics, see docs/acls.md");
        return Err(rejection(message).into());
    }
    let manifest = stored.get().cloned().unwrap_or_default();
    let mut starts = BTreeMap::new();
    for topic in version.program.sources.intersection(&live.program.sources) {
        let mut journal = head(session, &journal_topic(leader, topic)).await?;
        let theirs = live.origins.get(topic).copied().unwrap_or_default();
        let ids = theirs.journal_id.zip(journal_id(session, leader, topic)?);
        if ids.is_some_and(|(first, current)| first != current) {
            journal.deleted_before = journal.deleted_before.max(Some(journal.earliest.saturating_add(1)));
        }
        if theirs.has_gap && has_dead_letters_before(session, topology, theirs.began_ms)? {
            let caveats = unmarked_dead_letters(version, topic, theirs.began_ms);
            caveats
                .into_iter()
                .for_each(|caveat| caveat.add_to(&mut version.caveats));
        }
        let mut origin = inherited_origin(session, topology, (live, &manifest, &cut_overs), topic, &journal).await?;
        if origin.lost_before.is_some() && origin.lost_clock.is_none() {
            origin.lost_clock = clock_of(session, leader)?;
        }
        version.origins.insert(topic.clone(), origin);
        starts.insert(topic.clone(), journal.starts);
    }
    version.follows = Some(Follows {
        version: leader.clone(),
        starts,
    });
    version.rows = BTreeMap::from_iter(version.program.tables.iter().map(|table| (table.clone(), Rows::All)));
    Ok(())
}

/// Whether a dead-letter topic has had a record before this time.
fn has_dead_letters_before(session: &mut Session<'_>, topology: &Topology, time_ms: i64) -> AttemptResult<bool> {
    let of_sources = topology.plan().dead_letter_topics().into_iter().map(|(topic, _)| topic);
    let topics = of_sources.chain(session.config.handlers.dead_letter_topic.clone());
    let bounds = session.bounds(
        &Vec::from_iter(topics.map(|topic| topic.to_string())),
        Isolation::ReadUncommitted,
    )?;
    let partitions = Vec::from_iter(bounds.keys().cloned());
    if partitions.is_empty() {
        return Ok(false);
    }
    let later = session.admin.offsets_since(&partitions, time_ms, REQUEST_TIMEOUT)?;
    Ok((bounds.values().zip(later)).any(|(range, later)| later.unwrap_or(range.end) > 0))
}

/// A dead letter from before the journal does not name its original, which a follower reads from the source.
fn unmarked_dead_letters(version: &Version, topic: &String, began_ms: i64) -> Vec<Caveat> {
    let outputs = version.program.paths.iter().flat_map(|paths| &paths.outputs);
    let caveat = |(output, own): (&String, &OutputPaths)| {
        let ms = own
            .sources
            .get(topic)
            .map(|needs| needs.of_records.ms)
            .filter(|ms| *ms > 0)?;
        let reason = format!(
            "there are dead letters from before the journal of {topic}; if one is replayed, a version in which its original \
             does not fail counts both"
        );
        Some(Caveat::incomplete(output, began_ms.saturating_add(ms), reason))
    };
    outputs.filter_map(caveat).collect()
}

/// Returns the highest clock that a version has committed, unless its group may not be described.
fn clock_of(session: &mut Session<'_>, id: &str) -> AttemptResult<Option<i64>> {
    let offsets = match session.committed(id) {
        Err(Failure::Fatal(_)) => return Ok(None),
        offsets => offsets?.into_values(),
    };
    Ok(offsets
        .map(|offset| VersionMarks::of_offset(&offset.metadata).clock_ms)
        .max())
}

async fn inherited_origin(
    session: &mut Session<'_>,
    topology: &Topology,
    (live, manifest, cut_overs): (&Version, &Manifest, &BTreeMap<String, i64>),
    topic: &String,
    journal: &Head,
) -> AttemptResult<Origin> {
    let (source, history) = (head(session, topic).await?, topology.plan().history_plan());
    let (before, partitions) = (
        live.origins.get(topic).copied().unwrap_or_default(),
        source.starts.len() as i32,
    );
    if before.partitions < partitions
        && topology
            .plan()
            .placed_inputs()
            .any(|input| **input.topic.name() == **topic)
    {
        let message = format!(
            "{topic} has gained partitions, so a key has records in several; read it with Consumed::repartition()"
        );
        return Err(rejection(message).into());
    }
    let known = manifest.whole_since.get(topic).copied();
    // What the live version processed before its journal began comes from the source, which has no history.
    // After a move or the loss of the manifest, only the offsets tell of a warm start, without its sources and time.
    let is_unknown = before.had_warm_start && (cut_overs.is_empty() || before.has_unknown_history);
    let history_end = (cut_overs.get(topic).copied()).or(is_unknown.then_some(before.began_ms));
    let deleted = source.deleted_before.map(|time| time.min(before.began_ms));
    let gap = deleted.max(history_end).filter(|_| before.has_gap);
    let compacted = session.timer.now().wall_ms - live.program.retention_ms;
    let is_table = live.program.source_tables.contains(topic);
    let compacted = (compacted > before.began_ms && is_table).then_some(compacted);
    let lacks_rows = before.lacks_rows
        || (!is_table && journal.deleted_before.is_some())
        || (before.has_gap && (history_end.is_some() || may_lack_rows(session, topic, &source)?));
    let lost = before.lost_before.max(journal.deleted_before).max(gap).max(compacted);
    let cut_over = history.cut_over.filter(|_| history.topics.contains(topic.as_str()));
    if let Some((lost, cut_over)) = lost.zip(cut_over).filter(|(lost, cut_over)| lost > cut_over) {
        let message =
            format!("the journal of {topic} begins at {lost}, after the cut-over {cut_over}; export a newer history");
        return Err(rejection(message).into());
    }
    Ok(Origin {
        is_inherited: true,
        began_ms: before.began_ms,
        has_gap: false,
        had_warm_start: false,
        partitions,
        whole_since: known.unwrap_or(before.whole_since).max(lost.max(cut_over).unwrap_or(0)),
        lost_before: lost.filter(|_| cut_over.is_none()),
        lost_clock: before.lost_clock.filter(|_| lost == before.lost_before),
        lacks_rows: lacks_rows && cut_over.is_none(),
        replaced_before: before.replaced_before.max(lost.filter(|_| cut_over.is_some())),
        history_before: before.history_before.max(cut_overs.get(topic).copied()),
        has_unknown_history: false,
        journal_id: None,
    })
}
