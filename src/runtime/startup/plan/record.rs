//! Plans the next manifest.

use super::{Action, Plan, review::Review, risks::input_offset_sum};
use crate::{
    dsl::internal::manifest::{self, Retired},
    error::{Error, ErrorKind},
    runtime::{
        io::manifests::{ACCESS_ADVICE, StoredManifest, UnrecordedManifest},
        startup::facts::{Known, Unknown},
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
    // An exact application needs its manifest to notice that its offsets have expired.
    let is_unneeded = is_stateless && !new.exact && old.stores.is_empty() && plan.exposures.is_empty();
    let is_optional = review.accepts_all() && !review.has_manifest() && !new.exact;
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
        _ if is_unneeded => return Ok(()),
        StoredManifest::Nothing => facts.has_members()?,
        StoredManifest::Forbidden => {
            let message = format!(
                "could not read the manifest, so changed operator settings go unnoticed; grant the ACLs CREATE, READ \
                 and WRITE on the topic {}",
                manifest::topic(&cx.config.application_id)
            );
            match is_optional {
                true => plan.warnings.push(message),
                false => (plan.rejections).push(Error::new(ErrorKind::Configuration, message).advised(ACCESS_ADVICE)),
            }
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
            let identity = old.numbered.get(&name).cloned();
            retired.insert(
                name,
                Retired {
                    store,
                    offsets,
                    identity,
                },
            );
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
    plan.actions.push(Action::RecordManifest {
        unrecorded: Box::new(UnrecordedManifest { manifest, is_optional }),
        awaits_tasks: may_be_rejected && cx.config.group.is_classic(),
    });
    Ok(())
}
