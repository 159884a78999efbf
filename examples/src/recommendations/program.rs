//! Runs the application on generated clicks and prints the hit rate as it changes.
use std::fmt;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;
use millstream::cluster::StartOffset;
use millstream::prelude::*;

use super::generator::{CLICK_INTERVAL_MS, Generator};
use super::model::{Click, Quality};
use super::{APPLICATION, CLICKS, QUALITY, TRENDING, exact_topology, legacy, topology};
use crate::BoxError;
use crate::setup::{CommonArguments, PARTITIONS, StateDir, can_order, connect, finish, serve, start};

/// The timeout for processing one batch of generated clicks.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Recommends items to people, and learns from what they click.
#[derive(Parser, Debug)]
#[command(about = "Recommends items to people, and learns from what they click")]
pub struct Arguments {
    /// Cluster, guarantee, threads.
    #[command(flatten)]
    pub common: CommonArguments,
    /// The number of visits to generate, with five or six clicks each.
    #[arg(long, default_value_t = 6_000)]
    pub visits: u64,
    /// The number of users.
    #[arg(long, default_value_t = 2_000)]
    pub people: u64,
    /// The seed of the generated input.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

/// Runs the application until all generated input is processed. If no input is generated, it runs until it is stopped.
///
/// # Errors
/// Fails if the application stops with an error.
pub async fn run(arguments: &Arguments) -> Result<Quality, BoxError> {
    let cluster = connect(&arguments.common)?;
    cluster.create_topics(&[CLICKS, TRENDING, QUALITY], PARTITIONS)?;
    let state = StateDir::of(&arguments.common)?;
    let begin = Instant::now();
    let mut quality_reader = cluster.reader(QUALITY, StringSerde, json::<Quality>(), StartOffset::Latest)?;
    let ordered = can_order(&*cluster, APPLICATION, &format!("{}-repartition", super::LISTS))?;
    let topology = if !ordered {
        legacy::topology()?
    } else if arguments.common.runs_exact(&*cluster, APPLICATION)? {
        exact_topology()?
    } else {
        topology()?
    };
    if !arguments.common.generates() {
        serve(APPLICATION, topology, &cluster, &arguments.common, &state).await?;
        return Ok(Quality::default());
    }
    let app = start(APPLICATION, topology, &cluster, &arguments.common, &state).await?;
    let now_ms: i64 = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().try_into()?;
    // A visit has up to eight clicks, and none may be in the future.
    let clicks = Generator::new(arguments.seed, arguments.people, arguments.visits)
        .ending_at(now_ms - 7 * CLICK_INTERVAL_MS)
        .clicks();
    let count = clicks.len();
    let mut writer = cluster.writer(CLICKS, StringSerde, json::<Click>())?;
    let mut quality = Quality::default();
    // The legacy topology has no event-time ordering, so it must process a user's click before the next one is written.
    let step_ms = if ordered {
        5 * CLICK_INTERVAL_MS
    } else {
        CLICK_INTERVAL_MS
    };
    for step in clicks.chunk_by(|(.., one), (.., next)| one / step_ms == next / step_ms) {
        for (person, click, at_ms) in step {
            writer.send_at(person.clone(), click.clone(), *at_ms)?;
        }
        writer.flush()?;
        app.until_caught_up(CATCH_UP_TIMEOUT).await?;
        quality_reader.read_to_end(|latest| quality = latest.value)?;
        print_line(&quality.to_string());
    }
    print_line(&format!(
        "\n{count} clicks in {:.1} s\n{quality}",
        begin.elapsed().as_secs_f64()
    ));
    finish(app, &arguments.common).await?;
    Ok(quality)
}

#[expect(clippy::print_stdout, reason = "it is the program's output")]
fn print_line(line: &str) {
    println!("{line}");
}

impl fmt::Display for Quality {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = |of: u64| 100 * of / self.new.max(1);
        write!(
            f,
            "of {} clicks on something new, {} % were among the first ten of the person's list, {} % among the ten most popular",
            self.new,
            percent(self.foreseen),
            percent(self.popular)
        )
    }
}
