//! Compares timers and TTL with a naive model, which scans all timers and rows before and after each record.
use std::collections::{BTreeMap, BTreeSet};

use millstream::prelude::*;
use millstream::testing::{Run, SeenRecord};

use super::{Case, INPUT, OUTPUT, START_MS, Setup, Suite, compare_results, decode_number};

pub(super) const SUITE: Suite = Suite {
    name: "timers",
    case,
    mutants: &[
        "TimersAfterRecord",
        "DeferredRecordDropped",
        "ExpiryNotForwarded",
        "TimerChangesNotHeld",
    ],
};

const TTL_MS: i64 = 700;
const TIMERS: &str = "app-state-timers-changelog";
const DELETED: i64 = -1;
/// A record with the value 270 sets 270 timers. That is more than a task fires in one step between two records.
const BURST: i64 = 270;

/// Key, value and timestamp.
type Row = (i64, i64, i64);

#[derive(Clone, Copy, PartialEq)]
enum TopologyKind {
    Keyed,
    BeforeAsync,
    AfterAsync,
    /// A count with a TTL. Every update is emitted.
    Counts,
    /// A count with a TTL is copied to a table with half that TTL, which is summed. Only the final sum is compared.
    Retraction,
    /// Each record has its own key, and one timer that emits its state.
    Once,
    OnceByWallClock,
}

/// The `process_keyed` function. Returns its output and `(timer name, delay)` pairs. A delay of `None` cancels a timer.
fn keyed_function(state: &mut i64, event: &KeyedEvent<'_, i64>) -> (i64, Vec<(String, Option<i64>)>) {
    let (input, timers) = match event {
        KeyedEvent::Record(value) if **value == BURST => {
            (1, (0..BURST).map(|n| (format!("b{n}"), Some(300))).collect())
        }
        KeyedEvent::Record(value) => {
            let delay = (*value % 5 > 0).then_some(*value % 7 * 200 - 200);
            (**value, vec![((*value % 3).to_string(), delay)])
        }
        KeyedEvent::Timer("0") => (2, vec![("1".to_owned(), Some(100)), ("2".to_owned(), None)]),
        KeyedEvent::Timer(name) => (name.bytes().map(i64::from).sum(), Vec::new()),
    };
    let output = (*state * 31 + input) % 1_000_003;
    *state = if output % 6 == 0 { 0 } else { output };
    (output, timers)
}

fn topology(setup: &mut Setup, kind: TopologyKind) -> StreamsBuilder {
    let builder = StreamsBuilder::like_kafka_streams();
    let (input, ttl) = (builder.stream::<i64, i64>(INPUT), millis(TTL_MS.cast_unsigned()));
    let options = if setup.next_below(4) == 0 {
        Keyed::named("state").in_memory()
    } else {
        Keyed::named("state")
    };
    let options = options.ttl(ttl);
    let keyed = |input: KStream<i64, i64>, options: Keyed<i64, i64>| {
        input.process_keyed(options, |state: &mut i64, event, out| {
            let (output, timers) = keyed_function(state, &event);
            out.emit(output);
            for (name, delay) in timers {
                match delay {
                    Some(delay) => out.set_timer(&name, At::StreamTime(out.timestamp() + delay)),
                    None => out.cancel_timer(&name),
                }
            }
        })
    };
    let calls = Async::named("echo").hold(setup.pick(&[16, 1_000]), 1 << 20);
    let echo = |call: Call<i64, i64>| async move { Ok::<_, BoxError>(call.value) };
    let counts = |caching| {
        input
            .group_by_key()
            .count_with(Materialized::named("counts").ttl(ttl).caching(caching))
    };
    let output = match kind {
        TopologyKind::Keyed => keyed(input.clone(), options),
        TopologyKind::BeforeAsync => keyed(input.clone(), options).map_values_async(echo, calls),
        TopologyKind::AfterAsync => keyed(input.map_values_async(echo, calls), options),
        TopologyKind::Counts => counts(false).to_stream().map_values(|n| n.unwrap_or(DELETED)),
        TopologyKind::Retraction => {
            let copy = counts(true).map_values_opt_with(|_, n| Some(*n), Materialized::named("copy").ttl(ttl / 2));
            let sum = copy
                .group_by(|_, n| (0i64, *n))
                .reduce(|sum, n| sum + n, |sum, n| sum - n);
            sum.to_stream().map_values(|n| n.unwrap_or(0))
        }
        TopologyKind::Once | TopologyKind::OnceByWallClock => {
            input.process_keyed("state", move |state: &mut i64, event, out| match event {
                KeyedEvent::Record(value) => {
                    *state = *value;
                    let by_clock = At::WallClock(out.wall_clock_ms() + value);
                    out.set_timer(
                        "",
                        if kind == TopologyKind::Once {
                            At::StreamTime(out.timestamp() + TTL_MS)
                        } else {
                            by_clock
                        },
                    );
                }
                KeyedEvent::Timer(_) => out.emit(std::mem::take(state)),
            })
        }
    };
    if setup.exactly_once {
        output.to(OUTPUT);
    } else {
        // After a crash, a timer may fire again. It then finds the state that it has already cleared, and emits zero.
        // The table's record cache keeps the output until the commit, so that most crashes lose some of the output.
        output
            .filter(|_, value| *value != 0)
            .to_table_with("results")
            .to_stream()
            .to(OUTPUT);
    }
    builder
}

/// The model of one partition.
#[derive(Default)]
struct Model {
    is_table: bool,
    now: i64,
    /// Value and timestamp by key.
    rows: BTreeMap<i64, (i64, i64)>,
    /// The due time of each timer, by key and timer name.
    timers: BTreeMap<(i64, String), i64>,
    output: Vec<Row>,
}

impl Model {
    fn of(records: &[SeenRecord], is_table: bool) -> Self {
        let mut model = Self {
            is_table,
            ..Self::default()
        };
        for (key, value, time) in records.iter().map(row) {
            model.now = model.now.max(time);
            model.fire();
            if !is_table {
                model.call(key, &KeyedEvent::Record(&value), time, model.now);
            } else if model.rows.contains_key(&key) || time + TTL_MS > model.now {
                let row = model.rows.entry(key).or_default();
                *row = (row.0 + 1, row.1.max(time));
                model.output.push((key, row.0, row.1));
            }
            model.fire();
        }
        model
    }

    fn call(&mut self, key: i64, event: &KeyedEvent<'_, i64>, time: i64, now: i64) {
        let (old, written) = self.rows.remove(&key).unwrap_or_default();
        let mut state = old;
        let (output, timers) = keyed_function(&mut state, event);
        let renews = state != old || matches!(event, KeyedEvent::Record(_));
        if state != 0 && (old != 0 || time + TTL_MS > now) {
            self.rows
                .insert(key, (state, if renews { written.max(time) } else { written }));
        }
        for (name, delay) in timers {
            self.timers.remove(&(key, name.clone()));
            self.timers.extend(delay.map(|delay| ((key, name), time + delay)));
        }
        self.output.push((key, output, time));
    }

    fn fire(&mut self) {
        loop {
            let timers = self
                .timers
                .iter()
                .map(|((key, name), due)| (*due, false, *key, name.as_str()));
            let rows = self.rows.iter().map(|(key, (_, time))| (time + TTL_MS, true, *key, ""));
            let Some((due, is_row, key, name)) = timers.chain(rows).min().filter(|first| first.0 <= self.now) else {
                return;
            };
            let timer = (key, name.to_owned());
            if is_row {
                self.rows.remove(&key);
                self.output.extend(self.is_table.then_some((key, DELETED, due)));
            } else {
                self.timers.remove(&timer);
                self.call(key, &KeyedEvent::Timer(&timer.1), due, due);
            }
        }
    }
}

fn row(record: &SeenRecord) -> Row {
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    (decode_number(key), decode_number(value), record.timestamp)
}

fn check(run: &Run, kind: TopologyKind, exactly_once: bool) -> Result<u64, String> {
    let found: Vec<Row> = run.records(OUTPUT).iter().map(row).collect();
    let partitions = run.records(INPUT).chunk_by(|a, b| a.partition == b.partition);
    match kind {
        TopologyKind::Retraction => {
            let recent = |model: Model| -> i64 {
                model
                    .rows
                    .values()
                    .filter(|(_, time)| time + TTL_MS / 2 > model.now)
                    .map(|(n, _)| n)
                    .sum()
            };
            let sum: i64 = partitions.map(|records| recent(Model::of(records, true))).sum();
            compare_results(&[found.last().map_or(0, |row| row.1)], &[sum])
        }
        TopologyKind::Once | TopologyKind::OnceByWallClock => {
            let due = partitions.flat_map(|records| {
                let now = records.iter().map(|record| record.timestamp).max().unwrap_or(0);
                records
                    .iter()
                    .map(row)
                    .filter(move |row| kind != TopologyKind::Once || row.2 + TTL_MS <= now)
            });
            let expected: BTreeSet<_> = due.map(|row| (row.0, row.1)).collect();
            let mut found: Vec<_> = found.iter().map(|row| (row.0, row.1)).collect();
            // A simulation does not wait for the wall clock, so a timer may still be pending.
            let timers: BTreeMap<_, _> = run
                .records(TIMERS)
                .iter()
                .map(|record| (record.key.clone(), record.value.is_some()))
                .collect();
            let is_pending = |key: i64| timers.get(&Some([&key.to_be_bytes()[..], &[0]].concat())) == Some(&true);
            found.extend(expected.iter().copied().filter(|(key, _)| is_pending(*key)));
            found.sort_unstable();
            if !exactly_once {
                found.dedup();
            }
            compare_results(&found, &Vec::from_iter(expected))
        }
        _ => {
            let expected = partitions.flat_map(|records| Model::of(records, kind == TopologyKind::Counts).output);
            compare_results(&found, &expected.collect::<Vec<_>>())
        }
    }
}

fn case(setup: &mut Setup) -> Result<Case, String> {
    use TopologyKind::{AfterAsync, BeforeAsync, Counts, Once, OnceByWallClock, Retraction};
    let exactly_once = setup.exactly_once;
    let kinds = [
        Once,
        OnceByWallClock,
        TopologyKind::Keyed,
        TopologyKind::Keyed,
        BeforeAsync,
        AfterAsync,
        Counts,
        Retraction,
    ];
    // Under at-least-once, a repeated record would change the state twice, so use only the two idempotent topologies.
    let kind = setup.pick(&kinds[..if exactly_once { kinds.len() } else { 2 }]);
    let (builder, keys, burst_at) = (
        topology(setup, kind),
        setup.pick(&[2, 5, 12]),
        setup.next_below(100) as i64,
    );
    let mut time = START_MS;
    let record = |n: i64| {
        time += setup.pick(&[0, 0, 100, 100, 100, 200, 900]);
        let key = if matches!(kind, Once | OnceByWallClock) {
            n
        } else {
            setup.next_below(keys) as i64
        };
        let value = if n == burst_at {
            BURST
        } else {
            1 + setup.next_below(105) as i64
        };
        (key, value, time - setup.pick(&[0, 0, 0, 0, 200, 800]))
    };
    let records: Vec<_> = (0..50).map(record).collect();
    let mut simulator = setup
        .simulator(&builder)?
        .timed_records(INPUT, I64Serde, I64Serde, records);
    if kind == OnceByWallClock {
        simulator = simulator.topic(TIMERS, setup.partitions);
    }
    Ok(Case::new(simulator, move |run: &Run| check(run, kind, exactly_once)))
}
