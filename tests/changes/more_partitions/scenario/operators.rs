//! A topology with every kind of store. Each operator writes text to `out`, under `name/key`.
use std::fmt::Debug;

use millstream::prelude::*;

/// The name prefix of outputs whose intermediate updates can differ between runs. Only their last value is compared.
pub(crate) const CONVERGING: &str = "table:";

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Card {
    id: String,
}
millstream::json_serde!(Card);

fn publish<K: Debug + 'static, V: Debug + 'static>(name: &'static str, stream: &KStream<K, V>) {
    stream
        .map(move |key, value| (format!("{name}/{key:?}"), format!("{value:?}")))
        .to("out");
}

struct Custom;

impl Processor<String, i64, String, String> for Custom {
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, String>,
        record: Record<'_, String, i64>,
    ) -> Result<(), BoxError> {
        let (key, value) = (record.key, record.value);
        let list: ListStore<String, i64> = ctx.store("list")?;
        let map: MapStore<String, i64, i64> = ctx.store("map")?;
        let plain: KeyValueStore<String, i64> = ctx.store("plain")?;
        let seen = format!("{:?}", (list.len(key)?, map.get(key, &(value % 2))?, plain.get(key)?));
        list.push(key, value)?;
        list.keep_last(key, 3)?;
        map.put(key, &(value % 2), value)?;
        plain.put(key, value)?;
        Ok(ctx.forward(record.with_value(&seen))?)
    }
}

pub(crate) fn define(builder: &StreamsBuilder) {
    let table = builder.table_with(
        "table",
        Materialized::<String, i64>::named("versions").versioned(minutes(1)),
    );
    let input = builder.stream::<String, i64>("in");
    let other = builder.stream::<String, i64>("other");
    let pair = |a: Option<&i64>, b: Option<&i64>| format!("{a:?} {b:?}");
    publish(
        "outer join",
        &input.outer_join_stream(&other, pair, JoinWindows::of(seconds(12)).grace(seconds(5))),
    );
    publish(
        "grace join",
        &input.join_with(&table, |_, a, b| a * 1_000 + b, Joined::new().grace(seconds(15))),
    );
    windows(&input);
    by_key(&input);
    let sums = input.group_by_key().reduce(|a, b| a + b);
    let ranked = other.to_table_with("ranked");
    let top = ranked.top_n("top", 2, |key, _| key.len() as i64, |score| -score);
    publish("table:top", &top.to_stream());
    let joined = ranked.join_on(&sums, |n| format!("k{}", n % 7), |a, b| a * 1_000_000 + b);
    publish("table:foreign key", &joined.to_stream());
    let cards = input.group_by(|key, _| Card { id: key.clone() });
    publish("repartitioned", &cards.count().to_stream());
    let fixed = input.repartition_with(Repartitioned::named("fixed").partitions(2));
    let double = |call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value * 2) };
    let fixed = fixed.map_values_async(double, Async::named("double"));
    publish("fixed count", &fixed.group_by_key().reduce(|a, b| a + b).to_stream());
}

fn windows(input: &KStream<String, i64>) {
    let (groups, closed) = (input.group_by_key(), EmitStrategy::OnWindowClose);
    let tumbling = || groups.windowed_by(TimeWindows::of(seconds(25)));
    publish("final", &tumbling().emit(closed).count().to_stream());
    let suppressed = tumbling()
        .count()
        .suppress(Suppressed::until_window_closes(BufferConfig::unbounded()));
    publish("suppress", &suppressed.to_stream());
    publish(
        "sessions",
        &groups
            .windowed_by(SessionWindows::of(seconds(12)))
            .emit(closed)
            .count()
            .to_stream(),
    );
    publish(
        "sliding",
        &groups
            .windowed_by(SlidingWindows::of(seconds(12)))
            .emit(closed)
            .count()
            .to_stream(),
    );
}

fn by_key(input: &KStream<String, i64>) {
    publish(
        "lru",
        &input
            .group_by_key()
            .count_with(Materialized::named("lru").lru(100))
            .to_stream(),
    );
    publish(
        "deduplicate",
        &input.deduplicate(|key, n| format!("{key} {}", n % 2), minutes(2)),
    );
    let stores = Processing::new().with_store(Store::<String, Vec<i64>>::list("list"));
    let stores = stores.with_store(Store::<String, Vec<(i64, i64)>>::map("map"));
    let stores = stores.with_store(Store::<String, i64>::key_value("plain").ttl(seconds(25)));
    publish("custom", &input.process_with(|| Custom, stores));
    let timers = input.process_keyed("totals", |total: &mut i64, event, out| match event {
        KeyedEvent::Record(amount) => {
            *total += amount;
            out.timer_in("quiet", seconds(15));
        }
        KeyedEvent::Timer(_) => out.emit(std::mem::take(total)),
    });
    publish("timers", &timers);
    let mut features = Rolling::<i64>::named("rolling");
    let [short, long] = features.sum("sum", [seconds(25), hours(1)], |n| *n);
    let describe = move |_: &i64, r: &Features| format!("{} {} {}", r[short], r[long], r.is_complete(long));
    publish("rolling", &input.group_by_key().rolling(features, describe));
}
