//! Serves recommendation lists by query from two instances, and kills one. The other instance is this process.
#![expect(clippy::print_stdout, reason = "the results are the program's output")]
mod instance;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use clap::{Parser, Subcommand};
use millstream::{prelude::*, queries::Remote};
use millstream_bench::{
    input::{random, schedule},
    percentiles,
    recommendations::{LENGTH, Neighbours, load_clicks, neighbours},
    until,
};
use millstream_test_broker::{JvmCluster, ServerConfig, free_ports};
use tokio::runtime::Runtime;

use self::instance::Settings;

/// The application ID and the input topic.
const NAME: &str = "lists";
const PARTITIONS: i32 = 6;

#[derive(Parser)]
#[command(subcommand_negates_reqs = true)]
struct Options {
    /// A CSV file in time order, whose first columns are the numbers of a visit and an item.
    #[arg(long, required = true)]
    clicks: Option<PathBuf>,
    /// Queries per second.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: u32,
    /// The length of each measurement. The last one lasts until the survivor has all tasks.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    #[command(subcommand)]
    child: Option<Child>,
}

#[derive(Subcommand)]
enum Child {
    #[command(hide = true)]
    Instance(Settings),
}

#[derive(Clone)]
struct Tables {
    seen: Remote<i64, Vec<i64>>,
    neighbours: Remote<i64, Neighbours>,
}

impl Tables {
    async fn seen(self, visit: i64) -> millstream::Result<Vec<i64>> {
        Ok(self.seen.get(&visit).await?.value.unwrap_or_default())
    }

    async fn list(self, visit: i64) -> millstream::Result<Vec<i64>> {
        let (seen, mut scores) = (self.clone().seen(visit).await?, BTreeMap::<i64, i64>::new());
        let rows = self.neighbours.get_many(&seen[..seen.len().min(3)]).await?;
        for (row, weight) in rows.iter().zip([4, 2, 1]) {
            for (item, count) in row.iter().flatten().filter(|(item, _)| !seen.contains(item)) {
                *scores.entry(*item).or_default() += weight * count;
            }
        }
        let mut ranked = Vec::from_iter(scores);
        ranked.sort_by_key(|(_, score)| Reverse(*score));
        Ok(ranked.into_iter().take(LENGTH).map(|(item, _)| item).collect())
    }
}

/// A visit, and the result that a query for it must have.
type Case = (i64, Arc<[i64]>);

struct Load {
    runtime: Runtime,
    rate: u32,
}

impl Load {
    fn cases<F>(&self, visits: impl Iterator<Item = i64>, query: impl Fn(i64) -> F) -> Result<Vec<Case>, BoxError>
    where
        F: Future<Output = millstream::Result<Vec<i64>>>,
    {
        visits
            .map(|visit| Ok((visit, self.runtime.block_on(query(visit))?.into())))
            .collect()
    }

    /// Starts each query on schedule, whether or not earlier ones have ended. Fails unless all results are right.
    fn measure<F>(
        &self,
        name: &str,
        cases: &[Case],
        mut continues: impl FnMut(Duration) -> bool,
        query: impl Fn(i64) -> F,
    ) -> Result<(), BoxError>
    where
        F: Future<Output = millstream::Result<Vec<i64>>> + Send + 'static,
    {
        let (start, mut running, mut latencies) = (Instant::now(), Vec::new(), Vec::new());
        for (n, at) in schedule(self.rate, minutes(10)).take_while(|(_, at)| continues(*at)) {
            std::thread::sleep(at.saturating_sub(start.elapsed()));
            let (visit, expected) = cases
                .get(random(n) as usize % cases.len().max(1))
                .ok_or("too few visits")?
                .clone();
            let (sent, result) = (Instant::now(), query(visit));
            running.push(
                self.runtime
                    .spawn(async move { result.await.map(|items| (*items == *expected).then(|| sent.elapsed())) }),
            );
        }
        for query in running {
            latencies.push(self.runtime.block_on(query)??.ok_or("a query has a wrong result")?);
        }
        let (count, times) = (
            latencies.len(),
            percentiles(latencies, [50, 90, 99, 100]).ok_or("no queries")?,
        );
        println!(
            "| {name} | {count} | {} |",
            times.map(|s| format!("{:.3}", s * 1e3)).join(" | ")
        );
        Ok(())
    }
}

fn start_broker() -> Result<JvmCluster, BoxError> {
    let config = ServerConfig::new(1)
        .property("group.streams.min.session.timeout.ms", 10_000)
        .property("group.streams.session.timeout.ms", 10_000);
    Ok(JvmCluster::start(&config)?)
}

fn main() -> Result<(), BoxError> {
    let options = Options::parse();
    if let Some(Child::Instance(settings)) = options.child {
        return instance::serve(&settings);
    }
    let clicks = load_clicks(&options.clicks.unwrap_or_default())?
        .iter()
        .map(|(visit, item)| (i64::from(*visit), i64::from(*item)));
    let (broker, state, builder) = (start_broker()?, tempfile::tempdir()?, StreamsBuilder::exact());
    let cluster = KafkaCluster::connect(&broker.bootstrap(), &[])?;
    cluster.create_topics(&[NAME], PARTITIONS)?;
    cluster.write(NAME, I64Serde, I64Serde, clicks.clone())?;
    let (load, ranked) = (
        Load {
            runtime: Runtime::new()?,
            rate: options.rate,
        },
        neighbours(&builder, NAME).queryable(),
    );
    let settings = Settings {
        bootstrap: broker.bootstrap(),
        name: "pod-0".into(),
        port: free_ports(1)?[0],
        state: state.path().join("0"),
    };
    let app = load.runtime.block_on(settings.app().start(builder.build()?))?;
    let other = instance::start(&broker.bootstrap(), &state.path().join("1"))?;
    load.runtime.block_on(app.until_caught_up(minutes(2)))?;
    let (caught_up, seen) = (Instant::now(), app.store::<i64, Vec<i64>>("seen")?);
    let active = (app.local(&seen)?, app.local(&ranked)?);
    let tasks_here = || -> i32 {
        let here = |p| {
            [
                active.0.clone().in_partition(p).get(&-1).is_ok(),
                active.1.clone().in_partition(p).get(&-1).is_ok(),
            ]
        };
        (0..PARTITIONS).flat_map(here).map(i32::from).sum()
    };
    until("tasks and standby replicas are in place", || {
        let bound = caught_up.elapsed();
        Ok(active.0.clone().max_staleness(bound).get(&-1).is_ok()
            && active.1.clone().max_staleness(bound).get(&-1).is_ok()
            && tasks_here() == PARTITIONS)
    })?;
    let owners = Tables {
        seen: app.remote(&seen)?,
        neighbours: app.remote(&ranked)?,
    };
    let standbys = Tables {
        seen: owners.seen.clone().with_standbys(),
        neighbours: owners.neighbours.clone().with_standbys(),
    };
    let visits = BTreeSet::from_iter(clicks.map(|(visit, _)| visit));
    let elsewhere = visits.iter().copied().filter(|visit| active.0.get(visit).is_err());
    let rows = load.cases(elsewhere, |visit| owners.clone().seen(visit))?;
    let lists = load.cases(visits.into_iter(), |visit| owners.clone().list(visit))?;
    println!("| Query | Right results | p50, ms | p90, ms | p99, ms | Maximum, ms |\n|---|---|---|---|---|---|");
    let (timed, list) = (|at| at < seconds(options.seconds), |visit| standbys.clone().list(visit));
    load.measure("One remote key", &rows, timed, |visit| owners.clone().seen(visit))?;
    load.measure("A list from the owners", &lists, timed, |visit| {
        owners.clone().list(visit)
    })?;
    load.measure("A list with standby reads", &lists, timed, list)?;
    drop(other);
    let is_failing_over = |at| timed(at) || (at < minutes(1) && tasks_here() < 2 * PARTITIONS);
    load.measure("The same after `kill -9`", &lists, is_failing_over, list)?;
    println!("\nThe survivor has {} of {} tasks.", tasks_here(), 2 * PARTITIONS);
    Ok(load.runtime.block_on(app.close(CloseOptions::default()))?)
}
