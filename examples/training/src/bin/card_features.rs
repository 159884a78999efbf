//! The twelve window features of the Fraud Detection Handbook: `card_features TRANSACTIONS.parquet FEATURES.parquet`.
use millstream::{prelude::*, replay::Replay};
use millstream_files::Parquet;

#[derive(serde::Serialize, serde::Deserialize)]
struct Payment {
    transaction_id: i64,
    terminal_id: i64,
    tx_amount: f64,
}
#[derive(serde::Serialize, serde::Deserialize)]
struct Label {
    tx_datetime: i64,
    tx_fraud: i64,
}
/// `(fraud label, terminal ID, transaction ID, customer features)`. A label sets only field 0, and a payment the rest.
#[derive(serde::Serialize, serde::Deserialize)]
struct Event(Option<i64>, i64, i64, FeatureColumns);

fn main() -> Result<(), BoxError> {
    let path = |n| std::env::args().nth(n).ok_or("pass the input and the output file");
    let (builder, horizons) = (StreamsBuilder::new(), [1, 7, 30].map(|n| days(n) - millis(1)));
    let (mut customer, mut terminal) = (Rolling::named("customer"), Rolling::named("terminal"));
    customer.count("payments", horizons);
    customer.mean("amount", horizons, |payment: &Payment| payment.tx_amount);
    terminal.count_if("payments", horizons, |event: &Event| event.0.is_some());
    terminal.mean("risk", horizons, |event| event.0);
    builder.default_serde::<Payment>(msgpack());
    builder.default_serde::<Label>(msgpack());
    builder.default_serde::<Event>(msgpack());
    builder.default_serde::<FeatureColumns>(msgpack());
    builder.event_time(EventTime::ordered());
    // On equal timestamps, the source declared first is processed first. A payment thus sees a label of the same time.
    let label_event = |label: &Label| Event(Some(label.tx_fraud), 0, 0, FeatureColumns::default());
    let labels = builder.stream(Consumed::topic("labels")).map_values(label_event);
    let customers = builder.stream(Consumed::<i64, _>::topic("payments")).group_by_key();
    let event = |p: &Payment, r: &Features| Event(None, p.terminal_id, p.transaction_id, r.columns());
    let payments = customers.rolling(customer, event).select_key(|_, event| event.1);
    let row = |e: &Event, r: &Features| (e.2, e.3.clone().and(r).fill_nulls(0.0));
    let terminals = labels.merge(&payments.repartition()).group_by_key();
    let rows = terminals.rolling(terminal.emit_if(|event| event.0.is_none()), row);
    rows.map(|_, row| row.clone()).to("features");
    let payments = Parquet::<Payment, i64>::open(path(1)?).time_column("tx_datetime");
    let labels = Parquet::<Label, i64>::open(path(1)?).time(|label| label.tx_datetime + 7 * 86_400_000);
    let output = Parquet::<FeatureColumns, i64>::create(path(2)?).key_column("transaction_id");
    let replay = Replay::new(&builder.build()?).partitions(12).output("features", output);
    let replay = replay.input("labels", labels.key_column("terminal_id"));
    replay.input("payments", payments.key_column("customer_id")).run()?;
    Ok(())
}
