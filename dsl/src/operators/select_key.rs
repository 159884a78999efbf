//! The `select_key` operator.
use std::sync::Arc;

use crate::{
    engine::{BoxError, Children, ProcessResult, Receiver, Record, TaskContext},
    stream::{KStream, Named},
    topology::Operator,
};

struct SelectKey<F, K2, V> {
    name: Arc<str>,
    function: Arc<F>,
    children: Children<K2, V>,
}

impl<K, V, K2, F> Receiver<K, V> for SelectKey<F, K2, V>
where
    F: Fn(&K, &V) -> Result<K2, BoxError>,
{
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        match cx.try_call(&self.name, || (self.function)(record.key, record.value)) {
            Ok(key) => self.children.forward(cx, record.with_key(&key)),
            Err(error) => cx.processing_failed(error, record.timestamp, record.headers),
        }
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Sets a new key for each record. The next grouping or join repartitions the stream.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").select_key(|_, v| v.clone()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "x y".to_owned())?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("x y".to_owned(), "x y".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "selectKey")]
    #[must_use]
    #[track_caller]
    pub fn select_key<K2: 'static>(&self, function: impl Fn(&K, &V) -> K2 + Send + Sync + 'static) -> KStream<K2, V> {
        self.try_select_key_with(move |k: &K, v: &V| Ok::<_, BoxError>(function(k, v)), Named::default())
    }

    /// Like [`select_key`](Self::select_key), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").select_key_with(|_, text| text.to_uppercase(), "by-text").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "x".to_owned())?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("X".to_owned(), "x".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn select_key_with<K2: 'static>(
        &self,
        function: impl Fn(&K, &V) -> K2 + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K2, V> {
        self.try_select_key_with(move |k: &K, v: &V| Ok::<_, BoxError>(function(k, v)), named)
    }

    /// Like [`select_key`](Self::select_key), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").try_select_key(|_, text| text.parse::<i64>()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "7".to_owned())?;
    /// assert_eq!(driver.read::<i64, String>("out")?, [(7, "7".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_select_key<K2: 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&K, &V) -> Result<K2, E> + Send + Sync + 'static,
    ) -> KStream<K2, V> {
        self.try_select_key_with(function, Named::default())
    }

    /// Like [`try_select_key`](Self::try_select_key), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_select_key_with(|_, text| text.parse::<i64>(), "by-number")
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "7".to_owned())?;
    /// assert_eq!(driver.read::<i64, String>("out")?, [(7, "7".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_select_key_with<K2: 'static, E: Into<BoxError>>(
        &self,
        function: impl Fn(&K, &V) -> Result<K2, E> + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K2, V> {
        let function = Arc::new(move |k: &K, v: &V| function(k, v).map_err(Into::<BoxError>::into));
        let name = self.next_name(&named.into(), "KSTREAM-KEY-SELECT-");
        self.chain(Operator::select(), name, self.new_key(), move |scope, children| {
            SelectKey {
                name: scope.name().clone(),
                function: function.clone(),
                children,
            }
        })
    }
}
