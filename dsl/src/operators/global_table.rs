//! Global tables, which every instance replicates in full: `StreamsBuilder::global_table`.
//!
//! Their records belong to no task, so they neither advance stream time nor trigger results. A record with a null key
//! is dropped and counted. The store is restored from the source topic.
use std::sync::Arc;

use crate::{
    options::Materialized,
    stream::{Consumed, StreamsBuilder},
    table::GlobalKTable,
    topology::{Builder, Operator, Step, TopologyWriter},
};

use super::table_source::{TopicTable, topic_rows};

impl StreamsBuilder {
    /// Reads all partitions of a topic into a table on every instance, for joins by any key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::UnversionedGlobalTable);
    /// let cities = builder.global_table::<String, String>("cities");
    /// builder
    ///     .stream::<i64, String>("visits")
    ///     .join_global(&cities, |_, zip| zip.clone(), |zip, city| format!("{zip} {city}"))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("cities", "00100".to_owned(), Some("Rome".to_owned()))?;
    /// driver.pipe("visits", 1i64, "00100".to_owned())?;
    /// assert_eq!(driver.read::<i64, String>("out")?, [(1, "00100 Rome".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "globalTable")]
    #[track_caller]
    pub fn global_table<K: 'static, V: 'static>(&self, consumed: impl Into<Consumed<K, V>>) -> GlobalKTable<K, V> {
        self.global_table_with(consumed, Materialized::new())
    }
    /// Like [`global_table`](Self::global_table), with store options. The store never has a changelog or record cache.
    /// To keep old versions of rows, see [`versioned_global_table`](Self::versioned_global_table). As in Kafka Streams,
    /// a timestamp extractor is ignored, so rows keep their record timestamps.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let rates = builder.global_table_with::<String, f64>("rates", Materialized::named("rates").in_memory());
    /// assert_eq!(rates.queryable_store_name(), Some("rates"));
    /// ```
    #[track_caller]
    pub fn global_table_with<K: 'static, V: 'static>(
        &self,
        consumed: impl Into<Consumed<K, V>>,
        materialized: impl Into<Materialized<K, V>>,
    ) -> GlobalKTable<K, V> {
        // No operator consumes the updates, so a cache would have nothing to merge.
        let materialized = materialized.into().caching(false).logging(false);
        let consumed = consumed.into().into_global_source();
        let mut builder = self.inner.borrow_mut();
        let table = TopicTable::new(&mut builder, &consumed, &materialized);
        if materialized.is_versioned() {
            builder.violation(
                &table.name,
                "a global table cannot be versioned with Materialized::versioned: use versioned_global_table",
            );
        }
        table.into_global(&mut builder, &consumed, &materialized)
    }
}

impl<K: 'static, V: 'static> TopicTable<K, V> {
    /// Adds the table to the topology as a global one.
    #[track_caller]
    pub(super) fn into_global(
        self,
        builder: &mut Builder,
        consumed: &Consumed<K, V>,
        materialized: &Materialized<K, V>,
    ) -> GlobalKTable<K, V> {
        let topic = consumed.topics.single();
        if topic.is_none() {
            builder.violation(&self.name, "a global table must be read from one topic");
        }
        let (getter, lead_ms) = (self.planned.plan.view().factory, self.planned.store.lead_ms);
        let (planned, source, make_source) = (self.planned, self.source, self.make_source);
        let write = move |name: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| {
            let Some(topic) = &topic else { return };
            let rows = topic_rows(Some(planned.plan.clone()), false);
            let source = (&source, make_source.clone());
            writer.add_global(planned.store.clone(), topic, source, (name, Operator::map(), rows));
        };
        builder.add(&[Builder::ROOT], self.name, Step::Other, write);
        GlobalKTable {
            store: self.store,
            key_serde: self.key,
            getter,
            lead_ms,
            queryable: materialized.name.clone(),
        }
    }
}
