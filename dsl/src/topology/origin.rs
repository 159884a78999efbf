//! Traces a store to its input topics, which determine the task and instance that own a key.
use std::{collections::BTreeSet, sync::Arc};

use super::{TopicRef, Topology, TopologyData, node::users};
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
        let has_it = |stores: &[super::StoreDefinition]| stores.iter().any(|known| *known.spec.name == *store);
        let subtopology = data.subtopologies.iter().find(|s| has_it(&s.stores))?;
        let users = users(&data.nodes, store).filter(|node| subtopology.nodes.contains(node));
        Some(StoreOrigin::Tasks {
            subtopology: subtopology.id,
            topics: inputs(data, users.collect()),
        })
    }

    /// Returns a text converter for a store's rows, or `None` if the store or its types are unknown.
    pub fn row_text(&self, store: &str) -> Option<Arc<dyn RowText>> {
        let data = &*self.inner;
        let all = data.stores.iter().chain(&data.global_stores_built);
        all.filter(|known| *known.spec.name == *store)
            .find_map(|known| known.text.clone())
    }
}

/// Returns the topics upstream of these nodes.
fn inputs(data: &TopologyData, mut waiting: Vec<usize>) -> Vec<TopicRef> {
    let (mut seen, mut topics) = (BTreeSet::new(), Vec::new());
    while let Some(index) = waiting.pop() {
        let Some(node) = data.nodes.get(index).filter(|_| seen.insert(index)) else {
            continue;
        };
        topics.extend(node.source_topics());
        waiting.extend(&node.parents);
    }
    topics
}
