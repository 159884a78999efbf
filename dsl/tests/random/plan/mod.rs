//! The steps of a random topology. A step names its inputs by indices, such as `from` and `with`. An index is taken
//! modulo the number of streams or tables built so far, so every plan is valid and a failing plan can be shrunk.
mod draw;

pub(crate) use draw::{events, plans};

/// Key, value or header of a record.
pub(crate) type Text = Option<String>;

/// A topology: streams and tables read from topics, then up to eight steps.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    /// The number of source streams, at least 1. They read the topics `stream-0`, `stream-1` and so on.
    pub streams: usize,
    /// The source tables. They read the topics `table-0`, `table-1` and so on.
    pub tables: Vec<Storage>,
    /// The number of global tables. They read the topics `global-0`, `global-1` and so on.
    pub globals: usize,
    pub steps: Vec<Step>,
}
impl Plan {
    /// Number of source topics.
    pub(crate) fn sources(&self) -> usize {
        self.streams + self.tables.len() + self.globals
    }
}

/// The materialization of a source table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    /// Materialized only if a downstream step needs it.
    OnDemand,
    /// Explicitly materialized.
    Stored,
    /// Versioned, with this history retention in milliseconds.
    History(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinKind {
    Inner,
    Left,
    Outer,
}

/// A function on a value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mapping {
    Upper,
    Mark,
    NoneIfA,
}
impl Mapping {
    pub(crate) fn apply(self, value: &Text) -> Text {
        match (self, value) {
            (Self::Upper, v) => v.as_ref().map(|v| v.to_uppercase()),
            (Self::Mark, v) => Some(format!("{}!", v.as_deref().unwrap_or("~"))),
            (Self::NoneIfA, v) => v.clone().filter(|v| v != "a"),
        }
    }
    /// Applies it to a table row. `None` is an absent row.
    pub(crate) fn row(self, value: &str) -> Text {
        self.apply(&Some(value.to_owned()))
    }
}

/// A new key of a record.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Key {
    Same,
    First,
    Value,
    Constant,
}
impl Key {
    pub(crate) fn select(self, key: &Text, value: &Text) -> Text {
        match self {
            Self::Same => key.clone(),
            Self::First => value.as_ref().map(|v| v.chars().take(1).collect()),
            Self::Value => value.clone(),
            Self::Constant => Some("k".to_owned()),
        }
    }
}

/// Whether a record passes a filter.
pub(crate) fn passes(letter: char, value: &Text) -> bool {
    value.as_ref().is_none_or(|v| v.contains(letter))
}
/// The result of a join.
pub(crate) fn joined(left: Option<&str>, right: Option<&str>) -> String {
    format!("{}+{}", left.unwrap_or("."), right.unwrap_or("."))
}
pub(crate) fn text(value: &Text) -> &str {
    value.as_deref().unwrap_or("~")
}
/// Extracts the foreign key of a row: its first character, unless that is a digit.
pub(crate) fn foreign_key(value: &str) -> Text {
    let first = value.chars().next().filter(|c| !c.is_ascii_digit());
    first.map(|c| c.to_lowercase().to_string())
}
/// Formats the key of a windowed result.
pub(crate) fn windowed(key: &Text, start: i64, end: i64) -> Text {
    Some(format!("{}@{start}/{end}", text(key)))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fold {
    Count,
    /// A value `2` deletes the row.
    Text,
    Reduce,
}

/// Windows, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WindowKind {
    Aligned { size: i64, advance: i64 },
    Sliding { size: i64 },
    Session { gap: i64 },
    Unlimited { start: i64 },
}
impl WindowKind {
    pub(crate) fn closes(self) -> bool {
        !matches!(self, Self::Unlimited { .. })
    }
}

/// The emit strategy. Windows that never close emit every update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Emit {
    Update,
    Close,
    Suppressed,
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Filter {
        from: usize,
        letter: char,
        keep: bool,
    },
    MapValues {
        from: usize,
        by: Mapping,
    },
    FlatMapValues {
        from: usize,
    },
    SelectKey {
        from: usize,
        by: Key,
    },
    FlatMap {
        from: usize,
        by: Key,
    },
    Merge {
        from: usize,
        with: usize,
    },
    Split {
        from: usize,
        letter: char,
    },
    Repartition {
        from: usize,
    },
    /// A processor that counts the records of each key, and emits all counts at this interval of stream time or
    /// wall-clock time.
    Process {
        from: usize,
        interval: i64,
        wall: bool,
    },
    /// Counts without a punctuation.
    ProcessValues {
        from: usize,
    },
    ToTable {
        from: usize,
        stored: bool,
    },
    Aggregate {
        from: usize,
        by: Option<Key>,
        fold: Fold,
    },
    Cogroup {
        from: usize,
        with: usize,
    },
    Windowed {
        from: usize,
        kind: WindowKind,
        grace: i64,
        emit: Emit,
    },
    /// Cogroups two streams in windows. The DSL has no emit on close for it, so it emits every update.
    CogroupWindowed {
        from: usize,
        with: usize,
        kind: WindowKind,
        grace: i64,
        emit: Emit,
    },
    JoinStream {
        from: usize,
        with: usize,
        kind: JoinKind,
        before: i64,
        after: i64,
        grace: i64,
    },
    /// The grace period applies only to a versioned table.
    JoinTable {
        from: usize,
        table: usize,
        left: bool,
        grace: Option<i64>,
    },
    JoinGlobal {
        from: usize,
        global: usize,
        by: Key,
        left: bool,
    },
    TableFilter {
        from: usize,
        letter: char,
        stored: bool,
    },
    TableMapValues {
        from: usize,
        by: Mapping,
        stored: bool,
    },
    TableJoin {
        from: usize,
        with: usize,
        kind: JoinKind,
        stored: bool,
    },
    ForeignJoin {
        from: usize,
        with: usize,
        left: bool,
        stored: bool,
    },
    TableGroup {
        from: usize,
        by: Key,
    },
    /// Suppresses until a time limit, with at most `capacity` buffered keys. Does not apply to versioned tables.
    Suppress {
        from: usize,
        wait: i64,
        capacity: Option<u64>,
    },
    ToStream {
        from: usize,
    },
}

/// A record for a source topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct Event {
    /// Taken modulo the number of source topics: streams first, then tables, then global tables.
    pub topic: usize,
    pub key: Text,
    pub value: Text,
    pub time: i64,
    /// Value of its header `h`.
    pub header: Text,
    /// How far the wall clock advances before this record.
    pub advance: i64,
}
