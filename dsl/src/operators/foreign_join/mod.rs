//! Foreign-key joins of tables: `join_on` and `left_join_on`.
//!
//! The foreign row is partitioned by its own key, so it is usually in another task. The primary row therefore
//! subscribes to its foreign key through a topic (`subscribe.rs`). The foreign side stores the subscription, and
//! responds immediately and whenever the foreign row changes (`respond.rs`). The response returns through a second
//! topic and is joined if the primary row is unchanged (`resolve.rs`). `graph.rs` connects the nodes.
//! If an exact topology observes the updates of the result, no response is outdated (`observed.rs`).
#[cfg(test)]
mod decoders;
mod delayed;
mod graph;
mod hash;
mod keys;
mod latest;
mod moves;
mod observed;
mod recheck;
mod resolve;
mod respond;
mod subscribe;
mod wire;

use std::sync::Arc;

use crate::{
    engine::BoxError,
    options::{Materialized, TableJoined},
    table::KTable,
};

use resolve::Joiner;
use subscribe::Extractor;
pub(crate) use wire::FOREIGN_KEY_HEADER;

impl<K: 'static, V: 'static> KTable<K, V> {
    /// Performs an inner foreign-key join. `foreign_key` returns a key of `other`, or an `Option` of one. A row without
    /// a foreign key or a matching row has no result. The tables may have different partition counts.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.table::<i64, String>("orders"); // order to customer
    /// let customers = builder.table::<String, String>("customers");
    /// orders
    ///     .join_on(&customers, |customer| customer.clone(), |id, name| format!("{id} is {name}"))
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("orders", 1i64, Some("c7".to_owned()))?;
    /// driver.pipe("customers", "c7".to_owned(), Some("Ada".to_owned()))?;
    /// driver.pipe("orders", 2i64, Some("c7".to_owned()))?;
    /// driver.pipe("orders", 1i64, None::<String>)?;
    /// assert_eq!(
    ///     driver.read::<i64, Option<String>>("out")?,
    ///     [(1, Some("c7 is Ada".to_owned())), (2, Some("c7 is Ada".to_owned())), (1, None)]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "foreign key")]
    #[must_use]
    #[track_caller]
    pub fn join_on<KO: 'static, VO: 'static, VR: 'static, S: Into<Option<KO>>>(
        &self,
        other: &KTable<KO, VO>,
        foreign_key: impl Fn(&V) -> S + Send + Sync + 'static,
        joiner: impl Fn(&V, &VO) -> VR + Send + Sync + 'static,
    ) -> KTable<K, VR> {
        self.join_on_with(
            other,
            move |_, v| foreign_key(v),
            joiner,
            TableJoined::new(),
            Materialized::new(),
        )
    }
    /// Like [`join_on`](Self::join_on), with options and a foreign key that may depend on the key. The result is
    /// materialized if it is named or an operator requires it.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let visits = builder.table::<String, i64>("visits"); // `page/user`
    /// let pages = builder.table::<String, String>("pages");
    /// visits
    ///     .join_on_with(
    ///         &pages,
    ///         |key, _| key.split_once('/').map(|(page, _)| page.to_owned()),
    ///         |n, title| format!("{title}: {n}"),
    ///         "titles",
    ///         Materialized::named("titled"),
    ///     )
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("pages", "home".to_owned(), Some("Home".to_owned()))?;
    /// driver.pipe("visits", "home/ann".to_owned(), Some(3i64))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<String>>("out")?,
    ///     [("home/ann".to_owned(), Some("Home: 3".to_owned()))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join_on_with<KO: 'static, VO: 'static, VR: 'static, S: Into<Option<KO>>>(
        &self,
        other: &KTable<KO, VO>,
        foreign_key: impl Fn(&K, &V) -> S + Send + Sync + 'static,
        joiner: impl Fn(&V, &VO) -> VR + Send + Sync + 'static,
        joined: impl Into<TableJoined<K, KO>>,
        materialized: impl Into<Materialized<K, VR>>,
    ) -> KTable<K, VR> {
        self.try_join_on_with(
            other,
            move |k, v| Ok::<_, BoxError>(foreign_key(k, v)),
            move |v, vo| Ok::<_, BoxError>(Some(joiner(v, vo))),
            joined,
            materialized,
        )
    }
    /// Like [`join_on_with`](Self::join_on_with), with fallible functions that return `None` for no row. Errors go to
    /// the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// # use millstream_dsl::internal::testing::Runner;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let left = builder.table::<String, String>("left");
    /// let right = builder.table::<i64, i64>("right");
    /// left.try_join_on_with(
    ///     &right,
    ///     |_, v| v.parse::<i64>(),
    ///     |v, n| Ok::<_, BoxError>((*n > 0).then(|| format!("{v}:{n}"))),
    ///     TableJoined::new(),
    ///     Materialized::new(),
    /// )
    /// .to_stream()
    /// .to("out");
    /// let handlers = Handlers { processing: std::sync::Arc::new(LogAndContinue), ..Handlers::default() };
    /// let runner = Runner::with(&builder.build()?, handlers, 0)?;
    /// runner.pipe("right", 7i64, Some(1i64))?;
    /// runner.pipe("left", "a".to_owned(), Some("7".to_owned()))?;
    /// runner.pipe("left", "b".to_owned(), Some("no number".to_owned()))?;
    /// runner.pipe("right", 7i64, Some(0i64))?;
    /// assert_eq!(
    ///     runner.read::<String, Option<String>>("out"),
    ///     [("a".to_owned(), Some("7:1".to_owned())), ("a".to_owned(), None)]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_join_on_with<KO, VO, VR, S, E, F>(
        &self,
        other: &KTable<KO, VO>,
        foreign_key: impl Fn(&K, &V) -> Result<S, E> + Send + Sync + 'static,
        joiner: impl Fn(&V, &VO) -> Result<Option<VR>, F> + Send + Sync + 'static,
        joined: impl Into<TableJoined<K, KO>>,
        materialized: impl Into<Materialized<K, VR>>,
    ) -> KTable<K, VR>
    where
        KO: 'static,
        VO: 'static,
        VR: 'static,
        S: Into<Option<KO>>,
        E: Into<BoxError>,
        F: Into<BoxError>,
    {
        let joiner: Joiner<V, VO, VR> =
            Arc::new(move |v, vo| vo.map_or(Ok(None), |vo| joiner(v, vo).map_err(Into::into)));
        self.add_join_on(other, extractor(foreign_key), joiner, joined, materialized, false)
    }
    /// Performs a left foreign-key join. The joiner receives `None` if `foreign_key` matches no row of `other`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.table::<i64, String>("orders");
    /// let customers = builder.table::<String, String>("customers");
    /// orders
    ///     .left_join_on(&customers, |id| id.clone(), |id, name| format!("{id} is {name:?}"))
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("orders", 1i64, Some("c7".to_owned()))?;
    /// driver.pipe("customers", "c7".to_owned(), Some("Ada".to_owned()))?;
    /// assert_eq!(
    ///     driver.read::<i64, Option<String>>("out")?,
    ///     [(1, Some("c7 is None".to_owned())), (1, Some("c7 is Some(\"Ada\")".to_owned()))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "leftJoin")]
    #[must_use]
    #[track_caller]
    pub fn left_join_on<KO: 'static, VO: 'static, VR: 'static, S: Into<Option<KO>>>(
        &self,
        other: &KTable<KO, VO>,
        foreign_key: impl Fn(&V) -> S + Send + Sync + 'static,
        joiner: impl Fn(&V, Option<&VO>) -> VR + Send + Sync + 'static,
    ) -> KTable<K, VR> {
        self.left_join_on_with(
            other,
            move |_, v| foreign_key(v),
            joiner,
            TableJoined::new(),
            Materialized::new(),
        )
    }
    /// Like [`left_join_on`](Self::left_join_on), with options and a foreign key that may depend on the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let left = builder.table::<i64, String>("left");
    /// let right = builder.table::<i64, String>("right");
    /// left.left_join_on_with(
    ///     &right,
    ///     |key, _| (*key > 10).then(|| key % 10),
    ///     |v, vo| format!("{v} {}", vo.map_or("-", String::as_str)),
    ///     "by-last-digit",
    ///     Materialized::new(),
    /// )
    /// .to_stream()
    /// .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("right", 2i64, Some("two".to_owned()))?;
    /// driver.pipe("left", 12i64, Some("a".to_owned()))?;
    /// driver.pipe("left", 2i64, Some("b".to_owned()))?;
    /// assert_eq!(
    ///     driver.read::<i64, Option<String>>("out")?,
    ///     [(12, Some("a two".to_owned())), (2, Some("b -".to_owned()))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn left_join_on_with<KO: 'static, VO: 'static, VR: 'static, S: Into<Option<KO>>>(
        &self,
        other: &KTable<KO, VO>,
        foreign_key: impl Fn(&K, &V) -> S + Send + Sync + 'static,
        joiner: impl Fn(&V, Option<&VO>) -> VR + Send + Sync + 'static,
        joined: impl Into<TableJoined<K, KO>>,
        materialized: impl Into<Materialized<K, VR>>,
    ) -> KTable<K, VR> {
        self.try_left_join_on_with(
            other,
            move |k, v| Ok::<_, BoxError>(foreign_key(k, v)),
            move |v, vo| Ok::<_, BoxError>(Some(joiner(v, vo))),
            joined,
            materialized,
        )
    }
    /// Like [`left_join_on_with`](Self::left_join_on_with), with fallible functions that return `None` for no row.
    /// Errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let left = builder.table::<String, String>("left");
    /// let right = builder.table::<i64, i64>("right");
    /// left.try_left_join_on_with(
    ///     &right,
    ///     |_, v| Ok::<_, BoxError>(v.parse::<i64>().ok()),
    ///     |v, n| Ok::<_, BoxError>(Some(format!("{v}:{n:?}"))),
    ///     TableJoined::new(),
    ///     Materialized::new(),
    /// )
    /// .to_stream()
    /// .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("left", "a".to_owned(), Some("no number".to_owned()))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<String>>("out")?,
    ///     [("a".to_owned(), Some("no number:None".to_owned()))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_left_join_on_with<KO, VO, VR, S, E, F>(
        &self,
        other: &KTable<KO, VO>,
        foreign_key: impl Fn(&K, &V) -> Result<S, E> + Send + Sync + 'static,
        joiner: impl Fn(&V, Option<&VO>) -> Result<Option<VR>, F> + Send + Sync + 'static,
        joined: impl Into<TableJoined<K, KO>>,
        materialized: impl Into<Materialized<K, VR>>,
    ) -> KTable<K, VR>
    where
        KO: 'static,
        VO: 'static,
        VR: 'static,
        S: Into<Option<KO>>,
        E: Into<BoxError>,
        F: Into<BoxError>,
    {
        let joiner: Joiner<V, VO, VR> = Arc::new(move |v, vo| joiner(v, vo).map_err(Into::into));
        self.add_join_on(other, extractor(foreign_key), joiner, joined, materialized, true)
    }
}

fn extractor<K: 'static, V: 'static, KO: 'static, S: Into<Option<KO>>, E: Into<BoxError>>(
    foreign_key: impl Fn(&K, &V) -> Result<S, E> + Send + Sync + 'static,
) -> Extractor<K, V, KO> {
    Arc::new(move |k, v| foreign_key(k, v).map(Into::into).map_err(Into::into))
}
