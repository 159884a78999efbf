//! The DSL handle of a global table.
use std::{fmt, sync::Arc};

use crate::{
    serde::SharedSerde,
    store::{Queryable, ValueAndTimestamp},
};

use super::getter::{GetterFactory, RowOf, derived};

/// A table that is fully replicated on every instance, for joins by any key. Kafka Streams: `GlobalKTable`. Cheap to
/// clone, and does not borrow the builder.
///
/// Created by [`StreamsBuilder::global_table`](crate::stream::StreamsBuilder::global_table).
pub struct GlobalKTable<K, V> {
    pub(crate) store: Arc<str>,
    pub(crate) key_serde: SharedSerde<K>,
    pub(crate) getter: GetterFactory<K, V>,
    /// The lead time of a versioned table.
    pub(crate) lead_ms: Option<i64>,
    pub(crate) queryable: Option<Arc<str>>,
}

impl<K, V> Clone for GlobalKTable<K, V> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            key_serde: self.key_serde.clone(),
            getter: self.getter.clone(),
            lead_ms: self.lead_ms,
            queryable: self.queryable.clone(),
        }
    }
}
impl<K, V> fmt::Debug for GlobalKTable<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GlobalKTable")
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}

impl<K: 'static, V: 'static> GlobalKTable<K, V> {
    /// Returns the store name for interactive queries, or `None` if the table is unnamed.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let rates = builder.global_table_with::<String, i64>("rates", Materialized::named("all-rates"));
    /// assert_eq!(rates.queryable_store_name(), Some("all-rates"));
    /// assert_eq!(builder.global_table::<String, i64>("names").queryable_store_name(), None);
    /// ```
    #[doc(alias = "queryableStoreName")]
    pub fn queryable_store_name(&self) -> Option<&str> {
        self.queryable.as_deref()
    }
    /// Returns the store name, generated if the table is unnamed. Any processor can read the store without connecting.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let rates = builder.global_table_with::<String, i64>("rates", Materialized::named("all-rates"));
    /// assert_eq!(rates.store_name(), "all-rates");
    /// assert!(!builder.global_table::<String, i64>("names").store_name().is_empty());
    /// ```
    pub fn store_name(&self) -> &str {
        &self.store
    }
    /// Returns a handle for interactive queries. Every instance can serve all keys.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let rates = builder.global_table::<String, i64>("rates");
    /// assert_eq!(rates.queryable().store_name(), rates.store_name());
    /// ```
    pub fn queryable(&self) -> Queryable<K, V> {
        Queryable::of(self.store.clone())
    }
    /// Returns a view for joins in which each row has its timestamp. In a versioned table, the timestamp is the time at
    /// which the version took effect, so it identifies the version. For queries, use the table instead of this view.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let limits = builder.versioned_global_table::<String, i64>("limits", seconds(5)).with_timestamps();
    /// let payments = builder.stream::<String, i64>("payments");
    /// payments.join_global(&limits, |card, _| card.clone(), |_, limit| limit.timestamp).to("versions");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("limits", "a".to_owned(), Some(100i64), 1_000)?;
    /// driver.pipe_at("payments", "a".to_owned(), 1i64, 9_000)?;
    /// assert_eq!(driver.read::<String, i64>("versions")?, [("a".to_owned(), 6_000)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn with_timestamps(&self) -> GlobalKTable<K, ValueAndTimestamp<V>> {
        let rows = self.getter.clone();
        GlobalKTable {
            store: self.store.clone(),
            key_serde: self.key_serde.clone(),
            getter: Arc::new(move |scope| Ok(derived(rows(scope)?, |_, _, row| Ok(with_timestamp_in_value(row))))),
            lead_ms: self.lead_ms,
            queryable: self.queryable.clone(),
        }
    }
}

fn with_timestamp_in_value<V>(row: RowOf<V>) -> RowOf<ValueAndTimestamp<V>> {
    row.map(|(value, timestamp)| (ValueAndTimestamp { value, timestamp }, timestamp))
}
