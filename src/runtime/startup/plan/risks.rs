//! Looks for the data that an incompatible change would harm.

use std::collections::BTreeSet;

use super::{Plan, partitioning, review::Review};
use crate::{
    cluster::OffsetToCommit,
    dsl::internal::{
        HistoryPlan, changes,
        manifest::{Risk, Store},
    },
    runtime::startup::facts::{Counted, Facts, Known, has_processed},
    task::{Pending, held_records},
};

const RUNNING: &str = "the other version is running";

/// Describes the data that the change to the store or topic `name` would harm. Returns `None` if there is none.
pub(super) fn find(review: &Review<'_>, plan: &Plan, name: &str, risk: Risk) -> Known<Option<String>> {
    let facts = review.cx.facts;
    match risk {
        Risk::UnreadRecords => count(facts, Counted::Unread(vec![name.to_owned()]), "or more records"),
        Risk::RecordsInFlight if facts.has_members()? => Ok(Some(RUNNING.to_owned())),
        Risk::RecordsInFlight => {
            let topics = Vec::from_iter(review.old.repartition_topics.iter().cloned());
            count(facts, Counted::Unread(topics), "or more records are unprocessed")
        }
        Risk::ProcessedInput | Risk::LoadedHistory => history_conflict(review, name, risk),
        Risk::LaterResults => Ok(Some("with any input".to_owned())),
        Risk::UnstoredRows => {
            // Without a stored manifest, the store may seem new although it existed before.
            let Some(store) = review.new.stores.get(name).filter(|_| review.has_manifest()) else {
                return Ok(None);
            };
            let is_processed = has_processed(offsets_of(facts, &store.converted_inputs)?);
            let lacks_rows = is_processed && !facts.has_records(store.changelog_topic())?;
            Ok(lacks_rows.then(|| "its input has been processed".to_owned()))
        }
        Risk::Rows
        | Risk::Conflict
        | Risk::PendingRows
        | Risk::HeldRecords
        | Risk::OpenWindows
        | Risk::MisplacedKeys => rows(review, plan, name, risk),
    }
}

fn rows(review: &Review<'_>, plan: &Plan, name: &str, risk: Risk) -> Known<Option<String>> {
    let (facts, retired) = (review.cx.facts, review.old.retired.get(name));
    let Some(store) = review.old.stores.get(name).or(retired.map(|r| &r.store)) else {
        return Ok(None);
    };
    let Some(topic) = store.changelog_topic() else {
        return Ok(Some("the state directories may have rows".to_owned()));
    };
    let has_rows = facts.has_records(Some(topic))?;
    // A removed store may be added again if it has missed no input. But if it aggregates a table, the tasks no
    // longer know that it has received the table's rows, and would send them again.
    if let Some(retired) = retired.filter(|_| matches!(risk, Risk::Rows | Risk::PendingRows))
        && retired.offsets == input_offset_sum(facts, store)?
    {
        let why = "it has missed no input, but a back-fill would count the rows of its table again";
        return Ok((has_rows && changes::aggregates_table(review.cx.topology, name)).then(|| why.to_owned()));
    }
    Ok(match risk {
        Risk::Rows | Risk::Conflict if has_rows => Some(format!("{topic} is not empty")),
        Risk::Conflict if facts.has_members()? => Some(RUNNING.to_owned()),
        Risk::HeldRecords if held_records(&Vec::from_iter(facts.offsets()?.values().cloned())) == 0 => None,
        Risk::PendingRows | Risk::HeldRecords => count(facts, Counted::Rows(topic.clone()), "are pending")?,
        Risk::OpenWindows if has_rows && has_open_windows(facts, store)? => {
            Some("its tasks have open windows".to_owned())
        }
        Risk::MisplacedKeys => {
            let counts = partitioning::counts(review.cx, plan);
            let inputs = review.new.stores.get(name).into_iter().flat_map(|store| &store.inputs);
            // The count is unknown downstream of a source with a topic pattern. Use the changelog's partition count,
            // because the group leader rejects any other count.
            let known = inputs
                .filter_map(|topic| counts.get(topic))
                .filter(|count| **count > 0)
                .max();
            let partitions = *known.or(counts.get(topic)).unwrap_or(&1);
            let what = format!("sampled rows of {topic} belong to another of {partitions} partitions");
            count(
                facts,
                Counted::MisplacedRows {
                    topic: topic.clone(),
                    store: name.to_owned(),
                    partitions,
                },
                &what,
            )?
        }
        _ => None,
    })
}

/// Returns why a source topic cannot get a new warm-start history or cut-over time, or `None` if it can.
fn history_conflict(review: &Review<'_>, source: &str, risk: Risk) -> Known<Option<String>> {
    let (facts, topic) = (
        review.cx.facts,
        HistoryPlan::prefix(&review.cx.config.application_id) + source,
    );
    // The application already uses this history: its removal was rolled back, or the manifest is missing. The
    // history loader checks the cut-over time in that case.
    if risk == Risk::ProcessedInput && facts.offsets()?.keys().any(|p| *p.topic == topic) {
        return Ok(None);
    }
    Ok(if has_processed(facts.offsets()?.values()) {
        Some("the application has processed input".to_owned())
    } else if risk == Risk::LoadedHistory && facts.bounds(&topic)?.any(|(_, range)| range.end > 0) {
        Some(format!("{topic} is not empty"))
    } else {
        (review.has_manifest() && facts.has_members()?).then(|| RUNNING.to_owned())
    })
}

/// Returns the sum of the committed offsets of the store's input topics. It changes whenever input is processed.
pub(super) fn input_offset_sum(facts: &Facts, store: &Store) -> Known<i64> {
    Ok(offsets_of(facts, &store.sources)?.fold(0, |sum, offset| sum.wrapping_add(offset.offset)))
}

/// Returns whether the store has final results that a shorter retention could expire before they are emitted.
pub(super) fn holds_results(facts: &Facts, store: &Store) -> Known<bool> {
    Ok(store.emits_on_close() && has_open_windows(facts, store)?)
}

fn has_open_windows(facts: &Facts, store: &Store) -> Known<bool> {
    let mut pending = offsets_of(facts, &store.task_inputs)?.filter_map(|o| Pending::of_offset(&o.metadata));
    Ok(pending.any(|pending| pending.is_due || pending.open_stage != u32::MAX))
}

fn count(facts: &Facts, what: Counted, description: &str) -> Known<Option<String>> {
    let count = facts.count(what)?;
    Ok((count > 0).then(|| format!("{count} {description}")))
}

/// Returns the offsets of `topics`, or all offsets if `topics` is empty.
pub(super) fn offsets_of<'a>(
    facts: &'a Facts,
    topics: &BTreeSet<String>,
) -> Known<impl Iterator<Item = &'a OffsetToCommit>> {
    let all = facts.offsets()?.values();
    Ok(all.filter(|offset| topics.is_empty() || topics.contains(&*offset.partition.topic)))
}
