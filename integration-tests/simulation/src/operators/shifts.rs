//! Inserts, removes and swaps operators of a topology without names, with records in flight. A deployment is rejected, or each
//! branch that both versions have gives the results of an uninterrupted run. With the printed call, a shift alone is accepted.
use std::collections::BTreeMap;

use millstream::internal::dsl::manifest::{Manifest, Shift};
use millstream::prelude::*;
use millstream::testing::{Faults, Run};

use super::{Case, INPUT, START_MS, Setup, Suite};

pub(super) const SUITE: Suite = Suite {
    name: "shifts",
    case,
    mutants: &[],
};

const SOURCES: [&str; 2] = [INPUT, "other"];
const RATES: &str = "rates";
const KEYS: i64 = 4;
const RECORDS: i64 = 40;
const MAX_BRANCHES: i64 = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Count,
    Sum,
    /// Sums each value times its rate.
    TableJoin,
    /// Sums each value plus that of its twin in the other source.
    StreamJoin,
    /// The final count of the window that has all input but the closing records.
    Suppressed,
}

/// Leads from a source to an output of its own.
#[derive(Clone, Copy, Debug)]
struct Branch {
    id: i64,
    source: usize,
    kind: Kind,
    rekeys: bool,
    /// How many filters that keep everything precede and follow its stateful operators.
    filters: [u64; 2],
}

fn output(id: i64) -> String {
    format!("out-{id}")
}

/// Returns key, value and timestamp. The last record of each key closes the window, and passes every filter.
fn input() -> impl Iterator<Item = (i64, i64, i64)> {
    let start = START_MS - START_MS % 60_000;
    let closing = (0..KEYS).map(move |key| (key, 1, start + 1_800_000 + key));
    (0..RECORDS)
        .map(move |n| (n % KEYS, n + 2, start + n * 10))
        .chain(closing)
}

impl Branch {
    fn draw(setup: &mut Setup, id: i64, is_exact: bool) -> Self {
        use Kind::{Count, StreamJoin, Sum, Suppressed, TableJoin};
        let kind = setup.pick(&[Count, Count, Sum, TableJoin, StreamJoin, Suppressed]);
        Self {
            id,
            source: setup.pick(&[0, 1]),
            kind,
            // Without order, a closing record can overtake the others in a repartition topic.
            rekeys: setup.pick(&[false, true]) && kind != StreamJoin && (is_exact || kind != Suppressed),
            filters: [setup.next_below(2), setup.next_below(2)],
        }
    }

    /// No two branches have the same state.
    fn keeps(self, value: i64) -> bool {
        value % (self.id + 2) != 0
    }

    fn key(self, key: i64) -> i64 {
        (key + i64::from(self.rekeys)) % KEYS
    }

    fn add_to(self, sources: &[KStream<i64, i64>; 2], rates: &KTable<i64, i64>) {
        let filtered = |stream: KStream<i64, i64>, count| (0..count).fold(stream, |all, _| all.filter(|_, _| true));
        let mut stream = filtered(
            sources[self.source].filter(move |_, value| self.keeps(*value)),
            self.filters[0],
        );
        if self.rekeys {
            stream = stream.select_key(move |key, _| self.key(*key));
        }
        let sum = |stream: KStream<i64, i64>| stream.group_by_key().reduce(|a, b| a + b).to_stream();
        let results = match self.kind {
            Kind::Count => stream.group_by_key().count().to_stream(),
            Kind::Sum => sum(stream),
            Kind::TableJoin => sum(stream.join(rates, |value, rate| value * rate)),
            Kind::StreamJoin => {
                let windows = JoinWindows::of(millis(1)).grace(hours(1));
                sum(stream.join_stream(&sources[1 - self.source], |a, b| a + b, windows))
            }
            Kind::Suppressed => {
                let windows = stream
                    .group_by_key()
                    .windowed_by(TimeWindows::of(minutes(1)).grace(minutes(1)));
                let counts = (windows.count()).suppress(Suppressed::until_window_closes(BufferConfig::unbounded()));
                counts.to_stream().map(|window, count| (window.key, *count))
            }
        };
        filtered(results.map_values(|value| value.unwrap_or(-1)), self.filters[1]).to(output(self.id).as_str());
    }

    fn expected(self) -> BTreeMap<i64, i64> {
        let mut results = BTreeMap::new();
        let has_result = |value: i64| self.keeps(value) && (value > 1 || self.kind != Kind::Suppressed);
        for (key, value, _) in input().filter(|(_, value, _)| has_result(*value)) {
            *results.entry(self.key(key)).or_default() += match self.kind {
                Kind::Count | Kind::Suppressed => 1,
                Kind::Sum => value,
                Kind::TableJoin => value * (self.key(key) + 2),
                Kind::StreamJoin => 2 * value,
            };
        }
        results
    }
}

fn declare(branches: &[Branch], is_exact: bool, call: Option<&str>) -> StreamsBuilder {
    let builder = if is_exact {
        StreamsBuilder::exact()
    } else {
        StreamsBuilder::like_kafka_streams()
    };
    let names = Vec::from_iter(call.unwrap_or_default().split('"').skip(1).step_by(2));
    builder.keep_names(names.chunks(2).map(|pair| (pair[0], pair[1])));
    let (sources, rates) = (SOURCES.map(|topic| builder.stream(topic)), builder.table(RATES));
    branches.iter().for_each(|branch| branch.add_to(&sources, &rates));
    builder
}

/// Returns the kind of edit.
fn edit(setup: &mut Setup, branches: &mut Vec<Branch>, unused_id: i64, is_exact: bool) -> &'static str {
    let [at, other] = [(); 2].map(|()| setup.next_below(branches.len() as u64) as usize);
    match setup.next_below(5) {
        0 => {
            branches.insert(at + other % 2, Branch::draw(setup, unused_id, is_exact));
            "branch added"
        }
        1 if branches.len() > 1 => {
            branches.remove(at);
            "branch removed"
        }
        2 if at != other => {
            branches.swap(at, other);
            "branches swapped"
        }
        _ => {
            branches[at].filters[setup.pick(&[0, 1])] ^= 1;
            "filter added or removed"
        }
    }
}

fn case(setup: &mut Setup) -> Result<Case, String> {
    let (is_exact, is_rolling) = (setup.pick(&[false, true]), setup.pick(&[false, true]));
    setup.exactly_once = true;
    let old = Vec::from_iter((0..setup.pick(&[1, 2, 3])).map(|id| Branch::draw(setup, id, is_exact)));
    let mut new = old.clone();
    let edits = Vec::from_iter((0..setup.pick(&[1, 1, 2])).map(|n| edit(setup, &mut new, 3 + n, is_exact)));
    let build = |branches, call| {
        declare(branches, is_exact, call)
            .build()
            .map_err(|error| error.to_string())
    };
    let [before, after] =
        [build(&old, None)?, build(&new, None)?].map(|own| Manifest::decode(own.manifest().as_bytes()));
    let (before, after) = before.ok().zip(after.ok()).ok_or("a manifest is unreadable")?;
    let needed = Shift::between(&before, &after).call();
    let call = needed.as_deref().filter(|_| setup.next_below(3) > 0);
    let has_names = call == needed.as_deref();

    let (builder, config) = (declare(&old, is_exact, None), setup.config());
    let mut simulator = setup.simulator_with(&builder, config.clone())?.lasting(seconds(2));
    for topic in (0..MAX_BRANCHES)
        .map(output)
        .chain([SOURCES[1], RATES].map(String::from))
    {
        simulator = simulator.topic(topic, setup.partitions);
    }
    for key in 0..KEYS {
        simulator = (simulator.timed_records(RATES, I64Serde, I64Serde, [(key, key + 2, 1)])).written_at(millis(0));
    }
    for (record, n) in input().zip(0..) {
        for topic in SOURCES {
            simulator = (simulator.timed_records(topic, I64Serde, I64Serde, [record])).written_at(millis(n * 45));
        }
    }
    let at = millis(300 + setup.next_below(1_400));
    simulator = simulator.try_deploy(at, (config.0, build(&new, call)?), is_rolling);
    // That cannot be told from a filter that has moved across a repartition topic.
    let has_moved_filter = (old.iter().zip(&new)).any(|(old, new)| {
        old.filters != new.filters && old.filters.iter().sum::<u64>() == new.filters.iter().sum::<u64>()
    });
    let is_harmless = has_names && !has_moved_filter;
    if is_harmless && !edits.iter().any(|edit| edit.starts_with("branch ")) {
        simulator = simulator.expecting_acceptance(Vec::new());
    }
    // A fault can make a rolling restart time out.
    let needs_no_stop =
        is_harmless && is_rolling && edits.iter().all(|edit| edit.starts_with("filter")) && setup.next_below(2) == 0;
    if needs_no_stop {
        simulator = simulator.faults(Faults::none());
    }
    let label = format!("{}, {}", edits[0], if has_names { "with its names" } else { "shifted" });
    let mut case = Case::new(simulator, move |run| {
        if needs_no_stop && !has_happened(run, "rolling restart") {
            return Err(format!("{old:?} to {new:?} was no rolling restart"));
        }
        check(run, &old, &new).map_err(|difference| format!("{old:?} to {new:?}: {difference}"))
    });
    case.outcomes = Box::new(move |run| {
        let verdict = if has_happened(run, "deployment accepted") {
            "accepted"
        } else {
            "rejected"
        };
        vec![format!("{label}: {verdict}")]
    });
    Ok(case)
}

fn has_happened(run: &Run, event: &str) -> bool {
    run.happened().contains_key(event)
}

fn check(run: &Run, old: &[Branch], new: &[Branch]) -> Result<u64, String> {
    let mut compared = 0;
    for branch in if has_happened(run, "deployment accepted") {
        new
    } else {
        old
    } {
        let results: Vec<(i64, i64)> = (run.read(&output(branch.id), I64Serde, I64Serde)).map_err(|e| e.to_string())?;
        let (found, expected) = (BTreeMap::from_iter(results), branch.expected());
        let is_right = match old.iter().any(|own| own.id == branch.id) {
            true => found == expected,
            // It has started empty, at an unknown record.
            false => found.iter().all(|(key, value)| Some(value) <= expected.get(key)),
        };
        if !is_right {
            return Err(format!("branch {} has {found:?} instead of {expected:?}", branch.id));
        }
        compared += found.len() as u64;
    }
    Ok(compared)
}
