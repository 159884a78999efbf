//! Compares stores and committed offsets with the current changelogs.
//!
//! A *lineage* lists the topic IDs and positions that a commit refers to. Its *generation* is the time at which the
//! task began with empty changelogs, so it changes with a reset. A *note* is a metadata entry in a task's database.

use super::{TaskLogMetadata, TopicIds};
use crate::{
    dsl::internal::repeats,
    error::{Error, ErrorKind},
    restore::Changelog,
    state::{
        StateError,
        internal::{StoreIndex, TaskDatabase},
    },
    task::{Lineage, LogId},
};

/// A margin for clock skew between instances, and for the fact that a database records the time only periodically.
const CLOCK_MARGIN_MS: i64 = 120_000;

impl TaskLogMetadata<'_> {
    /// Fails if the changelog no longer has the state that matches the committed offsets.
    pub(super) fn check_changelog(&self, changelog: &Changelog) -> Result<(), Error> {
        let (topic, end) = (&changelog.partition.topic, changelog.bounds.end);
        let store = self.subtopology.stores.get(changelog.store.0 as usize);
        let store = store.map_or("", |store| &store.spec.name);
        for known in self
            .committed
            .values()
            .filter_map(|lineage| lineage.changelog(store, topic))
        {
            let is_recreated = LogId::differ(known.id, self.ids.get(topic));
            // A task stops when its changelog is truncated, so it cannot have refilled the topic. It must be a copy.
            if is_recreated && end >= known.offset.max(1) {
                repeats::warn(
                    &format!(
                        "{topic}: the changelog was recreated and filled; restoring from it as a copy of the original"
                    ),
                    format!("partition {}", changelog.partition.partition),
                );
                continue;
            }
            let reason = if is_recreated {
                "its topic ID has changed since the last commit: it was deleted and recreated".to_owned()
            } else if known.offset > end {
                format!(
                    "it was committed up to offset {}: it was deleted, or lost records",
                    known.offset
                )
            } else {
                continue;
            };
            let error = Error::new(
                ErrorKind::ChangelogLost,
                format!("the changelog ends at offset {end}, but {reason}"),
            );
            return Err(error.at(topic.clone(), changelog.partition.partition).advised(
                "stop all instances, then either rebuild the state with `millstream reset`, or bring the changelog topic back from a copy, \
                 delete the state directories and confirm the offsets (kafka-consumer-groups --reset-offsets --execute \
                 --all-topics --to-current)",
            ));
        }
        Ok(())
    }
}

/// Returns the lineage of the last commit that the task made on this database.
pub(super) fn lineage(database: &TaskDatabase) -> Result<Option<Lineage>, StateError> {
    Ok(database
        .note(Lineage::NOTE)?
        .and_then(|bytes| Lineage::from_bytes(&bytes)))
}

fn predates_generation(database: &TaskDatabase, generation: i64) -> Result<bool, StateError> {
    Ok(match lineage(database)? {
        _ if generation == 0 => false,
        Some(local) => local.generation != generation,
        None => database
            .whole_at_ms()?
            .is_some_and(|at| at.saturating_add(CLOCK_MARGIN_MS) < generation),
    })
}

/// Empties the stores that were built from other topic IDs, or before the `generation` of the committed offsets.
/// Records the current topic IDs. A store without a recorded ID is kept. Returns whether any store was emptied.
pub(super) fn wipe_stores_of_other_logs(
    database: &mut TaskDatabase,
    changelogs: &[Changelog],
    ids: &TopicIds,
    generation: Option<i64>,
    now_ms: i64,
) -> Result<bool, StateError> {
    let mut was_reset = predates_generation(database, generation.unwrap_or(0))?;
    let (mut stores_to_wipe, mut notes) = (Vec::new(), Vec::new());
    for changelog in changelogs {
        let topic = &changelog.partition.topic;
        let Some(id) = ids.get(topic) else { continue };
        let (name, id) = (format!("topic-id/{topic}"), id.bits().to_be_bytes());
        match database.note(&name)? {
            Some(known) if known == id => continue,
            Some(_) => {
                was_reset |= changelog.limit.is_none();
                stores_to_wipe.push(changelog.store);
            }
            None => {}
        }
        notes.push((name, id));
    }
    if was_reset {
        // Stores without a changelog are from before the reset, too.
        stores_to_wipe = (0..).map(StoreIndex).take(database.specs().len()).collect();
    }
    for store in &stores_to_wipe {
        let name = database.specs().get(store.0 as usize).map_or("", |spec| &*spec.name);
        let partition = changelogs
            .first()
            .map(|c| format!(", partition {}", c.partition.partition));
        repeats::warn(
            "discarding local state from before a reset, a recreated topic or a change of task numbers",
            format!("store {name}{}", partition.unwrap_or_default()),
        );
        database.wipe(*store)?;
    }
    // A store without a checkpoint, such as an in-memory one, restarts empty. Its changelog may have been emptied too,
    // so the clocks that were saved for the store must not be used.
    for changelog in changelogs {
        if database.offset(changelog.store).is_none() {
            database.forget_clocks(changelog.store)?;
        }
    }
    // Write the notes last, so that a crash cannot leave old rows under a new ID.
    if was_reset {
        database.write_note(Lineage::NOTE, &[])?;
        database.set_whole_at_ms(now_ms)?;
    }
    for (name, id) in notes {
        database.write_note(&name, &id)?;
    }
    Ok(!stores_to_wipe.is_empty())
}
