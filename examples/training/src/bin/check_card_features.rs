//! Compares the output of `card_features` with the published features: `check_card_features TRANSACTIONS FEATURES PUBLISHED`.
#![expect(clippy::print_stdout, reason = "the result is the output of this program")]
use std::collections::{BTreeMap, HashMap};

use millstream::{prelude::BoxError, replay::Input};
use millstream_files::FileInput;
use serde::{Deserialize, de::DeserializeOwned};

/// The name of each feature in `card_features` and in the handbook, without the horizon.
const NAMES: [(&str, &str); 4] = [
    ("customer_payments", "CUSTOMER_ID_NB_TX"),
    ("customer_amount", "CUSTOMER_ID_AVG_AMOUNT"),
    ("terminal_payments", "TERMINAL_ID_NB_TX"),
    ("terminal_risk", "TERMINAL_ID_RISK"),
];

type Columns = BTreeMap<String, serde_json::Value>;

#[derive(Deserialize)]
struct Payment {
    customer_id: i64,
    tx_datetime: i64,
}

/// Returns the rows of a file by transaction ID.
fn read<V: DeserializeOwned + Send + 'static>(
    path: &str,
    is_wanted: impl Fn(i64) -> bool,
) -> Result<HashMap<i64, V>, BoxError> {
    let input = FileInput::<V, i64>::open(path).key_column("transaction_id");
    let (mut input, mut rows) = (input.time(|_| 0_i64).arrival_order(), HashMap::new());
    while let Some(row) = input.next_row().map_err(|error| format!("{error:?}"))? {
        let (id, value) = row.key.zip(row.value).ok_or("a row has no transaction ID")?;
        if is_wanted(id) && rows.insert(id, value).is_some() {
            return Err(format!("{path} has transaction {id} twice").into());
        }
    }
    Ok(rows)
}

fn is_equal(ours: &Columns, theirs: &Columns) -> bool {
    let number = |row: &Columns, name: String| row.get(&name)?.as_f64();
    let mut features = NAMES.iter().flat_map(|names| [1, 7, 30].map(|days| (names, days)));
    features.all(|((our, their), days)| {
        let found = number(ours, format!("{our}_lt{days}d"));
        let expected = number(theirs, format!("{their}_{days}DAY_WINDOW"));
        found
            .zip(expected)
            .is_some_and(|(a, b)| (a - b).abs() <= 1e-9 * (1.0 + b.abs()))
    })
}

fn main() -> Result<(), BoxError> {
    let [_, transactions, features, published] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: check_card_features TRANSACTIONS FEATURES PUBLISHED".into());
    };
    let (payments, theirs) = (
        read::<Payment>(transactions, |_| true)?,
        read::<Columns>(published, |_| true)?,
    );
    let ours = read::<Columns>(features, |id| theirs.contains_key(&id))?;
    // Payments of one customer in the same second are "tied". The handbook orders them differently, so they may differ.
    let mut per_second = HashMap::<_, u32>::new();
    for payment in payments.values() {
        *per_second
            .entry((payment.customer_id, payment.tx_datetime))
            .or_default() += 1;
    }
    let is_tied = |id: &i64| {
        payments
            .get(id)
            .is_some_and(|p| per_second[&(p.customer_id, p.tx_datetime)] > 1)
    };
    let differs = |id: &i64| !ours.get(id).is_some_and(|row| is_equal(row, &theirs[id]));
    let different = theirs.keys().copied().filter(differs);
    let (tied, mismatches): (Vec<i64>, Vec<i64>) = different.partition(|id| is_tied(id) && ours.contains_key(id));
    println!(
        "{} rows compared; {} tied and {} other rows differ",
        theirs.len(),
        tied.len(),
        mismatches.len()
    );
    match mismatches.iter().min() {
        Some(id) => Err(format!("transaction {id} is the first that is missing or has other features").into()),
        None if theirs.is_empty() => Err(format!("{published} has no rows").into()),
        None => Ok(()),
    }
}
