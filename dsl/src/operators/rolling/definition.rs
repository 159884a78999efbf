//! The builder of a set of rolling features.
use std::{marker::PhantomData, sync::Arc, time::Duration};

use super::{
    columns::Cell,
    features::{Feature, Features, hash},
    layout::{Input, Plan},
    partial::{Fold, Kind, Op, put_float, put_int},
    rows::{Fault, Result},
};
use crate::{
    operators::{FeatureError, Numeric, number::sealed::Number},
    serde::{DefaultSerde, framing::put_field, write, write_key},
    store::Queryable,
    window::{hours, whole_millis},
};

const MAX_DISTINCT_BYTES: usize = 1024;

/// Writes a record's cell to an empty buffer, or for a distinct count its value. False: the record is left out.
pub(super) type Extract<V> = Box<dyn Fn(&V, &mut Vec<u8>) -> Result<bool> + Send + Sync>;

/// Defines the features that [`KGroupedStream::rolling`](crate::grouped::KGroupedStream::rolling) computes for records
/// of type `V`.
///
/// Each aggregation stores one value per record and returns a handle for each of its horizons. Its name identifies the
/// stored values across deployments, so choose a new one when the meaning changes.
pub struct Rolling<V> {
    pub(super) plan: Plan,
    pub(super) extractors: Vec<Extract<V>>,
}

impl<V: 'static> Rolling<V> {
    /// Starts a definition. The operator and its store get this name.
    pub fn named(name: impl Into<Arc<str>>) -> Self {
        let plan = Plan {
            name: name.into(),
            grace: whole_millis(hours(1)),
            tile: 1,
            exact_up_to: i64::MAX,
            inputs: Vec::new(),
            columns: Vec::new(),
        };
        Self {
            plan,
            extractors: Vec::new(),
        }
    }

    /// Sets how far a record may be behind the newest record of its partition. Older ones are late. Default: one hour.
    #[must_use]
    pub fn grace(mut self, grace: Duration) -> Self {
        self.plan.grace = whole_millis(grace);
        self
    }

    /// Rounds the start of each horizon that is longer than `exact_up_to` down to a multiple of `size`. Records that
    /// only these horizons need are merged into tiles of that size. By default, all horizons are exact.
    #[must_use]
    pub fn tiles(mut self, size: Duration, exact_up_to: Duration) -> Self {
        (self.plan.tile, self.plan.exact_up_to) = (whole_millis(size), whole_millis(exact_up_to));
        self
    }

    /// Returns the handle for interactive queries. `get_as_of` computes the features at a given time, and `get` at the
    /// time of the key's newest record.
    pub fn queryable<K: 'static>(&self) -> Queryable<K, Features> {
        Queryable::of(self.plan.name.clone())
    }

    /// Counts the records.
    pub fn count<const H: usize>(&mut self, name: &str, horizons: [Duration; H]) -> [Feature<i64>; H] {
        self.count_if(name, horizons, |_| true)
    }

    /// Counts the records that match a predicate.
    pub fn count_if<const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        predicate: impl Fn(&V) -> bool + Send + Sync + 'static,
    ) -> [Feature<i64>; H] {
        self.add(name, Kind::Count, horizons, move |record, out| {
            put_int(1, out);
            Ok(predicate(record))
        })
    }

    /// Adds numbers. The sum of none is 0.
    pub fn sum<N: Numeric, const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<N::Number>; H] {
        self.numeric(name, Op::Sum, horizons, number)
    }

    /// Finds the smallest number.
    pub fn min<N: Numeric, const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<Option<N::Number>>; H] {
        self.numeric(name, Op::Min, horizons, number)
    }

    /// Finds the largest number.
    pub fn max<N: Numeric, const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<Option<N::Number>>; H] {
        self.numeric(name, Op::Max, horizons, number)
    }

    /// Computes the arithmetic mean, in `f64`.
    pub fn mean<N: Numeric, const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<Option<f64>>; H] {
        self.numeric(name, Op::Mean, horizons, number)
    }

    /// Counts distinct values exactly. Values are compared as serialized keys, of at most 1,024 bytes. `None` is left out.
    pub fn distinct<D: DefaultSerde, const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        value: impl Fn(&V) -> D + Send + Sync + 'static,
    ) -> [Feature<i64>; H] {
        let (serde, too_long) = (D::default_serde(), FeatureError::TooLong(name.into()));
        self.add(name, Kind::Distinct, horizons, move |record, out| {
            let is_present = write_key(&*serde, &value(record), out).map_err(Fault::Unwritable)?;
            match out.len() {
                ..=MAX_DISTINCT_BYTES => Ok(is_present),
                _ => Err(Fault::Rejected(too_long.clone())),
            }
        })
    }

    /// Computes a custom aggregate. `lift` gives the aggregate of one record. `merge` combines two aggregates, and must
    /// be associative and commutative. Aggregates are stored, so their size must not grow with the number of records.
    pub fn fold<A: DefaultSerde + Clone + Send + Sync, const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        lift: impl Fn(&V) -> A + Send + Sync + 'static,
        merge: impl Fn(A, &A) -> A + Send + Sync + 'static,
    ) -> [Feature<Option<A>>; H] {
        let serde = A::default_serde();
        let kind = Kind::Fold(Arc::new(Fold {
            serde: serde.clone(),
            merge,
        }));
        self.add(name, kind, horizons, move |record, out| {
            let mut bytes = Vec::new();
            let is_present = write(&*serde, &lift(record), &mut bytes).map_err(Fault::Unwritable)?;
            put_field(Some(&bytes), out);
            Ok(is_present)
        })
    }

    fn numeric<N: Numeric, T: 'static, const H: usize>(
        &mut self,
        name: &str,
        op: Op,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<T>; H] {
        let kind = if N::IS_FLOAT || op == Op::Mean {
            Kind::Float(op)
        } else {
            Kind::Int(op)
        };
        let not_finite = FeatureError::NotFinite(name.into());
        self.add(name, kind, horizons, move |record, out| {
            match number(record).number() {
                None => return Ok(false),
                Some(Number::Int(n)) if op == Op::Mean => put_float(n as f64, 1, out),
                Some(Number::Int(n)) => put_int(n.into(), out),
                Some(Number::Float(x)) if x.is_finite() => put_float(x, 1, out),
                Some(Number::Float(_)) => return Err(Fault::Rejected(not_finite.clone())),
            }
            Ok(true)
        })
    }

    fn add<T: 'static, const H: usize>(
        &mut self,
        name: &str,
        kind: Kind,
        horizons: [Duration; H],
        extract: impl Fn(&V, &mut Vec<u8>) -> Result<bool> + Send + Sync + 'static,
    ) -> [Feature<T>; H] {
        let (owner, first) = (hash(&self.plan.name), self.plan.features().count());
        let (name, horizons) = (name.into(), horizons.map(whole_millis).to_vec());
        self.plan.inputs.push(Input {
            name,
            kind,
            horizons,
            sample: Cell::sample::<T>(),
        });
        self.extractors.push(Box::new(extract));
        std::array::from_fn(|n| Feature {
            owner,
            index: first + n,
            value: PhantomData,
        })
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.plan.name
    }

    /// Returns the reason that the definition is invalid.
    pub(crate) fn problem(&self) -> Option<String> {
        let inputs = &self.plan.inputs;
        let is_repeated = |input: &&Input| inputs.iter().filter(|other| other.name == input.name).count() > 1;
        if let Some(Input { name, .. }) = inputs.iter().find(is_repeated) {
            return Some(format!(
                "two features are named `{name}`; rename one, or give one call several horizons"
            ));
        }
        if inputs.is_empty() || inputs.iter().any(|input| input.horizons.is_empty()) {
            return Some("define at least one feature, and at least one horizon for each".to_owned());
        }
        (self.plan.tile < 1).then(|| "tiles must be at least one millisecond long".to_owned())
    }
}
