//! Traces a store to its input topics, which determine the task and instance that own a key.
use std::sync::Arc;

use super::{
    TopicRef, Topology,
    node::{depth_first_upstream, store_users},
};
use crate::serde::RowText;

/// The owner of a store's rows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreOrigin {
    /// Each task of a sub-topology holds one partition.
    Tasks {
        /// The sub-topology ID.
        subtopology: u32,
        /// The input topics. The store has as many partitions as the largest of them.
        topics: Vec<TopicRef>,
    },
    /// Every instance holds all rows.
    Global,
}

impl Topology {
    /// Returns the owner of a store's rows, or `None` if there is no such store.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::topology::StoreOrigin;
    /// let builder = StreamsBuilder::new();
    /// builder.stream::<String, i64>("in").group_by_key().count_with("counts");
    /// builder.global_table_with::<String, i64>("rates", Materialized::named("rates"));
    /// let topology = builder.build()?;
    /// let Some(StoreOrigin::Tasks { topics, .. }) = topology.store_origin("counts") else { panic!("no such store") };
    /// assert_eq!(topics[0].full_name("app"), "in");
    /// assert_eq!(topology.store_origin("rates"), Some(StoreOrigin::Global));
    /// assert_eq!(topology.store_origin("prices"), None);
    /// # Ok::<(), BuildError>(())
    /// ```
    pub fn store_origin(&self, store: &str) -> Option<StoreOrigin> {
        let data = &*self.inner;
        if data.global_stores.iter().any(|global| *global.spec.name == *store) {
            return Some(StoreOrigin::Global);
        }
        let contains_store = |stores: &[super::StoreDefinition]| stores.iter().any(|known| *known.spec.name == *store);
        let subtopology = data.subtopologies.iter().find(|s| contains_store(&s.stores))?;
        let users = store_users(&data.nodes, store).filter(|node| subtopology.nodes.contains(node));
        let upstream = depth_first_upstream(&data.nodes, users.collect());
        Some(StoreOrigin::Tasks {
            subtopology: subtopology.id,
            topics: upstream.iter().flat_map(|n| data.nodes[*n].source_topics()).collect(),
        })
    }

    /// Returns a text converter for a store's rows, or `None` if the store or its types are unknown.
    pub fn row_text(&self, store: &str) -> Option<Arc<dyn RowText>> {
        self.any_store_named(store)?.text.clone()
    }
}
