//! The definitions of `count`, `reduce` and `aggregate`, which a grouped stream shares with its windowed forms.
use std::sync::Arc;

use crate::{
    engine::BoxError,
    operators::fold::Fold,
    options::Materialized,
    serde::{I64Serde, SharedSerde},
    topology::BuilderRef,
};

const AGGREGATE: &str = "KSTREAM-AGGREGATE-";
const REDUCE: &str = "KSTREAM-REDUCE-";

pub(super) struct Aggregation<K, V, A> {
    pub(super) fold: Fold<K, V, A>,
    /// The prefix of the generated operator and store names.
    pub(super) prefix: &'static str,
    /// The serde of the result, if the aggregation implies one.
    pub(super) value: Option<SharedSerde<A>>,
}

impl<K: 'static, V: 'static> Aggregation<K, V, i64> {
    pub(super) fn count() -> Self {
        Self {
            fold: Fold::count(),
            prefix: AGGREGATE,
            value: Some(Arc::new(I64Serde)),
        }
    }
}

impl<K: 'static, V: 'static, A: 'static> Aggregation<K, V, A> {
    pub(super) fn reduce(fold: Fold<K, V, A>, value: Option<SharedSerde<A>>) -> Self {
        Self {
            fold,
            prefix: REDUCE,
            value,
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
