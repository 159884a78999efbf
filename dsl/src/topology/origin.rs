//! Looks up the stores of a topology: where their rows come from, and how they are read and merged.
use std::{any::type_name, sync::Arc};

use super::{
    StoreBuilder, TopicRef, Topology,
    keys::{KeyFormat, Merge},
    node::{depth_first_upstream, store_owner, store_users, topics_read},
};
use crate::serde::{RowText, SerdeError, SharedSerde, write};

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
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::topology::StoreOrigin;
    /// let builder = StreamsBuilder::exact();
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
        let subtopology = data.subtopology_of(store_owner(&data.nodes, store)?)?;
        let upstream = depth_first_upstream(&data.nodes, store_users(&data.nodes, store).collect());
        Some(StoreOrigin::Tasks {
            subtopology: subtopology.id,
            topics: topics_read(&data.nodes, upstream),
        })
    }

    /// Returns a text converter for a store's rows, or `None` if the store or its types are unknown.
    pub fn row_text(&self, store: &str) -> Option<Arc<dyn RowText>> {
        self.any_store_named(store)?.text.clone()
    }

    /// Sets how a store combines an older and a newer row that turn out to have equal keys.
    ///
    /// Such rows appear when stored keys are migrated to the current encoding of their serde. By default, a table keeps
    /// the newer row, and an aggregation or a custom store stops the application. Names and topics do not change.
    ///
    /// A table keeps the row with the later timestamp and logs how many it replaced. A versioned table keeps both
    /// histories. An aggregation, its suppression buffer or a custom store keeps both rows and stops until
    /// `merge_equal_keys` says how to combine them. The merged value is forwarded with the key's next update. Results
    /// that were already derived from the two rows, such as an aggregation of a table, are not corrected. Windows and
    /// sessions are merged only if their bounds are equal.
    ///
    /// # Migration of stored keys
    ///
    /// Before a task processes input or serves queries, it checks all its keys and then moves the outdated rows, in the
    /// store and in the changelog. It forwards nothing. An interrupted migration resumes, under either processing
    /// guarantee. Standby replicas follow the changelog. Each instance converts its own global stores, optimised source
    /// tables, stream-stream join windows and stores without a changelog.
    ///
    /// Under at-least-once processing, a crash during the migration of a full LRU store can evict the row that was
    /// being moved.
    ///
    /// Rolling features, `top_n`, `top_values`, and map and list stores cannot convert their keys. A start fails if
    /// none of the last 64 records in any partition of such a changelog has the current encoding. Return to the
    /// previous encoding, or rebuild the state.
    ///
    /// # Errors
    /// Fails if the topology has no such store with values of type `V`.
    pub fn merge_equal_keys<V: 'static>(
        mut self,
        store: &str,
        merge: impl Fn(V, V) -> V + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let serde = self
            .key_format(store)
            .and_then(|keys| keys.value.as_ref()?.downcast_ref::<SharedSerde<V>>().cloned());
        let serde = serde.ok_or_else(|| {
            format!(
                "the topology has no store `{store}` with values of type {}",
                type_name::<V>()
            )
        })?;
        let merge: Merge = Arc::new(move |older, newer| {
            let (merged, mut bytes) = (merge(serde.deserialize(older)?, serde.deserialize(newer)?), Vec::new());
            let is_present = write(&*serde, &merged, &mut bytes)?;
            is_present
                .then_some(bytes)
                .ok_or_else(|| SerdeError::new("the merged value is null"))
        });
        Arc::make_mut(&mut self.merges).insert(store.into(), merge);
        Ok(self)
    }

    /// Returns whether the stores of a node's sub-topology hold keys in the encoding of the input.
    pub(super) fn keeps_input_keys(&self, node: usize) -> bool {
        let subtopology = self.inner.subtopology_of(node);
        subtopology.is_some_and(|subtopology| self.input_key_holders.contains(&subtopology.id))
    }

    pub(super) fn key_format(&self, store: &str) -> Option<&KeyFormat> {
        self.any_store_named(store)?.keys.as_ref()
    }

    /// Returns the store of this name, unless it is a global store.
    pub(crate) fn store_named(&self, name: &str) -> Option<&StoreBuilder> {
        self.inner.stores.iter().find(|store| *store.spec.name == *name)
    }

    /// Returns the store of this name, which may be a global store.
    pub(crate) fn any_store_named(&self, name: &str) -> Option<&StoreBuilder> {
        let mut stores = self.inner.stores.iter().chain(&self.inner.global_store_builders);
        stores.find(|store| *store.spec.name == *name)
    }
}
