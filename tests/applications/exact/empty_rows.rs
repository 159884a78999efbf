//! A row of zero bytes is a row.
use millstream::prelude::*;

use super::implied::exact;

type Table = KTable<String, String>;

/// Applies the updates of `notes` and `orders`, and returns the updates of the result.
fn results(define: fn(&Table, &Table) -> Table, updates: &[(&str, &str, Option<&str>)]) -> Vec<Option<String>> {
    let topology = exact(|builder| {
        let (notes, orders) = (builder.table("notes"), builder.table("orders"));
        define(&orders, &notes).to_stream().to("out");
    });
    let driver = TopologyTestDriver::new(&topology).unwrap();
    for (topic, key, value) in updates {
        driver.pipe(topic, (*key).to_owned(), value.map(str::to_owned)).unwrap();
    }
    assert!(driver.produced_to("out").iter().all(|record| record.headers.is_empty()));
    let rows = driver.read::<String, Option<String>>("out").unwrap();
    rows.into_iter().map(|(_, value)| value).collect()
}

#[test]
fn a_foreign_key_join_tells_an_empty_row_from_a_missing_one() {
    // The empty string is also the foreign key, the primary key and the primary row.
    let note = |value| ("notes", "", value);
    let updates = [
        note(Some("")),
        ("orders", "", Some("")),
        note(Some("x")),
        note(Some("")),
        note(None),
    ];
    let inner = results(
        |orders, notes| orders.join_on(notes, String::clone, |_, note| format!("<{note}>")),
        &updates,
    );
    assert_eq!(
        inner,
        [Some("<>"), Some("<x>"), Some("<>"), None].map(|row| row.map(str::to_owned))
    );
    let describe = |orders: &Table, notes: &Table| {
        orders.left_join_on(notes, String::clone, |_, note| {
            note.map_or("none".to_owned(), |note| format!("<{note}>"))
        })
    };
    assert_eq!(
        results(describe, &updates),
        ["<>", "<x>", "<>", "none"].map(|row| Some(row.to_owned()))
    );
}

#[test]
fn an_aggregation_adds_and_subtracts_an_empty_row() {
    let count = |orders: &Table, _: &Table| {
        let groups = orders.group_by(|_, row| (String::new(), row.clone()));
        groups.count().map_values(i64::to_string)
    };
    let updates = [
        ("orders", "a", Some("")),
        ("orders", "b", Some("")),
        ("orders", "a", None),
    ];
    assert_eq!(
        results(count, &updates),
        ["1", "2", "1"].map(|row| Some(row.to_owned()))
    );
}
