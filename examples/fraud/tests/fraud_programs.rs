//! The demo programs, run as a user runs them.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#[cfg(unix)]
mod user_files;

use std::process::Command;

fn run(program: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(program).args(arguments).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), text)
}

fn replay(content: &str, flags: &[&str]) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("payments.csv");
    std::fs::write(&path, content).unwrap();
    run(
        env!("CARGO_BIN_EXE_fraud_replay"),
        &[&[path.to_str().unwrap()], flags].concat(),
    )
}

#[test]
fn unsorted_file_with_labels_gives_precision_and_recall() {
    let mut text = "TX_DATETIME;Customer ID;TX_AMOUNT;TX_FRAUD\n09.03.2025;a;99,5;1\n09.03.2025;b;99,5;0\n".to_owned();
    for day in 1..=5 {
        text += &format!("0{day}.03.2025;a;10,5;0\n0{day}.03.2025;b;10,5;{}\n", u8::from(day > 2));
    }
    let (code, text) = replay(&text, &[]);
    assert_eq!(code, Some(0), "{text}");
    for part in [
        "--card \"Customer ID\"",
        "12 read and 12 checked",
        "precision  50.0 %",
        "recall     25.0 %",
    ] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn blank_labels_mean_no_fraud_unless_the_file_has_a_negative_label() {
    let mut file = "time,card,amount,fraud\n2025-03-09,a,99,yes\n2025-03-09,b,99,\n".to_owned();
    file.extend((1..=5).map(|day| format!("2025-03-0{day},a,10,\n2025-03-0{day},b,10,\n")));
    let (_, text) = replay(&file, &[]);
    assert!(
        text.contains("precision  50.0 %") && text.contains("11 are blank and count as no fraud"),
        "{text}"
    );
    let (_, text) = replay(&format!("{file}2025-03-09,c,10,no\n"), &[]);
    assert!(
        text.contains("precision  100.0 %") && text.contains("11 are blank and are left out"),
        "{text}"
    );
}

#[test]
fn the_advice_for_a_bad_row_requires_no_code_change() {
    let (code, text) = replay("time,card,amount\n2025-03-09,a,99\n2025-03-10,a,much\n", &[]);
    assert_ne!(code, Some(0));
    assert!(text.contains("line 3") && text.contains("correct the row"), "{text}");
    assert!(!text.contains("deserialization handler"), "{text}");
}

#[test]
fn the_error_for_a_missing_header_has_no_card_number() {
    let (code, text) = replay(&"2025-03-04,4111111111111111,12.5\n".repeat(2), &[]);
    assert!(
        code == Some(1) && text.contains("header") && !text.contains("41111111"),
        "{text}"
    );
}

#[test]
fn unusual_names_and_dates_need_flags() {
    let file = "when,card,amount\n03/04/2025,a,1\n";
    let (code, text) = replay(file, &[]);
    assert!(
        code == Some(1) && text.contains("`--time COLUMN` with one of: when, card"),
        "{text}"
    );
    let (code, text) = replay(file, &["--time", "when"]);
    assert!(code == Some(1) && text.contains("time format"), "{text}");
    assert!(text.contains("`--time-format`"), "{text}");
    let (code, text) = replay(file, &["--time", "when", "--time-format", "%d/%m/%Y"]);
    assert!(
        code == Some(0) && text.contains("1 checked") && !text.contains("undefined"),
        "{text}"
    );
}

#[test]
fn generated_demo_prints_one_progress_line_and_rejects_zeros() {
    let demo = env!("CARGO_BIN_EXE_fraud_demo");
    for flag in ["--cards", "--payments", "--threads"] {
        let (code, text) = run(demo, &[flag, "0"]);
        assert!(code == Some(2) && text.contains(flag), "{text}");
    }
    let (code, text) = run(demo, &["--payments", "300", "--cards", "100"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("\ntry next  "), "{text}");
    assert!(
        text.lines().nth(1).is_some_and(|line| line.starts_with("records ")),
        "{text}"
    );
}
