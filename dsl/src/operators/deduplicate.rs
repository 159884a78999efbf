//! Drops the records that a source repeats: `deduplicate`.
//!
//! After a key change, the operator runs in two stages with a repartition topic between them. The first stage stays in
//! the task of the input. An earlier deployment may have run without the repartition topic, and the IDs that it saw are
//! in that task's store. The first stage also finds duplicates that were given different keys.
use std::{sync::Arc, time::Duration};

use crate::{
    engine::{BoxError, NodeFactory},
    processor::{FixedKey, FixedKeyContext, FixedKeyProcessor, FixedKeyRecord, process_node},
    serde::{BytesSerde, DefaultSerde, SharedSerde, write_key},
    store::{Store, WindowStore},
    stream::{KStream, Named},
    topology::{Builder, Operator, TopologyWriter, keys::Content},
};

use super::{Processing, repartition::added_repartition};

/// In a dead letter, names the store that has its ID. If the letter is sent again, it is no duplicate of itself.
const PASSED_HEADER: &str = "millstream.deduplicated";

type IdExtractor<K, V, I> = Arc<dyn Fn(&K, &V) -> I + Send + Sync>;

struct DeduplicationRule<K, V, I> {
    extract_id: IdExtractor<K, V, I>,
    id: SharedSerde<I>,
    within: Duration,
}

struct Deduplicate<K, V, I> {
    rule: Arc<DeduplicationRule<K, V, I>>,
    store: Arc<str>,
    /// The key serde. It is set in the first stage if the repartition is ordered by time. That stage then forwards a
    /// duplicate that has the same key as its original, because only the second stage knows whether the original was
    /// finally forwarded. Without the ordering, the duplicate could reach the second stage too late to be recognized.
    key: Option<SharedSerde<K>>,
    /// The forwarded IDs by timestamp. The value is the serialized record key if `key` is set, and empty otherwise.
    forwarded_ids: Option<WindowStore<I, Vec<u8>>>,
}

impl<K: 'static, V: 'static, I: 'static> FixedKeyProcessor<K, V, V> for Deduplicate<K, V, I> {
    fn init(&mut self, ctx: &FixedKeyContext<'_, '_, K, V>) -> Result<(), BoxError> {
        self.forwarded_ids = Some(ctx.store(&self.store)?);
        Ok(())
    }

    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, K, V>,
        record: FixedKeyRecord<'_, K, V>,
    ) -> Result<(), BoxError> {
        let forwarded_ids = self
            .forwarded_ids
            .as_ref()
            .ok_or("the processor has not been started")?;
        let (id, time) = ((self.rule.extract_id)(record.key(), record.value()), record.timestamp());
        if self.rule.id.is_null(&id) {
            return Ok(ctx.forward(record)?);
        }
        let mut key = Vec::new();
        if let Some(serde) = &self.key {
            write_key(&**serde, record.key(), &mut key)?;
        }
        let within_ms = i64::try_from(self.rule.within.as_millis()).unwrap_or(i64::MAX);
        let (from, to) = (time.saturating_sub(within_ms).max(0), time.saturating_add(within_ms));
        let original = forwarded_ids.fetch(&id, from, to, false)?.next().transpose()?;
        let store = self.store.as_bytes();
        let has_passed = || {
            let mut found = false;
            record
                .headers()
                .for_each(|name, value| found |= name == PASSED_HEADER && value == Some(store));
            found
        };
        match original {
            Some((_, original)) if (key.is_empty() || key != original) && !has_passed() => return Ok(()),
            Some(_) => {}
            None => {
                // The store itself counts a record that it rejects.
                if forwarded_ids.put(&id, Some(&key), time)? {
                    forwarded_ids.check_retention(from);
                }
            }
        }
        Ok(ctx
            .0
            .cx
            .effects
            .marking_dead_letters(PASSED_HEADER, store, || ctx.forward(record))?)
    }
}

impl<K: 'static, V: 'static, I: DefaultSerde> DeduplicationRule<K, V, I> {
    fn store(&self, name: String) -> Store<I, Vec<u8>> {
        // Retention is twice `within`: a record may be `within` late, and its original may be `within` older still.
        let mut store = Store::window(name, self.within.saturating_mul(2), self.within, false);
        store.content = Content::SeenIds;
        store.with(I::default_serde(), BytesSerde)
    }

    fn stage(self: &Arc<Self>, store: &Arc<str>, key: Option<SharedSerde<K>>) -> Arc<dyn NodeFactory> {
        let (rule, store) = (self.clone(), store.clone());
        process_node::<K, V, K, V, _>(move || {
            FixedKey(Deduplicate {
                rule: rule.clone(),
                store: store.clone(),
                key: key.clone(),
                forwarded_ids: None,
            })
        })
    }

    /// Registers the two-stage form of the last operator of `stream`. `build()` uses that form if it is safe.
    #[track_caller]
    fn offer_repartition(self: Arc<Self>, stream: &mut KStream<K, V>) {
        let (builder, name) = (&mut *stream.builder.borrow_mut(), &stream.name);
        let key = available_serde(builder, name, stream.key_serde.as_ref());
        let Some((key, value)) = key.zip(available_serde(builder, name, stream.value_serde.as_ref())) else {
            return;
        };
        if builder.event_time.exact {
            stream.key_serde = Some(key.clone());
        }
        let local = self.store(format!("{name}-store")).resolve(builder);
        let by_key = self.store(format!("{name}-by-key-store")).resolve(builder);
        let topic = added_repartition(builder, &format!("{name}-by-key"), key.clone(), value);
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let first: Arc<str> = format!("{name}-local").into();
            let key = writer.event_time.ordering_slack().map(|_| key.clone());
            writer.add_processor(
                &first,
                parents,
                Operator::store_processor(),
                self.stage(&local.spec.name, key),
            );
            writer.add_store(local.clone(), std::slice::from_ref(&first));
            let source = topic(first, writer);
            writer.add_processor(
                name,
                &[source],
                Operator::store_processor(),
                self.stage(&by_key.spec.name, None),
            );
            writer.add_store(by_key.clone(), std::slice::from_ref(name));
        };
        if let Some(node) = builder.nodes.get_mut(stream.node.0) {
            node.write_repartitioned = Some(Box::new(write));
        }
    }
}

#[track_caller]
fn available_serde<T: 'static>(
    builder: &mut Builder,
    name: &Arc<str>,
    inherited: Option<&SharedSerde<T>>,
) -> Option<SharedSerde<T>> {
    if inherited.is_none() && !builder.has_serde::<T>() && !builder.event_time.exact {
        return None;
    }
    Some(builder.resolve_serde(name, None, inherited))
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Drops a record if one with the same ID was forwarded at most `within` before or after it. Use this for sources
    /// that redeliver records, such as connectors to message queues. A duplicate must have the key of the original,
    /// or be in its partition. Duplicates that arrive more than `within` late may be missed. Records with a null ID pass.
    /// An exact topology adds `max_delay` to that limit, and counts the records that pass beyond it as late.
    ///
    /// If the key may have changed, the stream is repartitioned, and IDs are stored on both sides of the topic. Call
    /// [`repartition`](Self::repartition) first to store them once. `build()` omits the repartition and warns if a type
    /// has no serde, or if the repartition would move another store or a merge to other tasks. An exact topology always has it.
    ///
    /// The comparison uses event time. IDs are kept in a state store, so they survive restarts.
    ///
    /// The added topic is `NAME-by-key-repartition`, between the stores `NAME-store` and `NAME-by-key-store`. No
    /// generated name or sub-topology ID changes. Under `new()`, it is also omitted if an async operator follows before
    /// the next repartition, or if the topology is ordered and other records can overtake the results of an async
    /// operator upstream.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::new();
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
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::new();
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
        let name = self
            .builder
            .borrow_mut()
            .name_or(named.into().name(), "KSTREAM-DEDUPLICATE-");
        let rule = Arc::new(DeduplicationRule {
            extract_id: Arc::new(by),
            id: I::default_serde(),
            within,
        });
        let store = rule.store(format!("{name}-store"));
        let factory = rule.stage(store.name(), None);
        // The output stream keeps `repartition_required`, so later operators keep their repartition topics.
        let mut deduplicated = self.add_processor(
            name,
            self.same(),
            (Operator::store_processor(), factory),
            Processing::new().with_store(store),
        );
        if self.repartition_required {
            rule.offer_repartition(&mut deduplicated);
        }
        deduplicated
    }
}
