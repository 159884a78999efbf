//! Traits for the DSL calls that exist only for some key or value types. For example, `until_window_closes` needs a
//! windowed key. Generic code applies such a step of a test case through these traits.
use millstream_dsl::{
    grouped::{CogroupedKStream, KGroupedStream, SessionWindowedKStream, TimeWindowedKStream},
    options::{BufferConfig, Materialized, Strict, Suppressed},
    stream::KStream,
    table::KTable,
    window::Windowed,
};

use super::{BuildFailure, BuildResult, StepOutput, grouped::non_null, windows};
use crate::{
    arguments::Args,
    functions::Fold,
    like::DynConvert,
    value::{Dyn, FunctionFailed},
};

/// A key type of a stream or table: `Dyn` or `Windowed<Dyn>`.
pub(crate) trait Key: DynConvert {
    fn windowed_by<V: Value>(grouped: &KGroupedStream<Self, V>, a: Args<'_>) -> BuildResult<StepOutput>;
    fn cogrouped_windowed_by(grouped: &CogroupedKStream<Self, Dyn>, a: Args<'_>) -> BuildResult<StepOutput>;
    /// Returns the `until-window-closes` suppression, which needs a windowed key.
    fn until_window_closes(buffer: BufferConfig<Strict>) -> BuildResult<Suppressed<Self>>;
}

impl Key for Dyn {
    fn windowed_by<V: Value>(grouped: &KGroupedStream<Self, V>, a: Args<'_>) -> BuildResult<StepOutput> {
        windows::apply_windows!(grouped, a)
    }
    fn cogrouped_windowed_by(grouped: &CogroupedKStream<Self, Dyn>, a: Args<'_>) -> BuildResult<StepOutput> {
        windows::apply_windows!(grouped, a)
    }
    fn until_window_closes(_: BufferConfig<Strict>) -> BuildResult<Suppressed<Self>> {
        Err(BuildFailure::Rejected {
            // With the typed DSL this topology does not compile, which a test of the DSL verifies.
            category: "invalid-topology",
            message: "windows close only for windowed keys".into(),
        })
    }
}

impl Key for Windowed<Dyn> {
    fn windowed_by<V: Value>(_: &KGroupedStream<Self, V>, _: Args<'_>) -> BuildResult<StepOutput> {
        Err(BuildFailure::Unsupported("windows of windowed keys".into()))
    }
    fn cogrouped_windowed_by(_: &CogroupedKStream<Self, Dyn>, _: Args<'_>) -> BuildResult<StepOutput> {
        Err(BuildFailure::Unsupported("windows of windowed keys".into()))
    }
    fn until_window_closes(buffer: BufferConfig<Strict>) -> BuildResult<Suppressed<Self>> {
        Ok(Suppressed::until_window_closes(buffer))
    }
}

/// A value type of a stream or table: `Dyn`, `i64`, or an `Option` of either.
pub(crate) trait Value: DynConvert {
    /// The value type of a table built from the stream.
    type Row: Row;
    fn to_table<K: Key>(stream: &KStream<K, Self>, materialized: Materialized<K, Self::Row>) -> KTable<K, Self::Row>;
    /// Applies `reduce` without windows. The next two methods apply it in time windows and in session windows.
    fn reduce<K: Key>(
        grouped: &KGroupedStream<K, Self>,
        fold: Fold,
        store: Materialized<K, Self::Row>,
    ) -> KTable<K, Self::Row>;
    fn reduce_in_windows(
        windowed: &TimeWindowedKStream<Dyn, Self>,
        fold: Fold,
        store: Materialized<Dyn, Self::Row>,
    ) -> KTable<Windowed<Dyn>, Self::Row>;
    fn reduce_in_sessions(
        windowed: &SessionWindowedKStream<Dyn, Self>,
        fold: Fold,
        store: Materialized<Dyn, Self::Row>,
    ) -> KTable<Windowed<Dyn>, Self::Row>;
    /// Wraps a table with this value type as the outcome of a step.
    fn table<K: Key>(table: KTable<K, Self>) -> BuildResult<StepOutput>;
}

/// A table value type, which is never null.
pub(crate) trait Row: Value {}

impl Row for Dyn {}
impl Row for i64 {}

fn reduced<T: DynConvert>(fold: &Fold, agg: &T, next: &T) -> Result<Option<T>, FunctionFailed> {
    non_null(fold.apply(&agg.to_dyn(), &next.to_dyn())?)
}
fn reduced_opt<T: DynConvert>(fold: &Fold, agg: &T, next: Option<&T>) -> Result<Option<T>, FunctionFailed> {
    non_null(fold.apply(&agg.to_dyn(), &next.map_or(Dyn::Null, T::to_dyn))?)
}

macro_rules! rows {
    ($($row:ty),*) => {$(
        impl Value for $row {
            type Row = $row;
            fn to_table<K: Key>(stream: &KStream<K, Self>, materialized: Materialized<K, Self>) -> KTable<K, Self> {
                stream.to_table_with(materialized)
            }
            fn reduce<K: Key>(grouped: &KGroupedStream<K, Self>, fold: Fold, store: Materialized<K, Self>) -> KTable<K, Self> {
                grouped.try_reduce_with(move |agg: Self, v: &Self| reduced(&fold, &agg, v), store)
            }
            fn reduce_in_windows(windowed: &TimeWindowedKStream<Dyn, Self>, fold: Fold, store: Materialized<Dyn, Self>) -> KTable<Windowed<Dyn>, Self> {
                windowed.try_reduce_with(move |agg: Self, v: &Self| reduced(&fold, &agg, v), store)
            }
            fn reduce_in_sessions(windowed: &SessionWindowedKStream<Dyn, Self>, fold: Fold, store: Materialized<Dyn, Self>) -> KTable<Windowed<Dyn>, Self> {
                windowed.try_reduce_with(move |agg: Self, v: &Self| reduced(&fold, &agg, v), store)
            }
            fn table<K: Key>(table: KTable<K, Self>) -> BuildResult<StepOutput> {
                Ok(StepOutput::one(table))
            }
        }
    )*};
}
rows!(Dyn, i64);

impl<T: Row> Value for Option<T> {
    type Row = T;
    fn to_table<K: Key>(stream: &KStream<K, Self>, materialized: Materialized<K, T>) -> KTable<K, T> {
        stream.to_table_opt_with(materialized)
    }
    fn reduce<K: Key>(grouped: &KGroupedStream<K, Self>, fold: Fold, store: Materialized<K, T>) -> KTable<K, T> {
        grouped.try_reduce_opt_with(move |agg: T, v: &T| reduced(&fold, &agg, v), store)
    }
    fn reduce_in_windows(
        windowed: &TimeWindowedKStream<Dyn, Self>,
        fold: Fold,
        store: Materialized<Dyn, T>,
    ) -> KTable<Windowed<Dyn>, T> {
        windowed.try_reduce_opt_with(move |agg: T, v: Option<&T>| reduced_opt(&fold, &agg, v), store)
    }
    fn reduce_in_sessions(
        windowed: &SessionWindowedKStream<Dyn, Self>,
        fold: Fold,
        store: Materialized<Dyn, T>,
    ) -> KTable<Windowed<Dyn>, T> {
        windowed.try_reduce_opt_with(move |agg: T, v: Option<&T>| reduced_opt(&fold, &agg, v), store)
    }
    fn table<K: Key>(_: KTable<K, Self>) -> BuildResult<StepOutput> {
        Err(BuildFailure::Unsupported("a table of optional values".into()))
    }
}
