//! Runs the application on generated input, and prints the alerts and totals.
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::{Parser, value_parser};
use millstream::client::Reader;
use millstream::cluster::{Cluster, StartOffset};
use millstream::prelude::*;

use super::generator::{Event, Generator, InjectedFraud};
use super::model::{Alert, CardPresent, Payment, Profile};
use super::summary::Summary;
use super::{ALERTS, APPLICATION, CARD_PRESENTS, PAYMENTS, PROFILES, topology};
use millstream_examples_common::BoxError;
use millstream_examples_common::setup::{
    CommonArguments, StateDir, connect, create_lasting_topics, finish, require_exact_state, serve, start,
};

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const NEXT_STEPS: [&str; 3] = [
    "the web UI: cargo xtask demo -- --http 8080",
    "a back-test on your own file: cargo xtask demo -- payments.csv",
    "your own application: docs/getting-started.md",
];

/// Finds fraud in card payments.
#[derive(Parser, Debug)]
#[command(about = "Finds fraud in card payments")]
pub struct Arguments {
    /// Cluster and threads.
    #[command(flatten)]
    pub common: CommonArguments,
    /// The number of payments to generate.
    #[arg(long, default_value_t = 200_000, value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    pub payments: u64,
    /// The number of cards.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u64).range(1..=100_000_000))]
    pub cards: u64,
    /// The seed of the generated input.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

/// Runs the application until all generated input is processed. If no input is generated, it runs until it is stopped.
pub async fn run(arguments: &Arguments) -> Result<Summary, BoxError> {
    let cluster = connect(&arguments.common)?;
    create_lasting_topics(&*cluster, &[PAYMENTS, PROFILES, CARD_PRESENTS, ALERTS])?;
    let state = StateDir::of(&arguments.common)?;
    let begin = Instant::now();
    // Read only new alerts, because the topic may contain alerts from an earlier run on the same cluster.
    let alerts = cluster.reader(ALERTS, StringSerde, json::<Alert>(), StartOffset::Latest)?;
    require_exact_state(&*cluster, APPLICATION)?;
    let topology = topology()?;
    if !arguments.common.generates() {
        serve(APPLICATION, topology, &cluster, &arguments.common, &state).await?;
        return Ok(Summary::default());
    }
    let app = start(APPLICATION, topology, &cluster, &arguments.common, &state).await?;
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis().try_into()?;
    let generator = Generator::new(arguments.seed, arguments.cards, arguments.payments).ending_at(now_ms);
    show_progress(&format!("checking {} payments", arguments.payments), true);
    let writing = tokio::task::spawn_blocking(move || write_input(cluster.as_ref(), generator));
    let summary = count_alerts_until_done(&app, alerts, || writing.is_finished()).await?;
    let (records, injected) = writing.await??;
    report(records, &summary, &injected, begin.elapsed());
    finish(app, &arguments.common).await?;
    if summary.covers(&injected) {
        Ok(summary)
    } else {
        Err("some of the injected fraud was not found".into())
    }
}

/// Writes all input, and returns the record count and the injected fraud.
fn write_input(cluster: &dyn Cluster, mut generator: Generator) -> Result<(u64, InjectedFraud), BoxError> {
    let mut profiles = cluster.writer(PROFILES, StringSerde, json::<Profile>())?;
    let mut payments = cluster.writer(PAYMENTS, StringSerde, json::<Payment>())?;
    let mut presents = cluster.writer(CARD_PRESENTS, StringSerde, json::<CardPresent>())?;
    let mut records = 0;
    for (card, profile, at_ms) in generator.profiles() {
        profiles.send_at(card, profile, at_ms)?;
        records += 1;
    }
    profiles.flush()?;
    for (card, event, at_ms) in generator.by_ref().flatten() {
        match event {
            Event::Payment(payment) => payments.send_at(card, payment, at_ms)?,
            Event::CardPresent(present) => presents.send_at(card, present, at_ms)?,
        }
        records += 1;
    }
    payments.flush()?;
    presents.flush()?;
    Ok((records, generator.injected()))
}

/// Counts alerts until all input is written and processed.
async fn count_alerts_until_done(
    app: &KafkaStreams,
    mut alerts: Reader<String, Alert>,
    all_is_written: impl Fn() -> bool,
) -> Result<Summary, BoxError> {
    let mut summary = Summary::default();
    loop {
        // Check the writer before the lag. A lag of zero is final only if all input had been written before.
        let complete = all_is_written();
        let lag = app.lag().await?;
        alerts.read_to_end(|alert| summary.add(&alert.key, alert.value))?;
        show_progress(&format!("{} alerts, {lag} records to go", summary.alerts()), false);
        if complete && lag == 0 {
            // The last alerts may still be on their way through the repartition topic.
            app.until_caught_up(CATCH_UP_TIMEOUT).await?;
            alerts.read_to_end(|alert| summary.add(&alert.key, alert.value))?;
            return Ok(summary);
        }
        if let Some(error) = app.error() {
            return Err(error.into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Overwrites the progress line on a terminal. If the output is not a terminal, prints `line` only if `is_first`.
#[expect(clippy::print_stdout, reason = "the progress is the program's output")]
fn show_progress(line: &str, is_first: bool) {
    if std::io::stdout().is_terminal() {
        print!("\r\x1b[2K{line}");
        let _ = std::io::stdout().flush();
    } else if is_first {
        println!("{line}");
    }
}

#[expect(clippy::print_stdout, reason = "the totals are the program's output")]
fn report(records: u64, summary: &Summary, injected: &InjectedFraud, took: Duration) {
    let seconds = took.as_secs_f64();
    show_progress("", false);
    println!("records   {records} in {seconds:.1} s");
    println!(
        "injected  {} unlike the customer, {} bursts, {} elsewhere",
        injected.profile, injected.burst, injected.elsewhere
    );
    println!("found     {summary}");
    for alert in summary.examples() {
        println!("alert     {alert}");
    }
    for step in NEXT_STEPS {
        println!("try next  {step}");
    }
    println!("{records} records, {} alerts, {seconds:.1} seconds", summary.alerts());
}
