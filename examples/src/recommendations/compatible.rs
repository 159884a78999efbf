//! The topology for at-least-once and for the state of earlier versions. It counts which items share a session window
//! ("neighbours"), adds those of each clicked item to the user's list, and measures how often the lists predict a click.
use millstream::prelude::*;

use super::lists::{evaluate_against_trending, evaluate_click};
use super::model::{Click, List, Neighbours, Quality, Suggestion, Trending, Visit};
use super::reports::WithHour;
use super::{ALL, CLICKS, IDLE_DAYS, LISTS, NEIGHBOURS, QUALITY, TRENDING};

/// Builds the recommender of the Kafka Streams-compatible mode, for at-least-once and the state of earlier versions.
///
/// # Errors
/// Fails only if the topology is edited incorrectly.
pub fn topology() -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::new();
    builder.event_time(EventTime::ordered());
    let clicks = builder.stream::<String, Click>(CLICKS);
    let (clicks_to_evaluate, lists) = build_lists(&clicks);
    trending_items(&clicks).to(TRENDING);
    let trending = builder.global_table::<String, Trending>(TRENDING);

    clicks_to_evaluate
        .left_join(&lists, evaluate)
        .left_join_global(
            &trending,
            |_, _| ALL.to_owned(),
            |(item, quality), trending| evaluate_against_trending(item, *quality, trending),
        )
        .group_by(|_, _| ALL.to_owned())
        .reduce(|all, one| all.merge(one))
        .to_stream()
        .to(QUALITY);
    builder.build()
}

fn evaluate(click: &Click, list: Option<&List>) -> (String, Quality) {
    (click.item.clone(), evaluate_click(&click.item, list))
}

/// Returns the clicks to evaluate, and the list of each user.
fn build_lists(clicks: &KStream<String, Click>) -> (KStream<String, Click>, KTable<String, List>) {
    // A click is evaluated against the user's list as of the click's timestamp, so the click must wait for earlier list
    // updates. The input topic cannot wait for them, because the updates are computed from that same topic. Therefore a
    // copy of each click waits in a repartition topic. The copy is declared first, so that a click is evaluated before
    // it updates the list.
    let clicks_to_evaluate = clicks.repartition_with(Repartitioned::named("judged"));

    // A visit is emitted only when its session closes, so that each pair of its items is counted only once.
    let visits = clicks
        .group_by_key()
        .windowed_by(SessionWindows::of(minutes(30)).grace(minutes(1)))
        .emit(EmitStrategy::OnWindowClose)
        .aggregate_with(
            Visit::default,
            |_, click, visit| visit.add_click(&click.item),
            |_, earlier, later| earlier.merge(&later),
            // A session closes only when a later click arrives, so the retention must exceed any gap between clicks.
            Materialized::named("visits").retention(days(1)),
        );
    let neighbours = visits
        .to_stream()
        .flat_map(|_, visit| visit.as_ref().map(Visit::co_viewed_by_item).unwrap_or_default())
        .group_by_key()
        .aggregate_with(
            Neighbours::default,
            |_, visit, neighbours| neighbours.add_visit(visit),
            Materialized::named(NEIGHBOURS).ttl(days(IDLE_DAYS)),
        );

    // Repartition the click by item to look up its neighbours, and then by user again.
    let lists = clicks
        .map(|person, click| (click.item.clone(), person.clone()))
        .left_join_with(
            &neighbours,
            |item, person, neighbours| Suggestion {
                person: person.clone(),
                because: item.clone(),
                items: neighbours.map(Neighbours::most_frequent).unwrap_or_default(),
            },
            Joined::new(),
        )
        .group_by(|_, suggestion| suggestion.person.clone())
        .aggregate_with(
            List::default,
            |_, suggestion, list| list.add_suggestion(suggestion),
            Materialized::named(LISTS).ttl(days(IDLE_DAYS)),
        );
    (clicks_to_evaluate, lists)
}

/// Ranks items by their click count in the hour before their latest click. An item expires after an idle hour.
fn trending_items(clicks: &KStream<String, Click>) -> KStream<String, Option<Trending>> {
    let mut features = Rolling::<Click>::named("item-clicks");
    let [last_hour] = features.count("clicks", [hours(1)]);
    clicks
        .group_by(|_, click| click.item.clone())
        .rolling(features, move |_, recent| recent[last_hour])
        .to_table_with(Materialized::named("popularity").ttl(hours(1)))
        .top_n("top-items", 10, |_, _| ALL.to_owned(), |clicks| *clicks)
        .to_stream()
        .process_values(|| WithHour)
}
