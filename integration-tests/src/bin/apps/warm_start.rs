//! Counts payments per card after a *warm start*: it first processes generated historical payments from before the
//! cut-over time, and then the live topic. Loading and processing are slowed down, so that a test can interrupt them.
use std::path::PathBuf;

use clap::Args;
use millstream::{
    prelude::*,
    replay::{Input, InputError, Row},
};

#[derive(Args)]
pub(super) struct Arguments {
    #[arg(long)]
    bootstrap: String,
    #[arg(long)]
    state_dir: PathBuf,
    #[arg(long)]
    cut_over: i64,
    /// The number of payments in the history. Without it the instance has no input.
    #[arg(long)]
    rows: Option<i64>,
}

/// Generates the historical payments. Payment `n` has the value `n` and occurs `-n` minutes before the cut-over. `n` is
/// negative and counts up to -1.
struct Payments {
    cut_over: i64,
    next: i64,
}

fn slow_down(n: i64) {
    if n % 10 == 0 {
        std::thread::sleep(millis(1));
    }
}

impl Input for Payments {
    type Key = String;
    type Value = i64;

    fn next_row(&mut self) -> Result<Option<Row<String, i64>>, InputError> {
        let n = self.next;
        self.next += 1;
        slow_down(n);
        let card = format!("card-{}", n.rem_euclid(50));
        Ok((n < 0).then(|| Row::new(Some(card), Some(n), self.cut_over + n * 60_000)))
    }

    fn position(&self) -> String {
        format!("payment {}", self.next - 1)
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), BoxError> {
    let Arguments {
        bootstrap,
        state_dir,
        cut_over,
        rows,
    } = arguments;
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let payments = builder.stream(Consumed::<String, i64>::topic("payments").history_before(cut_over));
    let payments = payments.peek(|_, n| slow_down(*n));
    let payments = payments.repartition_with(Repartitioned::named("cards"));
    let counts = payments.group_by_key().count_with("counts").to_stream();
    counts
        .map_values(|count| count.unwrap_or(0))
        .to(Produced::topic("counts").with_history());
    payments.to("alerts");
    let mut app = KafkaStreams::builder("warm")
        .bootstrap_servers(bootstrap)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .state_dir(state_dir);
    if let Some(rows) = rows {
        app = app.history("payments", Payments { cut_over, next: -rows });
    }
    Ok(app.run(builder.build()?, CloseOptions::default()).await?)
}
