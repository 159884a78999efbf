//! The heaviest values of each key of a stream. The code calls them *items*, to tell them from record values.
//!
//! One store has the total weight of every item (`scores`), and another the list of each key (`operator`). Weights are
//! never negative, so without expiry no item can move up but the one of the current record. Only with a horizon or a
//! TTL are the scores indexed, to find the item that fills a gap.
//!
//! Under at-least-once, a score is logged before its list and deleted after it, so every listed item still expires.
mod operator;
mod scores;
mod sum;

use std::{sync::Arc, time::Duration};

use millstream_state::StoreKind;

use self::{scores::split, sum::Scale};
use super::Numeric;
use crate::{
    serde::SharedSerde,
    store::composite::operator_store,
    table::output::RowsPlan,
    topology::{
        Operator, StoreBuilder, TopologyWriter, Ttl,
        keys::EmbeddedKey,
        manifest::{Kind, Setting, Settings},
        moves::{Destination, by_key},
    },
    window::whole_millis,
};

/// The options of [`top_values`](crate::grouped::KGroupedStream::top_values). By default, a weight counts forever.
///
/// # Scores
///
/// - Weights are `i64` or `f64`. A record whose weight or value is `None` is left out. A subtracted `f64` leaves no
///   rounding error.
/// - Values have the default serde of their type, and ties are ordered by their bytes.
/// - A list is updated when it changes, and with a half-life for each record and expiry of its key. It has the highest
///   timestamp of its updates. An empty list is deleted.
/// - Time advances as for a TTL. Expiries of one millisecond apply one by one: whole values first, then single weights,
///   each by key, value and arrival.
/// - The store has an internal format. Under `like_kafka_streams()`, map the lists or give them a serde before you write them to a
///   topic.
///
/// With a horizon, a value without any weight is deleted, and a record that is as old as the horizon or older is
/// dropped as late. A record that is as old as the TTL or older is dropped if its value has no score.
///
/// # Cost
///
/// Scores and lists are in the task of their key. A record logs its score, and its list if that changes. A horizon adds
/// a row for each record, with up to three more changelog records. With a horizon or a TTL, a local index by score
/// finds the value that fills a gap, so an update never reads all values of a key.
///
/// # Failures
///
/// A negative weight, NaN, an `f64` above 1e19, a sum that overflows and a value of more than 1,024 bytes go to the
/// processing handler as a `FeatureError`. Such a record changes nothing.
///
/// Under at-least-once, a repeated record can count twice, and a zombie instance can overwrite a list or a score with
/// an older one.
#[derive(Clone, Debug)]
#[must_use]
pub struct Top {
    pub(crate) name: Arc<str>,
    n: usize,
    half_life_ms: Option<i64>,
    horizon_ms: Option<i64>,
    ttl_ms: Option<i64>,
}

impl Top {
    /// Keeps lists of up to `n` values in the store `name`. `n` must be from 1 to 1,000.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let clicks = StreamsBuilder::exact().stream::<i64, i64>("clicks").group_by_key();
    /// let top = clicks.top_values(Top::named("top", 20), |item| (*item, 1_i64));
    /// assert_eq!(top.queryable_store_name(), Some("top"));
    /// ```
    pub fn named(name: impl Into<Arc<str>>, n: usize) -> Self {
        Self {
            name: name.into(),
            n,
            half_life_ms: None,
            horizon_ms: None,
            ttl_ms: None,
        }
    }

    /// Halves each weight in this event time. Weights must be `f64`, and scores are as of the list's timestamp.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<i64, i64>("clicks").group_by_key();
    /// let top = clicks.top_values(Top::named("top", 2).half_life(seconds(1)), |item| (*item, 1.0)).queryable();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (item, time) in [(7_i64, 0), (8, 0), (8, 1_000), (8, 2_000)] {
    ///     driver.pipe_at("clicks", 0_i64, item, time)?;
    /// }
    /// assert_eq!(driver.query(&top, &0)?, Some(vec![(8, 1.75), (7, 0.25)]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn half_life(mut self, half_life: Duration) -> Self {
        self.half_life_ms = Some(whole_millis(half_life));
        self
    }

    /// Subtracts each weight when event time reaches its timestamp plus `horizon`, also if its key gets no records.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<i64, i64>("clicks").group_by_key();
    /// let top = clicks.top_values(Top::named("top", 2).horizon(seconds(2)), |item| (*item, 1.0)).queryable();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (item, time) in [(7_i64, 0), (8, 0), (8, 1_000), (8, 2_000)] {
    ///     driver.pipe_at("clicks", 0_i64, item, time)?;
    /// }
    /// assert_eq!(driver.query(&top, &0)?, Some(vec![(8, 2.0)]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn horizon(mut self, horizon: Duration) -> Self {
        self.horizon_ms = Some(whole_millis(horizon));
        self
    }

    /// Deletes a value and its score when event time reaches the timestamp of its newest record plus `ttl`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<i64, i64>("clicks").group_by_key();
    /// let top = clicks.top_values(Top::named("top", 2).ttl(seconds(2)), |item| (*item, 1.0)).queryable();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (item, time) in [(7_i64, 0), (8, 0), (8, 1_000), (8, 2_000)] {
    ///     driver.pipe_at("clicks", 0_i64, item, time)?;
    /// }
    /// assert_eq!(driver.query(&top, &0)?, Some(vec![(8, 3.0)]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl_ms = Some(whole_millis(ttl));
        self
    }

    pub(crate) fn problem<N: Numeric>(&self) -> Option<&'static str> {
        let durations = [self.half_life_ms, self.horizon_ms, self.ttl_ms];
        Some(match durations {
            _ if !(1..=1_000).contains(&self.n) => "top_values needs an n from 1 to 1,000",
            _ if durations.contains(&Some(0)) => "a half-life, a horizon or a TTL must be at least one millisecond",
            [Some(_), Some(_), _] => "top_values takes a half-life or a horizon; add a TTL to delete idle values",
            [Some(_), ..] if !N::IS_FLOAT => {
                "with a half-life, scores are fractions; return an f64 weight, such as 1.0"
            }
            [_, Some(horizon), Some(ttl)] if ttl < horizon => {
                "the TTL is shorter than the horizon; remove it, because a horizon already deletes idle values"
            }
            _ => return None,
        })
    }

    fn scale<N: Numeric>(&self) -> Scale {
        match self.half_life_ms {
            Some(half_life_ms) => Scale::Decayed { half_life_ms },
            None if N::IS_FLOAT => Scale::Float,
            None => Scale::Integer,
        }
    }

    fn scores_name(&self) -> Arc<str> {
        format!("{}-scores", self.name).into()
    }

    /// Returns the settings that give the stored scores their meaning.
    fn settings<N: Numeric>(&self, kind: Kind) -> Settings {
        let window = match (self.half_life_ms, self.horizon_ms) {
            (Some(ms), _) => format!("a half-life of {ms} ms"),
            (_, Some(ms)) => format!("a horizon of {ms} ms"),
            _ => "all time".to_owned(),
        };
        let scores = if N::IS_FLOAT { "float" } else { "integer" };
        Settings::of(kind)
            .with(Setting::WindowType, window)
            .with(Setting::ScoreType, scores)
    }
}

type Weigh<V, I, N> = Box<dyn Fn(&V) -> (I, N) + Send + Sync>;
type List<I, N> = Vec<(I, <N as Numeric>::Number)>;

/// The parts that all tasks share.
pub(crate) struct Definition<K, V, I, N: Numeric> {
    pub(crate) top: Top,
    pub(crate) lists: RowsPlan<K, List<I, N>>,
    pub(crate) item: SharedSerde<I>,
    /// The value serde, used only to detect null values.
    pub(crate) null_check: Option<SharedSerde<V>>,
    pub(crate) weigh: Weigh<V, I, N>,
}

impl<K: 'static, V: 'static, I: 'static, N: Numeric> Definition<K, V, I, N> {
    /// Adds the operator and its stores to the topology.
    pub(crate) fn add_to(
        self: &Arc<Self>,
        writer: &mut TopologyWriter,
        parents: &[Arc<str>],
        mut lists: StoreBuilder,
        send_old: bool,
    ) {
        let (top, scores) = (&self.top, self.scores_store());
        writer.add_processor(
            &top.name,
            parents,
            Operator::top_values(),
            operator::operator(self.clone(), send_old),
        );
        lists.settings = top.settings::<N>(Kind::Table).with(Setting::N, top.n);
        let index = scores.ttl.map(|_| {
            let mut index = StoreBuilder::new(Settings::of(Kind::Index), scores.spec.score_index());
            index.default_backend = true;
            index
        });
        for mut store in [lists, scores].into_iter().chain(index) {
            store.memory_ms = top.horizon_ms.unwrap_or(i64::MAX);
            writer.add_store(store, std::slice::from_ref(&top.name));
        }
    }

    fn scores_store(&self) -> StoreBuilder {
        let (top, codec) = (&self.top, self.lists.key.clone());
        let mut store = operator_store(top.scores_name(), top.settings::<N>(Kind::Ranking));
        store.spec.kind = StoreKind::KeyValue { timestamped: true };
        store.ttl = top.horizon_ms.or(top.ttl_ms).map(|ms| Ttl {
            ms,
            by_wall_clock: false,
        });
        (store.has_scores, store.forwards_expiry) = (true, true);
        store.embedded_keys = vec![
            EmbeddedKey::new(&codec, |row| Some(split(row)?.0)),
            EmbeddedKey::new(&self.item, |row| Some(split(row)?.1.to_vec())),
        ];
        store.mover = Some(Arc::new(move |router, _| {
            let codec = codec.clone();
            Ok(by_key(move |from, row| {
                split(row).map_or(Ok(Destination::Misplaced), |(key, ..)| router.route(&codec, from, &key))
            }))
        }));
        store
    }
}
