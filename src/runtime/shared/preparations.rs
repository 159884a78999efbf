//! The rules for the work that a task does before it takes input. Start-up and the tasks apply the same ones.

use crate::{
    cluster::TopicPartition,
    dsl::{
        engine::ProcessError,
        internal::manifest::{Change, Manifest, Risk, Verdict, compare},
    },
    error::{Error, ErrorKind},
};

pub(in crate::runtime) fn backfill_error(obstacle: ProcessError) -> Error {
    Error::new(ErrorKind::TopologyChanged, obstacle.message)
        .operator(obstacle.node)
        .advised("apply this remedy, or start the previous version again")
}

/// A move begins by processing pending input, but a back-fill must come before any input.
pub(in crate::runtime) fn move_with_backfill_error() -> Error {
    let message = "rows must move between partitions, and the deployment also adds an operator to a table";
    Error::new(ErrorKind::TopologyChanged, message).advised(
        "deploy the new key encoding alone first, unless the topology is exact or ordered and so cannot move rows; in that \
         case return to the previous key encoding, or rebuild the state; see docs/keys.md",
    )
}

/// From `MovePhase::Aligned` on, the tasks of a move rely on having emitted the same windows. A version that takes over
/// an unfinished move must therefore not close further ones.
pub(in crate::runtime) fn retention_during_move_error() -> Error {
    let message = "rows are moving between partitions, and this version shortens a retention";
    Error::new(ErrorKind::TopologyChanged, message).advised("let the version that began the move finish it first")
}

/// A table loses its changelog, but retention has deleted the records of its source before the offset `first`.
pub(in crate::runtime) fn incomplete_source_error(store: &str, source: &TopicPartition, first: i64) -> Error {
    let message = format!(
        "the store {store} had a changelog and would now be restored from its source topic, whose records before offset \
         {first} have been deleted"
    );
    Error::new(ErrorKind::TopologyChanged, message)
        .at(source.topic.clone(), source.partition)
        .store(store)
        .advised("leave reuse_table_source_topics off, or accept the loss of those rows with topology_changes(TopologyChanges::Always)")
}

/// Returns one of the `changes` from `old` to `new` that rules out a rolling upgrade. Such a change is safe only if the
/// previous version writes nothing more and is never assigned a task again.
pub(in crate::runtime) fn non_rolling_change<'a>(
    old: &Manifest,
    new: &Manifest,
    changes: &'a [Change],
) -> Option<&'a Change> {
    let mut rollback = compare(new, old);
    rollback.retain(|change| {
        matches!(
            change.verdict,
            Verdict::Rejected {
                risk: Risk::OpenWindows,
                ..
            }
        ) && old.stores.contains_key(&change.name)
    });
    changes.iter().find(|change| match change.verdict {
        // Stopping the previous version would not help.
        Verdict::Rejected {
            risk: Risk::LaterResults,
            ..
        } => false,
        // For these, start-up looks for running members itself.
        Verdict::Rejected { risk, .. } => !matches!(risk, Risk::ProcessedInput | Risk::LoadedHistory),
        _ => rollback.iter().any(|back| back.name == change.name),
    })
}
