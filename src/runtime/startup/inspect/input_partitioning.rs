//! Keeps the old partitioning of a repartition topic after an upgrade, if the rows that depend on it cannot move.
//!
//! Early releases partitioned by the key bytes of the input record, not by the application's own encoding of the key. A
//! sub-topology that depends on this keeps the old partitioning, and its tasks record that in their offset metadata.

use super::survey::PlacementSurvey;
use crate::{
    dsl::{internal::changes, topology::Subtopology},
    error::{Error, ErrorKind},
    runtime::{
        io::retry::AttemptResult,
        shared::routes::routed_stores,
        startup::{facts::Placement, session::Session},
    },
    task::{MovePhase, has_checked_keys, is_partitioned_by_input, predates_key_checks},
};

/// Switches the sub-topology's repartition inputs to the old partitioning, if its existing rows require that.
pub(super) async fn keep_if_needed(
    session: &mut Session<'_>,
    found: &mut Placement,
    subtopology: &Subtopology,
) -> AttemptResult {
    let id = &session.config.application_id;
    let candidates = changes::inputs_with_source_keys(&found.topology, subtopology);
    let candidates: Vec<String> = candidates.iter().map(|topic| topic.full_name(id)).collect();
    let cannot_move = |topic: &String| changes::move_obstacle(&found.topology, subtopology, topic, id).is_some();
    let (stores, unlogged) = routed_stores(&found.topology, subtopology, id);
    if candidates.is_empty() || (!candidates.iter().any(cannot_move) && unlogged.is_empty()) {
        return Ok(());
    }
    // The wrong partitioning would lose join results, so start-up fails if this check cannot complete.
    let was_required = std::mem::replace(&mut found.is_required, true);
    let committed = session.last_committed(&candidates)?;
    let mut keeps_old_partitioning = committed.values().any(|o| is_partitioned_by_input(&o.metadata));
    let is_moving = committed.values().any(|o| MovePhase::of_offset(&o.metadata).is_some());
    if !keeps_old_partitioning && !is_moving && committed.values().any(|o| predates_key_checks(&o.metadata)) {
        let survey = PlacementSurvey::new(&found.topology, subtopology, &stores, &committed, session)?;
        keeps_old_partitioning = survey.finds_input_keys(session, &candidates).await?;
        if keeps_old_partitioning {
            tracing::info!(
                topics = ?candidates,
                "these topics remain partitioned by the key bytes of the input records; see docs/keys.md"
            );
        }
    }
    if keeps_old_partitioning {
        check_input_key_stores(session, found, subtopology, &candidates).await?;
        changes::partition_by_input(&mut found.topology, subtopology);
    }
    found.is_required = was_required;
    Ok(())
}

/// Reports if upstream stores must keep the input's key bytes, but were already migrated to the application's
/// encoding.
async fn check_input_key_stores(
    session: &mut Session<'_>,
    found: &mut Placement,
    subtopology: &Subtopology,
    topics: &[String],
) -> AttemptResult {
    let (id, holders) = (
        &session.config.application_id,
        changes::input_key_holders(&found.topology, subtopology),
    );
    if holders.is_empty() {
        return Ok(());
    }
    let inputs = holders.iter().flat_map(|holder| &holder.sources);
    let inputs: Vec<String> = inputs.map(|topic| topic.full_name(id)).collect();
    let committed = session.last_committed(&inputs)?;
    if committed.values().any(|offset| has_checked_keys(&offset.metadata)) {
        let message = format!(
            "{} must stay partitioned by the key bytes of the input, but the stores upstream no longer have those bytes",
            topics.join(", ")
        );
        found.conflicts.push(Error::new(ErrorKind::TopologyChanged, message).advised(
            "nothing was changed; give Repartitioned::partitioner a function that hashes the producer's encoding, or reset \
             the application; see docs/keys.md",
        ));
        return Ok(());
    }
    let stores = holders.iter().flat_map(|holder| &holder.stores);
    let stores: Vec<&str> = stores.map(|store| &*store.spec.name).collect();
    if !stores.is_empty() {
        tracing::warn!(
            ?stores,
            "these stores keep the key bytes of the input, so a key in another encoding does not find its row; see CHANGELOG.md"
        );
    }
    Ok(())
}
