//! Applies the `cogroup` steps of a test case, and the `windowedBy` and `aggregate` steps that follow them.

use millstream_dsl::grouped::{
    CogroupedKStream, KGroupedStream, SessionWindowedCogroupedKStream, TimeWindowedCogroupedKStream,
};

use super::{
    BuildResult, Handle, StepContext, StepOutput,
    grouped::{aggregator, init_fn, merger},
    types::{Key, Value},
    unsupported,
};
use crate::{arguments::Args, like::Nullable, value::Dyn};

const AGGREGATE: &str = "COGROUPKSTREAM-AGGREGATE-";
const KNOWN_FIELDS: [&str; 4] = ["store", "name", "init", "merger"];

/// Applies the first `cogroup` step, which turns a `KGroupedStream` into a `CogroupedKStream`.
pub(crate) fn start<K: Key, V: Value>(grouped: &KGroupedStream<K, V>, a: Args<'_>) -> BuildResult<StepOutput> {
    a.allow_step_fields(&["agg"])?;
    Ok(StepOutput::one(grouped.try_cogroup(aggregator(a)?)))
}

impl<K: Key> Handle for CogroupedKStream<K, Dyn> {
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        match a.text_or("op", "") {
            "cogroup" => {
                a.allow_step_fields(&["agg", "with"])?;
                let other = ctx.handle(a.required("with")?)?;
                let other = other.as_any();
                if let Some(other) = other.downcast_ref::<KGroupedStream<K, Nullable>>() {
                    return Ok(StepOutput::one(self.try_cogroup(other, aggregator(a)?)));
                }
                match other.downcast_ref::<KGroupedStream<K, i64>>() {
                    Some(other) => Ok(StepOutput::one(self.try_cogroup(other, aggregator(a)?))),
                    None => Err(unsupported(a)),
                }
            }
            "windowedBy" => K::cogrouped_windowed_by(self, a),
            "aggregate" => {
                a.allow_step_and_serde_fields(&KNOWN_FIELDS)?;
                let store = ctx.store_of::<K, Dyn>(a, AGGREGATE)?;
                Ok(StepOutput::one(self.aggregate_with(init_fn(a)?, store)))
            }
            _ => Err(unsupported(a)),
        }
    }
}

impl Handle for TimeWindowedCogroupedKStream<Dyn, Dyn> {
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        if a.text("op") != Some("aggregate") {
            return Err(unsupported(a));
        }
        a.allow_step_and_serde_fields(&KNOWN_FIELDS)?;
        let store = ctx.store_of::<Dyn, Dyn>(a, AGGREGATE)?;
        Ok(StepOutput::one(self.aggregate_with(init_fn(a)?, store)))
    }
}

impl Handle for SessionWindowedCogroupedKStream<Dyn, Dyn> {
    fn step(&self, a: Args<'_>, ctx: &mut StepContext<'_>) -> BuildResult<StepOutput> {
        if a.text("op") != Some("aggregate") {
            return Err(unsupported(a));
        }
        a.allow_step_and_serde_fields(&KNOWN_FIELDS)?;
        let store = ctx.store_of::<Dyn, Dyn>(a, AGGREGATE)?;
        Ok(StepOutput::one(self.try_aggregate_with(init_fn(a)?, merger(a)?, store)))
    }
}
