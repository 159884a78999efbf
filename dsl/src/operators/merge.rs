//! The `merge` operator.
use std::{cell::Cell, collections::BTreeSet, rc::Rc, slice::from_ref, sync::Arc};

use crate::{
    engine::{Announcements, Children, NodeFactory, ProcessResult, Receiver, Record, TaskContext, Upcoming, port},
    ordered::IntoOrdered,
    serde::{Assurance, SharedSerde, normalized},
    stream::{KStream, Named, factory},
    topology::{Builder, Operator, Step, TopologyWriter},
};

/// Forwards every record unchanged. Used for branches.
pub(crate) struct PassThrough<K, V> {
    pub(crate) children: Children<K, V>,
}
impl<K, V> Receiver<K, V> for PassThrough<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        self.children.forward(cx, record)
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.children.expect(next)
    }
}

/// Like [`PassThrough`], for a node with several parents.
struct Merge<K, V> {
    children: Children<K, V>,
    announcements: Rc<Announcements>,
    /// The number of the announcement that was passed on last.
    passed_on: Cell<u64>,
}
impl<K, V> Receiver<K, V> for Merge<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        self.children.forward(cx, record)
    }

    /// An announcement takes every branch. If each passed it on, the calls would double with every merge in a row.
    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        let current = self.announcements.0.get();
        self.passed_on.replace(current) != current && self.children.expect(next)
    }
}

pub(super) fn pass_through<K: 'static, V: 'static>() -> Arc<dyn NodeFactory> {
    factory(|scope| {
        Ok(port(Merge::<K, V> {
            children: scope.children()?,
            announcements: scope.context().shared(""),
            passed_on: Cell::new(0),
        }))
    })
}

/// Normalizes computed keys before they are merged with keys that must keep their bytes.
struct NormalizeKeys<K, V> {
    name: Arc<str>,
    serde: SharedSerde<K>,
    children: Children<K, V>,
}
impl<K, V> Receiver<K, V> for NormalizeKeys<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        // If the serde panics, the sink that writes the key reports that.
        match cx.call(&self.name, || normalized(&*self.serde, record.key)) {
            Ok(Some(key)) => self.children.forward(cx, record.with_key(&key)),
            _ => self.children.forward(cx, record),
        }
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Returns the node with computed keys and a [`NormalizeKeys`] for it, if the other stream needs that.
    fn normalize_before_merge(&self, other: &Self, builder: &Builder) -> Option<(Arc<str>, Arc<dyn NodeFactory>)> {
        let (computed, kept) = if self.has_computed_keys {
            (self, other)
        } else {
            (other, self)
        };
        if !builder.event_time.exact || !computed.has_computed_keys || kept.has_computed_keys {
            return None;
        }
        let of_sources = (builder.source_serdes.iter()).filter_map(|(topic, serdes)| Some((topic, serdes.key.of()?)));
        let serde = builder.default_serde::<K>().or_else(|| kept.key_serde.clone());
        let serde = serde.or_else(|| Some(of_sources.min_by_key(|(topic, _)| *topic)?.1));
        let serde = serde.filter(|serde| serde.assurance() != Assurance::Plain)?;
        let normalize = factory(move |scope| {
            Ok(port(NormalizeKeys::<K, V> {
                name: scope.name().clone(),
                serde: serde.clone(),
                children: scope.children()?,
            }))
        });
        Some((builder.nodes[computed.node.0].name.clone(), normalize))
    }

    /// Merges the records of both streams, in no particular order between them.
    ///
    /// Merged topics must be co-partitioned before an operator that keeps state by key; call `repartition()` after the
    /// merge. Otherwise start-up fails in an exact topology. Under `like_kafka_streams()`, it fails for `process_keyed`, and for
    /// `rolling` and `process_async` unless they already have state. For other operators it warns, because topics
    /// without common keys give right results.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let left = builder.stream::<String, i64>("left");
    /// left.merge(&builder.stream("right")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("left", "a".to_owned(), 1i64)?;
    /// driver.pipe("right", "b".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1), ("b".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn merge(&self, other: &Self) -> Self {
        self.merge_with(other, Named::default())
    }
    /// Like [`merge`](Self::merge), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let more = builder.stream::<String, i64>("more");
    /// builder.stream::<String, i64>("in").merge_with(&more, "all").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("more", "b".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1), ("b".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn merge_with(&self, other: &Self, named: impl Into<Named>) -> Self {
        let name = self.next_name(&named.into(), "KSTREAM-MERGE-");
        let factory = pass_through::<K, V>();
        let mut builder = self.builder.borrow_mut();
        let normalize = self.normalize_before_merge(other, &builder);
        let has_computed_keys = (self.has_computed_keys || other.has_computed_keys) && normalize.is_none();
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let mut parents = parents.to_vec();
            // This is no logical node, because that would change which repartition topics the optimizer merges.
            if let Some((computed, normalize)) = &normalize
                && let Some(parent) = parents.iter_mut().find(|parent| *parent == computed)
            {
                *parent = format!("{name}-normalize-keys").into();
                writer.add_processor(parent, from_ref(computed), Operator::map(), normalize.clone());
            }
            writer.add_processor(name, &parents, Operator::pass(), factory.clone());
        };
        let sources: BTreeSet<_> = self.sources.union(&other.sources).cloned().into_set();
        let step = Step::Merges { has_computed_keys };
        let node = builder.add(&[self.node, other.node], name.clone(), step, write);
        self.allow_repartition(&mut builder, node, None, None);
        other.allow_repartition(&mut builder, node, None, None);
        Self {
            builder: self.builder.clone(),
            node,
            name,
            // The two streams may have different serdes, so neither is inherited.
            key_serde: None,
            value_serde: None,
            sources: Arc::new(sources),
            repartition_required: self.repartition_required || other.repartition_required,
            has_computed_keys,
        }
    }
}
