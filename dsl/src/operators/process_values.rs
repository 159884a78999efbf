//! The processor API for values: `process_values`. The key cannot change, so the stream keeps its partitioning.
use crate::{
    processor::{FixedKey, FixedKeyProcessor, process_node},
    stream::KStream,
};

use super::Processing;

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Applies a custom processor that cannot change the key. `supplier` creates one per task.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// struct Plus(i64);
    /// impl FixedKeyProcessor<String, i64, i64> for Plus {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &FixedKeyContext<'_, '_, String, i64>,
    ///         record: FixedKeyRecord<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         ctx.forward(record.with_value(&(record.value() + self.0)))?;
    ///         Ok(())
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").process_values(|| Plus(2)).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 40i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 42)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "processValues")]
    #[track_caller]
    pub fn process_values<V2, P>(&self, supplier: impl Fn() -> P + Send + Sync + 'static) -> KStream<K, V2>
    where
        V2: 'static,
        P: FixedKeyProcessor<K, V, V2> + 'static,
    {
        self.process_values_with(supplier, Processing::default())
    }
    /// Like [`process_values`](Self::process_values), with a name and stores.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// struct Double;
    /// impl FixedKeyProcessor<String, i64, i64> for Double {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &FixedKeyContext<'_, '_, String, i64>,
    ///         record: FixedKeyRecord<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         Ok(ctx.forward(record.with_value(&(record.value() * 2)))?)
    ///     }
    /// }
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .process_values_with(|| Double, Processing::new().named("double"))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn process_values_with<V2, P>(
        &self,
        supplier: impl Fn() -> P + Send + Sync + 'static,
        processing: Processing,
    ) -> KStream<K, V2>
    where
        V2: 'static,
        P: FixedKeyProcessor<K, V, V2> + 'static,
    {
        let name = self
            .builder
            .borrow_mut()
            .name_or(processing.name.name(), "KSTREAM-PROCESSVALUES-");
        let factory = process_node::<K, V, K, V2, FixedKey<P>>(move || FixedKey(supplier()));
        let input = self.processor_input(&name, &processing);
        input.add_processor(name, input.new_value(), (processing.operator(), factory), processing)
    }
}
