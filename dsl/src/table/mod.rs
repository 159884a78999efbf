//! Tables: the latest value of each key, and its updates.
pub(crate) mod decoded;
pub(crate) mod emitted;
pub(crate) mod encode;
pub(crate) mod faults;
pub(crate) mod getter;
mod global;
pub(crate) mod output;
mod plan;
mod scan;
pub(crate) mod store;
pub(crate) mod view;

use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use crate::{
    serde::SharedSerde,
    store::Queryable,
    stream::Named,
    topology::{BuilderRef, GraphId},
};

pub use global::GlobalKTable;
pub(crate) use plan::PlannedStore;
use view::TableView;

/// A table: the latest value of each key. Values are never null: a null deletes the row. Kafka Streams: `KTable`. Cheap
/// to clone, and does not borrow the builder.
pub struct KTable<K, V> {
    pub(crate) builder: BuilderRef,
    pub(crate) node: GraphId,
    pub(crate) name: Arc<str>,
    pub(crate) key_serde: Option<SharedSerde<K>>,
    pub(crate) value_serde: Option<SharedSerde<V>>,
    pub(crate) sources: Arc<BTreeSet<Arc<str>>>,
    pub(crate) queryable: Option<Arc<str>>,
    pub(crate) view: Rc<dyn TableView<K, V>>,
}

impl<K, V> Clone for KTable<K, V> {
    fn clone(&self) -> Self {
        Self {
            builder: self.builder.clone(),
            node: self.node,
            name: self.name.clone(),
            key_serde: self.key_serde.clone(),
            value_serde: self.value_serde.clone(),
            sources: self.sources.clone(),
            queryable: self.queryable.clone(),
            view: self.view.clone(),
        }
    }
}
impl<K, V> std::fmt::Debug for KTable<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KTable")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

impl<K: 'static, V: 'static> KTable<K, V> {
    /// Returns the name of the operator whose output this is.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let counts = builder.stream::<String, i64>("in").group_by_key().count();
    /// assert_eq!(counts.name(), "KSTREAM-AGGREGATE-0000000002");
    /// ```
    pub fn name(&self) -> &str {
        &self.name
    }
    /// Returns the store name for interactive queries, or `None` if there is none.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// assert_eq!(
    ///     builder
    ///         .stream::<String, i64>("in")
    ///         .group_by_key()
    ///         .count_with("counts")
    ///         .queryable_store_name(),
    ///     Some("counts")
    /// );
    /// assert_eq!(
    ///     builder
    ///         .stream::<String, i64>("in")
    ///         .group_by_key()
    ///         .count()
    ///         .queryable_store_name(),
    ///     None
    /// );
    /// ```
    #[doc(alias = "queryableStoreName")]
    pub fn queryable_store_name(&self) -> Option<&str> {
        self.queryable.as_deref()
    }
    /// Returns a handle for interactive queries, whether or not the store is named. If the table has no store, `build`
    /// fails: materialize it with [`Materialized::named`](crate::options::Materialized::named).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let counts = builder.stream::<String, i64>("in").group_by_key().count();
    /// let queryable = counts.queryable(); // for `app.local(&queryable)` of the running application
    /// assert_eq!(queryable.store_name(), "KSTREAM-AGGREGATE-STATE-STORE-0000000001");
    /// let large = counts.filter(|_, n| *n > 5);
    /// large.queryable();
    /// assert!(builder.build().unwrap_err().to_string().contains("Materialized::named"));
    /// ```
    pub fn queryable(&self) -> Queryable<K, V> {
        self.view.queryable().unwrap_or_else(|| {
            let problem =
                "the table is to be queried, but it has no store of its own: give it one with `Materialized::named`";
            self.builder.borrow_mut().invalid_argument(&self.name, problem);
            Queryable::of(self.name.clone())
        })
    }
    /// Returns a table derived from this one, with the same keys.
    pub(crate) fn derived<V2>(
        &self,
        (node, name): (GraphId, Arc<str>),
        (key_serde, value_serde): (Option<SharedSerde<K>>, Option<SharedSerde<V2>>),
        queryable: Option<Arc<str>>,
        view: Rc<dyn TableView<K, V2>>,
    ) -> KTable<K, V2> {
        KTable {
            builder: self.builder.clone(),
            node,
            name,
            key_serde,
            value_serde,
            sources: self.sources.clone(),
            queryable,
            view,
        }
    }
    /// Returns the given name or generates one with `prefix`. As in Kafka Streams, the name counter advances anyway.
    #[track_caller]
    pub(crate) fn next_name(&self, named: &Named, prefix: &str) -> Arc<str> {
        self.builder.borrow_mut().name_consuming_index(named.name(), prefix)
    }
}
