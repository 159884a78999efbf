//! The definitions of `count`, `reduce` and `aggregate`, which a grouped stream shares with its windowed forms.
use std::sync::Arc;

use super::window_kind::WindowKind;
use crate::{
    engine::BoxError,
    operators::{fold::Fold, stream_aggregate::stream_aggregate},
    options::Materialized,
    serde::{I64Serde, SharedSerde},
    table::output::{RowsPlan, WindowPlan},
    topology::{BuilderRef, Declared},
    window::Emission,
};

const AGGREGATE: &str = "KSTREAM-AGGREGATE-";
const REDUCE: &str = "KSTREAM-REDUCE-";

pub(super) struct Aggregation<K, V, A> {
    pub(super) fold: Fold<K, V, A>,
    /// The prefix of the generated operator and store names.
    pub(super) prefix: &'static str,
    /// The serde of the result, if the aggregation implies one.
    pub(super) value: Option<SharedSerde<A>>,
    pub(super) without_values: Option<WithoutValues<K, A>>,
}

/// Declares the variant of a count whose input may lack values. These are pointers, so that an application compiles only
/// the variants of its own counts.
pub(super) enum WithoutValues<K, A> {
    Plain(fn(RowsPlan<K, A>, bool) -> Declared),
    Windowed(WindowedVariant<K, A>),
}

type WindowedVariant<K, A> = fn(&WindowKind<K, A>, WindowPlan<K, A>, Emission) -> Declared;

impl<K: 'static, V: 'static> Aggregation<K, V, i64> {
    pub(super) fn count() -> Self {
        Self::counting(WithoutValues::Plain(|plan, send_old| {
            stream_aggregate(Fold::<K, Option<V>, _>::count(), None, plan, send_old)
        }))
    }

    pub(super) fn windowed_count() -> Self {
        Self::counting(WithoutValues::Windowed(|window_kind, plan, emission| {
            window_kind.operator(None, Fold::<K, Option<V>, _>::count(), plan, emission)
        }))
    }

    fn counting(without_values: WithoutValues<K, i64>) -> Self {
        Self {
            fold: Fold::count(),
            prefix: AGGREGATE,
            value: Some(Arc::new(I64Serde)),
            without_values: Some(without_values),
        }
    }
}

impl<K: 'static, V: 'static, A: 'static> Aggregation<K, V, A> {
    pub(super) fn reduce(fold: Fold<K, V, A>, value: Option<SharedSerde<A>>) -> Self {
        Self {
            fold,
            prefix: REDUCE,
            value,
            without_values: None,
        }
    }

    pub(super) fn aggregate<E: Into<BoxError>>(
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> Result<Option<A>, E> + Send + Sync + 'static,
    ) -> Self {
        Self {
            fold: Fold::aggregate(initial, f),
            prefix: AGGREGATE,
            value: None,
            without_values: None,
        }
    }
}

/// Advances the counter of generated names, such as the 3 in `KSTREAM-AGGREGATE-0000000003`, if a count has options but
/// no store name. Kafka Streams skips a number in this case, and the names of later operators and stores must match.
pub(super) fn skip_count_index<K>(builder: &BuilderRef, materialized: &Materialized<K, i64>) {
    if materialized.name.is_none() {
        builder.borrow_mut().new_store_name(AGGREGATE);
    }
}
