//! The exact top N rows of each group of a table.
//!
//! Each task indexes its own rows (`index`), and sends its top N of a group whenever they change (`local`). The group's
//! partition merges these lists (`merge`). A list replaces the task's previous one, so a repeated record does no harm.
mod index;
mod local;
mod merge;
mod moves;
pub(super) mod rank;
pub(super) mod resize;
mod unsent;

use std::sync::Arc;

use self::local::Ranking;
use super::{Numeric, repartition::keyed_input};
use crate::{
    options::Materialized,
    serde::{DefaultSerde, SharedSerde, framing::PairsSerde},
    store::composite::{key_of, operator_store},
    stream::KStream,
    table::{KTable, view::StoredView},
    topology::{
        Operator, Step, TopicKind, TopologyWriter,
        keys::EmbeddedKey,
        manifest::{Kind, Setting, Settings},
    },
};

/// Returns the name of the operator that ranks the rows of a task. Its store has the same name.
fn ranks_name(ranking: &str) -> Arc<str> {
    format!("{ranking}-ranks").into()
}

impl<K: 'static, V: 'static> KTable<K, V> {
    /// Keeps the keys and scores of the `n` rows with the highest scores in each group, highest first.
    ///
    /// The result stays exact when scores fall, and when rows change their group or are deleted. Ties are ordered by
    /// key bytes. A row whose group or score is `None` is not ranked, and a group without rows is deleted. The result
    /// has a queryable store called `name`.
    ///
    /// NaN and infinity go to the processing handler. If it continues, the row leaves the ranking.
    ///
    /// Each task ranks its own rows and repartitions only changes of its top `n`. A list must fit in one Kafka record.
    ///
    /// If an exact topology writes the result straight to a topic, a task sends only the last list of a group in each
    /// commit. An intermediate result can then combine the rows that the partitions had at different times. Any other
    /// operator on the result, such as `map_values`, gets every update, as does the topic without a record cache.
    ///
    /// The stores are `NAME` (the result), `NAME-ranks` and `NAME-lists`. Under `like_kafka_streams()`, the result has an internal
    /// binary format, so map it or pass a serde before you write it to a topic.
    ///
    /// After a change of `n`, each task rebuilds and merges its lists while it processes, also in a rolling restart. A
    /// change of the score type stops the task.
    ///
    /// Under at-least-once, `top_n` can emit an unchanged list again, and a zombie instance can overwrite a task's list
    /// with an older one.
    ///
    /// A row stays in `top_n` until the table deletes it, so give the table a TTL. Windowed tables do not forward the
    /// expiry of their windows: convert them with `to_stream().to_table_opt_with(Materialized::named(..).ttl(..))`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let sold = builder.table::<String, i64>("sold");
    /// let best = sold.top_n("best", 1, |_, _| "all".to_owned(), |sold| *sold).queryable();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (item, sold) in [("tea", 9i64), ("jam", 4), ("tea", 1)] {
    ///     driver.pipe("sold", item.to_owned(), sold)?;
    /// }
    /// assert_eq!(driver.query(&best, &"all".to_owned())?, Some(vec![("jam".to_owned(), 4)]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn top_n<G: 'static, N: Numeric>(
        &self,
        name: &str,
        n: usize,
        group: impl Fn(&K, &V) -> G + Send + Sync + 'static,
        score: impl Fn(&V) -> N + Send + Sync + 'static,
    ) -> KTable<G, Vec<(K, N::Number)>> {
        let name: Arc<str> = name.into();
        let mut builder = self.builder.borrow_mut();
        builder.check_name(&name);
        if n == 0 {
            builder.invalid_argument(&name, "top_n needs an n of at least 1");
        }
        let key = builder.resolve_serde(&name, None, self.key_serde.as_ref());
        let group_serde = builder.resolve_serde::<G>(&name, None, None);
        let list: SharedSerde<Vec<(K, N::Number)>> = Arc::new(PairsSerde(key.clone(), N::Number::default_serde()));
        let planned = Materialized::named(name.clone()).plan(&mut builder, &name, Some(&group_serde), Some(&list));
        drop(builder);
        let ranking = Ranking {
            name: name.clone(),
            n,
            is_float: N::IS_FLOAT,
            versioned: self.view.is_versioned(),
            key,
            group: group_serde,
            select: Box::new(move |key: &K, value: &V| (group(key, value), score(value).number())),
        };
        let mover = moves::mover(&ranking, true);
        let lists = self.local_lists(&name, ranking);
        let view = StoredView::new(&planned.plan);
        let send_old = view.send_old.clone();
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let lists: Arc<str> = format!("{name}-lists").into();
            let merge = merge::operator(planned.plan.clone(), lists.clone(), n, N::IS_FLOAT, send_old.get());
            writer.add_processor(name, parents, Operator::merge_rankings(), merge);
            writer.add_store(planned.store.clone(), std::slice::from_ref(name));
            let scores = if N::IS_FLOAT { "float" } else { "integer" };
            let settings = Settings::of(Kind::Ranking)
                .with(Setting::N, n)
                .with(Setting::ScoreType, scores);
            let mut store = operator_store(lists, settings);
            store.mover = Some(mover.clone());
            writer.add_store(store, std::slice::from_ref(name));
        };
        let node = self
            .builder
            .borrow_mut()
            .add(&[lists.node], name.clone(), Step::Other, write);
        view.into_table(&self.builder, (node, name.clone()), lists.sources, Some(name))
    }

    /// Returns the top lists of all tasks, partitioned by group.
    #[track_caller]
    fn local_lists<G: 'static>(&self, name: &Arc<str>, ranking: Ranking<K, V, G>) -> KStream<G, Vec<u8>> {
        let (topic, key) = (name, Some(ranking.group.clone()));
        let mover = moves::mover(&ranking, false);
        let keys = [
            EmbeddedKey::new(&ranking.key, |row| {
                row.strip_prefix(&[index::GROUP_RANK]).map(Vec::from)
            }),
            EmbeddedKey::new(&ranking.group, key_of),
        ];
        let factory = local::operator(ranking);
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_processor(name, parents, Operator::rank_rows(), factory.clone());
            let mut store = operator_store(name.clone(), Settings::of(Kind::Ranking)).repeating_output();
            store.embedded_keys = keys.to_vec();
            store.mover = Some(mover.clone());
            writer.add_store(store, std::slice::from_ref(name));
        };
        let name = ranks_name(name);
        let node = self
            .builder
            .borrow_mut()
            .add(&[self.node], name.clone(), Step::Other, write);
        let lists = KStream {
            builder: self.builder.clone(),
            node,
            name,
            key_serde: None,
            value_serde: None,
            sources: self.sources.clone(),
            repartition_required: true,
            has_computed_keys: true,
        };
        keyed_input(
            &lists,
            topic,
            (key, Some(Vec::<u8>::default_serde())),
            TopicKind::TableUpdates,
        )
    }
}
