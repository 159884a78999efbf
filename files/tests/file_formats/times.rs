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

/// The times of a file with these dates, as ISO 8601.
fn times_of(dates: &[&str]) -> Result<Vec<String>, String> {
    let outcome = read(input::<Timestamp>(&Folder::new(), &dates.join("\n1;")));
    let times = outcome.rows.iter().map(|row| Timestamp(row.timestamp).to_string());
    outcome.fatal.map_or_else(|| Ok(times.collect()), Err)
}

#[test]
fn a_date_with_one_reading_needs_no_format() {
    let folder = Folder::new();
    for text in [
        "13/03/2025 10:30",
        "03-13-2025 10:30:00",
        "3/13/2025, 10:30:00\u{202f}AM",
        "13 March 2025 10:30",
        "13-MAR-2025 10:30",
        "13Mar2025 10:30",
        "2025-Mar-13 10:30",
        "2025-Mar-13T10:30",
        "13/Mar/2025:11:30:00 +0100",
        "13MAR2025:10:30:00",
        "March 13, 2025 at 12:30 pm +02:00",
        "March 13th, 2025 10:30",
        "13TH March 2025 10:30",
        "13th of March 2025 10:30",
        "Thu, 13 Mar 2025 10:30:00 GMT",
    ] {
        assert_eq!(
            rows(input::<Timestamp>(&folder, text))[0].timestamp,
            T + 9 * 86_400_000,
            "{text}"
        );
    }
    assert_eq!(
        times_of(&["03/03/2025 12:05 AM"]).unwrap(),
        ["2025-03-03T00:05:00.000Z"]
    );
    for wrong in [
        "13/13/2025",
        "30 Feb 2025",
        "13 Mar 25",
        "13 Ma 2025",
        "March 2025",
        "13/03/2025 13:00 PM",
    ] {
        assert_eq!(read(input::<Timestamp>(&folder, wrong)).bad.len(), 1, "{wrong}");
    }
}

#[test]
fn any_date_of_a_file_decides_whether_the_day_comes_first() {
    let first = |dates: &[&str]| times_of(dates).unwrap().swap_remove(0);
    let ambiguous = vec!["03/04/2025"; 500];
    assert_eq!(
        first(&[&ambiguous[..], &["never", "13/04/2025"]].concat()),
        "2025-04-03T00:00:00.000Z"
    );
    assert_eq!(first(&["03/04/2025", "03/13/2025"]), "2025-03-04T00:00:00.000Z");
    assert_eq!(
        times_of(&["13/03/2025", "01/04/2025"]).unwrap()[1],
        "2025-04-01T00:00:00.000Z"
    );
    assert_contains(&times_of(&ambiguous).unwrap_err(), &["line 2", "ambiguous"]);
    let mixed = times_of(&["03/04/2025", "13/04/2025", "04/14/2025"]);
    assert_contains(&mixed.unwrap_err(), &["line 4", "others the month"]);
}

#[test]
fn the_order_of_day_and_month_is_not_taken_from_another_file() {
    let folder = Folder::new();
    folder.file("a.csv", "value;at\n1;13/03/2025\n");
    folder.file("b.csv", "value;at\n1;01/04/2025\n");
    let both = FileInput::<i64>::open(folder.path("*.csv")).time_column("at");
    assert_fails(both, &["b.csv", "ambiguous"]);
}
