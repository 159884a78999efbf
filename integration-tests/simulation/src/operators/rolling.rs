//! Compares rolling features, `top_n`, and map and list stores with naive models.
use std::collections::{BTreeMap, BTreeSet};

use millstream::dsl::serde::{Serde, SerdeError};
use millstream::prelude::*;
use millstream::testing::{Faults, Run};

use super::{Case, INPUT, OUTPUT, START_MS, Setup, Suite, compare_results};

pub(super) const SUITE: Suite = Suite {
    name: "rolling",
    case: |setup| match setup.next_below(5) {
        0 | 1 => features(setup),
        2 | 3 => top_n(setup),
        _ => collections(setup),
    },
    mutants: &["RollingSeesLaterRecords", "RollingTrimsWithinGrace", "TopNNotRefilled"],
};

#[derive(Clone, Copy)]
struct Event {
    partition: i32,
    key: i64,
    /// A value that identifies the record.
    value: i64,
    time: i64,
}

/// Writes a number and then this many zeros.
struct Padded(usize);

impl Serde<i64> for Padded {
    fn serialize(&self, number: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        I64Serde.serialize(number, out)?;
        out.resize(out.len() + self.0, 0);
        Ok(())
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
        I64Serde.deserialize(&bytes[..bytes.len().saturating_sub(self.0)])
    }
}

/// Generates `(key, value, time)` records. About half share one key. Times are out of order by less than `disorder`.
fn draw_records(setup: &mut Setup, disorder: u64) -> Vec<(i64, i64, i64)> {
    let mut now = START_MS;
    let record = |n: i64| {
        now += 1 + if setup.next_below(60) == 0 {
            400
        } else {
            setup.next_below(4) as i64
        };
        let key = setup.next_below(2) * setup.next_below(8);
        (
            key as i64,
            setup.next_below(40) as i64 * 1_000 + n,
            now - setup.next_below(disorder) as i64,
        )
    };
    (0..160).map(record).collect()
}

fn events(run: &Run) -> Result<Vec<Event>, String> {
    let pairs = run.read(INPUT, I64Serde, I64Serde).map_err(|error| error.to_string())?;
    let events = run
        .records(INPUT)
        .iter()
        .zip(pairs)
        .map(|(record, (key, value))| Event {
            partition: record.partition,
            key,
            value,
            time: record.timestamp,
        });
    Ok(events.collect())
}

/// Compares the output with `expected`. Each result starts with the value of its input record. Under at-least-once,
/// only that value is compared, because the only guarantee is that each record has a result.
fn compare(run: &Run, mut expected: Vec<String>, exactly_once: bool) -> Result<u64, String> {
    let found = run
        .read(OUTPUT, I64Serde, StringSerde)
        .map_err(|error| error.to_string())?;
    let mut found: Vec<String> = found.into_iter().map(|(_, result)| result).collect();
    for results in [&mut found, &mut expected] {
        results.sort();
        if !exactly_once {
            results
                .iter_mut()
                .for_each(|result| result.truncate(result.find(' ').unwrap_or(0)));
            results.dedup();
        }
    }
    compare_results(&found, &expected)
}

#[expect(clippy::too_many_lines, reason = "the topology and its model share the settings")]
fn features(setup: &mut Setup) -> Result<Case, String> {
    let (horizons, grace, tile) = (
        [setup.next_below(100), 101 + setup.next_below(200)],
        setup.pick(&[0, 10, 40]),
        setup.pick(&[1, 3, 25]),
    );
    let exactly_once = setup.exactly_once;
    let repartitions = exactly_once && setup.next_below(3) == 0;
    let mut f = Rolling::<i64>::named("features")
        .grace(millis(grace))
        .tiles(millis(tile), millis(100));
    let all = horizons.map(millis);
    let (count, sum, min) = (
        f.count("count", all),
        f.sum("sum", all, |n| *n),
        f.min("min", all, |n| *n),
    );
    // The operator defers the write of a key's head only if there is no distinct count.
    let has_distinct = !setup.has_least_memory || tile == 3;
    let (values, xor) = (
        has_distinct.then(|| f.distinct("values", all, |n| n / 1_000)),
        f.fold("xor", all, |n| *n, |a, b| a ^ b),
    );
    let builder = StreamsBuilder::like_kafka_streams();
    let input = builder.stream::<i64, i64>(INPUT);
    // With the least memory, the operator's cache holds only one to three such keys.
    let keys = Grouped::new().key_serde(Padded(if setup.has_least_memory { 50_000 } else { 0 }));
    let groups = if repartitions {
        builder.event_time(EventTime::ordered());
        input.group_by_with(|_, value| value % 2, keys)
    } else {
        input.group_by_key_with(keys)
    };
    let late = groups.late("late").map_values(|n| format!("{n} late"));
    let results = groups.rolling(f, move |n, r| {
        format!(
            "{n} {:?}",
            [0, 1].map(|h| (r[count[h]], r[sum[h]], r[min[h]], values.map(|v| r[v[h]]), r[xor[h]]))
        )
    });
    results.merge(&late).to(OUTPUT);
    let records = draw_records(setup, if repartitions { 1 } else { grace + 6 });
    let simulator = setup
        .simulator(&builder)?
        .timed_records(INPUT, I64Serde, I64Serde, records);
    if repartitions {
        // The simulator itself compares the output with that of the test driver on the sorted input.
        return Ok(Case::new(simulator.check_event_time_order(), |run| {
            Ok(run.records(OUTPUT).len() as u64)
        }));
    }
    Ok(Case::new(simulator, move |run| {
        let (mut clocks, mut accepted_events) = (BTreeMap::new(), Vec::new());
        let expected = events(run)?.into_iter().map(|event| {
            let clock = clocks.entry(event.partition).or_insert(0);
            *clock = event.time.max(*clock);
            if event.time < *clock - grace as i64 {
                return format!("{} late", event.value);
            }
            accepted_events.push(event);
            let each = [(horizons[0], 1), (horizons[1], tile as i64)].map(|(horizon, tile)| {
                let times = (event.time - horizon as i64) / tile * tile..=event.time;
                let all = || {
                    accepted_events
                        .iter()
                        .filter(|e| e.key == event.key && times.contains(&e.time))
                        .map(|e| e.value)
                };
                let values: BTreeSet<_> = all().map(|n| n / 1_000).collect();
                (
                    all().count(),
                    all().sum::<i64>(),
                    all().min(),
                    has_distinct.then_some(values.len()),
                    all().reduce(|a, b| a ^ b),
                )
            });
            format!("{} {each:?}", event.value)
        });
        compare(run, expected.collect(), exactly_once)
    }))
}

fn top_n(setup: &mut Setup) -> Result<Case, String> {
    let (n, groups) = (setup.pick(&[1, 2, 4]), setup.pick(&[1, 4, 40]));
    let builder = StreamsBuilder::like_kafka_streams();
    let best =
        builder
            .table::<i64, i64>(INPUT)
            .top_n("best", n, move |_, value| value % groups, |value| value / 40 - 5);
    best.map_values(|list| format!("{list:?}")).to_stream().to(OUTPUT);
    let record = |_| {
        (
            setup.next_below(40) as i64,
            (setup.next_below(4) > 0).then(|| setup.next_below(400) as i64),
        )
    };
    let records: Vec<_> = (0..120).map(record).collect();
    let mut faults = Faults::all();
    if !setup.exactly_once {
        // Avoid two limits of any table under at-least-once: a record cache does not emit a deletion again when it is
        // reprocessed, and a zombie can overwrite newer rows.
        setup.cache_bytes = 0;
        faults = Faults {
            kills: true,
            power_cuts: true,
            erased_disks: true,
            restarts: true,
            moves: true,
            ..Faults::none()
        };
    }
    let value = || OptionSerde::new(I64Serde);
    let simulator = setup
        .simulator(&builder)?
        .faults(faults)
        .records(INPUT, I64Serde, value(), records);
    Ok(Case::new(simulator, move |run| {
        let table = BTreeMap::from_iter(run.read(INPUT, I64Serde, value()).map_err(|error| error.to_string())?);
        let found = run.read(OUTPUT, I64Serde, OptionSerde::new(StringSerde));
        let mut found = BTreeMap::from_iter(found.map_err(|error| error.to_string())?);
        let expected = (0..groups).map(|group| {
            let rows = table
                .iter()
                .filter_map(|(key, value)| Some((*key, value.filter(|v| v % groups == group)? / 40 - 5)));
            let mut rows: Vec<(i64, i64)> = rows.collect();
            rows.sort_by_key(|(_, score)| -score);
            rows.truncate(n);
            (!rows.is_empty()).then(|| format!("{rows:?}"))
        });
        let found: Vec<_> = (0..groups).map(|group| found.remove(&group).flatten()).collect();
        compare_results(&found, &expected.collect::<Vec<_>>())
    }))
}

/// Keeps a key's last six values in a list, and its last value per `value % 7` in a map. Multiples of 23 clear both.
struct RecentValues;

impl FixedKeyProcessor<i64, i64, String> for RecentValues {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, i64, String>,
        record: FixedKeyRecord<'_, i64, i64>,
    ) -> Result<(), BoxError> {
        let (list, map) = (
            ctx.store::<ListStore<i64, i64>>("list")?,
            ctx.store::<MapStore<i64, i64, i64>>("map")?,
        );
        let (key, value) = (record.key(), record.value());
        if value % 23 == 0 {
            list.clear(key)?;
            map.clear(key)?;
        }
        list.push(key, value)?;
        list.keep_last(key, 6)?;
        map.put(key, &(value % 7), value)?;
        let values = list.values(key)?.collect::<Result<Vec<_>, _>>()?;
        let entries = map.entries(key)?.collect::<Result<BTreeMap<_, _>, _>>()?;
        Ok(ctx.forward(record.with_value(&format!("{value} {} {values:?} {entries:?}", list.len(key)?)))?)
    }
}

fn collections(setup: &mut Setup) -> Result<Case, String> {
    let (ttl, exactly_once) = (setup.pick(&[20, 100, 100_000]), setup.exactly_once);
    let stores = Processing::new()
        .with_store(Store::<i64, Vec<i64>>::list("list").ttl(millis(ttl)))
        .with_store(Store::<i64, Vec<(i64, i64)>>::map("map").ttl(millis(ttl)).caching(true));
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<i64, i64>(INPUT)
        .process_values_with(|| RecentValues, stores)
        .to(OUTPUT);
    let records = draw_records(setup, 1);
    let simulator = setup
        .simulator(&builder)?
        .timed_records(INPUT, I64Serde, I64Serde, records);
    Ok(Case::new(simulator, move |run| {
        let mut keys = BTreeMap::<i64, Vec<Event>>::new();
        let expected = events(run)?.into_iter().map(|event| {
            let live = keys.entry(event.key).or_default();
            live.retain(|old| event.value % 23 != 0 && old.time + ttl as i64 > event.time);
            live.push(event);
            let values: Vec<_> = live
                .iter()
                .skip(live.len().saturating_sub(6))
                .map(|e| e.value)
                .collect();
            let entries: BTreeMap<_, _> = live.iter().map(|e| (e.value % 7, e.value)).collect();
            format!("{} {} {values:?} {entries:?}", event.value, values.len())
        });
        compare(run, expected.collect(), exactly_once)
    }))
}
