//! The settings that a stateful operator must declare to create its store.
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The operator that writes a store. The names are stored: a new variant needs a new [version](super::VERSION).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// A materialized table, or an aggregation without windows.
    Table,
    /// Arbitrary rows of a custom processor.
    Processor,
    WindowedAggregation,
    StreamJoin,
    /// The records of an outer join that have no matching record yet.
    UnmatchedRecords,
    /// The records in the grace period of a stream-table join.
    JoinBuffer,
    Suppression,
    Timers,
    /// The input of an async operator.
    HeldRecords,
    Rolling,
    Ranking,
    Subscriptions,
    /// Derived from another store, so it is not in the manifest.
    Index,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::Processor => "processor store",
            Self::WindowedAggregation => "windowed aggregation",
            Self::StreamJoin => "stream join",
            Self::UnmatchedRecords => "outer join",
            Self::JoinBuffer => "join buffer",
            Self::Suppression => "suppression buffer",
            Self::Timers => "timer store",
            Self::HeldRecords => "async operator",
            Self::Rolling => "rolling operator",
            Self::Ranking => "ranking",
            Self::Subscriptions => "foreign-key join",
            Self::Index => "index",
        }
    }

    pub(super) fn has_compatible_rows(self, other: Self) -> bool {
        let is_plain = |kind| matches!(kind, Self::Table | Self::Processor);
        self == other || (is_plain(self) && is_plain(other))
    }

    /// If each row is unfinished work, such as a timer, returns what error messages call the rows.
    pub(super) fn pending_work(self) -> Option<&'static str> {
        match self {
            Self::UnmatchedRecords => Some("unmatched records"),
            Self::JoinBuffer => Some("buffered records"),
            Self::Suppression => Some("suppressed updates"),
            Self::Timers => Some("timers"),
            Self::HeldRecords => Some("held records"),
            Self::Table
            | Self::Processor
            | Self::WindowedAggregation
            | Self::StreamJoin
            | Self::Rolling
            | Self::Ranking
            | Self::Subscriptions
            | Self::Index => None,
        }
    }
}

/// A setting that the stored rows depend on. The names are stored: a new variant needs a new [version](super::VERSION).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Setting {
    StoreType,
    WindowType,
    WindowSize,
    Advance,
    WindowStart,
    Gap,
    JoinWindow,
    Emit,
    Grace,
    Delay,
    Retention,
    Ttl,
    Features,
    Tiles,
    N,
    ScoreType,
}

pub(super) enum Effect {
    None,
    /// The operator adapts its rows, as described.
    Migration(&'static str),
    /// The rows would be misread.
    Conflict,
}

impl Setting {
    /// Returns the setting's name in messages, and the effect of changing it.
    pub(super) fn rule(self) -> (&'static str, Effect) {
        use Effect::{Conflict, Migration};
        match self {
            Self::StoreType => ("store type", Conflict),
            Self::WindowType => ("window type", Conflict),
            Self::WindowSize => ("window size", Conflict),
            Self::Advance => ("window advance", Conflict),
            Self::WindowStart => ("window start", Conflict),
            Self::Gap => ("inactivity gap", Conflict),
            Self::JoinWindow => ("join window", Conflict),
            Self::Emit => ("emit strategy", Conflict),
            Self::Grace => (
                "grace period",
                Migration("pending results are emitted, and closed windows stay closed"),
            ),
            Self::Delay => ("delay", Effect::None),
            Self::Retention => ("retention", Effect::None),
            Self::Ttl => ("TTL", Effect::None),
            Self::Features => ("feature list", Migration(INCOMPLETE_FEATURES)),
            Self::Tiles => ("tiling", Migration(INCOMPLETE_FEATURES)),
            Self::ScoreType => ("score type", Conflict),
            Self::N => ("n", Migration("the lists are ranked again")),
        }
    }
}

const INCOMPLETE_FEATURES: &str =
    "unused rows are deleted, and features that lack history are incomplete for one horizon";

/// The [`Setting::Emit`] of an operator that holds results until their window closes.
pub(crate) const ON_WINDOW_CLOSE: &str = "on window close";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub(crate) struct Settings {
    pub(super) kind: Kind,
    /// The values are compared as text, so their formats must not change.
    pub(super) values: BTreeMap<Setting, String>,
}

impl Settings {
    pub(crate) fn of(kind: Kind) -> Self {
        let values = BTreeMap::new();
        Self { kind, values }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) fn with(mut self, setting: Setting, value: impl ToString) -> Self {
        self.values.insert(setting, value.to_string());
        self
    }

    pub(crate) fn with_ms(self, setting: Setting, ms: i64) -> Self {
        self.with(setting, format_args!("{ms} ms"))
    }

    pub(super) fn ms(&self, setting: Setting) -> Option<i64> {
        self.get(setting)?.strip_suffix(" ms")?.parse().ok()
    }

    pub(super) fn get(&self, setting: Setting) -> Option<&str> {
        self.values.get(&setting).map(String::as_str)
    }
}
