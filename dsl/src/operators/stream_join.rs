//! Windowed stream-stream joins: `join_stream`, `left_join_stream` and `outer_join_stream`.
//!
//! A record with a null value is dropped and counted. A record with a null key is too, unless its side emits unmatched
//! records. A result has the higher timestamp of its two records. An unmatched record is emitted when its window and
//! grace period have passed.
use std::{collections::BTreeSet, sync::Arc};

use millstream_state::{StoreBackend, StoreKind, internal::LoggedHeaders};

use crate::{
    engine::{BoxError, KeyReuse},
    options::StreamJoined,
    ordered::IntoOrdered,
    serde::SharedSerde,
    store::StoreSerdes,
    stream::KStream,
    topology::{
        GraphNode, Operator, Step, StoreBuilder, TopologyWriter,
        keys::{Content, KeyFormat},
        manifest::{self, Setting, Settings},
        operator::Time,
    },
    window::JoinWindows,
};

use super::{
    late::connect_late,
    merge::pass_through,
    stream_join_outer::JoinSide,
    stream_join_side::{Joiner, SidePlan, side_factory, store_records_factory},
    stream_self_join::self_join_factory,
};

/// The sides that emit unmatched records.
#[derive(Clone, Copy)]
struct Kind {
    left_outer: bool,
    right_outer: bool,
}
impl Kind {
    const INNER: Self = Self {
        left_outer: false,
        right_outer: false,
    };
    const LEFT: Self = Self {
        left_outer: true,
        ..Self::INNER
    };
    const OUTER: Self = Self {
        right_outer: true,
        ..Self::LEFT
    };
}

/// The names of the operators and stores, in the order in which Kafka Streams numbers generated names.
struct Names {
    this_windowed: Arc<str>,
    other_windowed: Arc<str>,
    this_join: Arc<str>,
    other_join: Arc<str>,
    merge: Arc<str>,
    this_store: Arc<str>,
    other_store: Arc<str>,
    unmatched_store: Option<Arc<str>>,
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Joins records of two streams that have the same key and timestamps within `windows` of each other.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, String>("clicks");
    /// let windows = JoinWindows::of(seconds(10)).grace(seconds(0));
    /// builder
    ///     .stream::<String, String>("views")
    ///     .join_stream(&clicks, |view, click| format!("{view}>{click}"), windows)
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("views", "k".to_owned(), "v".to_owned(), 1_000)?;
    /// driver.pipe_at("clicks", "k".to_owned(), "c".to_owned(), 9_000)?;
    /// driver.pipe_at("clicks", "k".to_owned(), "late".to_owned(), 11_001)?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("k".to_owned(), "v>c".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join_stream<VO: 'static, VR: 'static>(
        &self,
        other: &KStream<K, VO>,
        joiner: impl Fn(&V, &VO) -> VR + Send + Sync + 'static,
        windows: JoinWindows,
    ) -> KStream<K, VR> {
        self.try_join_stream_with(
            other,
            move |_, l, r| Ok::<_, BoxError>(joiner(l, r)),
            windows,
            StreamJoined::new(),
        )
    }
    /// Like [`join_stream`](Self::join_stream), with options and a function that receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
    /// let windows = JoinWindows::of(seconds(1)).grace(seconds(0));
    /// let joined = StreamJoined::new().store_named("sums");
    /// left.join_stream_with(&right, |_, l, r| l + r, windows, joined).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("left", "a".to_owned(), 6i64, 0)?;
    /// driver.pipe_at("right", "a".to_owned(), 2i64, 5)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 8)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join_stream_with<VO: 'static, VR: 'static>(
        &self,
        other: &KStream<K, VO>,
        joiner: impl Fn(&K, &V, &VO) -> VR + Send + Sync + 'static,
        windows: JoinWindows,
        joined: impl Into<StreamJoined<K, V, VO>>,
    ) -> KStream<K, VR> {
        self.try_join_stream_with(
            other,
            move |k, l, r| Ok::<_, BoxError>(joiner(k, l, r)),
            windows,
            joined,
        )
    }
    /// Like [`join_stream`](Self::join_stream), with options and a fallible function that receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let other = builder.stream::<String, i64>("other");
    /// let divide = |_: &String, a: &i64, b: &i64| a.checked_div(*b).ok_or("division by zero");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .try_join_stream_with(
    ///         &other,
    ///         divide,
    ///         JoinWindows::of(seconds(1)).grace(seconds(0)),
    ///         StreamJoined::named("ratio"),
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 6i64, 0)?;
    /// driver.pipe_at("other", "a".to_owned(), 2i64, 5)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 3)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_join_stream_with<VO: 'static, VR: 'static, E: Into<BoxError>>(
        &self,
        other: &KStream<K, VO>,
        joiner: impl Fn(&K, &V, &VO) -> Result<VR, E> + Send + Sync + 'static,
        windows: JoinWindows,
        joined: impl Into<StreamJoined<K, V, VO>>,
    ) -> KStream<K, VR> {
        let joiner: Joiner<K, V, VO, VR> = Arc::new(move |key, left, right| match (left, right) {
            (Some(left), Some(right)) => joiner(key, left, right).map_err(Into::into),
            _ => Err("an inner join has no result without a matching record".into()),
        });
        self.add_stream_join(other, joiner, windows, joined.into(), Kind::INNER)
    }
    /// Like [`join_stream`](Self::join_stream), but also emits unmatched records of this stream.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, String>("clicks");
    /// let windows = JoinWindows::of(seconds(10)).grace(seconds(0));
    /// builder
    ///     .stream::<String, String>("views")
    ///     .left_join_stream(&clicks, |view, click| format!("{view}>{click:?}"), windows)
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let views = driver.input::<String, String>("views", StringSerde, StringSerde)?;
    /// let clicks = driver.input::<String, String>("clicks", StringSerde, StringSerde)?;
    /// let out = driver.output::<String, String>("out", StringSerde, StringSerde)?;
    /// views.at_ms(1_000).pipe("a", "v")?;
    /// clicks.at_ms(2_000).pipe("b", "c")?;
    /// views.at_ms(60_000).pipe("c", "w")?; // the windows of the others close
    /// assert_eq!(out.read_values()?, ["v>None"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn left_join_stream<VO: 'static, VR: 'static>(
        &self,
        other: &KStream<K, VO>,
        joiner: impl Fn(&V, Option<&VO>) -> VR + Send + Sync + 'static,
        windows: JoinWindows,
    ) -> KStream<K, VR> {
        let joiner = move |_: &K, l: &V, r: Option<&VO>| Ok::<_, BoxError>(joiner(l, r));
        self.try_left_join_stream_with(other, joiner, windows, StreamJoined::new())
    }
    /// Like [`left_join_stream`](Self::left_join_stream), with options and a function that receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
    /// let windows = JoinWindows::of(seconds(1)).grace(seconds(0));
    /// let joined = StreamJoined::new().store_named("sums");
    /// left.left_join_stream_with(&right, |_, l, r| l + r.unwrap_or(&0), windows, joined).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("left", "a".to_owned(), 6i64, 0)?;
    /// driver.pipe_at("right", "a".to_owned(), 2i64, 5)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 8)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn left_join_stream_with<VO: 'static, VR: 'static>(
        &self,
        other: &KStream<K, VO>,
        joiner: impl Fn(&K, &V, Option<&VO>) -> VR + Send + Sync + 'static,
        windows: JoinWindows,
        joined: impl Into<StreamJoined<K, V, VO>>,
    ) -> KStream<K, VR> {
        self.try_left_join_stream_with(
            other,
            move |k, l, r| Ok::<_, BoxError>(joiner(k, l, r)),
            windows,
            joined,
        )
    }
    /// Like [`left_join_stream`](Self::left_join_stream), with options and a fallible function that receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let other = builder.stream::<String, i64>("other");
    /// let divide =
    ///     |_: &String, a: &i64, b: Option<&i64>| a.checked_div(*b.unwrap_or(&1)).ok_or("division by zero");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .try_left_join_stream_with(
    ///         &other,
    ///         divide,
    ///         JoinWindows::of(seconds(1)).grace(seconds(0)),
    ///         StreamJoined::named("ratio"),
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 6i64, 0)?;
    /// driver.pipe_at("other", "a".to_owned(), 2i64, 5)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 3)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_left_join_stream_with<VO: 'static, VR: 'static, E: Into<BoxError>>(
        &self,
        other: &KStream<K, VO>,
        joiner: impl Fn(&K, &V, Option<&VO>) -> Result<VR, E> + Send + Sync + 'static,
        windows: JoinWindows,
        joined: impl Into<StreamJoined<K, V, VO>>,
    ) -> KStream<K, VR> {
        let joiner: Joiner<K, V, VO, VR> = Arc::new(move |key, left, right| match left {
            Some(left) => joiner(key, left, right).map_err(Into::into),
            None => Err("a left join has no result without a left record".into()),
        });
        self.add_stream_join(other, joiner, windows, joined.into(), Kind::LEFT)
    }
    /// Like [`join_stream`](Self::join_stream), but also emits unmatched records of either stream.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, String>("clicks");
    /// let windows = JoinWindows::of(seconds(10)).grace(seconds(0));
    /// builder
    ///     .stream::<String, String>("views")
    ///     .outer_join_stream(&clicks, |view, click| format!("{view:?}>{click:?}"), windows)
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let views = driver.input::<String, String>("views", StringSerde, StringSerde)?;
    /// let clicks = driver.input::<String, String>("clicks", StringSerde, StringSerde)?;
    /// let out = driver.output::<String, String>("out", StringSerde, StringSerde)?;
    /// views.at_ms(1_000).pipe("a", "v")?;
    /// clicks.at_ms(2_000).pipe("b", "c")?;
    /// views.at_ms(60_000).pipe("c", "w")?; // the windows of the others close
    /// assert_eq!(out.read_values()?, ["Some(\"v\")>None", "None>Some(\"c\")"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn outer_join_stream<VO: 'static, VR: 'static>(
        &self,
        other: &KStream<K, VO>,
        joiner: impl Fn(Option<&V>, Option<&VO>) -> VR + Send + Sync + 'static,
        windows: JoinWindows,
    ) -> KStream<K, VR> {
        let joiner = move |_: &K, l: Option<&V>, r: Option<&VO>| Ok::<_, BoxError>(joiner(l, r));
        self.try_outer_join_stream_with(other, joiner, windows, StreamJoined::new())
    }
    /// Like [`outer_join_stream`](Self::outer_join_stream), with options and a function that receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
    /// let windows = JoinWindows::of(seconds(1)).grace(seconds(0));
    /// let joined = StreamJoined::new().store_named("sums");
    /// left.outer_join_stream_with(&right, |_, l, r| l.unwrap_or(&0) + r.unwrap_or(&0), windows, joined).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("left", "a".to_owned(), 6i64, 0)?;
    /// driver.pipe_at("right", "a".to_owned(), 2i64, 5)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 8)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn outer_join_stream_with<VO: 'static, VR: 'static>(
        &self,
        other: &KStream<K, VO>,
        joiner: impl Fn(&K, Option<&V>, Option<&VO>) -> VR + Send + Sync + 'static,
        windows: JoinWindows,
        joined: impl Into<StreamJoined<K, V, VO>>,
    ) -> KStream<K, VR> {
        self.try_outer_join_stream_with(
            other,
            move |k, l, r| Ok::<_, BoxError>(joiner(k, l, r)),
            windows,
            joined,
        )
    }
    /// Like [`outer_join_stream`](Self::outer_join_stream), with options and a fallible function that receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let other = builder.stream::<String, i64>("other");
    /// let sum = |_: &String, a: Option<&i64>, b: Option<&i64>| {
    ///     a.unwrap_or(&0).checked_add(*b.unwrap_or(&0)).ok_or("too much")
    /// };
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .try_outer_join_stream_with(
    ///         &other,
    ///         sum,
    ///         JoinWindows::of(millis(10)).grace(seconds(0)),
    ///         StreamJoined::named("sum"),
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("other", "a".to_owned(), 2i64, 5)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 3)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_outer_join_stream_with<VO: 'static, VR: 'static, E: Into<BoxError>>(
        &self,
        other: &KStream<K, VO>,
        joiner: impl Fn(&K, Option<&V>, Option<&VO>) -> Result<VR, E> + Send + Sync + 'static,
        windows: JoinWindows,
        joined: impl Into<StreamJoined<K, V, VO>>,
    ) -> KStream<K, VR> {
        let joiner: Joiner<K, V, VO, VR> = Arc::new(move |k, l, r| joiner(k, l, r).map_err(Into::into));
        self.add_stream_join(other, joiner, windows, joined.into(), Kind::OUTER)
    }

    #[expect(
        clippy::too_many_lines,
        reason = "one node after the other, in the order of Kafka Streams' names"
    )]
    #[track_caller]
    fn add_stream_join<VO: 'static, VR: 'static>(
        &self,
        other: &KStream<K, VO>,
        joiner: Joiner<K, V, VO, VR>,
        windows: JoinWindows,
        joined: StreamJoined<K, V, VO>,
        kind: Kind,
    ) -> KStream<K, VR> {
        let topic = |suffix: &str| -> Option<Arc<str>> { joined.name.name().map(|n| format!("{n}{suffix}").into()) };
        let (key, value) = (joined.key.clone(), joined.value.clone());
        let this = self.partitioned_for_join(topic("-left").as_ref(), key, value);
        let (key, value) = (joined.key.clone(), joined.other_value.clone());
        let other = other.partitioned_for_join(topic("-right").as_ref(), key, value);
        let mut names = self.join_names(&joined, kind);
        if windows.emits_on_arrival {
            names.unmatched_store = None;
        }
        let mut builder = self.builder.borrow_mut();
        if let Some(problem) = windows.problem() {
            builder.invalid_argument(&names.merge, problem);
        }
        let key = builder.resolve_serde(&names.merge, joined.key.as_ref(), this.key_serde.as_ref());
        let value = builder.resolve_serde(&names.merge, joined.value.as_ref(), this.value_serde.as_ref());
        let other_value = builder.resolve_serde(&names.merge, joined.other_value.as_ref(), other.value_serde.as_ref());
        builder.check_join_windows(&names.merge, windows, kind.left_outer);
        builder.check_not_always_null(&names.merge, Some(&key));
        builder.check_not_always_null(&names.merge, Some(&value));
        builder.check_not_always_null(&names.merge, Some(&other_value));
        let sources: BTreeSet<_> = this.sources.union(&other.sources).cloned().into_set();
        let stream = KStream {
            builder: self.builder.clone(),
            node: this.node,
            name: names.merge.clone(),
            key_serde: Some(key.clone()),
            value_serde: None,
            sources: Arc::new(sources.clone()),
            repartition_required: false,
            has_computed_keys: false,
        };
        // Incoming key bytes were written by the stream's serde, so they can be reused only if the join uses it too.
        let reuse = |own: &Option<SharedSerde<K>>| KeyReuse::of(&key, joined.key.is_none() && own.is_some());
        let (reuse_this, reuse_other) = (reuse(&this.key_serde), reuse(&other.key_serde));
        let stores = Stores::new(&joined, &names, windows, (&key, &value, &other_value));
        let mirrored = joiner.clone();
        let mirrored: Joiner<K, VO, V, VR> = Arc::new(move |key, own, other| mirrored(key, other, own));
        let this_plan = Arc::new(SidePlan {
            side: JoinSide::Left,
            is_outer: kind.left_outer,
            other_is_outer: kind.right_outer,
            windows,
            key: key.clone(),
            reuse_key_bytes: reuse_this,
            value: value.clone(),
            other_value: other_value.clone(),
            other_store: names.other_store.clone(),
            unmatched_store: names.unmatched_store.clone(),
            left_store: names.this_store.clone(),
            joiner,
        });
        let other_plan = Arc::new(SidePlan {
            side: JoinSide::Right,
            is_outer: kind.right_outer,
            other_is_outer: kind.left_outer,
            windows: windows.reversed(),
            key,
            reuse_key_bytes: reuse_other,
            value: other_value,
            other_value: value,
            other_store: names.this_store.clone(),
            unmatched_store: names.unmatched_store.clone(),
            left_store: names.this_store.clone(),
            joiner: mirrored,
        });
        let store_records = processor(store_records_factory(this_plan.clone(), names.this_store.clone()));
        let this_windowed = builder.add(&[this.node], names.this_windowed.clone(), Step::Other, store_records);
        let store_records = processor(store_records_factory(other_plan.clone(), names.other_store.clone()));
        let other_windowed = builder.add(&[other.node], names.other_windowed.clone(), Step::Other, store_records);
        this.allow_repartition(
            &mut builder,
            this_windowed,
            Some(&this_plan.key),
            Some(&this_plan.value),
        );
        other.allow_repartition(
            &mut builder,
            other_windowed,
            Some(&other_plan.key),
            Some(&other_plan.value),
        );
        let self_join = self_join_factory(this_plan.clone());
        let (this_side, other_side) = (side_factory(this_plan), side_factory(other_plan));
        let merge = pass_through::<K, VR>();
        let copartitioned: Vec<_> = sources.into_iter().collect();
        let name = names.merge.clone();
        let write = move |name: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.copartition(&copartitioned);
            if writer.self_joins.contains(name) {
                let windowed = std::slice::from_ref(&names.this_windowed);
                writer.add_processor(
                    name,
                    windowed,
                    Operator::stream_join(Time::Unchanged),
                    self_join.clone(),
                );
                writer.add_store(stores.this.clone(), &[names.this_windowed.clone(), name.clone()]);
                return;
            }
            let (this, that) = (&names.this_join, &names.other_join);
            for (side, parent, (operator, factory)) in [
                (this, &names.this_windowed, this_side.clone()),
                (that, &names.other_windowed, other_side.clone()),
            ] {
                writer.add_processor(side, std::slice::from_ref(parent), operator, factory);
            }
            writer.add_processor(name, &[this.clone(), that.clone()], Operator::map(), merge.clone());
            writer.add_store(stores.this.clone(), &[names.this_windowed.clone(), that.clone()]);
            writer.add_store(stores.other.clone(), &[names.other_windowed.clone(), this.clone()]);
            if let Some(waiting) = &stores.waiting {
                writer.add_store(waiting.clone(), &[this.clone(), that.clone()]);
            }
        };
        let mut node = GraphNode::new(name, Step::Other, write);
        node.joins_null_keys = kind.left_outer || kind.right_outer;
        if let Some((left, right)) = joined.late {
            connect_late(&mut builder, this_windowed, left, &this.sources);
            connect_late(&mut builder, other_windowed, right, &other.sources);
        } else {
            // The optimizer may turn this into a self-join. With streams of late records it must not: they need both
            // sides.
            node.step = Step::StreamJoin { other_windowed };
        }
        let node = builder.add_node(&[this.node, other.node], node);
        KStream { node, ..stream }
    }

    #[track_caller]
    fn join_names<VO>(&self, joined: &StreamJoined<K, V, VO>, kind: Kind) -> Names {
        let mut builder = self.builder.borrow_mut();
        let given = joined.name.name();
        let (this_suffix, this_prefix, shared) = match kind.right_outer {
            true => ("-outer-this-join", "KSTREAM-OUTERTHIS-", "-outer-shared-join"),
            false => ("-this-join", "KSTREAM-JOINTHIS-", "-left-shared-join"),
        };
        let (other_suffix, other_prefix) = match kind.left_outer {
            true => ("-outer-other-join", "KSTREAM-OUTEROTHER-"),
            false => ("-other-join", "KSTREAM-JOINOTHER-"),
        };
        let this_windowed = builder.suffixed(given, "-this-windowed", "KSTREAM-WINDOWED-");
        let other_windowed = builder.suffixed(given, "-other-windowed", "KSTREAM-WINDOWED-");
        let index = builder.counter;
        let this_generated = builder.new_processor_name(this_prefix);
        let other_generated = builder.new_processor_name(other_prefix);
        let operator = |suffix: &str, generated: &Arc<str>| -> Arc<str> {
            given.map_or_else(|| generated.clone(), |given| format!("{given}{suffix}").into())
        };
        let store = |suffix: &str, generated: &str| -> Arc<str> {
            let base = joined
                .store_name
                .as_ref()
                .map_or_else(|| generated.to_owned(), |n| format!("{n}{suffix}"));
            format!("{base}-store").into()
        };
        let unmatched = builder.name_with_index("KSTREAM-OUTERSHARED-", index);
        Names {
            this_join: operator(this_suffix, &this_generated),
            other_join: operator(other_suffix, &other_generated),
            merge: builder.suffixed(given, "-merge", "KSTREAM-MERGE-"),
            this_store: store(this_suffix, &this_generated),
            other_store: store(other_suffix, &other_generated),
            unmatched_store: kind.left_outer.then(|| store(shared, &unmatched)),
            this_windowed,
            other_windowed,
        }
    }
}

fn settings(windows: JoinWindows) -> Settings {
    let window = format!("{} ms before and {} ms after", windows.before_ms, windows.after_ms);
    let settings = Settings::of(manifest::Kind::StreamJoin).with(Setting::JoinWindow, window);
    settings.with_ms(Setting::Grace, windows.grace_ms)
}

fn processor(
    factory: Arc<dyn crate::engine::NodeFactory>,
) -> impl Fn(&Arc<str>, &[Arc<str>], &mut TopologyWriter) + 'static {
    move |name, parents, writer| {
        writer.add_processor(name, parents, Operator::stream_join(Time::Unchanged), factory.clone())
    }
}

/// The stores of a join. They are never cached, because a join needs every record.
struct Stores {
    this: StoreBuilder,
    other: StoreBuilder,
    waiting: Option<StoreBuilder>,
}
impl Stores {
    fn new<K: 'static, V: 'static, VO: 'static>(
        joined: &StreamJoined<K, V, VO>,
        names: &Names,
        windows: JoinWindows,
        serdes: (&SharedSerde<K>, &SharedSerde<V>, &SharedSerde<VO>),
    ) -> Self {
        let retention_ms = windows.retention_ms();
        let kind = StoreKind::Window {
            timestamped: false,
            window_size_ms: windows.size_ms(),
            retention_ms,
            segment_interval_ms: (retention_ms / 2).max(60_000),
            retain_duplicates: true,
        };
        let make = |name: &Arc<str>, kind: &StoreKind, headers: LoggedHeaders| {
            let (name, kind) = (name.clone(), kind.clone());
            let settings = match kind {
                StoreKind::Raw => Settings::of(manifest::Kind::UnmatchedRecords),
                _ => settings(windows),
            };
            let mut store = StoreBuilder::persistent(name, kind, settings);
            // If no backend is set, the topology writer replaces this one with the application's default.
            store.spec.backend = joined.backend.unwrap_or(StoreBackend::Persistent);
            store.spec.logging = joined.logging;
            store.spec.logged_headers = headers;
            store.keys = Some(match store.spec.kind {
                StoreKind::Raw => super::stream_join_keys::unmatched_keys(serdes.0),
                _ => KeyFormat {
                    codec: Arc::new(serdes.0.clone()),
                    content: Content::Table,
                    value: None,
                },
            });
            store.default_backend = joined.backend.is_none();
            store.topic_config.clone_from(&joined.topic_config);
            store
        };
        let (key, value, other_value) = serdes;
        Self {
            this: make(&names.this_store, &kind, LoggedHeaders::Always)
                .with_encodings(key, value)
                .with_serdes(StoreSerdes {
                    key: key.clone(),
                    value: value.clone(),
                }),
            other: make(&names.other_store, &kind, LoggedHeaders::Always)
                .with_encodings(key, other_value)
                .with_serdes(StoreSerdes {
                    key: key.clone(),
                    value: other_value.clone(),
                }),
            waiting: names
                .unmatched_store
                .as_ref()
                .map(|name| make(name, &StoreKind::Raw, LoggedHeaders::Never)),
        }
    }
}
