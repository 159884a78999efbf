//! Formats the medians of a scenario's runs as Markdown.
use millstream_bench::median;

use crate::rows::{Engine, Row};

pub(crate) const HEADER: &str = "| Scenario | Records | Engine | Lost (range) | Highest excess | Seconds | CPU seconds | \
                                 Peak MiB | Notes |\n|---|---|---|---|---|---|---|---|---|";

pub(crate) struct Run {
    pub(crate) engine: Engine,
    pub(crate) lost: i64,
    pub(crate) excess: i64,
    /// Measured only for Millstream.
    pub(crate) costs: Option<Costs>,
}

#[derive(Default)]
pub(crate) struct Costs {
    pub(crate) seconds: f64,
    pub(crate) cpu_s: f64,
    pub(crate) peak_mib: f64,
    /// The median and the 99th percentile.
    pub(crate) latency_ms: Option<[f64; 2]>,
    pub(crate) lag_at_kill: Option<f64>,
}

/// Returns the table row of one engine. A median could hide a wrong result, so the extremes are shown too.
pub(crate) fn line(row: &Row, engine: Engine, runs: &[Run]) -> String {
    let runs = || runs.iter().filter(|run| run.engine == engine);
    let (name, records, lost) = (row.name, row.records(), || runs().map(|run| run.lost));
    let percent = 100.0 * median(lost().map(|lost| lost as f64)) / records as f64;
    let [least, most, excess] =
        [lost().min(), lost().max(), runs().map(|run| run.excess).max()].map(Option::unwrap_or_default);
    let costs = Vec::from_iter(runs().filter_map(|run| run.costs.as_ref()));
    let costs = cost_cells(&costs).unwrap_or_else(|| "| | | stores in memory".to_owned());
    format!("| {name} | {records} | {engine:?} | {percent:.1} % ({least} to {most}) | {excess} | {costs} |")
}

fn cost_cells(runs: &[&Costs]) -> Option<String> {
    let of = |metric: fn(&Costs) -> Option<f64>| {
        let mut values = runs.iter().filter_map(|costs| metric(costs)).peekable();
        values.peek().is_some().then(|| median(values))
    };
    let (seconds, cpu, mib) = (
        of(|c| Some(c.seconds))?,
        of(|c| Some(c.cpu_s))?,
        of(|c| Some(c.peak_mib))?,
    );
    let latency = of(|c| Some(c.latency_ms?[0])).zip(of(|c| Some(c.latency_ms?[1])));
    let notes = match (latency, of(|c| c.lag_at_kill)) {
        (Some((p50, p99)), _) => format!("latency: median {p50:.0} ms, p99 {p99:.0} ms"),
        (None, Some(lag)) => format!("killed at a lag of {lag:.0}; CPU without that process"),
        (None, None) => String::new(),
    };
    Some(format!("{seconds:.1} | {cpu:.2} | {mib:.0} | {notes}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::ROWS;

    #[test]
    fn one_wrong_run_is_visible_beside_the_medians() {
        let run = |engine, lost, excess, seconds| Run {
            engine,
            lost,
            excess,
            costs: Some(Costs {
                seconds,
                ..Costs::default()
            }),
        };
        let runs = [
            run(Engine::Ordered, 0, 2, 9.0),
            run(Engine::Default, 500, 7, 0.5),
            run(Engine::Ordered, 3, 0, 1.0),
            run(Engine::Ordered, 0, 0, 2.0),
        ];
        let expected = "| by-card | 864000 | Ordered | 0.0 % (0 to 3) | 2 | 2.0 | 0.00 | 0 |  |";
        assert_eq!(line(&ROWS[0], Engine::Ordered, &runs), expected);
    }
}
