//! Registers an application with a journal as a *version* of a service: the first as the live one, any other as its follower.
//! A version that is registered keeps its stored role, whatever `follow` says.
mod origins;
mod redeploy;
mod topics;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use origins::{FollowedJournals, inherit, own_origin, require_cursors};
use topics::{describe, journal_id, kept_rows, own_topics, tombstone_journals, unfenced_tables};

use super::session::Session;
use crate::{
    clock::millis,
    dsl::{internal::IntoOrdered, topology::Topology},
    error::{Error, ErrorKind},
    runtime::{
        connectors::ConnectorSetup,
        io::retry::AttemptResult,
        shared::role::require_no_role,
        topics::{Kind, Topic, set_retention},
        versions::{
            log::Log,
            service::{Program, Service, Version, rejection},
        },
    },
    task::{CommittedMetadata, order::version::VersionMarks},
};

pub(super) struct Registration {
    pub(super) service: String,
    version: Version,
    pub(super) topics: Vec<Topic>,
    pub(super) followed: FollowedJournals,
    /// The IDs of the versions whose topics it uses.
    pub(super) others: BTreeSet<String>,
}

/// Returns `None` for an application without a journal. Writes nothing.
pub(super) async fn inspect(
    session: &mut Session<'_>,
    topology: &Topology,
    connectors: &ConnectorSetup,
) -> AttemptResult<Option<Registration>> {
    let (config, id) = (session.config, &session.config.application_id);
    let Some(retention) = journal_retention(session, topology)? else {
        return Ok(None);
    };
    let program = describe(session, topology, connectors, retention)?;
    let topics = own_topics(session, topology, &program)?;
    // Read the offsets first. If another instance has committed them, its registration is then visible.
    let committed = session.last_committed(&Vec::from_iter(program.sources.iter().cloned()))?;
    let marks = || committed.values().map(|o| VersionMarks::of_offset(&o.metadata));
    let has_run = committed
        .values()
        .any(|offset| CommittedMetadata::decode(&offset.metadata).partition_time >= 0);
    let mut service = find_service(session, (id, config.follow.as_deref())).await?;
    let mut version = Version {
        role_since_ms: session.timer.now().wall_ms,
        program,
        ..Version::default()
    };
    if service.versions.contains_key(id) {
        let clock = marks().map(|marks| marks.clock_ms).fold(0, i64::max);
        version = redeploy::with_program((id, service.version(id)?), version.program, clock)?;
        require_cursors(session, &version, &committed).await?;
    } else if let Some(leader) = &config.follow {
        service = find_service(session, (leader, None)).await?;
        if has_run {
            return Err(rejection(format!(
                "{id} has processed input, so it cannot begin to follow; use a new application ID"
            ))
            .into());
        }
        inherit(session, topology, (&service, leader), &mut version).await?;
    } else if service.generation > 0 {
        return Err(rejection(format!(
            "{id} has begun to register as a follower; start it with follow(\"{}\")",
            service.live
        ))
        .into());
    } else {
        service.name.clone_from(id);
        // If an earlier record of the service has expired, the offsets still name its generations.
        version.role_since = marks().map(|marks| marks.step).max().unwrap_or(0);
    }
    add_origins(session, topology, (&service, &mut version), has_run).await?;
    version.rows = kept_rows(session, &version)?;
    version.calls_after = marks().map(|marks| marks.clock_ms).fold(-1, i64::max);
    version.program.unfenced_tables = unfenced_tables(session, connectors, &service.name)?;
    check_sort_bounds(topology, &service, (id, &version))?;
    if version.follows.is_some() {
        check_follower(&service, &version, connectors)?;
    }
    Ok(Some(Registration {
        followed: FollowedJournals::inspect(session, &service, &version).await?,
        others: (service.versions.into_iter())
            .filter(|(other, version)| other != id && (version.retired.is_none() || *other == service.name))
            .map(|(other, _)| other)
            .into_set(),
        service: service.name,
        version,
        topics,
    }))
}

async fn find_service(session: &Session<'_>, ids: (&str, Option<&str>)) -> AttemptResult<Service> {
    let mut log = Log::find(session.timer, session.cluster, &session.config.application_id, ids).await?;
    log.require_convertible().await?;
    Ok(log.service)
}

/// Records the sources that the version has not had before, and therefore reads directly.
async fn add_origins(
    session: &mut Session<'_>,
    topology: &Topology,
    (service, version): (&Service, &mut Version),
    has_run: bool,
) -> AttemptResult {
    let has_gap = has_run || session.config.move_state_from.is_some();
    let followed = (version.follows.as_ref()).and_then(|follows| service.versions.get_key_value(&follows.version));
    for topic in &version.program.sources {
        if let Entry::Vacant(entry) = version.origins.entry(topic.clone()) {
            entry.insert(own_origin(session, topology, (topic, has_gap), followed).await?);
        }
    }
    Ok(())
}

/// Fails if the application must keep a journal but does not, or cannot keep one.
fn journal_retention(session: &mut Session<'_>, topology: &Topology) -> AttemptResult<Option<Duration>> {
    let (config, id) = (session.config, &session.config.application_id);
    let without_role = config
        .move_state_from
        .iter()
        .chain(config.journal.is_none().then_some(id));
    for id in without_role.filter(|_| topology.event_time().is_exact()) {
        require_no_role(session.admin, id)?;
    }
    if let Some(obstacle) = config.journal.and_then(|_| topology.plan().journal_obstacle()) {
        let message = format!("the application cannot keep a journal: {obstacle}");
        return Err(Error::new(ErrorKind::Configuration, message).into());
    }
    Ok(config.journal)
}

/// The records that a follower has yet to sort are only in the followed journal, so that needs the retention of a sorted source.
fn check_sort_bounds(topology: &Topology, service: &Service, own: (&String, &Version)) -> Result<(), Error> {
    let followed = (own.1.follows.as_ref()).and_then(|follows| service.versions.get_key_value(&follows.version));
    let bounds = topology.plan().order_plan().sort_bounds.iter();
    let Some((topic, bound)) = bounds.max_by_key(|(_, bound)| **bound) else {
        return Ok(());
    };
    let needed = bound.saturating_mul(2);
    let mut journals = [own].into_iter().chain(followed);
    let Some((id, _)) = journals.find(|(_, version)| version.program.retention_ms < millis(needed)) else {
        return Ok(());
    };
    let message = format!(
        "{topic}: records can be deleted from the journal of {id} while a follower holds them for sort_within({bound:?}); \
         give {id} a journal of at least {needed:?}, or shorten the bound"
    );
    Err(Error::new(ErrorKind::Configuration, message))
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
        Err(rejection(format!("the application cannot follow: {obstacle}")))
    })
}

impl Registration {
    pub(super) fn adapt(&self, topology: &Topology) -> Topology {
        let inherited = self.version.origins.iter().filter(|(_, origin)| origin.is_inherited);
        topology.plan().as_version(
            inherited
                .map(|(topic, origin)| (topic.clone(), origin.whole_since))
                .into_map(),
        )
    }

    /// Records the version. Of several instances, the first decides where a follower starts.
    pub(super) async fn apply(&self, session: &mut Session<'_>) -> AttemptResult {
        let id = &session.config.application_id;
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
        let tombstone_journals = tombstone_journals(session, own)?;
        let mut journal_ids = BTreeMap::new();
        for topic in &own.program.sources {
            journal_ids.extend(journal_id(session, id, topic)?.map(|bits| (topic, bits)));
        }
        log.update(|service| {
            if service.versions.is_empty() {
                (service.name, service.live) = (id.clone(), id.clone());
                service.generation = service.generation.max(own.role_since);
            }
            let stored = service.versions.entry(id.clone()).or_insert_with(|| Version {
                role_since: service.generation,
                ..own.clone()
            });
            if (stored.program.retention_ms, &stored.program.source_tables)
                != (own.program.retention_ms, &own.program.source_tables)
            {
                for topic in &self.topics {
                    set_retention(session.admin, topic)?;
                }
            }
            if stored.program.expiring_tables != own.program.expiring_tables {
                for topic in self.topics.iter().filter(|topic| topic.kind == Kind::Rows) {
                    if let Err(error) = set_retention(session.admin, topic) {
                        tracing::warn!(topic = topic.name(), %error, "the rows do not expire like those of their output");
                    }
                }
            }
            let kept = |(table, rows): (&String, &_)| (table.clone(), *stored.rows.get(table).unwrap_or(rows));
            stored.rows = own.rows.iter().map(kept).into_map();
            let calls = |version: &Version| {
                let paths = version.program.paths.clone();
                paths.map(|paths| (paths.side_effects, paths.unrepeatable))
            };
            if calls(stored) != calls(own) {
                stored.calls_after = own.calls_after;
            }
            // A caveat for all outputs says that the program was unknown.
            stored.caveats.retain(|caveat| caveat.output.is_some());
            (own.caveats.iter().cloned()).for_each(|caveat| caveat.add_to(&mut stored.caveats));
            stored.tombstone_journals.clone_from(&tombstone_journals);
            stored.program = Program {
                corrects: stored.program.corrects || own.program.corrects,
                ..own.program.clone()
            };
            stored.origins = own.origins.clone().into_iter().chain(stored.origins.clone()).into_map();
            for (topic, origin) in &mut stored.origins {
                origin.journal_id = origin.journal_id.or(journal_ids.get(topic).copied());
            }
            Ok(())
        })
        .await
    }
}
