//! What the running application publishes: the latest lists, their hit rate and the most clicked items.
use millstream::prelude::*;

use super::algorithm::Recommended;
use super::hit_rate::{EVALUATED_TOP_K, evaluate_click};
use super::model::{Click, Trending};
use super::{ALL, IDLE_DAYS, LISTS, QUALITY, TRENDING};

pub(super) fn publish(clicks: &KStream<String, Click>, recommended: &KStream<String, Recommended>) {
    let lists = recommended.map_values(|recommended| recommended.list.clone());
    let _ = lists.to_table_with(Materialized::named(LISTS).ttl(days(IDLE_DAYS)));

    // A click is judged by the previous list of its visit, because its own list has already learned from it.
    let previous = Keyed::<String, Recommended>::named("previous").ttl(days(IDLE_DAYS));
    let judged = recommended.process_keyed(previous, |previous, event, out| {
        if let KeyedEvent::Record(next) = event
            && let Some(item) = next.list.seen.last()
        {
            let mut quality = evaluate_click(item, Some(&previous.list));
            quality.popular = previous
                .trending
                .iter()
                .take(EVALUATED_TOP_K)
                .any(|other| other == item)
                .into();
            out.emit(quality);
            previous.clone_from(next);
        }
    });
    let hit_rates = judged
        .group_by(|_, _| ALL.to_owned())
        .reduce_with(|all, one| all.merge(one), "hit-rates");
    hit_rates.to_stream().to(QUALITY);

    clicks
        .group_by(|_, _| ALL.to_owned())
        .top_values(Top::named("top-items", 10).horizon(hours(1)), |click| {
            (click.item.clone(), 1_i64)
        })
        .to_stream()
        .process_values(|| WithHour)
        .to(TRENDING);
}

type Ranking = Option<Vec<(String, i64)>>;

/// Converts a `Ranking` to `Trending`, whose `hour` starts one hour before the record's timestamp.
struct WithHour;

impl FixedKeyProcessor<String, Ranking, Option<Trending>> for WithHour {
    fn process(
        &mut self,
        context: &FixedKeyContext<'_, '_, String, Option<Trending>>,
        record: FixedKeyRecord<'_, String, Ranking>,
    ) -> Result<(), BoxError> {
        let trending = record.value().as_ref().map(|items| Trending {
            hour: record.timestamp() - 3_600_000,
            times: items.iter().map(|(item, n)| (item.clone(), n.unsigned_abs())).collect(),
        });
        Ok(context.forward(record.with_value(&trending))?)
    }
}
