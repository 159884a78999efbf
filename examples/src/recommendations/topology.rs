//! The topology: clicks to visits, visits to neighbours, neighbours to lists, and a judge.
use millstream::prelude::*;

use super::lists::{judge, judge_popular};
use super::model::{Click, List, Neighbours, Quality, Suggestion, Trending, Visit};
use super::{ALL, CLICKS, LISTS, NEIGHBOURS, QUALITY, TRENDING};

/// Clicks in; lists in the table [`LISTS`], and how good they are in the topic [`QUALITY`].
///
/// # Errors
/// None, as long as it is not changed.
pub fn topology() -> Result<Topology, BuildError> {
    build(true)
}

/// Without `ordered`, this is the topology of earlier versions; see [`can_order`](crate::setup::can_order).
pub(super) fn build(ordered: bool) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::new();
    if ordered {
        builder.event_time(EventTime::ordered());
    }
    builder.use_serde_of::<Visit>();
    builder.use_serde_of::<Neighbours>();
    builder.use_serde_of::<Suggestion>();
    builder.use_serde_of::<List>();
    builder.use_serde_of::<Quality>();
    let clicks = builder.stream::<String, Click>(CLICKS);

    // The clicks feed the lists, so they can wait for them only in another topic. It is declared first, so that a click is
    // judged before it updates its list.
    let judged = if ordered {
        clicks.repartition_with(Repartitioned::named("judged"))
    } else {
        clicks.clone()
    };

    // A visit counts once it is over, so that each pair of its items counts once.
    let visits = clicks
        .group_by_key()
        .windowed_by(SessionWindows::of(minutes(30)).grace(minutes(1)))
        .emit(EmitStrategy::OnWindowClose)
        .aggregate_with(
            Visit::default,
            |_, click, visit| visit.with(&click.item),
            |_, earlier, later| earlier.and(&later),
            // Longer than nobody clicks: what a visit closes late must still be there.
            Materialized::new().retention(days(1)),
        );
    let neighbours = visits
        .to_stream()
        .flat_map(|_, visit| visit.as_ref().map(Visit::each).unwrap_or_default())
        .group_by_key()
        .aggregate_with(Neighbours::default, |_, visit, known| known.with(visit), NEIGHBOURS);

    // The click goes to where its item is known, and back with the neighbours.
    let lists = clicks
        .map(|person, click| (click.item.clone(), person.clone()))
        .left_join_with(
            &neighbours,
            |item, person, known| Suggestion {
                person: person.clone(),
                because: item.clone(),
                items: known.map(Neighbours::best).unwrap_or_default(),
            },
            Joined::new(),
        )
        .group_by(|_, suggestion| suggestion.person.clone())
        .aggregate_with(List::default, |_, suggestion, list| list.with(suggestion), LISTS);

    trending_items(&clicks).to(TRENDING);
    let trending = builder.global_table::<String, Trending>(TRENDING);

    judged
        .left_join(&lists, |click, list| (click.item.clone(), judge(&click.item, list)))
        .left_join_global(
            &trending,
            |_, _| ALL.to_owned(),
            |(item, judged), trending| judge_popular(item, *judged, trending),
        )
        .group_by(|_, _| ALL.to_owned())
        .reduce(|all, one| all.and(one))
        .to_stream()
        .to(QUALITY);
    builder.build()
}

/// What everybody clicks in this hour.
fn trending_items(clicks: &KStream<String, Click>) -> KStream<String, Option<Trending>> {
    clicks
        .group_by(|_, click| click.item.clone())
        .windowed_by(TimeWindows::of(hours(1)))
        .count()
        .to_stream()
        .map(|window, count| {
            let times = [(window.key.clone(), count.unwrap_or(0).unsigned_abs())];
            let hour = window.window.start;
            (
                ALL.to_owned(),
                Trending {
                    hour,
                    times: times.into(),
                },
            )
        })
        .group_by_key()
        .reduce(|all, one| {
            let (item, clicks) = one
                .times
                .iter()
                .next()
                .map(|(item, n)| (item.as_str(), *n))
                .unwrap_or_default();
            all.with(one.hour, item, clicks)
        })
        .to_stream()
}
