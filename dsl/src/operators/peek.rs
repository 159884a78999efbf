//! The `peek` operator.
use std::sync::Arc;

use super::filter::Filter;
use crate::{
    engine::BoxError,
    stream::{KStream, Named},
    topology::Operator,
};

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Calls `function` with each record and passes the record on. After a failure, the same record may be passed
    /// again.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").peek(|k, v| println!("{k}={v}")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "x y".to_owned())?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("a".to_owned(), "x y".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn peek(&self, function: impl Fn(&K, &V) + Send + Sync + 'static) -> KStream<K, V> {
        self.peek_with(function, Named::default())
    }

    /// Like [`peek`](Self::peek), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use std::sync::{
    ///     Arc,
    ///     atomic::{AtomicI64, Ordering},
    /// };
    /// let builder = StreamsBuilder::exact();
    /// let (sum, total) = (Arc::new(AtomicI64::new(0)), 3);
    /// let adds = sum.clone();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .peek_with(move |_, n| drop(adds.fetch_add(*n, Ordering::Relaxed)), "sum")
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(sum.load(Ordering::Relaxed), total);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn peek_with(
        &self,
        function: impl Fn(&K, &V) + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V> {
        self.try_peek_with(
            move |k: &K, v: &V| {
                function(k, v);
                Ok::<_, BoxError>(())
            },
            named,
        )
    }

    /// Like [`peek`](Self::peek), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use std::sync::{
    ///     Arc,
    ///     atomic::{AtomicI64, Ordering},
    /// };
    /// let builder = StreamsBuilder::exact();
    /// let (sum, total) = (Arc::new(AtomicI64::new(0)), 3);
    /// let adds = sum.clone();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_peek(move |_, text| {
    ///         text.parse::<i64>()
    ///             .map(|n| drop(adds.fetch_add(n, Ordering::Relaxed)))
    ///     })
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// driver.pipe("in", "a".to_owned(), "2".to_owned())?;
    /// assert_eq!(sum.load(Ordering::Relaxed), total);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_peek<E: Into<BoxError>>(
        &self,
        function: impl Fn(&K, &V) -> Result<(), E> + Send + Sync + 'static,
    ) -> KStream<K, V> {
        self.try_peek_with(function, Named::default())
    }

    /// Like [`try_peek`](Self::try_peek), with a name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use std::sync::{
    ///     Arc,
    ///     atomic::{AtomicI64, Ordering},
    /// };
    /// let builder = StreamsBuilder::exact();
    /// let (sum, total) = (Arc::new(AtomicI64::new(0)), 3);
    /// let adds = sum.clone();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_peek_with(
    ///         move |_, text| {
    ///             text.parse::<i64>()
    ///                 .map(|n| drop(adds.fetch_add(n, Ordering::Relaxed)))
    ///         },
    ///         "sum",
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// driver.pipe("in", "a".to_owned(), "2".to_owned())?;
    /// assert_eq!(sum.load(Ordering::Relaxed), total);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_peek_with<E: Into<BoxError>>(
        &self,
        function: impl Fn(&K, &V) -> Result<(), E> + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, V> {
        // A peek is a filter that keeps every record.
        let predicate = Arc::new(move |k: &K, v: &V| function(k, v).map(|()| true).map_err(Into::<BoxError>::into));
        let name = self.next_name(&named.into(), "KSTREAM-PEEK-");
        self.chain(Operator::pass(), name, self.same(), move |scope, children| Filter {
            name: scope.name().clone(),
            predicate: predicate.clone(),
            children,
        })
    }
}
