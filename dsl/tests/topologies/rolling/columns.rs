//! Tests `FeatureColumns`, which serializes rolling features as the named columns of an output row.
use millstream_dsl::prelude::*;

use crate::support::input;

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
struct Row {
    cents: i64,
    #[serde(flatten)]
    features: FeatureColumns,
}
millstream_dsl::json_serde!(Row);

fn two_operators() -> Topology {
    let mut card = Rolling::<i64>::named("card");
    card.count("n", [days(7), minutes(90), millis(1_500), hours(168)]);
    card.mean("mean", [days(1) - millis(1)], |n| *n);
    card.min("refund", [hours(1)], |n| (*n < 0).then_some(*n));
    card.fold("text", [seconds(1)], |n| (*n < 0).then(|| "x".to_owned()), |a, _| a);
    let mut all = Rolling::<Row>::named("all");
    all.sum("sum", [millis(0)], |row| row.cents as f64);
    let builder = StreamsBuilder::like_kafka_streams();
    let rows = input::<i64>(&builder).group_by_key().rolling(card, |n, r| {
        let (cents, features) = (*n, r.columns());
        assert_eq!(
            serde_json::to_string(r).unwrap(),
            serde_json::to_string(&features).unwrap()
        );
        Row { cents, features }
    });
    let add = |row: &Row, r: &Features| Row {
        cents: row.cents,
        features: row.features.clone().and(r),
    };
    rows.group_by(|_, _| "all".to_owned()).rolling(all, add).to("out");
    builder.build().unwrap()
}

#[test]
fn columns_keep_their_names_order_and_types_through_a_topic() {
    let driver = TopologyTestDriver::new(&two_operators()).unwrap();
    driver.pipe_at("in", "a".to_owned(), 5i64, 0).unwrap();
    driver.pipe_at("in", "a".to_owned(), -1i64, 2_000).unwrap();
    let rows = driver.output("out", StringSerde, StringSerde).unwrap();
    let rows = rows.read_values().unwrap();
    let expected = [
        concat!(
            r#"{"cents":5,"card_n_7d":1,"card_n_90m":1,"card_n_1500ms":1,"card_mean_lt1d":5.0,"#,
            r#""card_refund_1h":null,"card_text_1s":null,"all_sum_0ms":5.0}"#
        ),
        concat!(
            r#"{"cents":-1,"card_n_7d":2,"card_n_90m":2,"card_n_1500ms":1,"card_mean_lt1d":2.0,"#,
            r#""card_refund_1h":-1,"card_text_1s":"x","all_sum_0ms":-1.0}"#
        ),
    ];
    assert_eq!(rows, expected);
    let Row { features, .. } = serde_json::from_str(expected[1]).unwrap();
    let numbers: Vec<_> = features.iter().skip(3).map(|(_, number)| number).collect();
    assert_eq!(numbers, [Some(2.0), Some(-1.0), None, Some(-1.0)]);
    assert_eq!((features.get("card_n_7d"), features.get("cents")), (Some(2.0), None));
}

#[test]
fn fill_nulls_changes_only_nulls() {
    let columns: FeatureColumns = serde_json::from_str(r#"{"a":1,"b":null,"c":"x"}"#).unwrap();
    let filled = serde_json::to_string(&columns.fill_nulls(0.5)).unwrap();
    assert_eq!(filled, r#"{"a":1,"b":0.5,"c":"x"}"#);
}

#[test]
fn values_of_any_type_are_read_back_unchanged() {
    let text = r#"{"z":[1,2.0],"é\n":{"a":true},"big":18446744073709551615,"b":false,"x":1e-7}"#;
    let columns: FeatureColumns = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&columns).unwrap(), text);
}

#[test]
fn feature_columns_reports_the_types_of_nullable_columns() {
    let sample = serde_json::to_value(two_operators().feature_columns()).unwrap();
    let types = ["card_refund_1h", "card_mean_lt1d", "all_sum_0ms", "card_text_1s"];
    assert_eq!(types.map(|name| sample[name].to_string()), ["0", "0.0", "0.0", r#""""#]);
}

/// The lists have the same text, and there are more of them than a process shares.
#[test]
fn rows_share_only_equal_names() {
    let letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMN";
    let texts = Vec::from_iter((0..40).map(|n| format!(r#"{{"{}":1,"{}":2}}"#, &letters[..n], &letters[n..])));
    let read = |text: &str| serde_json::from_str::<FeatureColumns>(text).unwrap();
    for text in texts.iter().chain(texts.iter().rev()) {
        assert_eq!(serde_json::to_string(&read(text)).unwrap(), *text);
    }
    assert_ne!(read(&texts[1]), read(&texts[2]));
    assert_eq!(read("{}"), FeatureColumns::default());
}
