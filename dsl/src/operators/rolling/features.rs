//! The values of the features of one key, their typed handles, and their format in query responses.
use std::{any::Any, fmt, marker::PhantomData, ops::Index, sync::Arc};

use super::{
    layout::Plan,
    partial::{Folded, Kind, Op, Partial, downcast_folded},
};
use crate::serde::{
    Serde, SerdeError,
    framing::{Reader, put_field},
};

/// A handle that selects a value of type `T` from [`Features`]. The methods of [`Rolling`](super::Rolling) return it.
pub struct Feature<T> {
    /// The hash of the name of the `Rolling` that created this handle.
    pub(super) owner: u64,
    pub(super) index: usize,
    pub(super) value: PhantomData<fn() -> T>,
}

impl<T> Clone for Feature<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Feature<T> {}

impl<T> fmt::Debug for Feature<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Feature").field(&self.index).finish()
    }
}

#[derive(Debug)]
pub(super) enum Value {
    Int(Option<i64>),
    Float(Option<f64>),
    Folded(Folded),
}

impl Value {
    /// Converts the aggregate of a period that ends at `end` to the feature's value. Returns `None` on overflow.
    #[inline(always)]
    pub(super) fn of(kind: &Kind, total: &Partial, end: i64) -> Option<Self> {
        Some(match (kind, total) {
            (Kind::Fold(fold), Partial::Folded(folded)) => Self::Folded(fold.copy(Some(folded))),
            (Kind::Fold(fold), _) => Self::Folded(fold.copy(None)),
            (_, Partial::Int(n)) => Self::Int(Some(i64::try_from(*n).ok()?)),
            (_, Partial::Float(x, _)) if !x.is_finite() => return None,
            (Kind::Float(Op::Mean), Partial::Float(sum, count)) => Self::Float(Some(sum / *count as f64)),
            (_, Partial::Float(x, _)) => Self::Float(Some(*x)),
            (Kind::StdDev, Partial::Moments(moments)) => Self::Float(moments.sample_variance().map(f64::sqrt)),
            (_, Partial::Moments(moments)) => Self::Float(moments.sample_variance()),
            (Kind::Quantile(fraction), Partial::Histogram(histogram)) => Self::Float(histogram.quantile(*fraction)),
            (Kind::Decayed(Op::Mean, _), Partial::Decayed(decayed)) => Self::Float(Some(decayed.mean())),
            (Kind::Decayed(_, half_life), Partial::Decayed(decayed)) => {
                Self::Float(Some(decayed.sum_at(end, *half_life)))
            }
            (Kind::Float(Op::Sum) | Kind::Decayed(Op::Sum, _), _) => Self::Float(Some(0.0)),
            _ if kind.is_float() => Self::Float(None),
            (Kind::Int(Op::Min | Op::Max) | Kind::SincePrevious, _) => Self::Int(None),
            _ => Self::Int(Some(0)),
        })
    }

    /// The fast path of [`of`](Self::of) for a plain integer or float. Overwrites `self`, or returns false otherwise.
    #[inline(always)]
    pub(super) fn update(&mut self, kind: &Kind, total: &Partial) -> bool {
        match (self, total) {
            (Self::Int(value), Partial::Int(n)) if let Ok(n) = i64::try_from(*n) => *value = Some(n),
            (Self::Float(value), Partial::Float(x, count)) if x.is_finite() => {
                *value = Some(if matches!(kind, Kind::Float(Op::Mean)) {
                    x / *count as f64
                } else {
                    *x
                });
            }
            _ => return false,
        }
        true
    }

    fn get<T: 'static>(&self) -> Option<&T> {
        fn plain_or_optional<N: 'static, T: 'static>(number: &Option<N>) -> Option<&T> {
            let whole = (number as &dyn Any).downcast_ref();
            whole.or_else(|| (number.as_ref()? as &dyn Any).downcast_ref())
        }
        match self {
            Self::Int(number) => plain_or_optional(number),
            Self::Float(number) => plain_or_optional(number),
            Self::Folded(folded) => folded.downcast_ref().or_else(|| downcast_folded(folded)),
        }
    }
}

/// The values of all features of a key at one time. Index it with a [`Feature`], or take its named
/// [`columns`](Self::columns).
///
/// # Panics
/// Indexing panics if the handle belongs to another [`Rolling`](super::Rolling).
pub struct Features {
    pub(super) plan: Arc<Plan>,
    owner: u64,
    /// Each value, and whether it covers its whole horizon.
    pub(super) values: Vec<(Value, bool)>,
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Features");
        fields
            .field("owner", &self.owner)
            .field("values", &self.values)
            .finish()
    }
}

impl Features {
    pub(super) fn new(plan: &Arc<Plan>) -> Self {
        Self {
            plan: plan.clone(),
            owner: crate::fnv::hash64(&plan.name),
            values: Vec::new(),
        }
    }

    #[track_caller]
    #[expect(
        clippy::expect_used,
        reason = "a foreign handle is a bug in the caller, like an index out of bounds"
    )]
    fn find<T: 'static>(&self, feature: Feature<T>) -> (&T, bool) {
        let found = match feature.owner == self.owner {
            true => self.values.get(feature.index),
            false => (self.plan.other_owners.iter())
                .find(|(owner, _)| *owner == feature.owner)
                .and_then(|(_, indexes)| self.values.get(indexes.clone())?.get(feature.index)),
        };
        let found = found.and_then(|(value, is_complete)| Some((value.get()?, *is_complete)));
        found.expect("this feature belongs to another `Rolling`")
    }

    /// Returns whether the value covers its whole horizon. It does not if the horizon starts before the feature was
    /// added, or before the input is whole: after retention, a short history, or at the first record of an exact topology.
    ///
    /// # Sources
    ///
    /// A 30-day total over a topic that holds a week is too low. `r.is_complete(handle)` is true only if the horizon
    /// starts at or after the time since which every source upstream is *whole*. Start-up finds that time, logs it and
    /// stores it in the manifest. It never falls, and the deletion of processed records does not change it.
    ///
    /// That time depends on the source:
    ///
    /// - **It has a warm start.** Its first row, or the cut-over if the history may have a gap.
    /// - **It has lost records before they were read, as in a reset after retention; or a tool has set an offset.** The
    ///   latest of the next records of those partitions, or the start-up if one has none.
    /// - **It starts with `OffsetReset::Latest` or `ByDuration`.** The start-up, less the duration.
    /// - **It has lost nothing.** Under `exact()`, its first record, or the start-up if it is empty. Under `like_kafka_streams()`,
    ///   always.
    /// - **It is read from its beginning after it gained partitions, without `Consumed::repartition()`.** The start-up.
    ///   `exact()` rejects that start.
    /// - **It was already read, and is now merged into an existing operator.** Its last processed record.
    /// - **It has a reset policy that makes a task skip deleted records.** That moment. Running tasks behind a
    ///   repartition learn it within about a minute, from the first 32 partitions.
    ///
    /// A deleted record is assumed to be no later than the next one of its partition. Compaction, a recreated topic and
    /// joined tables are not considered. A query shows a later time once its partition has processed a record. A replay
    /// and the test driver take their input as whole.
    ///
    /// # Deployments
    ///
    /// A deployment can also leave a feature without earlier records. `r.is_complete(handle)` is then false until the
    /// horizon starts after the event:
    ///
    /// - **The operator is added to an application that has processed input.** Incomplete features: all.
    /// - **A feature or horizon is added, or its delay, its open start, the use of `count_only_if`, a half-life or the
    ///   `n` of `last` changes.** Incomplete features: that one.
    /// - **The tile size changes.** Incomplete features: tiled horizons.
    /// - **The longest exact horizon changes.** Incomplete features: tiled `distinct`.
    /// - **Stream time is rewound.** Incomplete features: all, counted from the wall-clock time of the restart.
    #[track_caller]
    pub fn is_complete<T: 'static>(&self, feature: Feature<T>) -> bool {
        self.find(feature).1
    }
}

impl<T: 'static> Index<Feature<T>> for Features {
    type Output = T;

    #[track_caller]
    fn index(&self, feature: Feature<T>) -> &T {
        self.find(feature).0
    }
}

#[derive(Clone)]
pub(super) struct FeaturesSerde {
    pub(super) plan: Arc<Plan>,
    /// A hash of the feature definitions. During a rolling upgrade, it detects a response with different features.
    pub(super) fingerprint: [u8; 8],
}

impl FeaturesSerde {
    pub(super) fn new(plan: Arc<Plan>) -> Self {
        let ids: Vec<_> = plan
            .features()
            .map(|(input, horizon)| plan.feature_id(input, horizon) + &input.kind.name_suffix() + input.read_option())
            .collect();
        let fingerprint = crate::fnv::hash64(&ids.join("\n")).to_be_bytes();
        Self { plan, fingerprint }
    }
}

impl Serde<Features> for FeaturesSerde {
    fn serialize(&self, features: &Features, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend(self.fingerprint);
        for ((input, _), (value, is_complete)) in self.plan.features().zip(&features.values) {
            out.push(u8::from(*is_complete));
            match (value, input.kind.folded()) {
                (Value::Int(Some(n)), _) => put_field(Some(&n.to_be_bytes()), out),
                (Value::Float(Some(x)), _) => put_field(Some(&x.to_be_bytes()), out),
                (Value::Folded(folded), Some(fold)) => fold.put(folded, out)?,
                _ => put_field(None, out),
            }
        }
        Ok(())
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<Features, SerdeError> {
        let (mut bytes, mut features) = (Reader(bytes), Features::new(&self.plan));
        if bytes.array::<8>()? != self.fingerprint {
            return Err(SerdeError::new(
                "the instance that hosts the key defines other features",
            ));
        }
        for (input, _) in self.plan.features() {
            let ([is_complete], field) = (bytes.array::<1>()?, bytes.field()?);
            let number = || field.map(|field| Reader(field).array::<8>()).transpose();
            let value = match input.kind.folded() {
                Some(fold) => Value::Folded(fold.read(field)?),
                None if input.kind.is_float() => Value::Float(number()?.map(f64::from_be_bytes)),
                None => Value::Int(number()?.map(i64::from_be_bytes)),
            };
            features.values.push((value, is_complete == 1));
        }
        Ok(features)
    }

    fn to_json(&self, features: &Features) -> Option<String> {
        let mut objects = Vec::new();
        for ((input, horizon), (value, is_complete)) in self.plan.features().zip(&features.values) {
            let value = match (value, input.kind.folded()) {
                (Value::Int(n), _) => serde_json::to_string(n).ok(),
                (Value::Float(x), _) => serde_json::to_string(x).ok(),
                (Value::Folded(folded), Some(fold)) => fold.json(folded),
                (Value::Folded(_), _) => None,
            };
            let delay = (horizon.delay > 0).then(|| format!(r#","delay_ms":{}"#, horizon.delay));
            objects.push(format!(
                r#"{{"name":{},"horizon_ms":{}{},"value":{},"complete":{is_complete}}}"#,
                serde_json::Value::from(&*input.name),
                horizon.length - horizon.delay,
                delay.unwrap_or_default(),
                value.as_deref().unwrap_or("null"),
            ));
        }
        Some(format!("[{}]", objects.join(",")))
    }
}
