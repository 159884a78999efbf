//! `cogroup`: aggregates several grouped streams into one result per key.
use std::{cell::Cell, collections::BTreeSet, rc::Rc, sync::Arc};

use crate::{
    engine::{BoxError, Change, NodeFactory, ProcessResult, TableChildren, TableReceiver, TaskContext, table_port},
    operators::{fold::Fold, late::connect_late, stream_aggregate::stream_aggregate},
    options::Materialized,
    ordered::IntoOrdered,
    serde::SharedSerde,
    stream::factory,
    table::{
        KTable, PlannedStore,
        output::{RowsPlan, WindowPlan},
        view::StoredView,
    },
    topology::{Builder, BuilderRef, Declared, GraphId, Operator, Step, TopologyWriter},
    window::{Emission, EmitStrategy, Windowed},
};

use super::{
    operator_node::{StoreAndFactory, operator_node},
    stream::KGroupedStream,
    window_kind::{WindowKind, WindowedTable},
};

const AGGREGATE: &str = "COGROUPKSTREAM-AGGREGATE-";
const MERGE: &str = "COGROUPKSTREAM-MERGE-";

type Aggregator<K, V, A> = Arc<dyn Fn(&K, &V, A) -> Result<Option<A>, BoxError> + Send + Sync>;
type Initializer<A> = Arc<dyn Fn() -> A + Send + Sync>;

type AllowRepartition<'a> = Box<dyn Fn(&mut Builder, GraphId) + 'a>;

/// A stream of a cogroup that is partitioned by key.
struct Input<'a> {
    node: GraphId,
    sources: Arc<BTreeSet<Arc<str>>>,
    allow_repartition: AllowRepartition<'a>,
}

/// One stream of a cogroup, with its value type erased.
trait Member<K, A> {
    /// Returns an identity that is equal for members of the same grouped stream.
    fn identity(&self) -> *const ();
    fn late(&self) -> &Cell<Option<GraphId>>;
    fn sources(&self) -> Arc<BTreeSet<Arc<str>>>;
    /// Repartitions the stream if its key may have changed.
    #[track_caller]
    fn partitioned(&self, store: &Arc<str>) -> Input<'_>;
    fn operator(&self, initial: &Initializer<A>, plan: RowsPlan<K, A>, send_old: bool) -> Declared;
    fn windowed(
        &self,
        initial: &Initializer<A>,
        window_kind: &WindowKind<K, A>,
        plan: WindowPlan<K, A>,
        emission: Emission,
    ) -> Declared;
}

struct TypedMember<K, V, A> {
    grouped: KGroupedStream<K, V>,
    f: Aggregator<K, V, A>,
    /// The serde that identifies null values. Looking it up borrows the builder, which is not possible while the
    /// operators are created, so it is looked up when the stream joins the cogroup.
    null_check: Option<SharedSerde<V>>,
}
impl<K: 'static, V: 'static, A: 'static> TypedMember<K, V, A> {
    fn fold(&self, initial: &Initializer<A>) -> Fold<K, V, A> {
        let (f, initial) = (self.f.clone(), initial.clone());
        Fold::aggregate(move || initial(), move |key, value, result| f(key, value, result))
    }
}
impl<K: 'static, V: 'static, A: 'static> Member<K, A> for TypedMember<K, V, A> {
    fn late(&self) -> &Cell<Option<GraphId>> {
        &self.grouped.late
    }
    fn identity(&self) -> *const () {
        self.grouped.identity()
    }
    fn sources(&self) -> Arc<BTreeSet<Arc<str>>> {
        self.grouped.sources()
    }
    fn partitioned(&self, store: &Arc<str>) -> Input<'_> {
        let stream = self.grouped.partitioned(store);
        Input {
            node: stream.node,
            sources: stream.sources.clone(),
            allow_repartition: Box::new(move |builder, operator| {
                self.grouped.allow_repartition(builder, &stream, operator)
            }),
        }
    }
    fn operator(&self, initial: &Initializer<A>, plan: RowsPlan<K, A>, send_old: bool) -> Declared {
        stream_aggregate(self.fold(initial), self.null_check.clone(), plan, send_old)
    }
    fn windowed(
        &self,
        initial: &Initializer<A>,
        window_kind: &WindowKind<K, A>,
        plan: WindowPlan<K, A>,
        emission: Emission,
    ) -> Declared {
        window_kind.operator(self.null_check.clone(), self.fold(initial), plan, emission)
    }
}

/// Several grouped streams with the same key type, each with its own aggregator. Kafka Streams: `CogroupedKStream`.
pub struct CogroupedKStream<K, A> {
    builder: BuilderRef,
    members: Vec<Rc<dyn Member<K, A>>>,
}
millstream_record::opaque_debug!(CogroupedKStream<K, A>);
impl<K, A> Clone for CogroupedKStream<K, A> {
    fn clone(&self) -> Self {
        Self {
            builder: self.builder.clone(),
            members: self.members.clone(),
        }
    }
}

impl<K: 'static, V: 'static> KGroupedStream<K, V> {
    /// Starts an aggregation over several streams. `f` receives the key, the value and the current aggregate.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let words = builder.stream::<String, String>("words").group_by_key();
    /// clicks
    ///     .cogroup(|_, n, sum: i64| sum + n)
    ///     .cogroup(&words, |_, word, sum| sum + word.len() as i64)
    ///     .aggregate(|| 0)
    ///     .to_stream()
    ///     .to("sums");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("clicks", "a".to_owned(), 5i64)?;
    /// driver.pipe("words", "a".to_owned(), "xy".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("sums")?, [("a".to_owned(), 5), ("a".to_owned(), 7)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn cogroup<A: 'static>(&self, f: impl Fn(&K, &V, A) -> A + Send + Sync + 'static) -> CogroupedKStream<K, A> {
        self.try_cogroup(move |key, value, result| Ok::<_, BoxError>(Some(f(key, value, result))))
    }
    /// Like [`cogroup`](Self::cogroup), with a fallible function; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let add = |_: &String, n: &i64, sum: i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// clicks.try_cogroup(add).aggregate(|| 0).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("clicks", "a".to_owned(), 5i64)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(5))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn try_cogroup<A: 'static, E: Into<BoxError>>(
        &self,
        f: impl Fn(&K, &V, A) -> Result<Option<A>, E> + Send + Sync + 'static,
    ) -> CogroupedKStream<K, A> {
        let empty_cogroup = CogroupedKStream {
            builder: self.builder().clone(),
            members: Vec::new(),
        };
        empty_cogroup.try_cogroup(self, f)
    }
}

impl<K: 'static, A: 'static> CogroupedKStream<K, A> {
    /// Adds a stream. Adding the same stream again replaces its aggregator.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let words = builder.stream::<String, String>("words").group_by_key();
    /// let all = clicks.cogroup(|_, n, sum: i64| sum + n);
    /// all.cogroup(&words, |_, word, sum| sum + word.len() as i64).aggregate(|| 0).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("clicks", "a".to_owned(), 5i64)?;
    /// driver.pipe("words", "a".to_owned(), "xy".to_owned())?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(5)), ("a".to_owned(), Some(7))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn cogroup<V: 'static>(
        &self,
        other: &KGroupedStream<K, V>,
        f: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> Self {
        self.try_cogroup(other, move |key, value, result| {
            Ok::<_, BoxError>(Some(f(key, value, result)))
        })
    }
    /// Like [`cogroup`](Self::cogroup), with a fallible function; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let words = builder.stream::<String, String>("words").group_by_key();
    /// let all = clicks.cogroup(|_, n, sum: i64| sum + n);
    /// let add = |_: &String, word: &String, sum: i64| word.parse::<i64>().map(|n| Some(sum + n));
    /// all.try_cogroup(&words, add).aggregate(|| 0).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("clicks", "a".to_owned(), 5i64)?;
    /// driver.pipe("words", "a".to_owned(), "2".to_owned())?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(5)), ("a".to_owned(), Some(7))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn try_cogroup<V: 'static, E: Into<BoxError>>(
        &self,
        other: &KGroupedStream<K, V>,
        f: impl Fn(&K, &V, A) -> Result<Option<A>, E> + Send + Sync + 'static,
    ) -> Self {
        let member: Rc<dyn Member<K, A>> = Rc::new(TypedMember {
            grouped: other.clone(),
            null_check: other.null_check(),
            f: Arc::new(move |key: &K, value: &V, result| f(key, value, result).map_err(Into::into)),
        });
        let mut all = self.clone();
        match all
            .members
            .iter_mut()
            .find(|known| known.identity() == member.identity())
        {
            Some(known) => *known = member,
            None => all.members.push(member),
        }
        all
    }

    /// Aggregates all streams per key, starting from `initial`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// clicks.cogroup(|_, n, sum: i64| sum + n).aggregate(|| 0).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("clicks", "a".to_owned(), 5i64)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(5))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate(&self, initial: impl Fn() -> A + Send + Sync + 'static) -> KTable<K, A> {
        self.aggregate_with(initial, Materialized::new())
    }
    /// Like [`aggregate`](Self::aggregate), with options. Each stream's operator name is derived from the given one.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let sums = clicks.cogroup(|_, n, sum: i64| sum + n).aggregate_with(|| 0, "sums");
    /// assert_eq!(sums.queryable_store_name(), Some("sums"));
    /// sums.to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("clicks", "a".to_owned(), 5i64)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(5))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate_with(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<K, A> {
        let (materialized, initial): (_, Initializer<A>) = (materialized.into(), Arc::new(initial));
        let store = materialized.store_name(&mut self.builder.borrow_mut(), AGGREGATE);
        let planned = materialized.plan_aggregate(&mut self.builder.borrow_mut(), &store, None, None);
        self.builder
            .borrow_mut()
            .check_key_is_not_nullable(&store, &planned.plan.key);
        let view = StoredView::new(&planned.plan);
        let make = |member: &Rc<dyn Member<K, A>>| -> StoreAndFactory {
            let PlannedStore { plan, store } = planned.clone();
            let (member, initial, send_old) = (member.clone(), initial.clone(), view.send_old.clone());
            let make = move || member.operator(&initial, plan.clone(), send_old.get());
            (store, Box::new(make))
        };
        let name = materialized.operator.name();
        let (node, name) = self.add(name, (&store, None), make, merge_factory::<K, A>());
        let sources = Arc::new([name.clone()].into_set());
        view.into_table(&self.builder, (node, name), sources, materialized.name)
    }

    /// Aggregates all streams per key and window.
    #[track_caller]
    pub(super) fn add_windowed(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        materialized: &Materialized<K, A>,
        window_kind: WindowKind<K, A>,
    ) -> KTable<Windowed<K>, A> {
        let initial: Initializer<A> = Arc::new(initial);
        let table = WindowedTable::new(
            &mut self.builder.borrow_mut(),
            materialized,
            AGGREGATE,
            (None, None),
            (window_kind, EmitStrategy::OnWindowUpdate),
        );
        let shares_clock = self.members.iter().any(|member| member.late().get().is_some());
        let make = |member: &Rc<dyn Member<K, A>>| {
            let (member, initial) = (member.clone(), initial.clone());
            table.operator(move |window_kind, plan, emission| {
                let emission = Emission {
                    shares_clock,
                    ..emission
                };
                member.windowed(&initial, window_kind, plan, emission)
            })
        };
        let store_and_grace = (&table.store, Some(table.grace_ms()));
        let name = materialized.operator.name();
        let (node, name) = self.add(name, store_and_grace, make, merge_factory::<Windowed<K>, A>());
        let sources = Arc::new([name.clone()].into_set());
        table.into_table(&self.builder, (node, name), sources)
    }

    /// Adds an aggregation operator for each stream, and a node that merges their updates. Returns the ID and the name
    /// of the merge node. `grace_ms` is `None` if the aggregation has no windows.
    #[track_caller]
    fn add(
        &self,
        explicit_name: Option<&Arc<str>>,
        (store, grace_ms): (&Arc<str>, Option<i64>),
        make: impl Fn(&Rc<dyn Member<K, A>>) -> StoreAndFactory,
        merge_factory: Arc<dyn NodeFactory>,
    ) -> (GraphId, Arc<str>) {
        let mut parents = Vec::new();
        for member in &self.members {
            parents.push(member.partitioned(store));
        }
        let mut builder = self.builder.borrow_mut();
        let mut nodes = Vec::new();
        for (index, (member, parent)) in self.members.iter().zip(&parents).enumerate() {
            let name = explicit_name.map(|name| format!("{name}-cogroup-agg-{index}").into());
            let name = builder.name_consuming_index(name.as_ref(), AGGREGATE);
            let mut node = operator_node(name, make(member));
            node.grace_ms = grace_ms;
            let node = builder.add_node(&[parent.node], node);
            (parent.allow_repartition)(&mut builder, node);
            if let Some(late) = grace_ms.and_then(|_| member.late().take()) {
                connect_late(&mut builder, node, late, &parent.sources);
            }
            nodes.push(node);
        }
        let name = explicit_name.map(|name| format!("{name}-cogroup-merge").into());
        let name = builder.name_consuming_index(name.as_ref(), MERGE);
        let sources: Vec<_> = parents
            .iter()
            .flat_map(|parent| parent.sources.iter().cloned())
            .collect();
        // Kafka Streams treats the merge node as the source of the result, and so does not require co-partitioning for
        // downstream joins. The alias maps the name of the merge node to the real source nodes.
        builder.source_aliases.insert(name.clone(), sources.clone());
        let mut input_sources = Vec::new();
        for member in &self.members {
            input_sources.extend(member.sources().iter().cloned());
        }
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_processor(name, parents, Operator::map(), merge_factory.clone());
            writer.copartition_as(&sources, &input_sources);
        };
        (builder.add(&nodes, name.clone(), Step::Other, write), name)
    }
}

/// Forwards the updates of all streams.
struct CogroupMerge<K, A> {
    children: TableChildren<K, A>,
}
impl<K, A> TableReceiver<K, A> for CogroupMerge<K, A> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, A>) -> ProcessResult {
        self.children.forward(cx, change)
    }
}
fn merge_factory<K: 'static, A: 'static>() -> Arc<dyn NodeFactory> {
    factory(|scope| {
        Ok(table_port(CogroupMerge::<K, A> {
            children: scope.table_children()?,
        }))
    })
}
