//! Finds the rows that a new key encoding hashes to other partitions of a repartition topic.

use super::{input_partitioning, survey::PlacementSurvey};
use crate::{
    cluster::TaskId,
    dsl::topology::{Subtopology, Topology},
    error::{ErrorKind, Result},
    restore::keys::check_placement,
    runtime::{
        io::retry::AttemptResult,
        restore::updater::open_database,
        shared::{routes::routed_stores, topology::internal_names},
        startup::{
            facts::{MisplacedRows, Placement},
            session::Session,
        },
    },
    state::StateEngine,
    task::{MovePhase, has_checked_keys, task_name},
};

pub(super) async fn survey(session: &mut Session<'_>, topology: &Topology, engine: &StateEngine) -> Result<Placement> {
    let mut found = Placement {
        topology: topology.clone(),
        misplaced: Vec::new(),
        conflicts: Vec::new(),
        failure: None,
        is_required: false,
    };
    let attempt = async |session: &mut Session<'_>| {
        (found.topology, found.misplaced, found.conflicts) = (topology.clone(), Vec::new(), Vec::new());
        // Decide the partitioning of all sub-topologies before examining any. If one keeps its old partitioning, the
        // rows of its upstream sub-topologies also stay in place.
        for subtopology in topology.subtopologies() {
            input_partitioning::keep_if_needed(session, &mut found, subtopology).await?;
        }
        for subtopology in topology.subtopologies().iter().enumerate() {
            find_misplaced_rows(session, &mut found, subtopology, engine).await?;
        }
        Ok(())
    };
    match session.retry(attempt).await {
        Err(error) if matches!(error.kind(), ErrorKind::Retry | ErrorKind::BrokerUnavailable) => {
            found.failure = Some(error)
        }
        outcome => outcome?,
    }
    Ok(found)
}

async fn find_misplaced_rows(
    session: &mut Session<'_>,
    found: &mut Placement,
    (index, subtopology): (usize, &Subtopology),
    engine: &StateEngine,
) -> AttemptResult {
    let id = &session.config.application_id;
    let inputs: Vec<String> = internal_names(&subtopology.sources, id).collect();
    let (stores, unlogged) = routed_stores(&found.topology, subtopology, id);
    if stores.is_empty() {
        return Ok(());
    }
    let partitions = session.partitions(&inputs)?;
    let Some(count) = partitions.iter().map(|p| p.partition + 1).max().filter(|n| *n > 1) else {
        return Ok(());
    };
    let committed = session.last_committed(&inputs)?;
    let phases = Vec::from_iter(committed.values().filter_map(|o| MovePhase::of_offset(&o.metadata)));
    if phases.len() == partitions.len() || phases.iter().any(|phase| *phase >= MovePhase::Send) {
        return Ok(());
    }
    found.is_required |= committed.values().any(|o| !has_checked_keys(&o.metadata));
    let survey = PlacementSurvey::new(&found.topology, subtopology, &stores, &committed, session)?;
    let findings = survey.take(session, true).await?;
    // Unreadable keys have no partition. If only some offsets have a `MovePhase`, the request for a move was
    // interrupted or partly overwritten, so it is repeated.
    if findings.has_unreadable_keys || (findings.changed.is_empty() && phases.is_empty()) {
        return Ok(());
    }
    // A move would lose the local rows of a store without a changelog.
    for partition in (0..count).filter(|_| !unlogged.is_empty()) {
        let name = task_name(TaskId::new(subtopology.id, partition));
        let database = open_database(engine, &name, subtopology)?;
        if let Err(error) = check_placement(database, unlogged.clone(), (partition, count)) {
            found.conflicts.push(error.task(name));
            break;
        }
    }
    found.misplaced.push(MisplacedRows {
        subtopology: index,
        changed: findings.changed,
        unrouted: findings.unrouted,
        committed,
    });
    Ok(())
}
