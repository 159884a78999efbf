//! Compares the manifests of two application versions, and classifies each change as compatible, migrated or rejected.
use std::{collections::BTreeSet, fmt};

use super::{
    HELD_RECORDS, Kind, Manifest, ON_WINDOW_CLOSE, Partitioner, Setting, Settings, Shift, Store, settings::Effect,
};
use crate::ordered::IntoOrdered;

const FINISH: &str = "stop the input and call KafkaStreams::finish in the previous version (it closes all windows, so further \
    records are late until event time has advanced by the longest window and its grace period)";

const DRAIN: &str =
    "close all instances of the previous version with CloseOptions::drain, or the setting drain_on_close";

const KEEP_NAME: &str = "its name has shifted, so keep it with keep_names";

/// One difference between two versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The store or topic.
    pub name: String,
    /// A sentence that names the operator and the old and new value.
    pub what: String,
    pub verdict: Verdict,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Compatible,
    /// The tasks adapt their state, as described.
    Migrated(&'static str),
    /// Start-up fails, unless it finds that the risk does not apply.
    Rejected {
        risk: Risk,
        /// The harm that the change would cause.
        loss: String,
        remedy: String,
    },
}

/// The data that a rejected change would harm. Start-up looks for it in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// Any record in the store's changelog.
    Rows,
    /// Any record in the store's changelog, or a record that the other version may be about to write there.
    Conflict,
    /// Rows that have not been deleted, such as timers or buffered records.
    PendingRows,
    /// Undeleted rows in the store of an async operator, if the committed offsets confirm that it holds records.
    HeldRecords,
    OpenWindows,
    /// Rows whose keys belong to another partition of the new input.
    MisplacedKeys,
    /// Records of a repartition topic above its committed offsets.
    UnreadRecords,
    /// Unread records in any repartition topic, or records that the other version may be about to write there.
    RecordsInFlight,
    /// Input that has been processed without the history of a source topic.
    ProcessedInput,
    /// Processed records in the [converted inputs](Store::converted_inputs) of a new store.
    UnstoredRows,
    /// Records in the history topic of a source topic, or any processed input.
    LoadedHistory,
    /// The results from now on, whatever the cluster has.
    LaterResults,
}

impl Verdict {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Compatible => "compatible",
            Self::Migrated(_) => "migrated",
            Self::Rejected { .. } => "rejected",
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.verdict {
            Verdict::Compatible => f.write_str(&self.what),
            Verdict::Migrated(how) => write!(f, "{}: {how}", self.what),
            Verdict::Rejected { loss, remedy, .. } => write!(f, "{}: {loss}. Remedy: {remedy}", self.what),
        }
    }
}

/// Returns the changes from `old` to `new`.
pub fn compare(old: &Manifest, new: &Manifest) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut add = |name: &String, found: Vec<(String, Verdict)>| {
        changes.extend(found.into_iter().map(|(what, verdict)| Change {
            name: name.clone(),
            what,
            verdict,
        }));
    };
    let shift = Shift::between(old, new);
    for name in shift.taken.keys() {
        add(name, Vec::from_iter(taken_name_change(name, old, &shift)));
    }
    let is_added = |(name, store): &(&String, &Store)| store.changelog.is_some() && !old.stores.contains_key(*name);
    let added_stores: Vec<&str> = new.stores.iter().filter(is_added).map(|(name, _)| &**name).collect();
    for (name, store) in old.stores.iter().filter(|(name, _)| !new.stores.contains_key(*name)) {
        add(
            name,
            NamedStore { name, store }.removal_changes(&added_stores, shift.renames(name)),
        );
    }
    for (name, store) in &new.stores {
        let named_store = NamedStore { name, store };
        match (old.stores.get(name), old.retired.get(name)) {
            (Some(before), _) => add(name, named_store.changes_since(before, new.ordered)),
            (None, Some(retired)) if store.changelog.is_some() => {
                let passing = new.reason_against_return(name, retired);
                add(name, vec![named_store.readded_store_change(passing)]);
                add(name, named_store.changes_since(&retired.store, new.ordered));
            }
            (None, _) => add(name, vec![named_store.addition_change(old)]),
        }
    }
    for topic in old.repartition_topics.difference(&new.repartition_topics) {
        let verdict = rejected(
            Risk::UnreadRecords,
            "its unprocessed records would be skipped",
            match shift.renames(topic) {
                true => KEEP_NAME,
                false => DRAIN,
            },
        );
        add(
            topic,
            vec![(format!("the topic {topic} is not used any more"), verdict)],
        );
    }
    for topic in new.repartition_topics.difference(&old.repartition_topics) {
        add(topic, vec![(format!("the topic {topic} is new"), Verdict::Compatible)]);
    }
    for topic in old.history.keys().chain(new.history.keys()).into_set() {
        add(topic, Vec::from_iter(history_change(topic, old, new)));
    }
    for (name, before) in &old.stores {
        let has_history = before.inputs.iter().any(|topic| old.history.contains_key(topic));
        let loses_changelog = new.stores.get(name).is_some_and(|store| store.changelog.is_none());
        if has_history && before.changelog.is_some() && loses_changelog {
            let remedy = "keep its logging on, and reuse_table_source_topics off";
            let verdict = rejected(Risk::Rows, "the rows from its history could not be restored", remedy);
            add(name, vec![(format!("the store {name} loses its changelog"), verdict)]);
        }
    }
    // A changed grace period also shifts downstream clocks. If that has been reported above, do not report it again.
    if old.ordered && new.ordered && changes.iter().all(|change| change.verdict != in_flight_verdict()) {
        changes.extend(upstream_hold_change(old, new));
    }
    changes.extend(needed_values(old, new));
    changes.extend(misread_topics(old, new));
    changes.extend(crossed_topics(old, new));
    changes.extend(builder_change(old, new));
    changes
}

/// Judges a generated name that may have passed to another operator.
fn taken_name_change(name: &String, old: &Manifest, shift: &Shift<'_>) -> Option<(String, Verdict)> {
    let (risk, data) = match old.stores.get(name) {
        Some(store) if store.changelog.is_none() && !store.on_disk => return None,
        Some(_) => (Risk::Conflict, "rows"),
        None => (Risk::UnreadRecords, "unprocessed records"),
    };
    let remedy = match shift.renames(name) {
        true => KEEP_NAME,
        false => {
            "name the added operator and its store; if the name still belongs to the same operator, accept the change"
        }
    };
    let verdict = rejected(risk, format!("an operator would get the {data} of another"), remedy);
    Some((format!("the generated name {name} {}", shift.taken.get(name)?), verdict))
}

/// Finds the repartition topics whose built-in encoding changes. A running instance would continue to write the old one.
fn misread_topics<'a>(old: &'a Manifest, new: &'a Manifest) -> impl Iterator<Item = Change> + 'a {
    old.topic_encodings.iter().filter_map(|(topic, before)| {
        Some(Change {
            name: topic.clone(),
            what: before.conflict_with(new.topic_encodings.get(topic)?, format_args!("the topic {topic}"))?,
            verdict: rejected(
                Risk::RecordsInFlight,
                "its unprocessed records would give wrong results",
                DRAIN,
            ),
        })
    })
}

fn crossed_topics<'a>(old: &'a Manifest, new: &'a Manifest) -> impl Iterator<Item = Change> + 'a {
    let topics = old.topic_sides.iter();
    let crossed = topics.filter(|(topic, before)| {
        new.topic_sides
            .get(*topic)
            .is_some_and(|now| before.have_exchanged(now))
    });
    crossed.map(|(topic, _)| Change {
        name: topic.clone(),
        what: format!("an operator may have moved across the topic {topic}"),
        verdict: rejected(
            Risk::RecordsInFlight,
            "its unprocessed records would pass that operator twice or not at all",
            format!("{DRAIN}; or, for two unrelated operators, use two deployments"),
        ),
    })
}

/// Finds the topics that fed only counts, and now feed an operator that reads values.
fn needed_values<'a>(old: &'a Manifest, new: &'a Manifest) -> impl Iterator<Item = Change> + 'a {
    let topics = old.topics_without_values.difference(&new.topics_without_values);
    let kept = topics.filter(|topic| new.repartition_topics.contains(*topic));
    kept.map(|topic| Change {
        name: topic.clone(),
        what: format!("the topic {topic} fed only counts, and now needs values"),
        verdict: rejected(
            Risk::UnreadRecords,
            "its unprocessed records may have no values, and the first such record would stop the application",
            DRAIN,
        ),
    })
}

/// The topics and stores that differ between the builders have their own verdicts.
fn builder_change(old: &Manifest, new: &Manifest) -> Option<Change> {
    let (what, verdict) = match (old.exact, new.exact) {
        (false, true) => ("the topology is now exact", Verdict::Compatible),
        (true, false) => (
            "the topology was exact and is not any more",
            rejected(
                Risk::LaterResults,
                "its results could depend on the number and speed of the instances",
                "build it with StreamsBuilder::exact()",
            ),
        ),
        _ => return None,
    };
    Some(Change {
        name: "topology".to_owned(),
        what: what.to_owned(),
        verdict,
    })
}

/// Finds an operator whose clock shifts because another one was added, removed or changed upstream.
fn upstream_hold_change(old: &Manifest, new: &Manifest) -> Option<Change> {
    new.stores.iter().find_map(|(name, store)| {
        let (before, own) = (old.stores.get(name)?, NamedStore { name, store });
        let holds = [
            before.hold_ms.zip(store.hold_ms),
            before.direct_hold_ms.zip(store.direct_hold_ms),
        ];
        let (old_ms, new_ms) = holds.into_iter().flatten().find(|(old_ms, new_ms)| old_ms != new_ms)?;
        Some(Change {
            name: name.clone(),
            what: format!(
                "the time for which upstream operators hold the input of {own} was {old_ms} ms and is {new_ms} ms"
            ),
            verdict: in_flight_verdict(),
        })
    })
}

/// Returns the verdict for a changed hold, which is the time for which upstream operators delay results. Each record in
/// an ordered repartition topic carries its position in the time order, and that position depends on the holds of the
/// version that wrote it.
fn in_flight_verdict() -> Verdict {
    rejected(
        Risk::RecordsInFlight,
        "the operators after a repartition topic would see results out of order or late",
        DRAIN,
    )
}

fn history_change(topic: &str, old: &Manifest, new: &Manifest) -> Option<(String, Verdict)> {
    Some(match (old.history.get(topic), new.history.get(topic)) {
        (None, Some(_)) => (
            format!("history is added to the topic {topic}"),
            rejected(
                Risk::ProcessedInput,
                "it would follow newer records, and repeat some",
                "use a new application ID, or rebuild the state with `millstream reset`",
            ),
        ),
        (Some(old_ms), Some(new_ms)) if old_ms != new_ms => (
            format!("the cut-over of the topic {topic} was {old_ms} and is {new_ms}"),
            rejected(
                Risk::LoadedHistory,
                "the records in between would be lost or counted twice",
                "keep the value, remove history_before, or load the history again after `millstream reset`",
            ),
        ),
        (Some(_), None) => (
            format!("the topic {topic} has no history any more"),
            Verdict::Compatible,
        ),
        _ => return None,
    })
}

fn rejected(risk: Risk, loss: impl Into<String>, remedy: impl Into<String>) -> Verdict {
    let (loss, remedy) = (loss.into(), remedy.into());
    Verdict::Rejected { risk, loss, remedy }
}

struct NamedStore<'a> {
    name: &'a str,
    store: &'a Store,
}

impl fmt::Display for NamedStore<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} {}", self.kind().map_or("store", Kind::name), self.name)
    }
}

impl NamedStore<'_> {
    fn kind(&self) -> Option<Kind> {
        let declared = self.store.settings.as_ref().map(|settings| settings.kind);
        declared.or(self.name.ends_with(HELD_RECORDS).then_some(Kind::HeldRecords))
    }

    /// Returns the verdicts for removing the store. `added_stores` has the logged stores that the same deployment adds.
    fn removal_changes(&self, added_stores: &[&str], has_shifted: bool) -> Vec<(String, Verdict)> {
        let what = format!("{self} is removed");
        let Some(topic) = self.store.changelog_topic() else {
            return vec![(what, Verdict::Compatible)];
        };
        let reject_pending_work = |risk, work: &str, drain: &str| {
            let remedy = match has_shifted {
                true => KEEP_NAME.to_owned(),
                false => format!("{drain}, or discard them by deleting the topic {topic}"),
            };
            (
                what.clone(),
                rejected(risk, format!("its {work} would be lost"), remedy),
            )
        };
        if let Some((kind, work)) = self.kind().and_then(|kind| Some((kind, kind.pending_work()?))) {
            let (risk, drain) = match kind {
                Kind::HeldRecords => (Risk::HeldRecords, DRAIN),
                Kind::Timers => (Risk::PendingRows, "let the previous version fire or cancel them"),
                _ => (Risk::PendingRows, FINISH),
            };
            return vec![reject_pending_work(risk, work, drain)];
        }
        let mut found = Vec::new();
        let emit = self.store.settings.as_ref().and_then(|own| own.get(Setting::Emit));
        if emit == Some(ON_WINDOW_CLOSE) {
            found.push(reject_pending_work(Risk::OpenWindows, "unemitted results", FINISH));
        }
        if !added_stores.is_empty() {
            let loss = format!(
                "the rows in {topic} would be given up, and a new store ({}) would start empty",
                added_stores.join(", ")
            );
            let remedy = match has_shifted {
                true => KEEP_NAME.to_owned(),
                false => format!(
                    "if it was renamed, give it the name {} again; otherwise add and remove stores in separate \
                     deployments, or delete the topic {topic}",
                    self.name
                ),
            };
            found.push((what.clone(), rejected(Risk::Rows, loss, remedy)));
        }
        if found.is_empty() {
            found.push((what, Verdict::Compatible));
        }
        found
    }

    fn addition_change(&self, old: &Manifest) -> (String, Verdict) {
        let was_read = |topic: &String| {
            old.repartition_topics.contains(topic)
                || old
                    .stores
                    .values()
                    .any(|store| store.sources.contains(topic) || store.task_inputs.contains(topic))
        };
        match self.store.tables.iter().find(|table| old.stores.contains_key(*table)) {
            Some(table) => (
                format!("{self} is added to the table {table}"),
                Verdict::Migrated(match self.kind() {
                    Some(Kind::Table) => {
                        "it is back-filled from the rows of the table, which needs exactly-once for an aggregation"
                    }
                    _ => "it is back-filled from the rows of the table",
                }),
            ),
            None if self.store.converted_inputs.iter().any(was_read) => (
                format!("{self} is added to a table for which the earlier version kept no store"),
                rejected(
                    Risk::UnstoredRows,
                    "it would lack the existing rows",
                    "rebuild the state with `millstream reset` or a new application ID",
                ),
            ),
            None => (format!("{self} is new, and starts empty"), Verdict::Compatible),
        }
    }

    /// `passing` says why the name now belongs to another operator, if it does.
    fn readded_store_change(&self, passing: Option<String>) -> (String, Verdict) {
        let topic = self.store.changelog_topic().map_or("", String::as_str);
        let remedy = format!("give it a new name, or discard the rows by deleting the topic {topic}");
        if let Some(reason) = passing {
            let verdict = rejected(Risk::Conflict, "it would get the rows of that removed operator", remedy);
            return (format!("the generated name {} {reason}", self.name), verdict);
        }
        let risk = match self.kind().and_then(Kind::pending_work) {
            Some(_) => Risk::PendingRows,
            None => Risk::Rows,
        };
        let verdict = rejected(risk, "its rows may not match the input that has been processed", remedy);
        (format!("{self} was removed earlier, and returns"), verdict)
    }

    fn conflict_verdict(&self, before: &Store) -> Verdict {
        let rename = match before.changelog_topic() {
            Some(topic) => format!("give the store a new name and delete the topic {topic}"),
            None if before.on_disk => "give the store a new name".to_owned(),
            // An in-memory store without a changelog is filled again at every start.
            None => return Verdict::Compatible,
        };
        let remedy = format!(
            "to start empty and discard any unemitted results, {rename}; to rebuild the state from the input, run `millstream reset`"
        );
        rejected(Risk::Conflict, "the stored rows would give wrong results", remedy)
    }

    fn changes_since(&self, before: &Store, is_ordered: bool) -> Vec<(String, Verdict)> {
        let sentence = |setting: &str, old: &str, new: &str| format!("the {setting} of {self} was {old} and is {new}");
        let mut found = Vec::new();
        match (&before.settings, &self.store.settings) {
            (Some(old), Some(new)) if !old.kind.has_compatible_rows(new.kind) => {
                let what = sentence("operator", old.kind.name(), new.kind.name());
                return vec![(what, self.conflict_verdict(before))];
            }
            (Some(old), Some(new)) => {
                for (setting, old_text, new_text) in differences(old, new) {
                    let (name, effect) = setting.rule();
                    let mut verdicts = match setting {
                        Setting::Grace | Setting::Delay => {
                            self.shifted_clock_verdicts(before, new.ms(setting) < old.ms(setting), is_ordered)
                        }
                        _ => Vec::new(),
                    };
                    if verdicts.is_empty() {
                        verdicts.push(match effect {
                            Effect::None => Verdict::Compatible,
                            Effect::Migration(how) => Verdict::Migrated(how),
                            Effect::Conflict => self.conflict_verdict(before),
                        });
                    }
                    found.extend(
                        verdicts
                            .into_iter()
                            .map(|verdict| (sentence(name, old_text, new_text), verdict)),
                    );
                    // Report only the first conflict. The remedy would be the same, and a new size of tumbling windows
                    // is also a new advance.
                    if matches!(effect, Effect::Conflict) {
                        break;
                    }
                }
            }
            // One manifest lacks the store's settings, so only `cleanup.policy` can reveal a change of store type.
            _ => {
                if let (Some(old), Some(new)) = (&before.changelog, &self.store.changelog)
                    && old.cleanup_policy != new.cleanup_policy
                {
                    let what = sentence("cleanup.policy", &old.cleanup_policy, &new.cleanup_policy);
                    found.push((what, self.conflict_verdict(before)));
                }
            }
        }
        found.extend(self.encoding_change(before));
        found.extend(self.empty_groups_change(before));
        found.extend(self.routing_changes(before));
        found
    }

    fn encoding_change(&self, before: &Store) -> Option<(String, Verdict)> {
        let (old, new) = before.encodings.as_ref().zip(self.store.encodings.as_ref())?;
        Some((old.conflict_with(new, self)?, self.conflict_verdict(before)))
    }

    fn empty_groups_change(&self, before: &Store) -> Option<(String, Verdict)> {
        if before.settings.is_none() || before.deletes_empty_groups == self.store.deletes_empty_groups {
            return None;
        }
        if before.deletes_empty_groups {
            return Some((format!("{self} no longer deletes empty groups"), Verdict::Compatible));
        }
        let mut verdict = self.conflict_verdict(before);
        if let Verdict::Rejected { loss, remedy, .. } = &mut verdict {
            let discard = before
                .changelog_topic()
                .map(|topic| format!(" and delete the topic {topic}"));
            *loss = "it cannot tell which of its existing groups are empty".to_owned();
            *remedy = format!(
                "give the store a new name{}, so that it is back-filled from its table",
                discard.unwrap_or_default()
            );
        }
        Some((format!("{self} now deletes empty groups"), verdict))
    }

    /// A changed grace period or delay can shift the clocks of downstream operators. Returns the resulting rejections.
    fn shifted_clock_verdicts(&self, before: &Store, is_shorter: bool, is_ordered: bool) -> Vec<Verdict> {
        let in_other_tasks = before.delays_other_tasks && self.store.delays_other_tasks;
        let in_own_task = before.delays_own_task && self.store.delays_own_task;
        let late = (is_shorter && (in_other_tasks || in_own_task)).then(|| {
            rejected(
                Risk::OpenWindows,
                "the results that it holds would be late or out of order for the operators downstream",
                format!("keep the value, rebuild the state with `millstream reset`, or {FINISH}"),
            )
        });
        late.into_iter()
            .chain((in_other_tasks && is_ordered).then(in_flight_verdict))
            .collect()
    }

    fn routing_changes(&self, before: &Store) -> Option<(String, Verdict)> {
        let (old, new) = (before.partitioner, self.store.partitioner);
        let name = |partitioner| match partitioner {
            Partitioner::Producers => "the producers of its source topic",
            Partitioner::Default => "the default partitioner",
            Partitioner::Custom => "a custom partitioner",
        };
        // Start-up can compute the partition of a stored key only for the default partitioner, so it checks only that.
        let verdict = match new == Partitioner::Default && before.changelog.is_some() {
            true => rejected(
                Risk::MisplacedKeys,
                "keys that move to another partition would lose their state",
                "give the repartition topic the partition count of the changelog and the previous partitioner \
                 (Repartitioned::partitions and Repartitioned::partitioner), or run `millstream reset`",
            ),
            false => Verdict::Compatible,
        };
        let what = format!(
            "the input of {self} was partitioned by {} and is by {}",
            name(old),
            name(new)
        );
        (old != new).then_some((what, verdict))
    }
}

fn differences<'a>(old: &'a Settings, new: &'a Settings) -> Vec<(Setting, &'a str, &'a str)> {
    let all: BTreeSet<Setting> = old.values.keys().chain(new.values.keys()).copied().into_set();
    let values = |setting| {
        let [old_text, new_text] = [old, new].map(|settings| settings.get(setting).unwrap_or("not set"));
        (old_text != new_text).then_some((setting, old_text, new_text))
    };
    let mut found: Vec<_> = all.into_iter().filter_map(values).collect();
    // A different type of store or window has different settings altogether, so report only the type.
    if matches!(found.first(), Some((Setting::StoreType | Setting::WindowType, ..))) {
        found.truncate(1);
    }
    found
}
