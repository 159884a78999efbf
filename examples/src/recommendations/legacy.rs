//! The topology of earlier versions. The program still runs it if its topics exist, until the application is reset.
//!
//! Do not change this topology. Its generated store and topic names depend on the order of the operators.
use millstream::prelude::*;

use super::lists::{evaluate_against_trending, evaluate_click};
use super::model::{Click, List, Neighbours, Suggestion, Trending, Visit};
use super::{ALL, CLICKS, LISTS, NEIGHBOURS, QUALITY, TRENDING};

pub(super) fn topology() -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::new();
    let clicks = builder.stream::<String, Click>(CLICKS);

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
            Materialized::new().retention(days(1)),
        );
    let neighbours = visits
        .to_stream()
        .flat_map(|_, visit| visit.as_ref().map(Visit::co_viewed_by_item).unwrap_or_default())
        .group_by_key()
        .aggregate_with(
            Neighbours::default,
            |_, visit, neighbours| neighbours.add_visit(visit),
            NEIGHBOURS,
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
            LISTS,
        );

    trending_items(&clicks).to(TRENDING);
    let trending = builder.global_table::<String, Trending>(TRENDING);

    clicks
        .left_join(&lists, |click, list| {
            (click.item.clone(), evaluate_click(&click.item, list))
        })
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

/// Ranks the most clicked items of the current hour.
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
            all.set_count(one.hour, item, clicks)
        })
        .to_stream()
}

#[cfg(test)]
mod tests {
    use super::super::{Generator, Quality};
    use super::*;

    #[test]
    fn the_current_topology_has_no_lower_hit_rate() -> Result<(), Box<dyn std::error::Error>> {
        let mut rates = Vec::new();
        for topology in [topology()?, super::super::topology()?] {
            let driver = TopologyTestDriver::new(&topology)?;
            // Pipe two batches, two hours apart. The second is evaluated with the neighbours learned from the first.
            for (seed, delay_ms) in [(1, 0), (2, 7_200_000)] {
                for (person, click, at_ms) in Generator::new(seed, 500, 50).clicks() {
                    driver.pipe_at(CLICKS, person, click, at_ms + delay_ms)?;
                }
            }
            let (_, quality) = driver.read::<String, Quality>(QUALITY)?.pop().ok_or("no result")?;
            assert!(quality.foreseen > 0 && quality.popular > 0, "{quality:?}");
            rates.push((quality.foreseen, quality.new));
        }
        assert!(rates[1].0 >= rates[0].0 && rates[1].1 <= rates[0].1, "{rates:?}");
        Ok(())
    }
}
