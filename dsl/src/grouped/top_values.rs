//! Adds `top_values` to a grouped stream.
use std::sync::Arc;

use super::KGroupedStream;
use crate::{
    operators::{Numeric, Top, top_values::Definition},
    options::Materialized,
    serde::{DefaultSerde, SharedSerde, framing::PairsSerde},
    table::{KTable, view::StoredView},
    topology::{Step, TopologyWriter},
};

impl<K: 'static, V: 'static> KGroupedStream<K, V> {
    /// Keeps the values with the highest total weight for each key, with their scores, highest first.
    ///
    /// `weigh` returns the value that a record counts for, and a weight that is not negative. A record whose value or
    /// weight is `None` is left out. Ties are ordered by the bytes of the values. [`Top`] sets the length of the lists
    /// and how long a weight counts. The result has a queryable store, and a key without values is deleted.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let cards = builder.stream::<String, i64>("payments").group_by_key();
    /// let usual = cards.top_values(Top::named("usual", 2), |merchant| (*merchant, 1_i64)).queryable();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for merchant in [8_i64, 9, 7, 9] {
    ///     driver.pipe("payments", "ann".to_owned(), merchant)?;
    /// }
    /// assert_eq!(driver.query(&usual, &"ann".to_owned())?, Some(vec![(9, 2), (7, 1)]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn top_values<I: 'static, N: Numeric>(
        &self,
        top: Top,
        weigh: impl Fn(&V) -> (I, N) + Send + Sync + 'static,
    ) -> KTable<K, Vec<(I, N::Number)>> {
        let (name, key, null_check) = (top.name.clone(), self.key_serde(), self.null_check());
        let parent = self.partitioned_for_named(&name);
        let mut builder = self.builder().borrow_mut();
        if let Some(problem) = top.problem::<N>() {
            builder.invalid_argument(&name, problem);
        }
        let item = builder.resolve_serde::<I>(&name, None, None);
        builder.check_not_always_null(&name, Some(&item));
        builder.check_not_always_null(&name, null_check.as_ref());
        let list: SharedSerde<Vec<(I, N::Number)>> = Arc::new(PairsSerde(item.clone(), N::Number::default_serde()));
        let lists = Materialized::named(name.clone()).plan_aggregate(&mut builder, &name, key.as_ref(), Some(&list));
        builder.check_key_is_not_nullable(&name, &lists.plan.key);
        let view = StoredView::new(&lists.plan);
        let definition = Arc::new(Definition {
            top,
            lists: lists.plan,
            item,
            null_check,
            weigh: Box::new(weigh),
        });
        let (store, send_old) = (lists.store, view.send_old.clone());
        let write = move |_: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            definition.add_to(writer, parents, store.clone(), send_old.get());
        };
        let node = builder.add(&[parent.node], name.clone(), Step::Other, write);
        self.allow_repartition(&mut builder, &parent, node);
        view.into_table(self.builder(), (node, name.clone()), parent.sources, Some(name))
    }
}
