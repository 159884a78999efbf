//! The update step that `count`, `reduce` and `aggregate` share.
use std::sync::Arc;

use crate::{
    engine::{BoxError, ProcessError, TaskContext},
    serde::SharedSerde,
};

/// The aggregate after a record has been applied.
pub(crate) enum FoldResult<'a, A> {
    /// A value returned by the user's function.
    Owned(A),
    /// The record's value itself: the first record of a reduction.
    Borrowed(&'a A),
    /// The row is deleted.
    Nothing,
}
impl<A> FoldResult<'_, A> {
    pub(crate) fn owned(&self) -> Option<&A> {
        self.as_ref().filter(|_| matches!(self, Self::Owned(_)))
    }
    pub(crate) fn into_owned(self) -> Option<A> {
        match self {
            Self::Owned(value) => Some(value),
            Self::Borrowed(_) | Self::Nothing => None,
        }
    }
    pub(crate) fn as_ref(&self) -> Option<&A> {
        match self {
            Self::Owned(value) => Some(value),
            Self::Borrowed(value) => Some(value),
            Self::Nothing => None,
        }
    }
}
impl<A> From<Option<A>> for FoldResult<'_, A> {
    fn from(value: Option<A>) -> Self {
        value.map_or(Self::Nothing, Self::Owned)
    }
}

type Function<K, V, A> = Arc<dyn for<'a> Fn(&K, &'a V, Option<A>) -> Result<FoldResult<'a, A>, BoxError> + Send + Sync>;
type Initializer<A> = Arc<dyn Fn() -> A + Send + Sync>;

/// Computes the new result from a key, a value and the current result, if any.
pub(crate) struct Fold<K, V, A> {
    pub(crate) apply: Function<K, V, A>,
    /// `None` for a reduction, which has no initial value.
    pub(crate) initial: Option<Initializer<A>>,
    pub(crate) is_count: bool,
}
impl<K, V, A> Clone for Fold<K, V, A> {
    fn clone(&self) -> Self {
        Self {
            apply: self.apply.clone(),
            initial: self.initial.clone(),
            is_count: self.is_count,
        }
    }
}

impl<K, V, A> Fold<K, V, A> {
    /// Returns the initial result, or `None` for a reduction.
    pub(crate) fn initial_value(&self, cx: &TaskContext, node: &Arc<str>) -> Result<Option<A>, Box<ProcessError>> {
        let initial = self.initial.as_ref().map(|initial| cx.call(node, || initial()));
        initial.transpose()
    }
    /// Returns the old value to forward with the first update of a key. As in Kafka Streams, that is the initial value.
    /// If the topology has `EventTime` settings, it is `None` instead.
    pub(crate) fn first_old_value(
        &self,
        cx: &TaskContext,
        node: &Arc<str>,
        serde: &SharedSerde<A>,
    ) -> Result<Option<A>, Box<ProcessError>> {
        if cx.time.has_event_time_settings.get() {
            return Ok(None);
        }
        Ok(self.initial_value(cx, node)?.filter(|initial| !serde.is_null(initial)))
    }
}

impl<K: 'static, V: 'static> Fold<K, V, i64> {
    pub(crate) fn count() -> Self {
        Self {
            apply: Arc::new(|_, _, old| Ok(FoldResult::Owned(old.unwrap_or(0).wrapping_add(1)))),
            initial: Some(Arc::new(|| 0)),
            is_count: true,
        }
    }
}
impl<K: 'static, V: 'static> Fold<K, V, V> {
    pub(crate) fn reduce<E: Into<BoxError>>(f: impl Fn(V, &V) -> Result<Option<V>, E> + Send + Sync + 'static) -> Self {
        Self {
            apply: Arc::new(move |_, value, old| match old {
                None => Ok(FoldResult::Borrowed(value)),
                Some(old) => f(old, value).map(Into::into).map_err(Into::into),
            }),
            initial: None,
            is_count: false,
        }
    }
}
impl<K: 'static, V: 'static> Fold<K, Option<V>, V> {
    pub(crate) fn reduce_opt<E: Into<BoxError>>(
        f: impl Fn(V, Option<&V>) -> Result<Option<V>, E> + Send + Sync + 'static,
    ) -> Self {
        Self {
            apply: Arc::new(move |_, value, old| match old {
                None => Ok(value.as_ref().map_or(FoldResult::Nothing, FoldResult::Borrowed)),
                Some(old) => f(old, value.as_ref()).map(Into::into).map_err(Into::into),
            }),
            initial: None,
            is_count: false,
        }
    }
}
impl<K: 'static, V: 'static, A: 'static> Fold<K, V, A> {
    pub(crate) fn aggregate<E: Into<BoxError>>(
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> Result<Option<A>, E> + Send + Sync + 'static,
    ) -> Self {
        let initial: Initializer<A> = Arc::new(initial);
        let start = initial.clone();
        Self {
            apply: Arc::new(move |key, value, old| {
                f(key, value, old.unwrap_or_else(|| start()))
                    .map(Into::into)
                    .map_err(Into::into)
            }),
            initial: Some(initial),
            is_count: false,
        }
    }
}
