//! Reports what can give a wrong result: as a warning under `StreamsBuilder::like_kafka_streams`, and as an error under `exact`.
use std::{any::type_name, sync::Arc};

use super::{
    Builder, CallSite, Risk, TopologyWriter, Violation, ViolationKind,
    node::{is_internal, store_owner, timing, topics_read, with_upstream},
};
use crate::{serde::SharedSerde, window::JoinWindows};

const NULLABLE_KEY: &str = "its key can be null, and such records would be dropped; add `builder.accept(Risk::NullKeys);` to \
    drop them, which keeps the names and the stored keys of an existing application; a new one can instead call \
    `.drop_null_keys()` on the stream, or give such records a key, as with `.unwrap_or_default()`";
const NULLABLE_GROUP: &str = "its group can be null, and such rows would be dropped; add `builder.accept(Risk::NullKeys);` to \
    drop them, or give them a group, as with `.unwrap_or_default()`";

/// One place where results can differ from those of the sequential program.
#[derive(Clone)]
#[must_use]
pub(crate) struct Hazard {
    /// The operator or store.
    name: Arc<str>,
    /// The problem and the code that fixes it.
    text: String,
    risk: Option<Risk>,
    /// What it is under `StreamsBuilder::like_kafka_streams`.
    severity: Severity,
    /// The source for which the planner can remove it by delaying a table; see `search.rs`.
    pub(super) delay: Option<Arc<str>>,
    /// Whether an input meets records derived from itself.
    is_race: bool,
    /// Whether the search for topics weighs it least, and adds no topic for it that can change a value. This decides which
    /// topics a topology has, so it must stay the same for a hazard.
    is_minor: bool,
    /// Whether the hazard needs input that is out of order. Its name is that of a node or a store.
    needs_disorder: bool,
    site: CallSite,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Severity {
    Ordinary,
    Warning,
    Error,
}

impl Hazard {
    #[track_caller]
    pub(crate) fn new(name: &Arc<str>, text: impl Into<String>) -> Self {
        Self {
            name: name.clone(),
            text: text.into(),
            risk: None,
            severity: Severity::Warning,
            delay: None,
            is_race: false,
            is_minor: false,
            needs_disorder: false,
            site: CallSite::caller(),
        }
    }

    /// Creates a hazard that is ordinary behaviour in Kafka Streams, so that `like_kafka_streams()` does not warn about it.
    #[track_caller]
    pub(crate) fn if_exact(name: &Arc<str>, text: impl Into<String>) -> Self {
        Self {
            severity: Severity::Ordinary,
            ..Self::new(name, text)
        }
    }

    /// Creates a hazard that `like_kafka_streams()` rejects too.
    pub(super) fn error(name: &Arc<str>, text: impl Into<String>) -> Self {
        Self {
            severity: Severity::Error,
            ..Self::new(name, text)
        }
    }

    pub(crate) fn minor_if(self, is_minor: bool) -> Self {
        Self { is_minor, ..self }
    }

    /// Returns the sink, if the hazard is that other tasks write its topic too.
    pub(super) fn unordered_sink(&self) -> Option<&Arc<str>> {
        (self.risk == Some(Risk::OutputOrder)).then_some(&self.name)
    }

    pub(super) fn unless_delayed(self, source: Option<&Arc<str>>) -> Self {
        let delay = source.cloned();
        Self { delay, ..self }
    }

    pub(crate) fn unless_accepted(self, risk: Risk) -> Self {
        Self {
            risk: Some(risk),
            ..self
        }
    }

    pub(super) fn of_race(self) -> Self {
        Self {
            is_race: true,
            ..self.unless_accepted(Risk::Race)
        }
    }

    fn site(&self, writer: &TopologyWriter) -> CallSite {
        self.site.or(writer.sites.get(&self.name).copied())
    }

    fn to_violation(&self, writer: &TopologyWriter) -> Violation {
        let message = match self.risk {
            Some(risk) if writer.event_time.exact => risk.offer(&self.text),
            _ => self.text.clone(),
        };
        self.site(writer)
            .to_violation(ViolationKind::Topology, &self.name, message)
    }
}

/// The numbers by which the attempts of an exact topology are compared. Only errors leave out accepted risks.
#[derive(Clone, Copy)]
pub(super) struct Faults {
    /// One if there is any. A duplicate name recurs in the names of added topics, which must not decide against them.
    pub(super) violations: usize,
    /// The places where an input meets records derived from itself in an undefined order.
    pub(super) races: usize,
    pub(super) minor: usize,
    pub(super) other_hazards: usize,
    /// The sinks that are rejected because other tasks write their topic too.
    pub(super) output_errors: usize,
    /// The errors other than those, races and minor hazards.
    pub(super) other_errors: usize,
    /// Whether a fault justifies a topic that can change a value.
    pub(super) allows_lossy_topics: bool,
}

impl TopologyWriter {
    pub(super) fn faults(&self) -> Faults {
        let is_other = |hazard: &&Hazard| !hazard.is_race && !hazard.is_minor;
        let errors = || self.open_hazards().filter(is_other);
        let output_errors = errors().filter_map(Hazard::unordered_sink).count();
        let violations = self.violations.len().min(1);
        // The topics of a deployed topology with `Risk::Feedback` were chosen as if it accepted races.
        let counts_races = !self.accepted.contains(&Risk::Feedback);
        let has_race = counts_races && self.open_hazards().any(|hazard| hazard.is_race);
        Faults {
            violations,
            allows_lossy_topics: violations > 0 || has_race || errors().next().is_some(),
            races: self.hazards.iter().filter(|hazard| hazard.is_race).count(),
            minor: self.hazards.iter().filter(|hazard| hazard.is_minor).count(),
            other_hazards: self.hazards.iter().filter(is_other).count(),
            output_errors,
            other_errors: violations + errors().count() - output_errors,
        }
    }

    fn open_hazards(&self) -> impl Iterator<Item = &Hazard> {
        let is_open = |hazard: &&Hazard| hazard.risk.is_none_or(|risk| !self.accepted.contains(&risk));
        let can_occur = |hazard: &&Hazard| !hazard.needs_disorder || !self.has_sorted_input(&hazard.name);
        self.hazards.iter().filter(is_open).filter(can_occur)
    }

    /// Returns whether all sources upstream of a node or a store have `sort_within`, and no operator on the way emits
    /// older timestamps, as the updates of sessions do.
    fn has_sorted_input(&self, name: &Arc<str>) -> bool {
        let node = self.by_name.get(name).copied().or(store_owner(&self.nodes, name));
        node.is_some_and(|node| {
            let upstream = with_upstream(&self.nodes, node);
            let backdates =
                |n: &usize| timing(&self.nodes[*n]).is_some_and(|timing| timing.backdates_ms > 0 && !timing.holds);
            let is_backdated = upstream.iter().filter(|n| **n != node).any(backdates);
            let mut topics = topics_read(&self.nodes, upstream).into_iter();
            !is_backdated && topics.all(|topic| is_internal(&topic) || self.sort_bounds.contains_key(topic.name()))
        })
    }

    pub(super) fn hazard_errors(&self) -> impl Iterator<Item = Violation> {
        let is_error = |hazard: &&Hazard| self.event_time.exact || hazard.severity == Severity::Error;
        self.open_hazards()
            .filter(is_error)
            .map(|hazard| hazard.to_violation(self))
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let open = self
            .open_hazards()
            .filter(|hazard| hazard.severity == Severity::Warning);
        open.map(|hazard| hazard.site.append_location(hazard.text.clone()))
            .collect()
    }
}

/// Whether a type has only one value, which is null.
pub(crate) fn is_always_null<T>(serde: &SharedSerde<T>) -> bool {
    size_of::<T>() == 0 && serde.null().is_some_and(|value| serde.is_null(&value))
}

impl Builder {
    /// Checks a key or value type of an operator that drops nulls, or takes them for deletions.
    #[track_caller]
    pub(crate) fn check_not_always_null<T>(&mut self, name: &Arc<str>, serde: Option<&SharedSerde<T>>) {
        if !serde.is_some_and(is_always_null) {
            return;
        }
        let text = format!(
            "`{}` is always null, so every record would be lost; use a constant such as `0_i64` instead",
            type_name::<T>()
        );
        let hazard = Hazard::new(name, text);
        // One call can create a repartition topic and a store.
        if !self
            .hazards
            .iter()
            .any(|known| known.site == hazard.site && known.text == hazard.text)
        {
            self.hazards.push(hazard);
        }
    }

    /// Checks the key type of an operator that keeps state for each key, and so drops the records without one.
    #[track_caller]
    pub(crate) fn check_key_is_not_nullable<K: 'static>(&mut self, name: &Arc<str>, key: &SharedSerde<K>) {
        self.reject_nullable(name, key, NULLABLE_KEY);
    }

    /// Like [`check_key_is_not_nullable`](Self::check_key_is_not_nullable), for the groups of a table.
    #[track_caller]
    pub(crate) fn check_group_is_not_nullable<K: 'static>(&mut self, name: &Arc<str>, group: &SharedSerde<K>) {
        self.reject_nullable(name, group, NULLABLE_GROUP);
    }

    #[track_caller]
    fn reject_nullable<K: 'static>(&mut self, name: &Arc<str>, key: &SharedSerde<K>, message: &str) {
        if self.event_time.exact {
            let key = key.clone();
            // A key that is always null has a rejection of its own.
            let is_nullable = move |accepted: &[Risk]| {
                !accepted.contains(&Risk::NullKeys) && key.null().is_some() && !is_always_null(&key)
            };
            self.violation_if(name, message.to_owned(), Box::new(is_nullable));
        }
    }

    #[track_caller]
    pub(crate) fn check_join_windows(&mut self, name: &Arc<str>, windows: JoinWindows, emits_unmatched: bool) {
        if windows.emits_on_arrival && emits_unmatched {
            let text = "with `JoinWindows::legacy`, it emits a record as unmatched although its match may follow; use \
                        `JoinWindows::of(..).grace(seconds(10))`";
            self.hazards.push(Hazard::if_exact(name, text));
        } else {
            self.check_grace_is_stated(name, windows.states_grace.0);
        }
    }

    #[track_caller]
    pub(crate) fn check_grace_is_stated(&mut self, name: &Arc<str>, is_stated: bool) {
        if !is_stated {
            let text = "its windows must state how long they accept records that are out of order; add \
                        `.grace(seconds(10))` to them, or `.grace(seconds(0))` if each input partition is sorted by time";
            self.hazards.push(Hazard {
                needs_disorder: true,
                ..Hazard::if_exact(name, text)
            });
        }
    }
}
