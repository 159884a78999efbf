//! Runs the application on generated clicks and prints the hit rate as it changes, or starts it from a file.
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;
use millstream::cluster::StartOffset;
use millstream::prelude::*;

use super::click_file::{ClickFile, FileArguments};
use super::generator::{CLICK_INTERVAL_MS, Generator};
use super::model::{Click, Quality};
use super::topology::service;
use super::{APPLICATION, CLICKS, Options, QUALITY, TRENDING, back_test};
use crate::BoxError;
use crate::setup::{
    CommonArguments, Extension, StateDir, connect, create_lasting_topics, finish, require_exact_state, serve,
    serve_with, start,
};

/// The timeout for processing one batch of generated clicks.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Recommends items to people, and learns from what they click.
#[derive(Parser, Debug)]
#[command(about = "Recommends items to people, and learns from what they click")]
pub struct Arguments {
    /// Cluster and threads.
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
    /// What the lists contain.
    #[command(flatten)]
    pub options: Options,
    /// A file of clicks instead of generated ones.
    #[command(flatten)]
    pub input: FileArguments,
}

/// Runs the application until all generated input is processed. If no input is generated, it runs until it is stopped.
///
/// # Errors
/// Fails if the application stops with an error.
pub async fn run(arguments: &Arguments) -> Result<Quality, BoxError> {
    if let Some(path) = &arguments.input.file {
        return run_on_file(path, arguments).await.map(|()| Quality::default());
    }
    let cluster = connect(&arguments.common)?;
    create_lasting_topics(&*cluster, &[CLICKS, TRENDING, QUALITY])?;
    let state = StateDir::of(&arguments.common)?;
    let begin = Instant::now();
    let mut quality_reader = cluster.reader(QUALITY, StringSerde, json::<Quality>(), StartOffset::Latest)?;
    require_exact_state(&*cluster, APPLICATION)?;
    let topology = service(Consumed::topic(CLICKS), arguments.options)?;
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
    let step_ms = 5 * CLICK_INTERVAL_MS;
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

async fn run_on_file(path: &Path, arguments: &Arguments) -> Result<(), BoxError> {
    let Arguments {
        common, options, input, ..
    } = arguments;
    let file = ClickFile::read(path, input)?;
    back_test::run(&file, input, *options, common.threads)?;
    #[cfg(feature = "http")]
    let port = common.http;
    #[cfg(not(feature = "http"))]
    let port = None::<u16>;
    match port {
        Some(port) => print_line(&format!(
            "\nloading the clicks; once /ready responds with 200, see http://127.0.0.1:{port}/tables/lists/VISIT"
        )),
        None if common.bootstrap.is_none() => return Ok(()),
        None => {}
    }
    let cluster = connect(common)?;
    create_lasting_topics(&*cluster, &[CLICKS, TRENDING, QUALITY])?;
    require_exact_state(&*cluster, APPLICATION)?;
    let cut_over_ms = file.clicks.last().map_or(0, |(.., time)| time + 1);
    let topology = service(Consumed::topic(CLICKS).history_before(cut_over_ms), *options)?;
    serve_with(APPLICATION, topology, &cluster, common, &StateDir::of(common)?, &file).await
}

impl Extension for ClickFile {
    fn settings(&self, builder: KafkaStreamsBuilder) -> KafkaStreamsBuilder {
        builder.history(CLICKS, self.input())
    }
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
