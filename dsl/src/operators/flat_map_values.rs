//! The `flat_map_values` operator.
use std::sync::Arc;

use crate::{
    engine::{BoxError, Children, ProcessResult, Receiver, Record, TaskContext, Upcoming},
    stream::{KStream, Named},
    topology::Operator,
};

struct FlatMapValues<F, K, V2> {
    name: Arc<str>,
    function: Arc<F>,
    children: Children<K, V2>,
}

impl<K, V, V2, I, F> Receiver<K, V> for FlatMapValues<F, K, V2>
where
    F: Fn(&K, &V) -> Result<I, BoxError>,
    I: IntoIterator<Item = V2>,
{
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let mut items = match cx.try_call(&self.name, || {
            (self.function)(record.key, record.value).map(IntoIterator::into_iter)
        }) {
            Ok(items) => items,
            Err(error) => return cx.processing_failed(error, record.timestamp, record.headers),
        };
        loop {
            match cx.call(&self.name, || items.next()) {
                Ok(None) => return Ok(()),
                Ok(Some(value)) => self.children.forward(cx, record.with_value(&value))?,
                Err(error) => return cx.processing_failed(error, record.timestamp, record.headers),
            }
        }
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.children.expect(next)
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Maps each record to zero or more values with the same key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .flat_map_values(|v| v.split(' ').map(str::to_owned).collect::<Vec<_>>())
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "x y".to_owned())?;
    /// assert_eq!(
    ///     driver.read::<String, String>("out")?,
    ///     [("a".to_owned(), "x".to_owned()), ("a".to_owned(), "y".to_owned())]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "flatMapValues")]
    #[must_use]
    #[track_caller]
    pub fn flat_map_values<V2: 'static, I: IntoIterator<Item = V2> + 'static>(
        &self,
        function: impl Fn(&V) -> I + Send + Sync + 'static,
    ) -> KStream<K, V2> {
        self.try_flat_map_values_with_key_named(move |_: &K, v: &V| Ok::<_, BoxError>(function(v)), Named::default())
    }

    /// Like [`flat_map_values`](Self::flat_map_values), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").flat_map_values_with(|n| [*n, -n], "both-signs").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1), ("a".to_owned(), -1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn flat_map_values_with<V2: 'static, I: IntoIterator<Item = V2> + 'static>(
        &self,
        function: impl Fn(&V) -> I + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V2> {
        self.try_flat_map_values_with_key_named(move |_: &K, v: &V| Ok::<_, BoxError>(function(v)), named)
    }

    /// Like [`flat_map_values`](Self::flat_map_values), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_flat_map_values(|text| Ok::<_, std::num::ParseIntError>([text.parse::<i64>()?]))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_flat_map_values<V2: 'static, I: IntoIterator<Item = V2> + 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&V) -> Result<I, E> + Send + Sync + 'static,
    ) -> KStream<K, V2> {
        self.try_flat_map_values_with_key_named(move |_: &K, v: &V| function(v), Named::default())
    }

    /// Like [`try_flat_map_values`](Self::try_flat_map_values), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_flat_map_values_with(
    ///         |text| Ok::<_, std::num::ParseIntError>([text.parse::<i64>()?]),
    ///         "numbers",
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_flat_map_values_with<V2: 'static, I: IntoIterator<Item = V2> + 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&V) -> Result<I, E> + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V2> {
        self.try_flat_map_values_with_key_named(move |_: &K, v: &V| function(v), named)
    }

    /// Like [`flat_map_values`](Self::flat_map_values), with a function that also receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let stream = builder.stream::<String, i64>("in");
    /// stream.flat_map_values_with_key(|key, n| vec![format!("{key}{n}"), format!("{key}{}", n + 1)]).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// let values: Vec<_> = driver.read::<String, String>("out")?.into_iter().map(|(_, v)| v).collect();
    /// assert_eq!(values, ["a1", "a2"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn flat_map_values_with_key<V2: 'static, I: IntoIterator<Item = V2> + 'static>(
        &self,
        function: impl Fn(&K, &V) -> I + Send + Sync + 'static,
    ) -> KStream<K, V2> {
        self.try_flat_map_values_with_key_named(move |k: &K, v: &V| Ok::<_, BoxError>(function(k, v)), Named::default())
    }

    /// Like [`flat_map_values_with_key`](Self::flat_map_values_with_key), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .flat_map_values_with_key_named(|k, n| [format!("{k}{n}")], "labels")
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(
    ///     driver.read::<String, String>("out")?,
    ///     [("a".to_owned(), "a1".to_owned())]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn flat_map_values_with_key_named<V2: 'static, I: IntoIterator<Item = V2> + 'static>(
        &self,
        function: impl Fn(&K, &V) -> I + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V2> {
        self.try_flat_map_values_with_key_named(move |k: &K, v: &V| Ok::<_, BoxError>(function(k, v)), named)
    }

    /// Like [`flat_map_values_with_key`](Self::flat_map_values_with_key), with a fallible function; errors go to the
    /// processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_flat_map_values_with_key(|_, text| Ok::<_, std::num::ParseIntError>([text.parse::<i64>()?]))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_flat_map_values_with_key<V2: 'static, I: IntoIterator<Item = V2> + 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&K, &V) -> Result<I, E> + Send + Sync + 'static,
    ) -> KStream<K, V2> {
        self.try_flat_map_values_with_key_named(function, Named::default())
    }

    /// Like [`try_flat_map_values_with_key`](Self::try_flat_map_values_with_key), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_flat_map_values_with_key_named(
    ///         |_, text| Ok::<_, std::num::ParseIntError>([text.parse::<i64>()?]),
    ///         "numbers",
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_flat_map_values_with_key_named<V2: 'static, I: IntoIterator<Item = V2> + 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&K, &V) -> Result<I, E> + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V2> {
        let function = move |k: &K, v: &V| function(k, v).map_err(Into::<BoxError>::into);
        self.add_flat_map_values(Operator::flat_map_values(), function, &named.into())
    }

    #[track_caller]
    pub(super) fn add_flat_map_values<V2: 'static, I: IntoIterator<Item = V2> + 'static>(
        &self,
        operator: Operator,
        function: impl Fn(&K, &V) -> Result<I, BoxError> + Send + Sync + 'static,
        named: &Named,
    ) -> KStream<K, V2> {
        let (function, name) = (Arc::new(function), self.next_name(named, "KSTREAM-FLATMAPVALUES-"));
        let derived = self.new_value();
        self.chain(operator, name, derived, move |scope, children| FlatMapValues {
            name: scope.name().clone(),
            function: function.clone(),
            children,
        })
    }
}
