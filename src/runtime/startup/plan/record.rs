//! Plans the next manifest.

use super::{Action, Plan, review::Review, risks::input_offset_sum};
use crate::{
    dsl::internal::manifest::{self, Retired},
    error::ErrorKind,
    runtime::{
        io::manifests::{StoredManifest, UnrecordedManifest},
        startup::facts::{Known, Unknown, has_processed},
    },
};

/// Adds the action that records the manifest, unless that is already stored, unneeded or inaccessible.
pub(super) fn record_manifest(review: &Review<'_>, plan: &mut Plan) -> Known {
    let (Review { cx, old, new, .. }, facts) = (review, review.cx.facts);
    plan.generation = old.generation;
    let found = facts.whole_since.clone().ok_or(Unknown::WholeSince)?;
    plan.whole_since = found.times;
    plan.warnings.extend(found.losses);
    plan.changes.extend(found.beginnings);
    let is_stateless = new.internal_topics().is_empty() && new.stores.is_empty() && new.history.is_empty();
    let may_be_rejected = match review.stored {
        StoredManifest::Manifest(stored)
            if stored.agrees_with(new)
                && (&stored.whole_since, &stored.exposures) == (&plan.whole_since, &plan.exposures) =>
        {
            return Ok(());
        }
        // Record a change that rules out a rolling upgrade immediately. Otherwise the next instance of this version
        // would compare itself with the old manifest, and wait for this instance to leave.
        StoredManifest::Manifest(_) => review.has_other_topics() && review.non_rolling_change().is_none(),
        _ if is_stateless && old.stores.is_empty() && plan.exposures.is_empty() => return Ok(()),
        StoredManifest::Nothing => facts.has_members()?,
        StoredManifest::Forbidden => {
            plan.add_hazard(ErrorKind::Configuration, format!(
                "could not read the manifest, so changed operator settings go unnoticed; grant the ACLs CREATE, READ \
                 and WRITE on the topic {}",
                manifest::topic(&cx.config.application_id)
            ));
            return Ok(());
        }
    };
    let (mut manifest, mut retired) = (cx.manifest.clone(), old.retired.clone());
    manifest.generation = old.generation.saturating_add(1);
    (manifest.whole_since, manifest.exposures) = (plan.whole_since.clone(), plan.exposures.clone());
    // A topic may have unread placeholders for as long as it feeds only counts.
    manifest.topics_without_values = &old.topics_without_values & &new.topics_without_values;
    for (name, store) in old.stores.clone() {
        if store.changelog.is_some() && !new.stores.contains_key(&name) {
            let offsets = input_offset_sum(facts, &store)?;
            retired.insert(name, Retired { store, offsets });
        }
    }
    // A store is *retired* if it was removed while its changelog still has rows. A store that is added again
    // without a changelog stays retired, in case it gets its changelog back.
    retired.retain(|name, _| new.stores.get(name).is_none_or(|store| store.changelog.is_none()));
    facts.require_bounds(retired.values().filter_map(|entry| entry.store.changelog_topic()))?;
    for (name, entry) in retired {
        if facts.has_records(entry.store.changelog_topic())? {
            manifest.retired.insert(name, entry);
        }
    }
    let has_run_before = old.generation == 0 && has_processed(facts.offsets()?.values());
    plan.actions.push(Action::RecordManifest {
        unrecorded: UnrecordedManifest {
            manifest,
            has_run_before,
        },
        awaits_tasks: may_be_rejected && cx.config.group.is_classic(),
    });
    Ok(())
}
