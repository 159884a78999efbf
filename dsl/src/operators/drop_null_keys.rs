//! `drop_null_keys`: filters out null keys and unwraps the key type.
use crate::{
    engine::{Children, ProcessResult, Receiver, Record, TaskContext},
    stream::{Derived, KStream, Named},
    topology::{Operator, Step},
};

struct DropNullKeys<K, V> {
    children: Children<K, V>,
}
impl<K, V> Receiver<Option<K>, V> for DropNullKeys<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, Option<K>, V>) -> ProcessResult {
        match record.key {
            Some(key) => self.children.forward(cx, record.with_key(key)),
            None => Ok(()),
        }
    }
}

impl<K: 'static, V: 'static> KStream<Option<K>, V> {
    /// Filters out records with a null key and unwraps the key type. They do not count as dropped records.
    ///
    /// The result has the default serde of `K`; if the key had another, pass that to the next operator. The call also shifts
    /// the generated names after it, so an application with state accepts [`Risk::NullKeys`](crate::topology::Risk::NullKeys) instead.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<Option<String>, i64>("in").drop_null_keys().map_values_with_key(|k, _| k.clone()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", None::<String>, 1i64)?;
    /// driver.pipe("in", Some("a".to_owned()), 2i64)?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("a".to_owned(), "a".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn drop_null_keys(&self) -> KStream<K, V> {
        let name = self.next_name(&Named::default(), "KSTREAM-FILTER-");
        // The key is the same, so the partitioning stays.
        let derived = Derived {
            key_serde: None,
            value_serde: self.value_serde.clone(),
            // The key type changes, so a downstream repartition topic cannot move upstream of this node.
            step: Step::ChangesValues,
        };
        self.chain(Operator::map(), name, derived, |_, children| DropNullKeys { children })
    }
}
