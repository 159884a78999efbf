//! The recommender. It learns from each click which items are seen together, and gives each click a list.
use millstream::prelude::*;

use super::algorithm::{LENGTH, Options, Recommended, Seen};
use super::item::{Item, ItemSerde};
use super::{ALL, CLICKS, Click, IDLE_DAYS, NEIGHBOURS, SEEN, TRENDING, reports};

/// Returns a list for each click. Only the visits for which `teaches` is true change the neighbours and trending items.
pub fn recommend(
    builder: &StreamsBuilder,
    clicks: &KStream<String, Click>,
    options: Options,
    teaches: impl Fn(&str) -> bool + Clone + Send + Sync + 'static,
) -> KStream<String, Recommended> {
    builder.default_serde(ItemSerde);
    let is_counted = teaches.clone();

    // 1. Keep the last items of each visit.
    let store = Materialized::named(SEEN).ttl(days(IDLE_DAYS));
    let visits = clicks
        .group_by_key()
        .aggregate_with(Seen::default, |_, click, seen| seen.click(&click.item), store)
        .to_stream()
        .filter_map_values(Option::clone);

    // 2. Pair a new item with the previous ones.
    let pairs = visits
        .filter(move |visit, _| teaches(visit))
        .flat_map(|_, seen| seen.pairs());

    // 3. Keep the most frequent neighbours of each item, and the most clicked items of the last day.
    let top = Top::named(NEIGHBOURS, LENGTH).ttl(days(365));
    let neighbours = pairs.group_by_key().top_values(top, |other| (other.clone(), 1_i64));
    let top = Top::named(TRENDING, 2 * LENGTH).horizon(days(1));
    let trending = clicks
        .filter(move |visit, _| is_counted(visit))
        .group_by(|_, _| ALL.to_owned())
        .top_values(top, |click| (Item(click.item.clone()), 1_i64));

    // 4. Sum the neighbours of the newest items, and fill a short list with trending items.
    let fallback = Joined::named("fallback").own_updates(OwnUpdates::Included);
    let seeds = Joined::named("seeds").own_updates(OwnUpdates::Included);
    visits
        .join_many(fallback, &trending, |_, _| [ALL.to_owned()], Seen::with_trending)
        .join_many(
            seeds,
            &neighbours,
            |_, visit| visit.seeds(),
            move |visit, rows| visit.rank(rows, options),
        )
}

/// Reads clicks, and writes lists to the table [`LISTS`](super::LISTS) and hit rates to [`QUALITY`](super::QUALITY).
///
/// # Errors
/// Fails only if the topology is edited incorrectly.
pub fn topology() -> Result<Topology, BuildError> {
    service(Consumed::topic(CLICKS), Options::default())
}

pub(super) fn service(clicks: Consumed<String, Click>, options: Options) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::exact();
    let clicks = builder.stream(clicks);
    reports::publish(&clicks, &recommend(&builder, &clicks, options, |_| true));
    builder.build()
}
