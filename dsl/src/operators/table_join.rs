//! Table-table joins by key: `join`, `left_join` and `outer_join`.
//!
//! An update of either table triggers a result with the higher timestamp of the two rows. If a row of one table has a
//! result even without a match, as in a left or outer join, that table must send its old values.
//!
//! If a deployment adds the join, a *backfill* sends it the existing rows of the first table, then those of the second.
use std::{cell::Cell, collections::BTreeSet, rc::Rc, sync::Arc};

use crate::{
    engine::{
        BoxError, Change, DropReason, NodeFactory, ProcessError, ProcessResult, TableChildren, TableReceiver,
        TaskContext, backfill::TableRole, table_port,
    },
    options::Materialized,
    ordered::IntoOrdered,
    store::Queryable,
    stream::factory,
    table::{
        KTable,
        emitted::{EmittedKeys, EmittedPlan},
        getter::{GetterFactory, RowOf, ValueGetter, View},
        output::{OldValue, Output, RowsPlan},
        view::{Lineage, TableView},
    },
    topology::{Operator, Step, TopologyWriter},
};

/// Joins this side's row with the other side's. At least one is present.
type Joiner<V, VO, VR> = Arc<dyn Fn(Option<&V>, Option<&VO>) -> Result<Option<VR>, BoxError> + Send + Sync>;

/// The rows that one side of a join requires for a result.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    /// A result needs both rows.
    Inner,
    /// A result needs this side's row: the left side of a left join.
    Left,
    /// A result needs the other side's row: the right side of a left join.
    Right,
    /// A result needs one of the rows.
    Outer,
}
impl Side {
    /// Whether there is a result. `own` and `other` say whether this side and the other side have a row.
    fn has_result(self, own: bool, other: bool) -> bool {
        match self {
            Self::Inner => own && other,
            Self::Left => own,
            Self::Right => other,
            Self::Outer => own || other,
        }
    }
}

struct TableJoin<K, V, VO, VR> {
    node: Arc<str>,
    side: Side,
    versioned: bool,
    send_old: bool,
    other: Rc<dyn ValueGetter<K, VO>>,
    joiner: Joiner<V, VO, VR>,
    children: TableChildren<K, VR>,
    /// `Some(is_second_table)` if this operator only receives a backfill of existing rows, otherwise `None`.
    backfill: Option<bool>,
}

impl<K, V, VO, VR> TableJoin<K, V, VO, VR> {
    fn value(&self, cx: &TaskContext, own: Option<&V>, other: Option<&VO>) -> Result<Option<VR>, Box<ProcessError>> {
        if !self.side.has_result(own.is_some(), other.is_some()) {
            return Ok(None);
        }
        cx.try_call(&self.node, || (self.joiner)(own, other))
    }
    /// Returns the new and the old result with their timestamp, or `None` if there is nothing to forward.
    #[expect(clippy::type_complexity, reason = "new, old, timestamp")]
    fn compute_results(
        &self,
        cx: &TaskContext,
        change: &Change<'_, K, V>,
    ) -> Result<Option<(Option<VR>, Option<VR>, i64)>, Box<ProcessError>> {
        let other = self.other.get(cx, change.key, change.key_bytes)?;
        // A backfill skips tombstones. It also skips matched rows of the second table: the first table has sent those.
        if self
            .backfill
            .is_some_and(|is_second| change.new.is_none() || (is_second && other.is_some()))
        {
            return Ok(None);
        }
        if other.is_none() {
            let nothing = change.new.is_none() && change.old.is_none();
            if nothing || matches!(self.side, Side::Inner | Side::Right) {
                return Ok(None);
            }
        }
        let timestamp = other
            .as_ref()
            .map_or(change.timestamp, |(_, other)| change.timestamp.max(*other));
        let other = other.as_ref().map(|(value, _)| value);
        let new = self
            .value(cx, change.new, other)
            .or_else(|error| cx.new_row_failed(error, change))?;
        let old = if self.send_old {
            self.value(cx, change.old, other)
                .or_else(|error| cx.old_row_failed(error))?
        } else {
            None
        };
        Ok(Some((new, old, timestamp)))
    }
}

impl<K, V, VO, VR> TableReceiver<K, V> for TableJoin<K, V, VO, VR> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        if self.versioned && !change.is_latest {
            // An out-of-order update: the latest version has already been forwarded.
            cx.count_dropped_as(DropReason::Superseded);
            return Ok(());
        }
        match self.compute_results(cx, &change) {
            Err(error) => cx.operator_failed(error, change.timestamp, change.headers),
            // In a backfill, the row has no result or its result was already sent. Neither case needs a tombstone.
            Ok(None) if self.backfill.is_some() => Ok(()),
            Ok(None) if cx.retracts_emitted => self.children.report_omission(cx, change),
            Ok(None) => self.children.omit(cx, change),
            Ok(Some((new, old, timestamp))) => {
                let change = change.with_values(new.as_ref(), old.as_ref()).with_timestamp(timestamp);
                self.children.forward(cx, change)
            }
        }
    }
    fn receive_omitted(&self, cx: &TaskContext, tombstone: Change<'_, K, V>) -> ProcessResult {
        if self.side.has_result(false, true) {
            return Ok(());
        }
        self.children.omit(cx, tombstone)
    }
}

/// Merges the results of both sides, and optionally materializes them.
struct JoinMerge<K, VR> {
    output: Output<K, VR>,
    emitted: Option<EmittedKeys<K>>,
    /// Whether the sides can be wrong about an earlier result, because a function of their tables may have changed.
    checks_omissions: bool,
}
impl<K: 'static, VR: 'static> JoinMerge<K, VR> {
    fn update(&self, cx: &TaskContext, change: Change<'_, K, VR>, is_omitted: bool) -> ProcessResult {
        let had_row = match &self.emitted {
            Some(emitted) => emitted.update(cx, &change)?,
            None => is_omitted && self.checks_omissions && self.output.has_row(&change)?,
        };
        if is_omitted && !had_row {
            return self.output.omit(cx, change);
        }
        let old = if cx.retracts_emitted {
            OldValue::Stored
        } else {
            OldValue::Given
        };
        self.output.emit(cx, change, old)
    }
}
impl<K: 'static, VR: 'static> TableReceiver<K, VR> for JoinMerge<K, VR> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, VR>) -> ProcessResult {
        self.update(cx, change, false)
            .or_else(|error| cx.operator_failed(error, change.timestamp, change.headers))
    }
    fn receive_omitted(&self, cx: &TaskContext, tombstone: Change<'_, K, VR>) -> ProcessResult {
        if !self.checks_omissions {
            return self.output.omit(cx, tombstone);
        }
        self.update(cx, tombstone, true)
            .or_else(|error| cx.operator_failed(error, tombstone.timestamp, tombstone.headers))
    }
}

struct JoinGetter<K, V, VO, VR> {
    node: Arc<str>,
    left: Rc<dyn ValueGetter<K, V>>,
    right: Rc<dyn ValueGetter<K, VO>>,
    side: Side,
    joiner: Joiner<V, VO, VR>,
}
impl<K, V, VO, VR> ValueGetter<K, VR> for JoinGetter<K, V, VO, VR> {
    fn get(&self, cx: &TaskContext, key: &K, key_bytes: Option<&[u8]>) -> Result<RowOf<VR>, Box<ProcessError>> {
        let left = self.left.get(cx, key, key_bytes)?;
        if left.is_none() && self.side != Side::Outer {
            return Ok(None);
        }
        let right = self.right.get(cx, key, key_bytes)?;
        if !self.side.has_result(left.is_some(), right.is_some()) {
            return Ok(None);
        }
        let timestamp = left.as_ref().map(|row| row.1).max(right.as_ref().map(|row| row.1));
        let joined = cx.try_call(&self.node, || {
            (self.joiner)(left.as_ref().map(|(v, _)| v), right.as_ref().map(|(v, _)| v))
        });
        Ok(joined.or_else(|error| cx.stored_row_failed(error))?.zip(timestamp))
    }
}

struct JoinView<K, V, VO, VR> {
    left: KTable<K, V>,
    right: KTable<K, VO>,
    side: Side,
    joiner: Joiner<V, VO, VR>,
    stored: Option<RowsPlan<K, VR>>,
    send_old: Cell<bool>,
}
impl<K: 'static, V: 'static, VO: 'static, VR: 'static> TableView<K, VR> for JoinView<K, V, VO, VR> {
    fn enable_old_values(&self, _force: bool) -> bool {
        self.left.view.enable_old_values(true);
        self.right.view.enable_old_values(true);
        self.send_old.set(true);
        true
    }
    fn is_versioned(&self) -> bool {
        self.stored.as_ref().is_some_and(|plan| plan.versioned)
    }
    fn lineage(&self) -> Lineage<K> {
        if self.stored.is_some() {
            return Lineage::default();
        }
        let windows = self.left.view.lineage().windows.zip(self.right.view.lineage().windows);
        Lineage {
            is_computed: true,
            is_final: false,
            windows: windows.map(|((time_of, left_ms), (_, right_ms))| (time_of, left_ms.max(right_ms))),
        }
    }
    fn queryable(&self) -> Option<Queryable<K, VR>> {
        self.stored.as_ref().map(|plan| Queryable::of(plan.store.clone()))
    }
    fn view(&self) -> Option<View<K, VR>> {
        if let Some(plan) = &self.stored {
            return Some(plan.view());
        }
        let (left, right) = (self.left.view.view()?, self.right.view.view()?);
        // Keep this order. `describe` imitates a Java `HashSet`, which lists names in one bucket in insertion order.
        let mut stores = left.stores.clone();
        stores.extend(right.stores.iter().filter(|s| !left.stores.contains(s)).cloned());
        let (side, joiner) = (self.side, self.joiner.clone());
        Some(View {
            factory: Arc::new(move |scope| {
                Ok(Rc::new(JoinGetter {
                    node: scope.name().clone(),
                    left: (left.factory)(scope)?,
                    right: (right.factory)(scope)?,
                    side,
                    joiner: joiner.clone(),
                }))
            }),
            stores,
        })
    }
}

fn side_factory<K: 'static, V: 'static, VO: 'static, VR: 'static>(
    (side, is_second): (Side, bool),
    versioned: bool,
    send_old: bool,
    other: GetterFactory<K, VO>,
    joiner: Joiner<V, VO, VR>,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        let backfill = scope.switch().map(|_| is_second);
        Ok(table_port(TableJoin {
            backfill,
            node: scope.name().clone(),
            side,
            versioned,
            send_old: send_old && backfill.is_none(),
            other: other(scope)?,
            joiner: joiner.clone(),
            children: scope.table_children()?,
        })
        .into_table_join_side())
    })
}

impl<K: 'static, V: 'static> KTable<K, V> {
    /// Performs an inner join of two tables by key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let names = builder.table::<String, String>("names");
    /// let cities = builder.table::<String, String>("cities");
    /// names.join(&cities, |name, city| format!("{name} of {city}")).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("names", "k".to_owned(), Some("Ann".to_owned()))?;
    /// driver.pipe("cities", "k".to_owned(), Some("Rome".to_owned()))?;
    /// driver.pipe("names", "k".to_owned(), None::<String>)?;
    /// assert_eq!(
    ///     driver.read::<String, Option<String>>("out")?,
    ///     [("k".to_owned(), Some("Ann of Rome".to_owned())), ("k".to_owned(), None)]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join<VO: 'static, VR: 'static>(
        &self,
        other: &KTable<K, VO>,
        joiner: impl Fn(&V, &VO) -> VR + Send + Sync + 'static,
    ) -> KTable<K, VR> {
        self.try_join_with(other, move |l, r| Ok::<_, BoxError>(Some(joiner(l, r))), None)
    }
    /// Like [`join`](Self::join), with store options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let one = builder.table::<String, i64>("one");
    /// let two = builder.table::<String, i64>("two");
    /// one.join_with(&two, |a, b| a + b, "sums").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("one", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("two", "a".to_owned(), Some(2i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(3))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join_with<VO: 'static, VR: 'static>(
        &self,
        other: &KTable<K, VO>,
        joiner: impl Fn(&V, &VO) -> VR + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, VR>>,
    ) -> KTable<K, VR> {
        self.try_join_with(
            other,
            move |l, r| Ok::<_, BoxError>(Some(joiner(l, r))),
            Some(materialized.into()),
        )
    }
    /// Like [`join`](Self::join), with a fallible joiner that returns `None` for no row. The result is materialized
    /// only if options are given.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let sum = |a: &i64, b: &i64| a.checked_add(*b).map(Some).ok_or("too much");
    /// let one = builder.table::<String, i64>("one");
    /// let two = builder.table::<String, i64>("two");
    /// one.try_join_with(&two, sum, None).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("one", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("two", "a".to_owned(), Some(2i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(3))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_join_with<VO: 'static, VR: 'static, E: Into<BoxError>>(
        &self,
        other: &KTable<K, VO>,
        joiner: impl Fn(&V, &VO) -> Result<Option<VR>, E> + Send + Sync + 'static,
        materialized: Option<Materialized<K, VR>>,
    ) -> KTable<K, VR> {
        let joiner: Joiner<V, VO, VR> = Arc::new(move |left, right| match (left, right) {
            (Some(left), Some(right)) => joiner(left, right).map_err(Into::into),
            _ => Ok(None),
        });
        self.add_join(other, joiner, materialized, Side::Inner)
    }
    /// Performs a left join of two tables by key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let (left, right) = (builder.table::<String, String>("left"), builder.table::<String, String>("right"));
    /// left.left_join(&right, |l, r| format!("{l}+{r:?}")).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("left", "a".to_owned(), Some("x".to_owned()))?;
    /// let joined: Vec<_> = driver.read::<String, String>("out")?.into_iter().map(|(_, v)| v).collect();
    /// assert_eq!(joined, ["x+None"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "leftJoin")]
    #[must_use]
    #[track_caller]
    pub fn left_join<VO: 'static, VR: 'static>(
        &self,
        other: &KTable<K, VO>,
        joiner: impl Fn(&V, Option<&VO>) -> VR + Send + Sync + 'static,
    ) -> KTable<K, VR> {
        self.try_left_join_with(other, move |l, r| Ok::<_, BoxError>(Some(joiner(l, r))), None)
    }
    /// Like [`left_join`](Self::left_join), with store options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let one = builder.table::<String, i64>("one");
    /// let two = builder.table::<String, i64>("two");
    /// one.left_join_with(&two, |a, b| a + b.unwrap_or(&0), "sums").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("one", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("two", "a".to_owned(), Some(2i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn left_join_with<VO: 'static, VR: 'static>(
        &self,
        other: &KTable<K, VO>,
        joiner: impl Fn(&V, Option<&VO>) -> VR + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, VR>>,
    ) -> KTable<K, VR> {
        self.try_left_join_with(
            other,
            move |l, r| Ok::<_, BoxError>(Some(joiner(l, r))),
            Some(materialized.into()),
        )
    }
    /// Like [`left_join`](Self::left_join), with a fallible joiner that returns `None` for no row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let sum = |a: &i64, b: Option<&i64>| a.checked_add(*b.unwrap_or(&0)).map(Some).ok_or("too much");
    /// let one = builder.table::<String, i64>("one");
    /// let two = builder.table::<String, i64>("two");
    /// one.try_left_join_with(&two, sum, None).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("one", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("two", "a".to_owned(), Some(2i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_left_join_with<VO: 'static, VR: 'static, E: Into<BoxError>>(
        &self,
        other: &KTable<K, VO>,
        joiner: impl Fn(&V, Option<&VO>) -> Result<Option<VR>, E> + Send + Sync + 'static,
        materialized: Option<Materialized<K, VR>>,
    ) -> KTable<K, VR> {
        let joiner: Joiner<V, VO, VR> =
            Arc::new(move |left, right| left.map_or(Ok(None), |left| joiner(left, right).map_err(Into::into)));
        self.add_join(other, joiner, materialized, Side::Left)
    }
    /// Performs an outer join of two tables by key. At least one argument of `joiner` is `Some`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let (left, right) = (builder.table::<String, String>("left"), builder.table::<String, String>("right"));
    /// left.outer_join(&right, |l, r| format!("{l:?}+{r:?}")).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("right", "a".to_owned(), Some("x".to_owned()))?;
    /// let joined: Vec<_> = driver.read::<String, String>("out")?.into_iter().map(|(_, v)| v).collect();
    /// assert_eq!(joined, ["None+Some(\"x\")"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "outerJoin")]
    #[must_use]
    #[track_caller]
    pub fn outer_join<VO: 'static, VR: 'static>(
        &self,
        other: &KTable<K, VO>,
        joiner: impl Fn(Option<&V>, Option<&VO>) -> VR + Send + Sync + 'static,
    ) -> KTable<K, VR> {
        self.try_outer_join_with(other, move |l, r| Ok::<_, BoxError>(Some(joiner(l, r))), None)
    }
    /// Like [`outer_join`](Self::outer_join), with store options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let one = builder.table::<String, i64>("one");
    /// let two = builder.table::<String, i64>("two");
    /// one.outer_join_with(&two, |a, b| a.unwrap_or(&0) + b.unwrap_or(&0), "sums").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("one", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("two", "a".to_owned(), Some(2i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn outer_join_with<VO: 'static, VR: 'static>(
        &self,
        other: &KTable<K, VO>,
        joiner: impl Fn(Option<&V>, Option<&VO>) -> VR + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, VR>>,
    ) -> KTable<K, VR> {
        self.try_outer_join_with(
            other,
            move |l, r| Ok::<_, BoxError>(Some(joiner(l, r))),
            Some(materialized.into()),
        )
    }
    /// Like [`outer_join`](Self::outer_join), with a fallible joiner that returns `None` for no row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let sum = |a: Option<&i64>, b: Option<&i64>| {
    ///     a.unwrap_or(&0)
    ///         .checked_add(*b.unwrap_or(&0))
    ///         .map(Some)
    ///         .ok_or("too much")
    /// };
    /// let one = builder.table::<String, i64>("one");
    /// let two = builder.table::<String, i64>("two");
    /// one.try_outer_join_with(&two, sum, None).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("one", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("two", "a".to_owned(), Some(2i64))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_outer_join_with<VO: 'static, VR: 'static, E: Into<BoxError>>(
        &self,
        other: &KTable<K, VO>,
        joiner: impl Fn(Option<&V>, Option<&VO>) -> Result<Option<VR>, E> + Send + Sync + 'static,
        materialized: Option<Materialized<K, VR>>,
    ) -> KTable<K, VR> {
        let joiner: Joiner<V, VO, VR> = Arc::new(move |left, right| joiner(left, right).map_err(Into::into));
        self.add_join(other, joiner, materialized, Side::Outer)
    }

    #[expect(
        clippy::too_many_lines,
        reason = "one node after the other, in the order of Kafka Streams' names"
    )]
    #[track_caller]
    fn add_join<VO: 'static, VR: 'static>(
        &self,
        other: &KTable<K, VO>,
        joiner: Joiner<V, VO, VR>,
        materialized: Option<Materialized<K, VR>>,
        side: Side,
    ) -> KTable<K, VR> {
        const PREFIX: &str = "KTABLE-MERGE-";
        let mut builder = self.builder.borrow_mut();
        let requested = materialized.as_ref().filter(|m| m.stored);
        let store = requested.map(|m| match &m.name {
            Some(_) => m.store_name(&mut builder, PREFIX),
            // Kafka Streams accepts this generated name even if explicit names are required.
            None => builder.new_store_name(PREFIX),
        });
        let given = materialized.as_ref().and_then(|m| m.operator.name().cloned());
        let name = builder.name_consuming_index(given.as_ref(), PREFIX);
        if side != Side::Inner {
            self.view.enable_old_values(true);
        }
        if side == Side::Outer {
            other.view.enable_old_values(true);
        }
        let this_name = builder.suffixed(given.as_ref(), "-join-this", "KTABLE-JOINTHIS-");
        let other_name = builder.suffixed(given.as_ref(), "-join-other", "KTABLE-JOINOTHER-");
        let planned = requested
            .zip(store)
            .map(|(m, store)| m.plan(&mut builder, &store, self.key_serde.as_ref(), None));
        let versioned = (self.view.is_versioned(), other.view.is_versioned());
        let views = self.view.view().zip(other.view.view());
        let view = Rc::new(JoinView {
            left: self.clone(),
            right: other.clone(),
            side,
            joiner: joiner.clone(),
            stored: planned.as_ref().map(|p| p.plan.clone()),
            send_old: Cell::new(false),
        });
        let key_serde = planned
            .as_ref()
            .map(|p| p.plan.key.clone())
            .or_else(|| self.key_serde.clone());
        let value_serde = planned.as_ref().map(|p| p.plan.value.clone());
        let sources: BTreeSet<_> = self.sources.union(&other.sources).cloned().into_set();
        let copartitioned: Vec<_> = sources.iter().cloned().collect();
        let has_computed_input = self.view.lineage().is_computed || other.view.lineage().is_computed;
        let checks_omissions = builder.event_time.exact && has_computed_input;
        let emitted =
            EmittedPlan::of(self, &mut builder, &view.lineage()).filter(|_| checks_omissions && planned.is_none());
        let (state, parents) = (view.clone(), [self.name.clone(), other.name.clone()]);
        let write = move |name: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| {
            let Some((left, right)) = views.clone() else { return };
            let send_old = state.send_old.get();
            let mirrored = joiner.clone();
            let mirrored: Joiner<VO, V, VR> = Arc::new(move |own, other| mirrored(other, own));
            let other_side = if side == Side::Left { Side::Right } else { side };
            let [this_parent, other_parent] = &parents;
            let this = side_factory(
                (side, false),
                versioned.0,
                send_old,
                right.factory.clone(),
                joiner.clone(),
            );
            writer.add_processor(&this_name, std::slice::from_ref(this_parent), Operator::map(), this);
            let that = side_factory(
                (other_side, true),
                versioned.1,
                send_old,
                left.factory.clone(),
                mirrored,
            );
            writer.add_processor(&other_name, std::slice::from_ref(other_parent), Operator::map(), that);
            let plan = planned.as_ref().map(|p| p.plan.clone());
            // Generated names change when other operators are added, so an unnamed join is identified by its tables'
            // stores.
            let id = plan.as_ref().map(|plan| plan.store.clone()).or(given.clone());
            let id = id.unwrap_or_else(|| {
                format!("{} {} {}", left.stores.join(","), side as u8, right.stores.join(",")).into()
            });
            let emitted = emitted.clone();
            if let Some(emitted) = &emitted {
                writer
                    .retractions
                    .insert(name.clone(), emitted.omits("join", given.clone()));
            }
            let merge = factory(move |scope| {
                scope.set_table_role(TableRole::Consumer {
                    id: id.clone(),
                    is_new: false,
                });
                Ok(table_port(JoinMerge {
                    output: Output::open(scope, plan.as_ref(), send_old)?,
                    emitted: EmittedKeys::open(scope, emitted.as_deref())?,
                    checks_omissions,
                }))
            });
            writer.add_processor(name, &[this_name.clone(), other_name.clone()], Operator::map(), merge);
            for store in &right.stores {
                writer.connect(&this_name, store);
            }
            for store in &left.stores {
                writer.connect(&other_name, store);
            }
            if let Some(planned) = &planned {
                writer.add_store(planned.store.clone(), std::slice::from_ref(name));
            }
            writer.copartition(&copartitioned);
            writer.warn_about_joined_views(name);
        };
        let node = builder.add(&[self.node, other.node], name.clone(), Step::Other, write);
        KTable {
            builder: self.builder.clone(),
            node,
            name,
            key_serde,
            value_serde,
            sources: Arc::new(sources),
            queryable: materialized.and_then(|m| m.name),
            view,
        }
    }
}
