//! Adds the operator for rolling features to a grouped stream.
use std::sync::Arc;

use super::KGroupedStream;
use crate::{
    operators::{Features, Rolling, late::connect_late},
    stream::KStream,
    topology::{GraphNode, TopologyWriter, node::Role},
};

impl<K: 'static, V: 'static> KGroupedStream<K, V> {
    /// Maps each record together with aggregates of its key's recent records.
    ///
    /// A *horizon* is the length of time that an aggregate looks back. For a record at time `t`, a horizon `h` covers
    /// the record itself and all previously received records with a timestamp from `t - h` to `t` inclusive. Results
    /// are emitted immediately and never revised. A record that arrives after the [grace period](Rolling::grace) goes
    /// to [`late`](Self::late), or is counted as dropped.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::new();
    /// let mut features = Rolling::<i64>::named("card");
    /// let [minute, hour] = features.sum("spent", [minutes(1), hours(1)], |cents| *cents);
    /// let cards = builder.stream::<String, i64>("payments").group_by_key();
    /// cards.rolling(features, move |_, r| format!("{} {}", r[minute], r[hour])).to("spent");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("payments", "ann".to_owned(), 5i64, 0)?;
    /// driver.pipe_at("payments", "ann".to_owned(), 7i64, 90_000)?;
    /// assert_eq!(driver.output("spent", StringSerde, StringSerde)?.read_values()?, ["5 5", "7 12"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn rolling<W: 'static>(
        &self,
        features: Rolling<V>,
        output: impl Fn(&V, &Features) -> W + Send + Sync + 'static,
    ) -> KStream<K, W> {
        let (name, key) = (features.name().clone(), self.key_serde());
        let parent = self.partitioned_for_named(&name);
        let mut builder = self.builder().borrow_mut();
        if let Some(problem) = features.problem() {
            builder.invalid_argument(&name, problem);
        }
        let key = builder.resolve_serde(&name, key.as_ref(), parent.key_serde.as_ref());
        builder.check_not_always_null(&name, Some(&key));
        let (store, factory) = features.into_operator(key, Box::new(output));
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_processor(name, parents, factory.clone());
            writer.set_role(name, Role::Rolling);
            writer.add_store(store.clone(), std::slice::from_ref(name));
        };
        let mut node = GraphNode::new(name.clone(), write);
        node.value_changing = true;
        let node = builder.add(&[parent.node], node);
        if let Some(late) = self.late.take() {
            connect_late(&mut builder, node, late, &parent.sources);
        }
        parent.derived(node, name, parent.new_value())
    }
}
