//! Files that could be misread without an error: they are read rightly, or refused with the cause.
use millstream_files::{FileInput, FileOutput};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::support::*;

fn open<V: DeserializeOwned>(folder: &Folder, name: &str, content: &str) -> FileInput<V> {
    FileInput::open(folder.file(name, content)).time(|_| T)
}

#[test]
fn a_row_that_is_wider_than_the_header_does_not_replace_it() {
    let folder = Folder::new();
    let wider = || open::<Value>(&folder, "a.csv", "name,address\nann,Paris,France\nbob,Rome,Italy\n");
    assert_fails(wider(), &["line 1", "line 2", "`header_line`"]);
    assert_eq!(read(wider().header_line(1)).bad.len(), 2);
    assert_eq!(rows(wider().header_line(2)).len(), 1);
    for text in [
        "name,address\nann,\"Paris,France\"\n",
        "People\nname,address\nann,\"Paris,France\"\n",
    ] {
        let expected = json!({"name": "ann", "address": "Paris,France"});
        assert_eq!(values(open::<Value>(&folder, "a.csv", text)), [expected]);
    }
    let confirmed = open::<Value>(&folder, "a.csv", "People,March\nname,city,country\nann,Paris,France\n");
    assert_eq!(rows(confirmed.key_column("name")).len(), 1);
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Person {
    #[serde(alias = "last_name", alias = "family")]
    surname: Option<String>,
    #[serde(default)]
    age: Option<i64>,
}

fn person(surname: Option<&str>, age: Option<i64>) -> Person {
    let surname = surname.map(str::to_owned);
    Person { surname, age }
}

#[test]
fn a_quoted_null_is_text_in_a_text_field() {
    let folder = Folder::new();
    let text = "surname,age\n\"NULL\",\"NULL\"\nNULL,\"1\"\n\"null\",null\n\"\\N\",\\N\n\"\",\"2\"\n";
    let expected = [
        person(Some("NULL"), None),
        person(None, Some(1)),
        person(Some("null"), None),
        person(Some("\\N"), None),
        person(None, Some(2)),
    ];
    assert_eq!(values(open::<Person>(&folder, "a.csv", text)), expected);
    let keyed = rows(open::<Value>(&folder, "a.csv", text).key_column("surname"));
    assert_eq!((keyed[0].key.as_deref(), keyed[1].key.as_deref()), (Some("NULL"), None));

    write(FileOutput::create(folder.path("b.csv")), expected.clone()).unwrap();
    assert_eq!(
        values(FileInput::<Person>::open(folder.path("b.csv")).time(|_| T)),
        expected
    );
}

#[test]
fn a_field_that_no_row_has_is_refused_before_the_first_row() {
    let folder = Folder::new();
    for (name, text) in [
        ("a.csv", "surname,years\nDoe,7\n"),
        ("a.jsonl", "{\"surname\":\"Doe\",\"years\":7}\n{}\n"),
    ] {
        assert_fails(
            open::<Person>(&folder, name, text),
            &["no row has the field `age`", "`optional_column`"],
        );
        assert!(read(open::<Person>(&folder, name, text)).rows.is_empty());
        let declared = open::<Person>(&folder, name, text).optional_column("age");
        assert_eq!(values(declared)[0], person(Some("Doe"), None));
        assert_fails(
            open::<Person>(&folder, name, text).optional_column("years"),
            &["`optional_column` names"],
        );
        let renamed = open::<Person>(&folder, name, text).column("age", "years");
        assert_eq!(values(renamed)[0], person(Some("Doe"), Some(7)));
    }
}

#[test]
fn one_row_with_a_field_or_its_alias_is_enough() {
    let folder = Folder::new();
    let late = open::<Person>(&folder, "a.jsonl", "{}\n{\"Last Name\":\"Doe\"}\n{\"age\":null}\n");
    assert_eq!(values(late)[1], person(Some("Doe"), None));
    folder.file("parts/1.csv", "family\nDoe\n");
    folder.file("parts/2.csv", "family,age\nRoe,7\n");
    let parts = FileInput::<Person>::open(folder.path("parts")).time(|_| T);
    assert_eq!(values(parts), [person(Some("Doe"), None), person(Some("Roe"), Some(7))]);
    assert_eq!(values(open::<Person>(&folder, "empty.csv", "surname\n")), []);
}

#[test]
fn a_column_that_one_file_has_renamed_is_refused() {
    for (first, second) in [
        (
            ("a/1.csv", "family,age,city\nDoe,6,Rome\n"),
            ("a/2.csv", "family,years,city\nRoe,7,Oslo\n"),
        ),
        (
            ("a/2.jsonl", r#"{"family":"Doe","age":6}"#),
            ("a/1.jsonl", r#"{"family":"Roe","years":7}"#),
        ),
    ] {
        let folder = Folder::new();
        [first, second]
            .iter()
            .for_each(|(name, text)| drop(folder.file(name, text)));
        let parts = || FileInput::<Person>::open(folder.path("a")).time(|_| T);
        let error = read(parts()).fatal.unwrap();
        assert!(
            error.contains(&format!("{} lacks the field `age`", &second.0[2..])),
            "{error}"
        );
        assert_eq!(values(parts().optional_column("age")).len(), 2);
    }
}

#[test]
fn a_blank_field_that_other_rows_lack_does_not_hide_a_shifted_row() {
    let folder = Folder::new();
    let shifted = read(open::<Person>(&folder, "a.csv", "age,family\n1,Doe\n2,500,\n3,\n"));
    assert_eq!((shifted.rows.len(), shifted.bad.len()), (2, 1));
    let padded = open::<Person>(&folder, "b.csv", "age,family\n1,Doe,\n3,,\n");
    assert_eq!(values(padded), [person(Some("Doe"), Some(1)), person(None, Some(3))]);
}

#[cfg(unix)]
#[test]
fn a_field_that_no_row_of_a_pipe_has_is_refused_at_its_end() {
    use std::{io::Write, os::fd::AsRawFd};

    for (text, is_refused) in [
        ("{\"surname\":\"Doe\"}\n", true),
        ("{\"surname\":\"Doe\"}\n{\"age\":7}\n", false),
    ] {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(text.as_bytes()).unwrap();
        drop(writer);
        let input = millstream_files::JsonLines::<Person>::open(format!("/dev/fd/{}", reader.as_raw_fd()));
        assert_eq!(read(input.time(|_| T)).fatal.is_some(), is_refused);
    }
}
