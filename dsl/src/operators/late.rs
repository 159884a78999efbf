//! The stream of the records that came too late for a windowed aggregation or a stream-stream join.
//!
//! The node of this stream is created before that aggregation or join. `connect_late` later makes it their child.
use std::{collections::BTreeSet, sync::Arc};

use super::merge::PassThrough;
use crate::{
    engine::port,
    options::StreamJoined,
    ordered::IntoOrdered,
    stream::{KStream, factory},
    topology::{Builder, GraphId, Operator, Step, TopologyWriter},
};

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Returns an unconnected stream of this type, which [`connect_late`] later connects to an operator.
    #[track_caller]
    pub(crate) fn late_stream(&self, name: Arc<str>) -> Self {
        let write = |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            if parents.is_empty() {
                let message =
                    "no windowed aggregation or join feeds this stream of late records; call late() once, before it";
                writer.violation(name, message);
            }
            let pass = factory(|scope| {
                let mut port = port(PassThrough::<K, V> {
                    children: scope.children()?,
                });
                port.takes_late_records = true;
                Ok(port)
            });
            writer.add_processor(name, parents, Operator::map(), pass);
        };
        let mut builder = self.builder.borrow_mut();
        builder.check_name(&name);
        Self {
            node: builder.add(&[Builder::ROOT], name.clone(), Step::Other, write),
            sources: Arc::new([name.clone()].into_set()),
            name,
            repartition_required: false,
            has_computed_keys: false,
            ..self.clone()
        }
    }
}

/// Makes `operator`, which reads from `sources`, the parent of a stream of late records.
#[track_caller]
pub(crate) fn connect_late(builder: &mut Builder, operator: GraphId, late: GraphId, sources: &BTreeSet<Arc<str>>) {
    let Some(name) = builder.nodes.get(late.0).map(|node| node.name.clone()) else {
        return;
    };
    let (mut to_visit, mut downstream_nodes) = (vec![late], BTreeSet::new());
    while let Some(id) = to_visit.pop() {
        if let Some(node) = builder.nodes.get(id.0).filter(|_| downstream_nodes.insert(id)) {
            to_visit.extend(&node.children);
        }
    }
    if downstream_nodes.contains(&operator) || sources.contains(&name) {
        return builder.violation(
            &name,
            "late records cannot be an input of the operator that rejects them",
        );
    }
    builder.unlink(Builder::ROOT, late);
    builder.link(operator, late);
    builder.history.journal.late_streams.insert(name.clone());
    builder.source_aliases.insert(name, sources.iter().cloned().collect());
}

impl<K: 'static, V1: 'static, V2: 'static> StreamJoined<K, V1, V2> {
    /// Returns two streams with the late records of `left` and `right`. Pass these options to the join of those
    /// streams.
    ///
    /// A record is late if its join window and the grace period have passed. It then goes to this stream unchanged, and is
    /// neither joined nor counted as dropped. The two operators are called `<name>-left` and `<name>-right`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let (left, right) = (builder.stream::<String, i64>("in"), builder.stream::<String, i64>("other"));
    /// let mut joined = StreamJoined::new();
    /// let (late_left, late_right) = joined.late("too-late", &left, &right);
    /// late_left.merge(&late_right).to("late");
    /// let windows = JoinWindows::of(millis(10)).grace(seconds(0));
    /// left.try_join_stream_with(&right, |_, l, r| Ok::<_, BoxError>(l + r), windows, joined).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 100)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5)?;
    /// assert_eq!(driver.read::<String, i64>("late")?, [("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn late(
        &mut self,
        name: &str,
        left: &KStream<K, V1>,
        right: &KStream<K, V2>,
    ) -> (KStream<K, V1>, KStream<K, V2>) {
        let mut left = left.late_stream(format!("{name}-left").into());
        let mut right = right.late_stream(format!("{name}-right").into());
        // A repartition for the join uses the join's key serde, so a record's key bytes may come from either serde.
        if self.key.is_some() {
            (left.key_serde, right.key_serde) = (None, None);
        }
        self.late = Some((left.node, right.node));
        (left, right)
    }
}
