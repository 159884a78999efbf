//! Exponents, currency signs and `NA`.
use super::*;
use proptest::{num::f64 as floats, prelude::*};
use serde_json::Value;

/// Kaggle's creditcard.csv has this time.
#[test]
fn a_time_with_an_exponent_and_no_point() {
    let folder = Folder::new();
    folder.put("p.csv", "card,at,amount\na,99999,1\na,1e+05,2\n");
    let input = folder.open::<Payment>("p.csv").time_unit(TimeUnit::Seconds);
    assert_eq!(read(input, |row| row.timestamp).unwrap(), [99_999_000, 100_000_000]);
}

#[test]
fn a_small_float_survives_csv_in_a_flattened_struct() {
    let folder = Folder::new();
    #[derive(Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        payment: Payment,
    }
    let rows = [0.5, 0.00001].map(|amount| {
        (
            "a",
            Flat {
                payment: Payment { amount, note: None },
            },
        )
    });
    write(FileOutput::create(folder.path("p.csv")), rows);
    let amounts = read(folder.open::<Flat>("p.csv"), |row| {
        row.value.as_ref().unwrap().payment.amount
    });
    assert_eq!(amounts.unwrap(), [0.5, 0.00001]);
}

#[test]
fn amounts_with_one_currency_sign() {
    let folder = Folder::new();
    folder.put("p.csv", "card,at,amount\na,2025-03-04,$134.5\nb,2025-03-05,$-99.00\n");
    right_or_refused(
        read(folder.open("p.csv"), line),
        &["a 134.5 -", "b -99 -"],
        &["currency"],
    );
}

fn column<V: DeserializeOwned + Clone + Send + 'static>(texts: &[&str]) -> Result<Vec<V>, String> {
    let folder = Folder::new();
    folder.put("p.tsv", format!("card\tat\tvalue\na\t0\t{}\n", texts.join("\na\t0\t")));
    read(folder.open::<V>("p.tsv"), |row| row.value.clone().unwrap())
}

#[test]
fn a_column_has_at_most_one_currency() {
    assert_eq!(
        column::<f64>(&["-$1,234.50", "$1,000", "$-2", "0"]).unwrap(),
        [-1234.5, 1000.0, -2.0, 0.0]
    );
    assert_eq!(column::<f64>(&["1.234 €", "2,50 €"]).unwrap(), [1234.0, 2.5]);
    assert_eq!(column::<String>(&["$1"]).unwrap(), ["$1"]);
    assert!(column::<f64>(&["€1.234"]).unwrap_err().contains("ambiguous"));
    for count in [1, 300] {
        let texts = [vec!["$1"; count], vec!["£1"]].concat();
        assert!(column::<f64>(&texts).unwrap_err().contains("currency"));
    }
}

#[test]
fn an_integer_may_have_an_exponent_unless_it_may_be_rounded() {
    assert_eq!(column::<i64>(&["1e+05", "-1.2e+07"]).unwrap(), [100_000, -12_000_000]);
    for text in ["1e5", "1e-05", "4e+15", "1.23457e+06"] {
        assert!(column::<i64>(&[text]).is_err(), "{text}");
    }
}

#[test]
fn na_is_null_except_in_text() {
    #[derive(Debug, Default, PartialEq, Deserialize)]
    struct Survey {
        score: Option<f64>,
        count: Option<i64>,
        seen: Option<Timestamp>,
        country: Option<String>,
    }
    let folder = Folder::new();
    folder.put("p.csv", "card,at,score,count,seen,country\na,0,NA,#N/A,NA,NA\n");
    let expected = Survey {
        country: Some("NA".into()),
        ..Survey::default()
    };
    assert_eq!(crate::support::values(folder.open::<Survey>("p.csv")), [expected]);
    assert_eq!(column::<Option<f64>>(&["NA", "1"]).unwrap(), [None, Some(1.0)]);
    assert!(
        read(folder.open("p.csv").column("amount", "score"), line)
            .unwrap_err()
            .contains("`score`")
    );
}

proptest! {
    #![proptest_config(crate::properties::config())]

    #[test]
    fn written_floats_are_read_back_without_a_type(float in floats::NORMAL | floats::NEGATIVE, power in -323..308) {
        let (folder, written) = (Folder::new(), [float, 1e16, format!("1e{power}").parse().unwrap()]);
        write(FileOutput::create(folder.path("p.csv")), written.map(|float| ("a", float)));
        let found = read(folder.open::<Value>("p.csv"), |row| row.value.as_ref().unwrap()["value"].as_f64());
        prop_assert_eq!(found.unwrap(), written.map(Some));
    }

    #[test]
    fn a_currency_sign_never_changes_an_amount(text in "[-$€ ]{0,2}[0-9.,e+]{0,4}[$€ ]?") {
        if let Ok(amounts) = column::<f64>(&[&text]) {
            prop_assert_eq!(column(&[&text.replace(['$', '€', ' '], "")]), Ok(amounts));
        }
    }
}

#[test]
fn times_may_count_hours_or_days() {
    let folder = Folder::new();
    folder.put("p.csv", "card,at,amount\na,1.5,1\n");
    for (unit, ms) in [("h", 5_400_000), ("d", 129_600_000)] {
        let input = folder.open::<Payment>("p.csv").time_unit(unit.parse().unwrap());
        assert_eq!(read(input, |row| row.timestamp).unwrap(), [ms]);
    }
}

#[test]
fn a_formatted_price_makes_no_other_column_ambiguous() {
    #[derive(Deserialize)]
    struct Sale {
        weight: f64,
    }
    let folder = Folder::new();
    folder.put(
        "p.csv",
        "card,at,weight,price\na,2025-03-04T10:30:00Z,1.234,\"5,50 €\"\n",
    );
    let weights = read(folder.open::<Sale>("p.csv"), |row| {
        row.value.as_ref().unwrap().weight.to_string()
    });
    assert_eq!(weights.unwrap(), ["1.234"]);
}
