//! The twelve window features of the Fraud Detection Handbook: `card_features TRANSACTIONS.parquet FEATURES.parquet`.
use millstream::{prelude::*, replay::Replay};
use millstream_files::Parquet;

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Tx {
    transaction_id: i64,
    tx_datetime: i64,
    customer_id: i64,
    terminal_id: i64,
    tx_amount: f64,
    tx_fraud: i64,
}
/// A payment with its customer's features, or a label without any.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Event(Tx, Option<FeatureColumns>);
type Row = std::collections::BTreeMap<String, f64>;
millstream::json_serde!(Tx, Event);

fn main() -> Result<(), BoxError> {
    let path = |n| std::env::args().nth(n).ok_or("pass the input and the output file");
    let (builder, horizons) = (StreamsBuilder::new(), [1, 7, 30].map(|n| days(n) - millis(1)));
    let (mut customer, mut terminal) = (Rolling::<Tx>::named("customer"), Rolling::<Event>::named("terminal"));
    customer.count("payments", horizons);
    customer.mean("amount", horizons, |tx| tx.tx_amount);
    terminal.count_if("payments", horizons, |event| event.1.is_none());
    terminal.mean("risk", horizons, |e| e.1.is_none().then_some(e.0.tx_fraud));
    builder.event_time(EventTime::ordered());
    // The first source goes first, so a payment sees a label of the same instant.
    let [labels, payments] = ["labels", "payments"].map(|topic| builder.stream::<i64, Tx>(topic));
    let customers = payments.group_by_key();
    let payments = customers.rolling(customer, |tx, r| Event(tx.clone(), Some(r.columns())));
    let events = labels.map_values(|tx| Event(tx.clone(), None)).merge(&payments);
    let terminals = events.group_by(|_, event| event.0.terminal_id);
    let rows = terminals.rolling(terminal, |e, r| Some((e.0.transaction_id, e.1.clone()?.and(r))));
    let zeroed = |row: FeatureColumns| Row::from_iter(row.iter().map(|(name, x)| (name.into(), x.unwrap_or(0.0))));
    let rows = rows.filter_map(move |_, row| row.clone().map(|(id, row)| (id, zeroed(row))));
    rows.to(Produced::topic("features").value_serde(json()));

    let (from, to) = (path(1)?, Parquet::<Row, i64>::create(path(2)?));
    let file = |delay: i64| Parquet::<Tx>::open(&from).time(move |tx| tx.tx_datetime + delay);
    Replay::new(&builder.build()?)
        .partitions(12)
        .input("labels", file(7 * 86_400_000).key(|tx| tx.terminal_id))
        .input("payments", file(0).key(|tx| tx.customer_id))
        .output("features", to.key_column("transaction_id"))
        .run()?;
    Ok(())
}
