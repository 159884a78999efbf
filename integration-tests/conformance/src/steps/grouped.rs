//! Applies the steps (DSL calls) of a test case whose input is a grouped stream, a windowed stream or a grouped table.

use millstream_dsl::{
    grouped::{KGroupedStream, KGroupedTable, SessionWindowedKStream, TimeWindowedKStream},
    options::Materialized,
};

use super::{
    BuildResult, Handle, StepContext, StepOutput,
    types::{Key, Value},
    unsupported,
};
use crate::{
    arguments::Args,
    functions::{Fold, initializer},
    like::DynConvert,
    value::{Dyn, FunctionFailed},
};

pub(crate) const AGGREGATE: &str = "KSTREAM-AGGREGATE-";
pub(crate) const REDUCE: &str = "KSTREAM-REDUCE-";
const KNOWN_FIELDS: [&str; 6] = ["store", "name", "agg", "init", "emit", "merger"];

/// Converts a `Dyn` to `T`. Returns `None` for null, and an error for a value of another type.
pub(crate) fn non_null<T: DynConvert>(value: Dyn) -> Result<Option<T>, FunctionFailed> {
    if value.is_null() {
        return Ok(None);
    }
    T::from_dyn(value)
        .map(Some)
        .ok_or_else(|| FunctionFailed("a value of another type".into()))
}

pub(super) type FoldResult = Result<Option<Dyn>, FunctionFailed>;

pub(super) fn init_fn(a: Args<'_>) -> Result<impl Fn() -> Dyn + Send + Sync + 'static, String> {
    let initial = initializer(a.text_or("init", "empty"))?;
    Ok(move || initial.clone())
}

pub(super) fn aggregator<K: Key, V: Value>(
    a: Args<'_>,
) -> Result<impl Fn(&K, &V, Dyn) -> FoldResult + Send + Sync + 'static, String> {
    let fold = Fold::parse(a.text_or("agg", "concat"))?;
    Ok(move |_: &K, v: &V, agg: Dyn| non_null::<Dyn>(fold.apply(&agg, &v.to_dyn())?))
}

pub(super) fn merger(a: Args<'_>) -> Result<impl Fn(&Dyn, Dyn, Dyn) -> FoldResult + Send + Sync + 'static, String> {
    let fold = Fold::parse(a.text_or("merger", "and"))?;
    Ok(move |_: &Dyn, one: Dyn, two: Dyn| non_null::<Dyn>(fold.apply(&one, &two)?))
}

/// An aggregation step on a grouped stream, with or without windows.
enum Step<K, V: Value> {
    Count(Materialized<K, i64>),
    Reduce(Materialized<K, V::Row>, Fold),
    Aggregate(Materialized<K, Dyn>),
}

impl<K: Key, V: Value> Step<K, V> {
    fn parse(a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<Self> {
        a.allow_step_and_serde_fields(&KNOWN_FIELDS)?;
        Ok(match a.text_or("op", "") {
            "count" => Self::Count(ctx.count_store(a, AGGREGATE)?),
            "reduce" => Self::Reduce(ctx.store_of(a, REDUCE)?, Fold::parse(a.required("agg")?)?),
            "aggregate" => Self::Aggregate(ctx.store_of(a, AGGREGATE)?),
            _ => return Err(unsupported(a)),
        })
    }
}

impl<K: Key, V: Value> Handle for KGroupedStream<K, V> {
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        match a.text_or("op", "") {
            "windowedBy" => K::windowed_by(self, a),
            "cogroup" => super::cogrouped::start(self, a),
            _ => Ok(match Step::<K, V>::parse(a, ctx)? {
                Step::Count(store) => StepOutput::one(self.count_with(store)),
                Step::Reduce(store, fold) => StepOutput::one(V::reduce(self, fold, store)),
                Step::Aggregate(store) => StepOutput::one(self.try_aggregate_with(init_fn(a)?, aggregator(a)?, store)),
            }),
        }
    }
}

impl<V: Value> Handle for TimeWindowedKStream<Dyn, V> {
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        let windowed = self.clone().emit(super::windows::strategy(a)?);
        Ok(match Step::<Dyn, V>::parse(a, ctx)? {
            Step::Count(store) => StepOutput::one(windowed.count_with(store)),
            Step::Reduce(store, fold) => StepOutput::one(V::reduce_in_windows(&windowed, fold, store)),
            Step::Aggregate(store) => StepOutput::one(windowed.try_aggregate_with(init_fn(a)?, aggregator(a)?, store)),
        })
    }
}

impl<V: Value> Handle for SessionWindowedKStream<Dyn, V> {
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        let windowed = self.clone().emit(super::windows::strategy(a)?);
        Ok(match Step::<Dyn, V>::parse(a, ctx)? {
            Step::Count(store) => StepOutput::one(windowed.count_with(store)),
            Step::Reduce(store, fold) => StepOutput::one(V::reduce_in_sessions(&windowed, fold, store)),
            Step::Aggregate(store) => {
                StepOutput::one(windowed.try_aggregate_with(init_fn(a)?, aggregator(a)?, merger(a)?, store))
            }
        })
    }
}

impl<K: Key, V: Value> Handle for KGroupedTable<K, V> {
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        a.allow_step_and_serde_fields(&["store", "name", "add", "sub", "init"])?;
        let fold = |field: &str| a.required(field).and_then(Fold::parse);
        match a.text_or("op", "") {
            "count" => {
                let store = ctx.count_store(a, "KTABLE-AGGREGATE-")?;
                Ok(StepOutput::one(self.count_with(store)))
            }
            "reduce" => {
                let store = ctx.store_of::<K, V>(a, "KTABLE-AGGREGATE-")?;
                let apply = |fold: Fold| move |agg: V, v: &V| non_null::<V>(fold.apply(&agg.to_dyn(), &v.to_dyn())?);
                V::table(self.try_reduce_with(apply(fold("add")?), apply(fold("sub")?), store))
            }
            "aggregate" => {
                let store = ctx.store_of::<K, Dyn>(a, "KTABLE-AGGREGATE-")?;
                let apply = |fold: Fold| move |_: &K, v: &V, agg: Dyn| non_null::<Dyn>(fold.apply(&agg, &v.to_dyn())?);
                let (add, sub) = (apply(fold("add")?), apply(fold("sub")?));
                Ok(StepOutput::one(self.try_aggregate_with(init_fn(a)?, add, sub, store)))
            }
            _ => Err(unsupported(a)),
        }
    }
}
