//! Omitted, nested and missing names, and their encodings.
use super::*;
use serde_json::{Value, json};

/// Spark leaves nulls out of JSON.
#[test]
fn an_omitted_json_field_is_null_when_renamed() {
    let folder = Folder::new();
    let rows = [
        r#"{"card":"a","at":"2025-03-04","amount":1,"memo":"x"}"#,
        r#"{"card":"b","at":"2025-03-05","amount":2}"#,
    ];
    folder.put("p.json", rows.join("\n"));
    assert_eq!(
        read(folder.open("p.json").column("note", "memo"), line).unwrap(),
        ["a 1 x", "b 2 -"]
    );
}

#[test]
fn a_dotted_name_reaches_into_nested_json() {
    let folder = Folder::new();
    folder.put("p.jsonl", r#"{"user":{"id":"a"},"at":"2025-03-04","amount":1}"#);
    assert_eq!(
        read(folder.open("p.jsonl").key_column("user.id"), line).unwrap(),
        ["a 1 -"]
    );
}

#[test]
fn a_windows_1252_header_does_not_empty_a_column() {
    let folder = Folder::new();
    #[derive(Deserialize)]
    struct Booking {
        #[serde(rename = "Gebühr")]
        fee: Option<f64>,
    }
    folder.put("p.csv", b"card;at;Geb\xfchr\na;04.03.2025;1,50\n");
    let fees = read(folder.open::<Booking>("p.csv"), |row| row.value.as_ref().unwrap().fee);
    right_or_refused(fees, &[Some(1.5)], &["utf-8", "encoding"]);
    let input = folder.open::<Booking>("p.csv").windows_1252();
    assert_eq!(read(input, |row| row.value.as_ref().unwrap().fee).unwrap(), [Some(1.5)]);
}

#[test]
fn a_misspelled_json_name_is_an_error() {
    let folder = Folder::new();
    folder.put("p.json", r#"{"card":"a","at":"2025-03-04","amount":1,"memo":"x"}"#);
    assert!(
        read(folder.open("p.json").column("note", "nemo"), line)
            .unwrap_err()
            .contains("nemo")
    );
}

#[test]
fn a_name_may_first_occur_in_a_later_file_but_a_wrong_one_fails_at_once() {
    let folder = Folder::new();
    folder
        .put("0.json", r#"{"at":0,"amount":1}"#)
        .put("1.json", r#"{"at":0,"card":"a","gone":true}"#);
    let input = || folder.open::<Payment>("").tombstone_column("gone");
    assert_eq!(
        read(input(), |row| (row.key.is_some(), row.value.is_some())).unwrap(),
        [(false, true), (true, false)]
    );
    assert!(matches!(
        input().key_column("cart").next_row(),
        Err(InputError::Fatal(_))
    ));
}

#[test]
fn dotted_names_reach_into_structs_and_json_text_in_every_format() {
    let folder = Folder::new();
    let rows = [
        json!({"user": null, "payload": r#"{"a":{"sum":1}}"#}),
        json!({"user": {"ID": "b"}, "payload": r#"{"a":{"sum":2}}"#}),
    ];
    for name in ["p.jsonl", "p.parquet", "p.csv"] {
        write(
            FileOutput::create(folder.path(name)),
            rows.clone().map(|row| ("k", row)),
        );
        let input = |key| folder.open(name).key_column(key).column("amount", "payload.a.sum");
        assert_eq!(read(input("user.id"), line).unwrap(), ["- 1 -", "b 2 -"]);
        assert_fails(input("user.di"), &["`user.di`"]);
    }
}

#[test]
fn column_names_supply_or_replace_a_header() {
    let folder = Folder::new();
    let input = |text| {
        folder
            .put("p.csv", text)
            .open("p.csv")
            .column_names(["card", "at", "amount"])
    };
    assert_eq!(read(input("a;0;1,5\nb;0;2\n"), line).unwrap(), ["a 1.5 -", "b 2 -"]);
    assert_eq!(
        read(input("x,y,z\r\na,0,1\r\n").header_line(1), line).unwrap(),
        ["a 1 -"]
    );
    assert!(read(input(""), line).unwrap().is_empty());
    for text in ["x,y,z\na,0,1\n", "Card,At,Amount\n"] {
        assert_fails(input(text), &["line 1 looks like a header", "`header_line`"]);
    }
    assert_eq!(read(input("a,0,1\n").header_line(0), line).unwrap(), ["a 1 -"]);
    assert_fails(input("a,0,1,2\n"), &["3 fields", "`column_names`"]);
    let colons = folder.put("p.csv", "a::0::5\n").open::<Value>("p.csv").delimiter(':');
    let found = crate::support::values(colons.column_names(["card", "", "at", "", "stars"]));
    assert_eq!(found, [json!({"card": "a", "at": 0, "stars": 5})]);
}

#[test]
fn windows_1252_values_need_the_option() {
    let folder = Folder::new();
    folder.put(
        "p.csv",
        b"card,at,note,amount\n\xe9,0,\x80\x9f,1\na,0,\x84Spa\xdf\x93,2\n",
    );
    assert!(read(folder.open("p.csv"), line).unwrap_err().contains("`windows_1252`"));
    assert_eq!(
        read(folder.open("p.csv").windows_1252(), line).unwrap(),
        ["é 1 €Ÿ", "a 2 „Spaß“"]
    );
    folder.put("p.csv", "\u{feff}card,at,note,amount\né,0,,2\n");
    assert_eq!(read(folder.open("p.csv").windows_1252(), line).unwrap(), ["é 2 -"]);
}

#[test]
fn utf8_is_not_misread_as_windows_1252() {
    let folder = Folder::new();
    for (content, place) in [
        (&b"card,at,amount\nzo\xc3\xab,0,1\n"[..], "line 2"),
        (b"card,at,amount\nzo\xeb,0,1\nzo\xc3\xab,0,1\n", "line 3"),
        (b"card,at,amount,geb\xc3\xbchr\na,0,1,2\n", "line 1"),
    ] {
        folder.put("p.csv", content);
        let input = folder.open::<Payment>("p.csv").windows_1252();
        assert_fails(input, &["p.csv", place, "is UTF-8", "remove `windows_1252`"]);
    }
}

#[test]
fn a_header_in_another_encoding_is_named() {
    let folder = Folder::new();
    folder.put("p.csv", b"card,at,amount,\xe8\xec\xff\na,0,1,x\n");
    assert_fails(
        folder.open::<Payment>("p.csv"),
        &["p.csv", "encoding", "line 1, column 4", "`windows_1252`"],
    );
}

#[test]
fn a_renamed_field_need_not_be_in_a_windows_1252_header() {
    #[derive(Deserialize)]
    struct Charge {
        #[serde(rename = "gebühr")]
        fee: i64,
    }
    let folder = Folder::new();
    folder.put("p.csv", b"card,at,fee,Stra\xdfe\na,0,7,x\n");
    let input = folder.open::<Charge>("p.csv").windows_1252().column("gebühr", "fee");
    assert_eq!(read(input, |row| row.value.as_ref().unwrap().fee).unwrap(), [7]);
}
