//! Collects the runs of `bench small`, and formats their medians as Markdown.
use std::{collections::BTreeMap, fmt, time::Duration};

use millstream_bench::{median, median_and_range};

use super::Side;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Case {
    pub(super) has_broker_time: bool,
    pub(super) rate: u32,
    pub(super) side: Side,
}

/// CPU time is without that of the JVM's compilers. Requests and wake-ups are per second.
#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    pub(super) cores: f64,
    pub(super) broker_cores: f64,
    pub(super) requests: f64,
    pub(super) wake_ups: f64,
    pub(super) mib: f64,
    pub(super) p50_s: f64,
    pub(super) p99_s: f64,
}

#[derive(Default)]
pub(super) struct Report {
    costs: BTreeMap<Case, Vec<Cost>>,
    restart_s: BTreeMap<Side, Vec<f64>>,
}

fn name(side: Side) -> &'static str {
    match side {
        Side::KafkaStreams => "Kafka Streams",
        Side::Like => "`like_kafka_streams()`",
        Side::Exact => "`exact()`",
        Side::Other => "Other build",
    }
}

fn row(case: Case, runs: &[Cost]) -> String {
    let of = |figure: fn(&Cost) -> f64| median(runs.iter().map(figure));
    let latency = match case.rate {
        0 => String::new(),
        _ => format!("{:.0}/{:.0}", 1e3 * of(|run| run.p50_s), 1e3 * of(|run| run.p99_s)),
    };
    format!(
        "| {} | {} | {} | {} | {:.1} | {:.0} | {:.0} | {:.0} | {latency} |",
        if case.has_broker_time { "Broker" } else { "Producer" },
        case.rate,
        name(case.side),
        median_and_range(runs.iter().map(|run| 100.0 * run.cores)),
        100.0 * of(|run| run.broker_cores),
        of(|run| run.mib),
        of(|run| run.requests),
        of(|run| run.wake_ups),
    )
}

impl Report {
    pub(super) fn add(&mut self, case: Case, cost: Cost) {
        println!("{}", row(case, &[cost]));
        self.costs.entry(case).or_default().push(cost);
    }

    pub(super) fn add_restart(&mut self, side: Side, duration: Duration) {
        self.restart_s.entry(side).or_default().push(duration.as_secs_f64());
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| Timestamps | Records/s | Engine | CPU, % of a core (range) | Broker's CPU | MiB | Requests/s | Wake-ups/s | \
             p50/p99, ms |\n|---|---|---|---|---|---|---|---|---|"
        )?;
        (self.costs.iter()).try_for_each(|(case, runs)| writeln!(f, "{}", row(*case, runs)))?;
        writeln!(f, "\n| Engine | `kill -9` to output, s (range) |\n|---|---|")?;
        for (side, runs) in &self.restart_s {
            writeln!(f, "| {} | {} |", name(*side), median_and_range(runs.iter().copied()))?;
        }
        Ok(())
    }
}
