//! Parsing of times in every supported format.
use millstream_files::{FileInput, TimeUnit, Timestamp};
use serde::Deserialize;

use crate::support::*;

#[derive(Deserialize)]
struct Event<Time> {
    at: Time,
}

fn input<Time>(folder: &Folder, text: &str) -> FileInput<Event<Time>>
where
    Time: Copy + Into<i64> + for<'de> Deserialize<'de> + 'static,
{
    FileInput::<Event<Time>>::open(folder.file("t.csv", format!("id;at\n1;{text}\n"))).time(|event| event.at)
}

#[test]
fn all_unambiguous_time_formats_are_parsed() {
    let folder = Folder::new();
    for (text, expected) in [
        ("2025-03-04T10:30:00Z", T),
        ("2025-03-04 10:30", T),
        ("2025-03-04T10:30:00.1239", T + 123),
        ("2025-03-04 10:30:00,5 UTC", T + 500),
        ("2025-03-04 05:30:00 -0500", T),
        ("2025-03-04 12:30:00+02", T),
        ("2025-03-04T11:30:00+01:00[Europe/Vienna]", T),
        ("20250304T103000Z", T),
        ("2025/3/4 9:30:00", T - 3_600_000),
        ("04.03.2025 10:30", T),
        ("2025-03-04", T - 37_800_000),
        ("1969-12-31T23:59:59.9995Z", -1),
        ("9999-12-31 23:59:59", 253_402_300_799_000),
        ("1741084200", T),
        ("1741084200.123", T + 123),
        ("1741084200,5", T + 500),
        ("1.7410842e9", T),
        ("1741084200001", T + 1),
        ("1741084200001999", T + 1),
        ("1741084200001999999", T + 1),
    ] {
        assert_eq!(rows(input::<Timestamp>(&folder, text))[0].timestamp, expected, "{text}");
    }
    for wrong in [
        "2025-02-30",
        "2025-03-04 25:00",
        "2025-03-04T10:30[Europe/Vienna]",
        "2025-03-04 10:30 CET",
        "",
    ] {
        assert_contains(
            &read(input::<Timestamp>(&folder, wrong)).bad[0],
            &["line 2, column `at`"],
        );
    }
}

#[test]
fn date_with_an_hour_is_not_mistaken_for_epoch_seconds() {
    let folder = Folder::new();
    let file = || input::<Timestamp>(&folder, "2025030410");
    assert_fails(file(), &["line 2, column `at`", "ambiguous", "%Y%m%d%H"]);
    assert_eq!(rows(file().time_format("%Y%m%d%H"))[0].timestamp, T - 1_800_000);
}

#[test]
fn ambiguous_time_names_the_option() {
    let folder = Folder::new();
    for text in ["03/04/2025", "03-04-2025 10:30", "03/04/25", "03.04.25"] {
        assert_fails(
            input::<Timestamp>(&folder, text),
            &["line 2, column `at`", "day or the month", "time_format"],
        );
        assert_fails(input::<i64>(&folder, text), &["time_format"]);
    }
    for text in ["20250304", "202503041030", "20250304103000", "45720.4375", "1000"] {
        assert_fails(input::<Timestamp>(&folder, text), &["time_unit"]);
    }
    for (text, format) in [
        ("03/04/2025 10:30", "%m/%d/%Y %H:%M"),
        ("4/3/2025 11:30 AM +0100", "%d/%m/%Y %I:%M %p %z"),
        ("202503041030", "%Y%m%d%H%M"),
    ] {
        assert_eq!(
            rows(input::<Timestamp>(&folder, text).time_format(format))[0].timestamp,
            T
        );
    }
    assert_eq!(
        rows(input::<Timestamp>(&folder, "7").time_unit(TimeUnit::Seconds))[0].timestamp,
        7_000
    );
}

#[test]
fn an_i64_time_accepts_iso_text_and_rejects_numbers_that_are_not_milliseconds() {
    let folder = Folder::new();
    assert_eq!(rows(input::<i64>(&folder, "2025-03-04 10:30:00"))[0].timestamp, T);
    assert_eq!(rows(input::<i64>(&folder, "1741084200000"))[0].timestamp, T);
    assert_eq!(rows(input::<i64>(&folder, "1000"))[0].timestamp, 1_000);
    assert_fails(
        input::<i64>(&folder, "1741084200"),
        &["line 2", "in seconds", "time_column"],
    );
    assert_fails(input::<i64>(&folder, "1741084200000000"), &["in microseconds"]);
    assert_eq!(
        rows(input::<i64>(&folder, "1741084200").time_column("at"))[0].timestamp,
        T
    );
    let early = input::<i64>(&folder, "1741084200").time_unit(TimeUnit::Milliseconds);
    assert_eq!(rows(early)[0].timestamp, 1_741_084_200);
}

#[test]
fn timestamp_is_milliseconds_in_a_topic() {
    assert_eq!(serde_json::to_string(&Timestamp(1_000)).unwrap(), "1000");
    assert_eq!(serde_json::from_str::<Timestamp>("1000").unwrap(), Timestamp(1_000));
    assert_eq!(
        serde_json::from_str::<Timestamp>("\"2025-03-04T10:30:00Z\"").unwrap(),
        Timestamp(T)
    );
}

#[test]
fn a_time_format_accepts_iso_8601_but_no_short_year() {
    let folder = Folder::new();
    let file = |text| input::<Timestamp>(&folder, text).time_format("%m/%d/%Y");
    assert_eq!(rows(file("2025-03-04T10:30:00Z"))[0].timestamp, T);
    assert_eq!(rows(file("1/1/0001"))[0].timestamp, -62_135_596_800_000);
    assert_contains(&read(file("3/4/25")).bad[0], &["column `at`", "`%y`"]);
    assert_eq!(read(file("2025-03-04 10:30").time_format("%Y-%d-%m")).bad.len(), 1);
}

#[test]
fn a_date_and_a_time_of_day_are_joined() {
    let folder = Folder::new();
    let file = |row| {
        FileInput::<i64>::open(folder.file("t.csv", format!("value,Date,Time\n1,{row}\n")))
            .date_and_time_columns("date", "time")
    };
    for row in ["2025-03-04,10:30", "04.03.2025,9:30:00-01", "2025-03-04 00:00:00,10:30"] {
        assert_eq!(rows(file(row))[0].timestamp, T, "{row}");
    }
    assert_eq!(rows(file("3/4/25,1030").time_format("%m/%d/%y %H%M"))[0].timestamp, T);
    for row in ["2025-03-04,", ",10:30", "2025-03-04,1030", "2025-03-04 08:00,10:30"] {
        assert_eq!(read(file(row)).bad.len(), 1, "{row}");
    }
}
