//! What each operator does and needs. The planner reads nothing else about an operator.
//!
//! Every node is added with one row of the table at the end of this file. [`Operator`] has no default and no equality,
//! so a new property does not compile until each row has a value, and a rule cannot ask which operator it has.
use std::sync::Arc;

use super::paths::Shape;
use crate::engine::NodeFactory;

pub(crate) type Declared = (Operator, Arc<dyn NodeFactory>);

/// The declaration of one node.
#[derive(Clone)]
pub(crate) struct Operator {
    pub(super) output: Output,
    pub(super) values: Values,
    pub(super) updates: Updates,
    pub(super) order: Order,
    pub(super) partitions: Partitions,
    pub(super) time: Time,
    pub(crate) state: State,
    pub(super) history: History,
    pub(crate) requests: Requests,
}

/// What an operator makes of its input.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Output {
    /// Results of the same kind, records or table updates.
    Results,
    /// Any number of records for each record, all with its key.
    Copies,
    /// A record for each update of a table, with its value.
    Stream,
    /// A table update for each record. No source topic can restore that table.
    Table,
}

/// How an operator gets the key and value of a result; see `derivation.rs`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Values {
    /// They are those of the record that it is processing.
    Kept,
    /// They are the only result of a function of that record, which can be called again.
    Mapped,
    /// They are those of a record that an earlier node has sent through a topic, with its origin.
    Resumed,
    Other,
}

/// Which records of a key an operator needs, if they are the updates of a table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Updates {
    /// Its last result depends only on the last record.
    Last,
    /// It selects, accumulates or has an effect.
    Every,
    /// Like `Every`, but the hazard of a missing update is minor; see `Hazard::is_minor`.
    Observed,
}

/// Whether the final results can depend on the order of records from different partitions, apart from lateness.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Any,
    /// Only among the records of one key, and only if a later row replaces an earlier one or the user's function is not commutative.
    Key,
    Input,
}

/// What start-up does if the topics of an operator with state differ in their partition counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Partitions {
    /// It warns, as Kafka Streams accepts them. Joins declare their co-partitioned topics themselves.
    Warn,
    Reject,
}

/// How event time passes through an operator.
#[derive(Clone)]
pub(crate) enum Time {
    /// It forwards results immediately, with the time of their cause.
    Unchanged,
    /// It has a clock of its own.
    Clock(Timing),
    /// Its code can forward a timestamp that is this many milliseconds old, or of any age if that is `None`.
    Hold(Option<i64>),
    /// Records wait for an async call.
    Call(CallOrdering),
}

/// The clock of an operator.
#[derive(Clone)]
pub(crate) struct Timing {
    /// The store that identifies the clock across deployments. All parts of a join or cogroup name the same store.
    pub(crate) store: Arc<str>,
    pub(crate) span: Span,
    /// How far a record may be behind the clock without changing a final result.
    pub(crate) grace_ms: i64,
    /// Whether that is a grace period which the user chooses.
    pub(crate) states_grace: bool,
    /// Whether results are held for up to the span, and keep their old timestamps.
    pub(crate) holds: bool,
    /// By how much the timestamp of a result that is not held can be older than that of its cause.
    pub(crate) backdates_ms: i64,
    pub(crate) shape: Shape,
}

/// For how many milliseconds after its timestamp a record is of concern to a clock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Span {
    Fixed(i64),
    /// Until all its windows have closed. `has_inclusive_end` says whether a window includes its end time.
    Windows {
        ms: i64,
        has_inclusive_end: bool,
    },
    /// Its windows never close.
    UnlimitedWindows,
    /// Until the windows of the upstream aggregation have closed.
    UpstreamWindows,
}

impl Span {
    /// Returns `None` if the upstream windows decide.
    pub(super) fn ms(self) -> Option<i64> {
        match self {
            Self::Fixed(ms) | Self::Windows { ms, .. } => Some(ms),
            Self::UnlimitedWindows => Some(0),
            Self::UpstreamWindows => None,
        }
    }

    pub(super) fn has_windows(self) -> bool {
        matches!(self, Self::Windows { .. } | Self::UnlimitedWindows)
    }

    pub(super) fn has_inclusive_end(self) -> bool {
        matches!(self, Self::Windows { has_inclusive_end, .. } if has_inclusive_end)
    }
}

#[derive(Clone, Copy)]
pub(crate) struct CallOrdering {
    pub(crate) keeps_order: bool,
    pub(crate) allows_reordering: bool,
}

/// What an operator keeps in its stores, or reads.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum State {
    /// Rows that derive from the records of a key, if it has a store.
    Rows,
    /// Whatever the user's code writes. That code can also read every global store.
    Custom,
    /// It reads this global store.
    Global(Arc<str>),
    /// Rolling features, which are incomplete until they have seen a whole window of input.
    Features,
    /// Each row of its input table, until a tombstone deletes it.
    InputRows,
    /// Parts of unfinished results, without keys of the user.
    Parts,
    /// Like `Parts`, for what has left the task and not yet returned. The operator sees its stores as they were at the
    /// time of its input, so the input that writes them may be ahead.
    Delayed,
    /// The IDs or replies of requests. Their expiry does not depend on the order of records.
    Replies,
}

/// What an operator does with the history of a warm start, and with the input of a follower.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    Takes,
    /// It has an effect outside the application.
    Skips,
    /// It drops the records from before the first version of its table.
    DropsOld,
}

/// What an operator does with a request upstream of `reply`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requests {
    Passes,
    /// It lets first attempts enter the topology.
    Admits,
    /// It may forward a request later, except in an exact topology, where an operator must declare that.
    MayKeep,
    /// It may forward a request later.
    Keeps,
    /// It forwards a request once its other inputs have delivered all parts.
    Collects,
    /// Its output is not the request, which takes another path.
    Ends,
    /// It does not give one result for each record.
    Rejects,
}

/// What the topic of a source is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TopicKind {
    External,
    /// Repartitions records by the hash of their key.
    Repartition,
    /// Like `Repartition`, but keys have several encodings, and are written with the serde that has read them.
    KeyPreserving,
    CustomPartitioner,
    /// Added by `Consumed::repartition`.
    Input,
    /// Added so that an input can meet records derived from itself; see `direct_branches.rs`.
    DirectBranch,
    /// Added only to order the sinks of one topic, none of which follows a key change; see `shared_outputs.rs`.
    SharedOutput,
    /// The updates of a table, for its `group_by` or `top_n`.
    TableUpdates,
    /// Sent by the primary table of a foreign-key join.
    Subscriptions {
        is_observed: bool,
    },
    /// Returned to the primary table of a foreign-key join. Unless it is observed, only the last of each key is defined.
    Responses {
        is_observed: bool,
    },
    /// Returns records to the task that has sent them, whatever their keys.
    Returns,
    /// Takes the retries of requests to the reply store.
    Retries,
}

impl TopicKind {
    /// Whether the topic is part of the round trip of a foreign-key join, which discards outdated responses.
    pub(super) fn is_round_trip(self) -> bool {
        matches!(self, Self::Subscriptions { .. } | Self::Responses { .. })
    }

    /// Whether the topic belongs to a foreign-key join that gives each update its result.
    pub(super) fn is_observed(self) -> bool {
        matches!(self, Self::Subscriptions { is_observed } | Self::Responses { is_observed } if is_observed)
    }

    /// Whether each record has the partition of the input that has caused it.
    pub(super) fn returns(self) -> bool {
        matches!(self, Self::Responses { .. } | Self::Returns)
    }

    pub(super) fn has_table_updates(self) -> bool {
        self == Self::TableUpdates || self.is_round_trip()
    }
}

/// Defines a constructor for each row. A cell is an expression, in which the variants of its column are in scope.
macro_rules! operators {
    ($($name:ident($($argument:tt)*): $output:expr, $values:expr, $updates:expr, $order:expr, $partitions:expr, $time:expr,
       $state:expr, $history:expr, $requests:expr;)*) => {
        impl Operator {$(
            pub(crate) fn $name($($argument)*) -> Self {
                #[allow(unused_imports, reason = "a row may take a whole column from its arguments")]
                use {History::*, Order::*, Output::*, Partitions::*, Requests::*, State::*, Time::*, Updates::*, Values::*};
                Self { output: $output, values: $values, updates: $updates, order: $order, partitions: $partitions,
                       time: $time, state: $state, history: $history, requests: $requests }
            }
        )*}
    };
}

operators! {
    //                                 output   values   updates   order  partitions time       state      history requests
    // Merges, `peek`, and the nodes before the topic of a direct branch.
    pass():                            Results, Kept,    Last,     Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    map_values():                      Results, Mapped,  Last,     Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    // Sources, internal sinks, and whatever else forwards each record or update, such as the operators of tables.
    map():                             Results, Other,   Last,     Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    filter():                          Results, Kept,    Every,    Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    filter_map_values():               Copies,  Mapped,  Every,    Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    // Changes the keys of records, so that the last record of a key may not give its last result.
    select():                          Results, Other,   Every,    Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    split():                           Results, Kept,    Observed, Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    flat_map_values():                 Copies,  Other,   Every,    Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    for_each():                        Results, Other,   Every,    Any,   Warn,      Unchanged, Rows,      Skips,  Passes;
    sink(h: History):                  Results, Other,   Last,     Any,   Warn,      Unchanged, Rows,      h,      Passes;
    dynamic_sink(h: History):          Results, Other,   Observed, Any,   Warn,      Unchanged, Rows,      h,      Passes;
    to_stream():                       Stream,  Other,   Last,     Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    // Each key gets an output key of its own.
    format_key():                      Stream,  Other,   Last,     Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    source_table():                    Results, Other,   Last,     Key,   Warn,      Unchanged, Rows,      Takes,  Passes;
    to_table():                        Table,   Other,   Last,     Key,   Warn,      Unchanged, Rows,      Takes,  Passes;
    aggregate():                       Results, Other,   Every,    Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    // A group stays in the table when its last row has left.
    table_aggregate():                 Results, Other,   Observed, Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    windowed(t: Timing):               Results, Other,   Every,    Any,   Warn,      Clock(t),  Rows,      Takes,  Passes;
    // The first update of a key decides when the last is emitted.
    suppress(t: Timing):               Results, Other,   Observed, Any,   Warn,      Clock(t),  Rows,      Takes,  Rejects;
    rolling(t: Timing):                Results, Other,   Every,    Input, Reject,    Clock(t),  Features,  Takes,  Passes;
    top_values():                      Results, Other,   Every,    Any,   Reject,    Unchanged, Rows,      Takes,  Rejects;
    rank_rows():                       Results, Other,   Last,     Any,   Warn,      Unchanged, InputRows, Takes,  Rejects;
    merge_rankings():                  Results, Other,   Last,     Any,   Reject,    Unchanged, Rows,      Takes,  Rejects;
    // A match can bring back the headers of a request that `to` has written.
    stream_join(t: Time):              Results, Other,   Every,    Any,   Warn,      t,         Rows,      Takes,  MayKeep;
    lookup(t: Time):                   Results, Other,   Every,    Input, Warn,      t,         Rows,      Takes,  Passes;
    global_lookup(s: Arc<str>, h: History):
                                       Results, Other,   Every,    Any,   Warn,      Unchanged, Global(s), h,      Passes;
    subscriptions():                   Results, Other,   Last,     Any,   Warn,      Unchanged, Rows,      Takes,  Rejects;
    read_delayed():                    Results, Other,   Last,     Any,   Warn,      Unchanged, Delayed,   Takes,  Passes;
    resume_records():                  Results, Resumed, Every,    Any,   Warn,      Unchanged, Delayed,   Takes,  Collects;
    resume_branch():                   Results, Resumed, Last,     Any,   Warn,      Unchanged, Rows,      Takes,  Passes;
    send_keys():                       Results, Other,   Last,     Any,   Warn,      Unchanged, Rows,      Takes,  Ends;
    collect_rows():                    Results, Other,   Every,    Any,   Warn,      Unchanged, Parts,     Takes,  Collects;
    admit_requests():                  Results, Kept,    Every,    Any,   Warn,      Unchanged, Replies,   Takes,  Admits;
    store_replies():                   Results, Other,   Every,    Any,   Warn,      Unchanged, Replies,   Takes,  Passes;
    deduplicate():                     Results, Kept,    Every,    Input, Warn,      Unchanged, Rows,      Takes,  Passes;
    // The task of an ID, and the processors that fill global and read-only stores.
    store_processor():                 Results, Other,   Every,    Input, Warn,      Unchanged, Rows,      Takes,  Passes;
    keyed_processor():                 Results, Other,   Every,    Input, Reject,    Unchanged, Rows,      Takes,  Passes;
    processor(ms: Option<i64>):        Results, Other,   Observed, Input, Warn,      Hold(ms),  Custom,    Takes,
                                                                                 if ms > Some(0) { Keeps } else { MayKeep };
    call(c: CallOrdering, p: Partitions, h: History):
                                       Results, Other,   Observed, Any,   p,         Call(c),   Rows,      h,      Passes;
}

impl Operator {
    /// Declares that an aggregation calls a function of the user, unless `is_count`.
    pub(crate) fn folding(self, is_count: bool) -> Self {
        let order = if is_count { self.order } else { Order::Key };
        Self { order, ..self }
    }

    /// Declares a sink of the user.
    pub(crate) fn output(target: &super::SinkTarget, takes_history: bool) -> Self {
        match target.topic() {
            Some(_) => Self::sink(History::if_opted_in(takes_history)),
            None => Self::dynamic_sink(History::if_opted_in(takes_history)),
        }
    }
}

impl History {
    /// For an operator with an effect, which takes history only if the user opts in.
    pub(crate) fn if_opted_in(takes_history: bool) -> Self {
        if takes_history { Self::Takes } else { Self::Skips }
    }
}
