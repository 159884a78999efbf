//! Applies the `cogroup` steps of a test case, and the `windowedBy` and `aggregate` steps that follow them.

use millstream_dsl::grouped::{
    CogroupedKStream, KGroupedStream, SessionWindowedCogroupedKStream, TimeWindowedCogroupedKStream,
};

use super::{
    BuildFailure, Handle, Maker, Outcome,
    grouped::{aggregator, initial, merger},
    types::{Key, Value},
    unsupported,
};
use crate::{arguments::Args, like::Nullable, value::Dyn};

const AGGREGATE: &str = "COGROUPKSTREAM-AGGREGATE-";
const KNOWN_FIELDS: [&str; 4] = ["store", "name", "init", "merger"];

type BuildResult<T> = Result<T, BuildFailure>;

/// Applies the first `cogroup` step, which turns a `KGroupedStream` into a `CogroupedKStream`.
pub(crate) fn start<K: Key, V: Value>(grouped: &KGroupedStream<K, V>, a: Args<'_>) -> BuildResult<Outcome> {
    a.only_step(&["agg"])?;
    Ok(Outcome::one(grouped.try_cogroup(aggregator(a)?)))
}

impl<K: Key> Handle for CogroupedKStream<K, Dyn> {
    fn step(&self, a: Args<'_>, maker: &mut Maker<'_>) -> BuildResult<Outcome> {
        match a.text_or("op", "") {
            "cogroup" => {
                a.only_step(&["agg", "with"])?;
                let other = maker.object(a.need("with")?)?;
                let other = other.as_any();
                if let Some(other) = other.downcast_ref::<KGroupedStream<K, Nullable>>() {
                    return Ok(Outcome::one(self.try_cogroup(other, aggregator(a)?)));
                }
                match other.downcast_ref::<KGroupedStream<K, i64>>() {
                    Some(other) => Ok(Outcome::one(self.try_cogroup(other, aggregator(a)?))),
                    None => Err(unsupported(a)),
                }
            }
            "windowedBy" => K::cogrouped_windowed_by(self, a),
            "aggregate" => {
                a.only_step_with_serdes(&KNOWN_FIELDS)?;
                let store = maker.store_of::<K, Dyn>(a, AGGREGATE)?;
                Ok(Outcome::one(self.aggregate_with(initial(a)?, store)))
            }
            _ => Err(unsupported(a)),
        }
    }
}

impl Handle for TimeWindowedCogroupedKStream<Dyn, Dyn> {
    fn step(&self, a: Args<'_>, maker: &mut Maker<'_>) -> BuildResult<Outcome> {
        if a.text("op") != Some("aggregate") {
            return Err(unsupported(a));
        }
        a.only_step_with_serdes(&KNOWN_FIELDS)?;
        let store = maker.store_of::<Dyn, Dyn>(a, AGGREGATE)?;
        Ok(Outcome::one(self.aggregate_with(initial(a)?, store)))
    }
}

impl Handle for SessionWindowedCogroupedKStream<Dyn, Dyn> {
    fn step(&self, a: Args<'_>, maker: &mut Maker<'_>) -> BuildResult<Outcome> {
        if a.text("op") != Some("aggregate") {
            return Err(unsupported(a));
        }
        a.only_step_with_serdes(&KNOWN_FIELDS)?;
        let store = maker.store_of::<Dyn, Dyn>(a, AGGREGATE)?;
        Ok(Outcome::one(self.try_aggregate_with(initial(a)?, merger(a)?, store)))
    }
}
