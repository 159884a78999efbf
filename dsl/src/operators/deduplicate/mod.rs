//! Drops the records that a source repeats: `deduplicate` and `deduplicate_per_key`.
mod by_id;
mod graph;
mod ids;
mod stage;

use std::{sync::Arc, time::Duration};

use self::{
    graph::{Deduplication, Scope, id_store, record_serdes},
    stage::RecordId,
};
use crate::{
    serde::{DefaultSerde, normalized, write_key},
    stream::{KStream, Named},
    table::faults,
    window::whole_millis,
};

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Drops a record if one with the same ID was forwarded at most `within` before or after it. Use this for sources
    /// that redeliver records, such as connectors to message queues. Records with a null ID pass, and each key keeps its
    /// order. If duplicates have the same key, [`deduplicate_per_key`](Self::deduplicate_per_key) is cheaper.
    ///
    /// The comparison uses event time. IDs are kept in a state store, so they survive restarts. Duplicates that arrive
    /// more than `within` late may be missed. An exact topology adds `max_delay` to that limit, and counts the records
    /// that pass beyond it as late.
    ///
    /// # In an exact topology
    ///
    /// A duplicate may have any key, or none, and be in any partition. Each record goes through the topic
    /// `NAME-by-id-repartition` to the store `NAME-by-id-store`, and back to its task through `NAME-return-repartition`.
    /// The store `NAME-order` restores the order.
    ///
    /// The record returns unchanged, also with a field that its serde skips. Unless its key and value are numbers, strings
    /// or bytes, the source record travels in its place, and `map_values` and `filter_map_values` upstream are called again.
    ///
    /// If such a value comes from another operator, such as a join or `flat_map_values`, it must travel serialized. `build()`
    /// then requires [`Risk::SkippedFields`](crate::topology::Risk::SkippedFields). It also fails if the results meet a
    /// store that their own input writes.
    ///
    /// # Under `StreamsBuilder::like_kafka_streams()`
    ///
    /// A duplicate must have the key of the original, or be in its partition. The IDs are in the store `NAME-store`.
    ///
    /// # After a key change
    ///
    /// The stream is first repartitioned through `NAME-by-key-repartition`, and `NAME-by-key-store` has IDs too. Call
    /// [`repartition`](Self::repartition) first to store them once. No generated name or sub-topology ID changes.
    ///
    /// Under `like_kafka_streams()`, `build()` omits that topic and warns if a type has no serde, if it would move another store or a
    /// merge to other tasks, if an async operator follows before the next repartition, or if the topology is ordered
    /// and other records can overtake the results of an async operator upstream.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// // Payments with the same number are duplicates.
    /// builder.stream::<String, i64>("payments").deduplicate(|_card, number| *number, minutes(10)).to("once");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let payments = driver.input("payments", StringSerde, I64Serde)?;
    /// for (minute, number) in [(0, 7), (1, 7), (2, 8), (30, 7)] {
    ///     payments.at_ms(minute * 60_000).pipe("card", number)?;
    /// }
    /// assert_eq!(driver.output("once", StringSerde, I64Serde)?.read_values()?, [7, 8, 7]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn deduplicate<I: DefaultSerde>(
        &self,
        by: impl Fn(&K, &V) -> I + Send + Sync + 'static,
        within: Duration,
    ) -> Self {
        self.deduplicate_with(by, within, Named::default())
    }

    /// Like [`deduplicate`](Self::deduplicate), with a name from which the store name is derived.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let once = builder.stream::<String, i64>("in").deduplicate_with(|_, n| *n, hours(1), "once");
    /// once.to("out");
    /// assert!(builder.build()?.describe().contains("once-store"));
    /// # Ok::<(), BuildError>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn deduplicate_with<I: DefaultSerde>(
        &self,
        by: impl Fn(&K, &V) -> I + Send + Sync + 'static,
        within: Duration,
        named: impl Into<Named>,
    ) -> Self {
        self.add_deduplication(by, within, named.into(), false)
    }

    /// Like [`deduplicate_with`](Self::deduplicate_with), but the key is part of the ID. Records with a null key pass.
    ///
    /// The records of a key are in one task, so this needs no topic, except after a key change. The IDs are in the store
    /// `NAME-per-key-store`. If it replaces a `deduplicate` of the same name that had no topic by ID, the IDs of that
    /// one still count until they expire, for all keys of their partition.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// // Each till numbers its own receipts.
    /// builder.stream::<String, i64>("receipts").deduplicate_per_key(|_, n| *n, hours(1), "once").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for till in ["north", "south", "north"] {
    ///     driver.pipe("receipts", till.to_owned(), 7_i64)?;
    /// }
    /// assert_eq!(driver.read::<String, i64>("out")?, [("north".to_owned(), 7), ("south".to_owned(), 7)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn deduplicate_per_key<I: DefaultSerde>(
        &self,
        by: impl Fn(&K, &V) -> I + Send + Sync + 'static,
        within: Duration,
        named: impl Into<Named>,
    ) -> Self {
        self.add_deduplication(by, within, named.into(), true)
    }

    #[track_caller]
    fn add_deduplication<I: DefaultSerde>(
        &self,
        by: impl Fn(&K, &V) -> I + Send + Sync + 'static,
        within: Duration,
        named: Named,
        is_per_key: bool,
    ) -> Self {
        let mut builder = self.builder.borrow_mut();
        let name = builder.name_or(named.name(), "KSTREAM-DEDUPLICATE-");
        let id = builder.resolve_serde(&name, Some(&I::default_serde()), None);
        let is_exact = builder.event_time.exact;
        let last_store = if is_per_key { "per-key-store" } else { "by-id-store" };
        let first = id_store(&mut builder, &name, &id, within);
        let stores = ["store", "by-key-store", last_store].map(|suffix| {
            let mut store = first.clone();
            store.spec.name = format!("{name}-{suffix}").into();
            store
        });
        let scope = if is_per_key {
            Scope::Key(builder.resolve_serde(&name, None, self.key_serde.as_ref()))
        } else if builder.event_time.exact {
            let (id, serdes) = (
                id.clone(),
                record_serdes(&mut builder, &name, self, self.repartition_required),
            );
            Scope::Topology(
                serdes.map(Arc::new),
                Box::new(move |writer, source| writer.partitioned_by(source, &id)),
            )
        } else {
            Scope::Task
        };
        drop(builder);
        let deduplication = Deduplication {
            name,
            id: Arc::new(move |node, key, value| {
                let serialize = |value: &I| {
                    let mut bytes = Vec::new();
                    let has_id = write_key(&*id, value, &mut bytes).map_err(|e| faults::write("ID", node, e));
                    has_id.map(|has_id| has_id.then_some(bytes))
                };
                let given = by(key, value);
                let (id, earlier) = match is_exact.then(|| normalized(&*id, &given)).flatten() {
                    Some(normal) => (serialize(&normal)?, serialize(&given)?),
                    None => (serialize(&given)?, None),
                };
                Ok(RecordId { id, earlier })
            }),
            within_ms: whole_millis(within),
            scope,
            stores,
        };
        deduplication.add_after(self)
    }
}
