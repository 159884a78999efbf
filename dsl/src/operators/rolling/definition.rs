//! The builder of a set of rolling features.
use std::{marker::PhantomData, sync::Arc, time::Duration};

use super::{
    columns::{Cell, Columns},
    features::{Feature, Features},
    histogram::Histogram,
    layout::{Frame, Input, Plan},
    partial::{Fold, Folded, Kind, List, Op, downcast_folded, put_float, put_int, put_with},
    rows::{Result, RollingError},
    statistics::Moments,
};
use crate::{
    operators::{FeatureError, Numeric, number::sealed::Number},
    serde::{
        CheckedSerde, Checks, DefaultSerde, NormalizedKeys, SharedSerde,
        framing::{SequenceSerde, put_field},
        write, write_key,
    },
    store::Queryable,
    window::whole_millis,
};

const MAX_VALUE_BYTES: usize = 1024;
const MAX_LAST_VALUES: usize = 100;
/// The largest magnitude that a statistic accepts. It exceeds every `i64`, keeps squares finite and bounds the size of
/// a histogram.
const MAX_MAGNITUDE: f64 = 1e19;

/// Writes the encoded aggregate of one record to an empty buffer. If that aggregate depends on the time or the store,
/// writes only the extracted value. Returns `false` if the aggregation ignores the record.
pub(super) type Extract<V> = Box<dyn Fn(&V, &mut Vec<u8>) -> Result<bool> + Send + Sync>;

/// Appends one field for each extractor, which is null if its aggregation ignores the record.
pub(super) fn extract_all<V>(extractors: &[Extract<V>], record: &V, out: &mut Vec<u8>) -> Result<()> {
    let mut input = Vec::new();
    for extract in extractors {
        input.clear();
        let is_present = extract(record, &mut input)?;
        put_field(is_present.then_some(&input), out);
    }
    Ok(())
}

pub(super) type Predicate<V> = Box<dyn Fn(&V) -> bool + Send + Sync>;

/// Defines the features that [`KGroupedStream::rolling`](crate::grouped::KGroupedStream::rolling) computes for records
/// of type `V`.
///
/// A *horizon* is the period before a record over which a feature aggregates, such as 7 days. Each aggregation stores
/// one value per record and returns a handle for each of its horizons. The aggregation's name identifies the stored
/// values across deployments, so choose a new name when their meaning changes.
///
/// A function that returns `None` leaves the record out of that feature. Sums are never computed by subtraction, so
/// floats do not drift, and a restored task gives the same results.
///
/// # Time and order
///
/// A day is 24 hours. Decay and `since_previous` measure from the time of the record, also with a delay. Below, the
/// length of a horizon includes its delay.
///
/// - For a record at time `t`, horizon `h` covers the records that have arrived with a timestamp in `[t - h, t]`,
///   including the record itself. On ordered input with distinct timestamps, this is SQL's `RANGE h PRECEDING`.
/// - An out-of-order record gets the result for its own time, and counts in later results. Earlier results stay. Of
///   records with equal times, the later arrival is the newer. Requests are never out of order.
/// - A record is late if it is more than [`grace`](Self::grace) behind the newest record that the operator has
///   received in that partition. It is counted as dropped, or goes to the stream from `late("name")` on the grouped
///   stream. A record without a result may be older by the longest horizon.
/// - After `group_by`, arrival order depends on the speed of the upstream tasks. Use ordered repartition if a back-fill
///   must give the same features as live traffic.
///
/// # State and cost
///
/// The operator has one store, with its name. A key is deleted, with tombstones, shortly after the longest horizon and
/// the grace period have passed in event time. One row per task, which lists the features, remains.
///
/// **No value is stored for more than twice the retention**, plus 1 % and a second, in the event time of its partition.
/// The retention is the operator's longest horizon, plus the grace period and one tile. The changelog drops a deleted
/// value when it is compacted.
///
/// The work for one record:
///
/// - Reads: logarithmic in the number of the key's records; a hot key does not have to fit in memory.
/// - Writes: one row with the key's last 16 records and tiles at most; one more for every 16th record.
/// - Each `distinct`: one more write, and on average at most two lookups plus one per horizon.
/// - Each delayed `distinct`: a row for each record, and on average at most four seeks per horizon.
/// - Each different delay, and `without_current`: the reads once more.
/// - An erasure: a tombstone for each row of the key, all in one commit, and about 256 seeks.
/// - Each `quantile`: sorts the occupied buckets, of which there are at most 64 for each doubling of the numbers.
/// - Out-of-order input: also reads the key's records within the span of the disorder, and those that arrived next to a
///   late label; records after one from the future stay logarithmic.
/// - `distinct` after a pause: one lookup for each record that has left the horizon, up to half of them.
///
/// # Changing features
///
/// The share of a `quantile` can change without a loss.
///
/// After a `distinct` is removed, or the longest horizon or the grace period is shortened, each task passes over its
/// store once before it processes input. It deletes the unused values, and idle keys then expire by the new settings. A
/// longer grace period does not admit records that were already late.
///
/// # Failures
///
/// NaN, infinity, a sum that overflows, an overlong value, and a number beyond 1e19 for a variance, a quantile or decay
/// go to the processing handler as a `FeatureError`. Such a record is not counted in any feature, nor is one for which
/// a function panics.
///
/// Under at-least-once, a record that is repeated after a failure can count twice until it leaves the horizon. Its
/// result can also lack records that expired before the failure. A distinct count can be off by one per failure, for up
/// to one and a half horizons.
pub struct Rolling<V> {
    pub(super) plan: Plan,
    pub(super) extractors: Vec<Extract<V>>,
    pub(super) emit_predicate: Option<Predicate<V>>,
    /// The options of the current [`FeatureScope`](super::FeatureScope).
    pub(super) frame: Frame,
    /// The settings of the features' serdes, which exist before it is known whether the topology is exact.
    pub(super) checks: Vec<Arc<Checks>>,
}
millstream_record::opaque_debug!(Rolling<V>);

impl<V: 'static> Rolling<V> {
    /// Starts a definition. The operator and its store get this name.
    pub fn named(name: impl Into<Arc<str>>) -> Self {
        let plan = Plan {
            name: name.into(),
            grace: 0,
            states_grace: false,
            tile: 1,
            exact_up_to: i64::MAX,
            inputs: Vec::new(),
            other_owners: Vec::new(),
            columns: Columns::default(),
        };
        Self {
            plan,
            extractors: Vec::new(),
            emit_predicate: None,
            frame: Frame::default(),
            checks: Vec::new(),
        }
    }

    /// Sets how far a record may be behind the newest record of its partition. Older ones are late. A record without a
    /// result, such as a label, may be older by the longest horizon.
    ///
    /// Default: the longest horizon, with its delay and its tile, and at least an hour. No record that a current result
    /// includes is then dropped. Records are kept for the longest horizon plus the grace period, so a short one saves up
    /// to half of the state.
    #[must_use]
    pub fn grace(mut self, grace: Duration) -> Self {
        (self.plan.grace, self.plan.states_grace) = (whole_millis(grace), true);
        self
    }

    /// Rounds the start of each horizon that is longer than `exact_up_to` down to a multiple of `size`. Records that
    /// are too old for the shorter horizons are merged into *tiles*, which each cover `size`. By default, all horizons
    /// are exact. A [delay](Self::delayed) counts towards the length.
    ///
    /// The end of a horizon stays exact. A tiled distinct count keeps each value at most once per tile. Records are
    /// kept for the longest delay, for the whole horizon of a delayed `distinct`, and with `last` or `quantile` until
    /// their tile has ended.
    #[must_use]
    pub fn tiles(mut self, size: Duration, exact_up_to: Duration) -> Self {
        (self.plan.tile, self.plan.exact_up_to) = (whole_millis(size), whole_millis(exact_up_to));
        self
    }

    /// Emits a result only for the records that match a predicate. The others, such as labels, only count towards the
    /// features of later records. This is faster than filtering the results. By default, every record has a result.
    #[must_use]
    pub fn emit_if(mut self, predicate: impl Fn(&V) -> bool + Send + Sync + 'static) -> Self {
        self.emit_predicate = Some(Box::new(predicate));
        self
    }

    /// Returns the handle for interactive queries. `get_as_of` computes the features at a given time, and `get` at the
    /// time of the key's newest record.
    ///
    /// `get` and `get_as_of` have no record of their own, so their `since_previous` counts from the newest match, and
    /// can be 0. A time before the grace period is an error if the key has lost records that it needs. An expired key
    /// is absent.
    ///
    /// # Previews
    ///
    /// - A preview sees committed records only, so concurrent payments do not see each other. It cannot enforce a
    ///   limit.
    /// - A record that has been processed counts twice in its own preview. Take the preview before you send the record.
    /// - It fails for a record that the operator would reject, or that is more than `grace` behind its key's newest
    ///   record. It does not know the newest record of the partition, so it can give features to a record that would be
    ///   late.
    /// - An unknown key costs a lookup in every partition, unless you set `assume_default_partitioner`.
    /// - In a partition that has had no record yet, no feature counts as complete.
    /// - If the key's instance is down, a remote preview retries for 5 s and fails. As a fallback it needs standby
    ///   reads and a short `timeout`. It has no HTTP form.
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
        self.add(name, Kind::Count, Cell::Int(0), horizons, move |record, out| {
            put_int(1, out);
            Ok(predicate(record))
        })
    }

    /// Adds numbers. The sum is 0 if the horizon has no records.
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

    /// Computes the sample variance, as SQL's `VAR_SAMP`. It is `None` for fewer than two numbers.
    ///
    /// It is accumulated around the mean, so it stays accurate for large numbers that differ little.
    pub fn variance<N: Numeric, const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<Option<f64>>; H] {
        self.statistic(name, Kind::Variance, horizons, number)
    }

    /// Computes the standard deviation, which is the square root of the [`variance`](Self::variance).
    pub fn std_dev<N: Numeric, const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<Option<f64>>; H] {
        self.statistic(name, Kind::StdDev, horizons, number)
    }

    /// Computes the quantile at `share` (0 to 1) by the nearest-rank method, as SQL's `PERCENTILE_DISC`. For example,
    /// 0.5 gives the median.
    ///
    /// The result is rounded to seven significant bits, so it is off by at most 0.79 %. Magnitudes below 2.4e-10 may
    /// count as 0.
    ///
    /// Integers up to 128 are exact.
    #[doc(alias("percentile", "median"))]
    pub fn quantile<N: Numeric, const H: usize>(
        &mut self,
        name: &str,
        share: f64,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<Option<f64>>; H] {
        self.statistic(name, Kind::Quantile(share), horizons, number)
    }

    /// Adds numbers with a weight that starts at 1 and halves with each `half_life` of their age. A horizon of ten
    /// half-lives leaves out only weights below 0.1 %.
    pub fn decayed_sum<N: Numeric, const H: usize>(
        &mut self,
        name: &str,
        half_life: Duration,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<f64>; H] {
        self.statistic(name, Kind::Decayed(Op::Sum, whole_millis(half_life)), horizons, number)
    }

    /// Computes the mean with the weights of [`decayed_sum`](Self::decayed_sum).
    #[doc(alias = "ewma")]
    pub fn decayed_mean<N: Numeric, const H: usize>(
        &mut self,
        name: &str,
        half_life: Duration,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<Option<f64>>; H] {
        self.statistic(name, Kind::Decayed(Op::Mean, whole_millis(half_life)), horizons, number)
    }

    /// Lists the values of the last `n` records (1 to 100), newest first, so a record's own value is the first. If
    /// timestamps are equal, the record that arrived later is newer. A value has at most 1,024 bytes. `None` is left
    /// out.
    #[doc(alias = "lag")]
    pub fn last<D: DefaultSerde + Clone + Send + Sync, const H: usize>(
        &mut self,
        name: &str,
        n: usize,
        horizons: [Duration; H],
        value: impl Fn(&V) -> D + Send + Sync + 'static,
    ) -> [Feature<Vec<D>>; H] {
        let (serde, too_long) = (self.stored_serde::<D>(), FeatureError::TooLong(name.into()));
        let of_element = serde.clone();
        let kind = Kind::Last(Arc::new(List {
            length: n,
            values: Box::new(Fold::<Vec<D>, _> {
                serde: Arc::new(SequenceSerde(serde.clone())),
                merge: |list: Vec<D>, _: &Vec<D>| list,
            }),
            element: Box::new(move |list: &Folded, index: usize| {
                let value = downcast_folded::<Vec<D>>(list).and_then(|list| list.get(index));
                value.map_or(Cell::Null, |value| Cell::of_element(&*of_element, value))
            }),
        }));
        self.add(name, kind, Cell::sample::<D>(), horizons, move |record, out| {
            let is_present = write(&*serde, &value(record), out).map_err(RollingError::Unwritable)?;
            match out.len() {
                ..=MAX_VALUE_BYTES => Ok(is_present),
                _ => Err(RollingError::Rejected(too_long.clone())),
            }
        })
    }

    /// Measures the milliseconds since the previous record in the horizon that matches a predicate. For an interactive
    /// query, the result is the time from the newest matching record to the time of the query.
    pub fn since_previous<const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        predicate: impl Fn(&V) -> bool + Send + Sync + 'static,
    ) -> [Feature<Option<i64>>; H] {
        self.add(name, Kind::SincePrevious, Cell::Int(0), horizons, move |record, _| {
            Ok(predicate(record))
        })
    }

    /// Counts distinct values exactly. Values are compared as serialized keys, of at most 1,024 bytes. `None` is left out.
    pub fn distinct<D: DefaultSerde, const H: usize>(
        &mut self,
        name: &str,
        horizons: [Duration; H],
        value: impl Fn(&V) -> D + Send + Sync + 'static,
    ) -> [Feature<i64>; H] {
        let (serde, too_long) = (D::default_serde(), FeatureError::TooLong(name.into()));
        let checks = self.new_checks();
        self.add(name, Kind::Distinct, Cell::Int(0), horizons, move |record, out| {
            let (value, _keys) = (value(record), NormalizedKeys::when(checks.is_exact()));
            let is_present = write_key(&*serde, &value, out).map_err(RollingError::Unwritable)?;
            match out.len() {
                ..=MAX_VALUE_BYTES => Ok(is_present),
                _ => Err(RollingError::Rejected(too_long.clone())),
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
        let serde = self.stored_serde::<A>();
        let kind = Kind::Fold(Arc::new(Fold {
            serde: serde.clone(),
            merge,
        }));
        self.add(name, kind, Cell::sample::<A>(), horizons, move |record, out| {
            let mut bytes = Vec::new();
            let is_present = write(&*serde, &lift(record), &mut bytes).map_err(RollingError::Unwritable)?;
            put_field(Some(&bytes), out);
            Ok(is_present)
        })
    }

    fn new_checks(&mut self) -> Arc<Checks> {
        let checks = Checks::new(false);
        self.checks.push(checks.clone());
        checks
    }

    fn stored_serde<T: DefaultSerde>(&mut self) -> SharedSerde<T> {
        CheckedSerde::around(T::default_serde(), self.new_checks())
    }

    pub(crate) fn set_exact(&self, is_exact: bool) {
        self.checks.iter().for_each(|checks| checks.set_exact(is_exact));
    }

    fn numeric<N: Numeric, T, const H: usize>(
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
        let sample = if kind.is_float() {
            Cell::Float(0.0)
        } else {
            Cell::Int(0)
        };
        self.add(name, kind, sample, horizons, move |record, out| {
            match number(record).number() {
                None => return Ok(false),
                Some(Number::Int(n)) if op == Op::Mean => put_float(n as f64, 1, out),
                Some(Number::Int(n)) => put_int(n.into(), out),
                Some(Number::Float(x)) if x.is_finite() => put_float(x, 1, out),
                Some(Number::Float(_)) => return Err(RollingError::Rejected(not_finite.clone())),
            }
            Ok(true)
        })
    }

    fn statistic<N: Numeric, T, const H: usize>(
        &mut self,
        name: &str,
        kind: Kind,
        horizons: [Duration; H],
        number: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> [Feature<T>; H] {
        let feature: Arc<str> = name.into();
        self.add(name, kind.clone(), Cell::Float(0.0), horizons, move |record, out| {
            let x = match number(record).number() {
                None => return Ok(false),
                Some(Number::Int(n)) => n as f64,
                Some(Number::Float(x)) if x.abs() <= MAX_MAGNITUDE => x,
                Some(Number::Float(x)) if x.is_finite() => {
                    return Err(RollingError::Rejected(FeatureError::TooLarge(feature.clone())));
                }
                Some(Number::Float(_)) => return Err(RollingError::Rejected(FeatureError::NotFinite(feature.clone()))),
            };
            match kind {
                Kind::Quantile(_) => put_with(out, |out| Histogram::of(x).write(out)),
                Kind::Decayed(..) => out.extend(x.to_be_bytes()),
                _ => put_with(out, |out| Moments::of(x).write(out)),
            }
            Ok(true)
        })
    }

    fn add<T, const H: usize>(
        &mut self,
        name: &str,
        kind: Kind,
        sample: Cell,
        horizons: [Duration; H],
        extract: impl Fn(&V, &mut Vec<u8>) -> Result<bool> + Send + Sync + 'static,
    ) -> [Feature<T>; H] {
        let (owner, first) = (crate::fnv::hash64(&self.plan.name), self.plan.features().count());
        let horizons = horizons.map(|horizon| whole_millis(horizon) - i64::from(self.frame.has_open_start));
        self.plan.inputs.push(Input {
            name: name.into(),
            kind,
            horizons: horizons.to_vec(),
            frame: self.frame,
            has_results: true,
            is_conditional: false,
            sample,
        });
        self.extractors.push(Box::new(extract));
        std::array::from_fn(|n| Feature {
            owner,
            index: first + n,
            value: PhantomData,
        })
    }

    /// Notes that the result decides whether a record counts in an aggregation. Returns its index, if it exists.
    pub(crate) fn make_conditional(&mut self, name: &str) -> Option<usize> {
        let inputs = &mut self.plan.inputs;
        let index = inputs
            .iter()
            .position(|input| input.has_results && &*input.name == name)?;
        inputs[index].is_conditional = true;
        Some(index)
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
        for Input {
            name, kind, horizons, ..
        } in inputs
        {
            let rule = match kind {
                Kind::Quantile(share) if !(0.0..=1.0).contains(share) => "a share from 0 to 1",
                Kind::Decayed(_, ..1) => "a half-life of at least one millisecond",
                Kind::Last(list) if !(1..=MAX_LAST_VALUES).contains(&list.length) => "from 1 to 100 values",
                _ if horizons.contains(&-1) => "horizons of at least one millisecond, because their start is open",
                _ => continue,
            };
            return Some(format!("give the feature `{name}` {rule}"));
        }
        (self.plan.tile < 1).then(|| "tiles must be at least one millisecond long".to_owned())
    }
}
