//! `fraud_replay` on made-up files in the shapes of public data sets and exports.
use std::fs;

use crate::{replay, run};

const PROGRAM: &str = env!("CARGO_BIN_EXE_fraud_replay");

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no `{part}` in:\n{text}");
    }
}

/// Expects one error for each of `needed`, and has a shell run the command that it prints. Returns the report.
fn follow_advice(content: impl AsRef<[u8]>, needed: &[&str]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("Ann's \"$5\" payments (1).csv");
    fs::write(&path, content).unwrap();
    let (mut code, mut text) = run(PROGRAM, &[path.to_str().unwrap()]);
    for flags in needed {
        let command = text
            .lines()
            .find_map(|line| line.strip_prefix("try: "))
            .unwrap_or_default();
        assert!(code == Some(1) && command.ends_with(flags), "{text}");
        (code, text) = run("sh", &["-c", command]);
    }
    assert_eq!(code, Some(0), "{text}");
    text
}

/// Fills in `row` for two cards at the times 1 to 6. The last payment is large, and is fraud.
fn check_shape(header: &str, row: &str, needed: &[&str], alert_time: &str) -> String {
    let mut file = format!("{header}\n");
    for (card, time) in ["1", "2"]
        .into_iter()
        .flat_map(|card| (1..=6).map(move |time| (card, time)))
    {
        let (amount, fraud, word) = if (card, time) == ("2", 6) {
            ("99.50", "1", "Yes")
        } else {
            ("10.50", "0", "No")
        };
        let row = row
            .replace("<c>", card)
            .replace("<t>", &time.to_string())
            .replace("<a>", amount);
        file += &(row.replace("<f>", fraud).replace("<yes>", word) + "\n");
    }
    let text = follow_advice(file, needed);
    assert_has(
        &text,
        &["12 checked", "cards      2\n", "history    10 ", "alerts     1\n"],
    );
    assert_has(
        &text,
        &[&format!("alert      {alert_time}"), "99.5, after a mean of 10.50"],
    );
    if header.to_lowercase().contains("fraud") {
        assert_has(&text, &["fraud rate 8.33 %", "precision  100.0 %"]);
    }
    text
}

#[test]
fn paysim_counts_hours() {
    let header = "step,type,amount,nameOrig,oldbalanceOrg,newbalanceOrig,nameDest,isFraud,isFlaggedFraud";
    let text = check_shape(
        header,
        "<t>,PAYMENT,<a>,C123100<c>,170.0,160.36,M19797,<f>,0",
        &["--time-unit h"],
        "1970-01-01T06:00",
    );
    assert_has(&text, &["too coarse", "multiples of an hour"]);
}

#[test]
fn banksim_counts_days() {
    let header = r#""step","customer","age","gender","zipcodeOri","merchant","category","amount","fraud""#;
    let text = check_shape(
        header,
        "<t>,'C10938<c>','4','M','28007','M3489','es_food',<a>,<f>",
        &["--time-unit d"],
        "1970-01-07T00:00",
    );
    assert_has(&text, &["multiples of a day", "span       5.0 days, from 1970-01-02"]);
}

#[test]
fn sparkov_has_its_time_in_one_column_or_two() {
    let header = ",trans_date_trans_time,cc_num,merchant,amt,unix_time,is_fraud";
    check_shape(
        header,
        "<c><t>,2019-01-01 00:0<t>:18,400000000000000<c>,\"A, B\",<a>,1325376018,<f>",
        &[],
        "2019-01-01T00:06:18",
    );
    let header = "cc_num|acct_num|trans_num|trans_date|trans_time|unix_time|category|amt|is_fraud";
    let text = check_shape(
        header,
        "400000000000000<c>|7|ab|2019-01-01|00:0<t>:18|1325376018|home|<a>|<f>",
        &[],
        "2019-01-01T00:06:18",
    );
    assert!(!text.contains("warning"), "{text}");
}

#[test]
fn ieee_cis_counts_seconds() {
    let header = "TransactionID,isFraud,TransactionDT,TransactionAmt,ProductCD,card1,card2,card4,V1";
    check_shape(
        header,
        "29870<c><t>,<f>,8640<t>,<a>,W,1392<c>,,visa,1.0",
        &["--time-unit s"],
        "1970-01-02T00:00:06",
    );
}

#[test]
fn tabformer_numbers_the_cards_of_each_user_and_splits_the_date() {
    let header = "User,Card,Year,Month,Day,Time,Amount,Use Chip,Merchant Name,Zip,MCC,Errors?,Is Fraud?";
    let text = check_shape(
        header,
        "<c>,0,2002,9,<t>,06:21,$<a>,Swipe Transaction,-7276120921,91750.0,5300,,<yes>",
        &[],
        "2002-09-06T06:21",
    );
    assert_has(&text, &["card \"2/0\""]);
}

#[test]
fn stripe_has_payments_without_a_card() {
    for created in ["Created date (UTC)", "Created (UTC)", "created"] {
        let header = format!("id,{created},Amount,Amount Refunded,Currency,Card ID,Customer ID");
        let start = format!("{header}\npy_1,2025-03-01 09:00:01,5.00,0.00,usd,,");
        let text = check_shape(
            &start,
            "ch_<c><t>,2025-03-0<t> 10:31:07,<a>,0.00,usd,pm_<c>,",
            &[],
            "2025-03-06T10:31:07",
        );
        assert_has(&text, &["13 read", "skipped    1 "]);
    }
}

#[test]
fn a_whole_timestamp_is_not_joined_with_a_date() {
    let (_, text) = replay(
        "time,card,amount\n10:31_20250304,a,1\n",
        &["--time-format", "%H:%M_%Y%m%d"],
    );
    assert_has(&text, &["from 2025-03-04T10:31"]);
    for time in ["time", "unix_time"] {
        check_shape(
            &format!("date,{time},card,amount"),
            "2025-03-04,174108420<t>,<c>,<a>",
            &[],
            "2025-03-04T10:30:06",
        );
    }
}

#[test]
fn each_error_prints_the_next_command() {
    let file = b"InvoiceDate,card,amount,class\n3/4/25 1:26 PM,\"a\\\"b\",1,gold\n3/4/25 1:27 PM,\xe9,1,gold\n";
    let needed = [
        "--no-label",
        "--quoting backslash",
        "--time-format '%d/%m/%y %I:%M %p'",
        "--windows-1252",
    ];
    assert_has(&follow_advice(file, &needed), &["2 checked", "from 2025-04-03T13:26"]);
}

#[test]
fn flags_name_the_columns_and_decline_a_label() {
    let file = "2025-03-04,10:31,x,a,1,gold\n";
    assert_has(&replay(file, &[]).1, &["--column-names NAME"]);
    let flags = [
        "--column-names",
        "booked,time,,card,amount,label",
        "--no-label",
        "--date",
        "booked",
    ];
    assert_has(
        &replay(file, &flags[..3]).1,
        &["only a time of day", "--no-label --date COLUMN"],
    );
    assert_has(&replay(file, &flags).1, &["1 checked", "from 2025-03-04T10:31"]);
}

#[test]
fn blank_rows_are_counted_unless_there_is_no_other() {
    let file = "time,card,amount\n,a,1\n0,,1\n0, ,1\n0,a,\n0,a,NA\n0,a,NaN\n";
    assert_has(
        &follow_advice(format!("{file}0,a,1\n"), &[]),
        &["7 read and 1 checked", "skipped    6 "],
    );
    let (code, text) = replay(file, &[]);
    assert!(code == Some(1) && text.contains("every row has a blank"), "{text}");
}

#[test]
fn the_output_has_all_alerts_and_never_replaces_the_input() {
    let folder = tempfile::tempdir().unwrap();
    let [input, pattern, output] =
        ["p.csv", "*.csv", "alerts.csv"].map(|name| folder.path().join(name).display().to_string());
    let rows = String::from_iter(
        (1..=15)
            .rev()
            .map(|second| format!("2025-03-04 10:30:{second:02},a,2\n")),
    );
    fs::write(&input, format!("time,card,amount\n{rows}")).unwrap();
    let sibling = input.replace(".csv", "-alerts.csv");
    for (source, target) in [(&input, &input), (&pattern, &input), (&pattern, &sibling)] {
        assert_has(
            &run(PROGRAM, &[source, "--output", target]).1,
            &["belongs to the input"],
        );
    }
    let (_, text) = run(PROGRAM, &[&input, "--output", &output]);
    assert_has(
        &text,
        &[
            "0 for a large amount, 7 for many payments",
            "alert      2025-03-04T10:30:09",
        ],
    );
    assert_eq!(text.matches("\nalert ").count(), 5, "{text}");
    let alerts = fs::read_to_string(output).unwrap();
    assert_eq!(alerts.lines().count(), 8, "{alerts}");
    assert_has(
        &alerts,
        &[
            "card,time,amount,large_amount,",
            "a,2025-03-04T10:30:15.000Z,2.0,false,true,2.0,15,",
        ],
    );
}

#[test]
fn a_german_header_is_listed_and_not_read_as_data() {
    let file = "Konto;Buchungstag;Betrag\nDE1;01.12.2026;-10,25\n";
    assert_has(&replay(file, &[]).1, &["one of: Konto, Buchungstag, Betrag"]);
    assert_has(
        &replay(file, &["--column-names", "card,time,amount"]).1,
        &["--header-line NUMBER"],
    );
}
