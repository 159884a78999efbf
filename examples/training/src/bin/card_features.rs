//! The twelve window features of the Fraud Detection Handbook: `card_features TRANSACTIONS.parquet FEATURES.parquet`.
//!
//! It uses `like_kafka_streams()` with ordering. Each output key occurs once, so the repartition that `exact()` adds before `to` would
//! only cost time.
use millstream::{prelude::*, replay::Replay};
use millstream_files::Parquet;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Transaction {
    transaction_id: i64,
    terminal_id: i64,
    tx_amount: f64,
    /// 1 for a fraud, otherwise 0.
    tx_fraud: i64,
}

#[derive(Serialize, Deserialize)]
struct Row {
    transaction: Transaction,
    features: FeatureColumns,
}

fn topology() -> Result<Topology, BuildError> {
    let windows = [days(1), days(7), days(30)];

    // The number and the average amount of the customer's transactions in each window.
    let mut customer = Rolling::<Transaction>::named("customer").grace(hours(1));
    customer.open_start().count("payments", windows);
    customer.open_start().mean("amount", windows, |tx| tx.tx_amount);

    // The number of the terminal's transactions, and the share of frauds among them. A fraud is known only after a
    // week, so these windows ended a week ago.
    let delay = days(7);
    let mut terminal = Rolling::<Row>::named("terminal").grace(hours(1));
    terminal.open_start().delayed(delay).count("payments", windows);
    terminal
        .open_start()
        .delayed(delay)
        .mean("risk", windows, |row| row.transaction.tx_fraud);

    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    builder.default_serde::<Transaction>(msgpack());
    builder.default_serde::<Row>(msgpack());
    builder.default_serde::<FeatureColumns>(msgpack());
    builder
        .stream(Consumed::<i64, Transaction>::topic("transactions"))
        .group_by_key()
        .rolling(customer, |transaction, recent| Row {
            transaction: *transaction,
            features: recent.columns(),
        })
        .group_by(|_, row| row.transaction.terminal_id)
        .rolling(terminal, |row, recent| Row {
            transaction: row.transaction,
            // A terminal without transactions has a risk of 0.
            features: row.features.clone().and(recent).fill_nulls(0.0),
        })
        .map(|_, row| (row.transaction.transaction_id, row.features.clone()))
        .to("features");
    builder.build()
}

fn main() -> Result<(), BoxError> {
    let path = |n| std::env::args().nth(n).ok_or("pass the input and the output file");
    let transactions = Parquet::<Transaction, i64>::open(path(1)?).key_column("customer_id");
    let features = Parquet::<FeatureColumns, i64>::create(path(2)?).key_column("transaction_id");
    Replay::new(&topology()?)
        .partitions(12)
        .input("transactions", transactions.time_column("tx_datetime"))
        .output("features", features)
        .run()?;
    Ok(())
}
