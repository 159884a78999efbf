//! The classic word count.
use std::collections::BTreeMap;
use std::time::Duration;

use clap::Parser;
use millstream::prelude::*;

use crate::BoxError;
use crate::setup::{CommonArguments, PARTITIONS, StateDir, connect, finish, require_exact_state, serve, start};

/// `application.id` of the example.
pub const APPLICATION: &str = "word-count";
/// Lines of text.
pub const LINES: &str = "lines";
/// Words with their counts.
pub const COUNTS: &str = "counts";

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);
const TEXT: &str = "\
the mill turns when the stream runs
the stream runs when the rain falls
when the rain falls the mill turns
no rain no stream no mill";

/// Builds the topology, which reads lines from `LINES` and writes the count of each word to `COUNTS`.
pub fn topology() -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::exact();
    builder
        .stream::<Option<String>, String>(LINES)
        .flat_map_values(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
        .group_by(|_, word| word.clone())
        .count()
        .to_stream()
        .to(COUNTS);
    builder.build()
}

/// Counts words.
#[derive(Parser, Debug)]
#[command(about = "Counts words")]
pub struct Arguments {
    /// Cluster and threads.
    #[command(flatten)]
    pub common: CommonArguments,
    /// The number of times that the text is written to the input topic.
    #[arg(long, default_value_t = 1000)]
    pub repeat: u64,
}

/// Runs until the generated input is counted, and returns the counts. If no input is generated, runs until stopped.
pub async fn run(arguments: &Arguments) -> Result<BTreeMap<String, i64>, BoxError> {
    let cluster = connect(&arguments.common)?;
    cluster.create_topics(&[LINES, COUNTS], PARTITIONS)?;
    let state = StateDir::of(&arguments.common)?;
    require_exact_state(&*cluster, APPLICATION)?;
    let topology = topology()?;
    if !arguments.common.generates() {
        serve(APPLICATION, topology, &cluster, &arguments.common, &state).await?;
        return Ok(BTreeMap::new());
    }
    let app = start(APPLICATION, topology, &cluster, &arguments.common, &state).await?;
    let lines = (0..arguments.repeat).flat_map(|_| TEXT.lines().map(|line| (None, line)));
    cluster.write(LINES, OptionSerde::new(StringSerde), StringSerde, lines)?;
    app.until_caught_up(CATCH_UP_TIMEOUT).await?;
    // The last record of each word has its final count.
    let counts = cluster.read(COUNTS, StringSerde, I64Serde)?.into_iter().collect();
    report(&counts);
    finish(app, &arguments.common).await?;
    Ok(counts)
}

#[expect(clippy::print_stdout, reason = "the counts are the program's output")]
fn report(counts: &BTreeMap<String, i64>) {
    for (word, count) in counts {
        println!("{count:>8} {word}");
    }
}
