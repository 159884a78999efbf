//! The `map_values` operator.
use std::sync::Arc;

use crate::{
    engine::{BoxError, Children, ProcessResult, Receiver, Record, TaskContext, Upcoming},
    stream::{KStream, Named},
    topology::Operator,
};

struct MapValues<F, K, V2> {
    name: Arc<str>,
    function: Arc<F>,
    children: Children<K, V2>,
}

impl<K, V, V2, F> Receiver<K, V> for MapValues<F, K, V2>
where
    F: Fn(&K, &V) -> Result<V2, BoxError>,
{
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        match cx.try_call(&self.name, || (self.function)(record.key, record.value)) {
            Ok(value) => self.children.forward(cx, record.with_value(&value)),
            Err(error) => cx.processing_failed(error, record.timestamp, record.headers),
        }
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.children.expect(next)
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Maps each record to a new value.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").map_values(|v| v.to_uppercase()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "x y".to_owned())?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("a".to_owned(), "X Y".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "mapValues")]
    #[must_use]
    #[track_caller]
    pub fn map_values<V2: 'static>(&self, function: impl Fn(&V) -> V2 + Send + Sync + 'static) -> KStream<K, V2> {
        self.try_map_values_with_key_named(move |_: &K, v: &V| Ok::<_, BoxError>(function(v)), Named::default())
    }

    /// Like [`map_values`](Self::map_values), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").map_values_with(|n| n * 2, "double").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn map_values_with<V2: 'static>(
        &self,
        function: impl Fn(&V) -> V2 + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V2> {
        self.try_map_values_with_key_named(move |_: &K, v: &V| Ok::<_, BoxError>(function(v)), named)
    }

    /// Like [`map_values`](Self::map_values), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").try_map_values(|text| text.parse::<i64>()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_map_values<V2: 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&V) -> Result<V2, E> + Send + Sync + 'static,
    ) -> KStream<K, V2> {
        self.try_map_values_with_key_named(move |_: &K, v: &V| function(v), Named::default())
    }

    /// Like [`try_map_values`](Self::try_map_values), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").try_map_values_with(|text| text.parse::<i64>(), "numbers").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_map_values_with<V2: 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&V) -> Result<V2, E> + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V2> {
        self.try_map_values_with_key_named(move |_: &K, v: &V| function(v), named)
    }

    /// Like [`map_values`](Self::map_values), with a function that also receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").map_values_with_key(|key, n| format!("{key}{n}")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("a".to_owned(), "a1".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn map_values_with_key<V2: 'static>(
        &self,
        function: impl Fn(&K, &V) -> V2 + Send + Sync + 'static,
    ) -> KStream<K, V2> {
        self.try_map_values_with_key_named(move |k: &K, v: &V| Ok::<_, BoxError>(function(k, v)), Named::default())
    }

    /// Like [`map_values_with_key`](Self::map_values_with_key), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").map_values_with_key_named(|k, n| format!("{k}{n}"), "labels").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("a".to_owned(), "a1".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn map_values_with_key_named<V2: 'static>(
        &self,
        function: impl Fn(&K, &V) -> V2 + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V2> {
        self.try_map_values_with_key_named(move |k: &K, v: &V| Ok::<_, BoxError>(function(k, v)), named)
    }

    /// Like [`map_values_with_key`](Self::map_values_with_key), with a fallible function; errors go to the processing
    /// handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").try_map_values_with_key(|_, text| text.parse::<i64>()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_map_values_with_key<V2: 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&K, &V) -> Result<V2, E> + Send + Sync + 'static,
    ) -> KStream<K, V2> {
        self.try_map_values_with_key_named(function, Named::default())
    }

    /// Like [`try_map_values_with_key`](Self::try_map_values_with_key), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_map_values_with_key_named(|_, text| text.parse::<i64>(), "numbers")
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_map_values_with_key_named<V2: 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&K, &V) -> Result<V2, E> + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V2> {
        let function = Arc::new(move |k: &K, v: &V| function(k, v).map_err(Into::<BoxError>::into));
        let name = self.next_name(&named.into(), "KSTREAM-MAPVALUES-");
        self.chain(
            Operator::map_values(),
            name,
            self.new_value(),
            move |scope, children| MapValues {
                name: scope.name().clone(),
                function: function.clone(),
                children,
            },
        )
    }
}
