//! The updates of a table as a stream: `updates` and `to_stream`.
use std::sync::Arc;

use crate::{
    engine::{Change, Children, ProcessResult, Record, TableReceiver, TaskContext, table_port},
    serde::{OptionSerde, SharedSerde},
    stream::{KStream, Named, factory},
    table::KTable,
    topology::{Operator, Step, TopologyWriter},
};

struct ToStream<K, V> {
    children: Children<K, Option<V>>,
}
impl<K, V: Clone + 'static> TableReceiver<K, V> for ToStream<K, V> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        // A stream record needs an `&Option<V>`, but the change has an `Option<&V>`, so the value must be cloned.
        let value = change.new.cloned();
        let _json_guard = cx.encoded.transfer_to_clone(change.new, &value);
        let record = Record {
            key_bytes: change.key_bytes,
            ..Record::new(change.key, &value, change.timestamp, change.headers)
        };
        self.children.forward(cx, record)
    }
}

impl<K: 'static, V: Clone + 'static> KTable<K, V> {
    /// Returns the new value of each inserted or updated row as a stream. **Deletions are left out**, so use
    /// [`to_stream`](Self::to_stream) to write a topic that is read as a table.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let prices = builder.table(Consumed::topic("prices").with(StringSerde, json::<Vec<i64>>()));
    /// prices.updates().to("new-prices"); // with the serdes of the table
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("prices", StringSerde, OptionSerde::new(json::<Vec<i64>>()))?;
    /// for row in [Some(vec![1]), None, Some(vec![2])] {
    ///     input.pipe("tea", row)?;
    /// }
    /// assert_eq!(driver.output("new-prices", StringSerde, StringSerde)?.read_values()?, ["[1]", "[2]"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn updates(&self) -> KStream<K, V> {
        KStream {
            value_serde: self.value_serde.clone(),
            ..self.to_stream().filter_map_values(Option::clone)
        }
    }

    /// Converts the table to a stream of its updates. `None` is a tombstone: the row was deleted.
    /// [`updates`](Self::updates) leaves those out, and so needs no `Option`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table::<String, i64>("in").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "a".to_owned(), None::<i64>)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("a".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "toStream")]
    #[must_use]
    #[track_caller]
    pub fn to_stream(&self) -> KStream<K, Option<V>> {
        self.to_stream_with(Named::default())
    }
    /// Like [`to_stream`](Self::to_stream), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// let updates = table.to_stream_with("updates");
    /// assert_eq!(updates.name(), "updates");
    /// updates.to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn to_stream_with(&self, named: impl Into<Named>) -> KStream<K, Option<V>> {
        let name = self.next_name(&named.into(), "KTABLE-TOSTREAM-");
        let factory = factory(|scope| {
            let children = scope.children()?;
            let mut port = table_port(ToStream::<K, V> { children });
            port.only_writes = scope.children_only_write();
            Ok(port)
        });
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_processor(name, parents, Operator::to_stream(), factory.clone());
        };
        let node = self
            .builder
            .borrow_mut()
            .add(&[self.node], name.clone(), Step::Other, write);
        let value = self
            .value_serde
            .clone()
            .or_else(|| self.builder.borrow().default_serde::<V>());
        KStream {
            builder: self.builder.clone(),
            node,
            name,
            key_serde: self.key_serde.clone(),
            value_serde: value.map(|value| -> SharedSerde<Option<V>> { Arc::new(OptionSerde::new(value)) }),
            sources: self.sources.clone(),
            repartition_required: false,
            has_computed_keys: false,
        }
    }
}
