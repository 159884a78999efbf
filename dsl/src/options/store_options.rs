//! The store setters that `Materialized` and `StreamJoined` share.

/// Generates the methods that configure the store backend and changelog. The options type must have the fields
/// `backend`, `logging` and `topic_config`.
///
/// `$before` and `$after` are Rust code for the doc examples. Each example puts the call of its method between the two.
/// The code can use the streams `left` and `right`.
macro_rules! store_options {
    ($options:ident<$($type:ident),+>, $before:literal, $after:literal) => {
        impl<$($type: 'static),+> $options<$($type),+> {
            /// Keeps rows in memory only; restored from the changelog. Kafka Streams: `BuiltInDslStoreSuppliers.IN_MEMORY`.
            ///
            /// ```
            /// # use millstream_dsl::prelude::*;
            /// # let builder = StreamsBuilder::exact();
            /// # let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
            /// # let sum = |_: &String, l: &i64, r: &i64| Ok::<_, BoxError>(l + r);
            #[doc = concat!($before, ".in_memory()", $after)]
            /// let topology = builder.build()?;
            /// let store = &topology.subtopologies()[0].stores[0].spec;
            /// assert_eq!(store.backend, millstream_state::StoreBackend::InMemory);
            /// # Ok::<(), BuildError>(())
            /// ```
            #[doc(alias = "inMemoryKeyValueStore")]
            #[doc(alias = "withStoreType")]
            #[must_use]
            pub fn in_memory(mut self) -> Self {
                self.backend = Some(millstream_state::StoreBackend::InMemory);
                self
            }
            /// Keeps rows on disk, even if the application's default is in-memory stores.
            ///
            /// ```
            /// # use millstream_dsl::prelude::*;
            /// use millstream_state::StoreBackend;
            /// let in_memory = TopologyConfig { default_backend: StoreBackend::InMemory, ..TopologyConfig::default() };
            /// let builder = StreamsBuilder::exact_with_config(in_memory);
            /// # let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
            /// # let sum = |_: &String, l: &i64, r: &i64| Ok::<_, BoxError>(l + r);
            #[doc = concat!($before, ".persistent()", $after)]
            /// assert_eq!(builder.build()?.subtopologies()[0].stores[0].spec.backend, StoreBackend::Persistent);
            /// # Ok::<(), BuildError>(())
            /// ```
            #[doc(alias = "persistentKeyValueStore")]
            #[must_use]
            pub fn persistent(mut self) -> Self {
                self.backend = Some(millstream_state::StoreBackend::Persistent);
                self
            }
            /// Enables the changelog. Without it, rows are lost when the disk fails or the task moves. Default: true.
            ///
            /// ```
            /// # use millstream_dsl::prelude::*;
            /// # let builder = StreamsBuilder::exact();
            /// builder.accept(Risk::LostState);
            /// # let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
            /// # let sum = |_: &String, l: &i64, r: &i64| Ok::<_, BoxError>(l + r);
            #[doc = concat!($before, ".logging(false)", $after)]
            /// assert!(builder.build()?.subtopologies()[0].stores[0].changelog.is_none());
            /// # Ok::<(), BuildError>(())
            /// ```
            #[doc(alias = "withLoggingDisabled")]
            #[must_use]
            pub fn logging(mut self, logging: bool) -> Self {
                self.logging = logging;
                self
            }
            /// Sets a changelog topic config, overriding the default for that key.
            ///
            /// ```
            /// # use millstream_dsl::prelude::*;
            /// # let builder = StreamsBuilder::exact();
            /// # let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
            /// # let sum = |_: &String, l: &i64, r: &i64| Ok::<_, BoxError>(l + r);
            #[doc = concat!($before, r#".topic_config("segment.bytes", "1000000")"#, $after)]
            /// let changelog = builder.build()?.subtopologies()[0].stores[0].changelog.clone();
            /// let config = changelog.map(|topic| topic.config).unwrap_or_default();
            /// assert!(config.contains(&("segment.bytes".to_owned(), "1000000".to_owned())));
            /// # Ok::<(), BuildError>(())
            /// ```
            #[doc(alias = "withLoggingEnabled")]
            #[must_use]
            pub fn topic_config(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
                self.topic_config.push((key.into(), value.into()));
                self
            }
        }
    };
}
pub(crate) use store_options;
