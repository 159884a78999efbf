//! Reports the differences between two topologies and the action that each requires.
use millstream::internal::dsl::manifest::{Change, HELD_RECORDS, Verdict, without_numbers};
use serde_json::{Value, json};

use super::diff::{Changes, Diff};
use crate::{
    escape::escape,
    terminal::{row, table},
};

pub(super) fn text(diff: &Diff) -> String {
    let mut rows = vec![row(["", "WHAT", "NAME"])];
    for (what, changes) in [
        ("operator", &diff.operators),
        ("store", &diff.stores),
        ("TTL", &diff.ttls),
        ("repartition topic", &diff.repartition_topics),
    ] {
        let add = |how: &'static str| move |name: &String| [how.to_owned(), what.to_owned(), name.clone()];
        rows.extend(changes.added.iter().map(add("added")));
        rows.extend(changes.lost.iter().map(add("lost")));
        let renamed = changes.renamed.iter().map(|(old, new)| format!("{old} -> {new}"));
        rows.extend(renamed.map(|names| add("renamed")(&names)));
    }
    if rows.len() == 1 {
        return "both are the same\n".to_owned();
    }
    table(&rows) + &advice(diff)
}

/// Lists the verdict of each change, and the names that would avoid a rejection.
pub(super) fn verdicts(diff: &Diff, changes: &[Change]) -> String {
    let line = |change: &Change| format!("{:<10}  {}\n", change.verdict.name(), escape(&change.to_string()));
    let mut text: String = changes.iter().map(line).collect();
    if changes.is_empty() {
        text += "compatible  the stores, their settings and the repartition topics are the same\n";
    }
    if changes
        .iter()
        .any(|change| matches!(change.verdict, Verdict::Rejected { .. }))
    {
        text += "\nStart-up accepts a rejected change only if it finds no data that would be affected.\n";
    }
    let names = describe_renamed_stores(diff) + &describe_misread_stores(diff);
    if !names.is_empty() {
        text += &format!("\nstores whose names have changed\n{names}");
    }
    text
}

pub(super) fn shift(call: &str) -> String {
    format!(
        "\ngenerated names have shifted; if these are the same operators, put this before the first source\n  {}\n",
        escape(call)
    )
}

fn describe_renamed_stores(diff: &Diff) -> String {
    let mut text = String::new();
    for (old, new) in &diff.stores.renamed {
        let remedy = match without_numbers(new) {
            Some(_) => "keep_names keeps it",
            None => "it is kept if the store gets its old name",
        };
        text += &format!("  {}\n    is called {} now; {remedy}\n", escape(old), escape(new));
    }
    text
}

fn describe_misread_stores(diff: &Diff) -> String {
    let mut text = String::new();
    for store in &diff.misread {
        let store = escape(store);
        text += &format!(
            "  {store}\n    would be read by another operator than the one that wrote it: choose names for both\n"
        );
    }
    text
}

fn advice(diff: &Diff) -> String {
    let mut text = String::new();
    if diff.loses_state() {
        text += "\nstate that would be lost\n";
    }
    text += &describe_renamed_stores(diff);
    for store in &diff.stores.lost {
        let store = escape(store);
        text += &format!("  {store}\n    is not in the new version; if the store was renamed, give it this name\n");
        if let Some(operator) = store.strip_suffix(HELD_RECORDS) {
            text += &format!(
                "    the records that the async operator {operator} holds would be dropped; close the previous version \
                 with CloseOptions::drain, or the setting drain_on_close\n"
            );
        }
    }
    text += &describe_misread_stores(diff);
    if diff.loses_state() {
        text += "Then compare again: adding a name may change the numbers in later generated names.\n";
    }
    for store in &diff.timers.lost {
        text += &format!("\nthe pending timers in {} would never fire\n", escape(store));
    }
    for store in diff
        .ttls
        .added
        .iter()
        .filter(|store| !diff.stores.added.contains(store))
    {
        text += &format!(
            "\nthe rows of {} that are older than its new TTL would be deleted\n",
            escape(store)
        );
    }
    let topics = &diff.repartition_topics;
    let abandoned = topics.lost.iter().chain(topics.renamed.iter().map(|(old, _)| old));
    let abandoned: Vec<String> = abandoned.map(|topic| format!("  {}\n", escape(topic))).collect();
    if !abandoned.is_empty() {
        text += "\nin-flight records that would never be read; let the old version process them first (millstream lag \
             APP)\n";
        text += &abandoned.concat();
    }
    text
}

pub(super) fn json(diff: &Diff, verdicts: Option<&[Change]>, call: Option<&str>) -> Value {
    let verdict = |change: &Change| {
        let remedy = match &change.verdict {
            Verdict::Rejected { remedy, .. } => Some(remedy),
            _ => None,
        };
        json!({"name": change.name, "change": change.what, "verdict": change.verdict.name(), "remedy": remedy})
    };
    let changes = |changes: &Changes| {
        let renamed = changes.renamed.iter().map(|(old, new)| json!({"old": old, "new": new}));
        json!({"added": changes.added, "lost": changes.lost, "renamed": renamed.collect::<Value>()})
    };
    let renamed = diff.stores.renamed.iter().map(|(old, _)| old);
    let mut report = json!({
        "operators": changes(&diff.operators),
        "stores": changes(&diff.stores),
        "ttls": changes(&diff.ttls),
        "timers": changes(&diff.timers),
        "repartition_topics": changes(&diff.repartition_topics),
        "state_lost": diff.stores.lost.iter().chain(renamed).collect::<Vec<_>>(),
        "state_mistaken": diff.misread,
        "keep_names": call,
    });
    if let Some(verdicts) = verdicts {
        report["verdicts"] = verdicts.iter().map(verdict).collect();
    }
    report
}
