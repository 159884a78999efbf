//! Files in any common dialect or encoding give the same rows as a clean one.
use millstream_files::{Csv, FileInput, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::support::*;

const CLEAN: &str =
    "card_id,at,amount,note\n007,2025-03-04T10:30:00Z,1234.5,\n8,2025-03-04T10:30:01Z,0.25,\"é😀\nb\"\n";

fn expected() -> Vec<Payment> {
    let payment = |card: &str, at, amount, note: Option<&str>| Payment {
        card_id: card.to_owned(),
        at: Timestamp(at),
        amount,
        note: note.map(str::to_owned),
    };
    vec![
        payment("007", T, 1234.5, None),
        payment("8", T + 1_000, 0.25, Some("é😀\nb")),
    ]
}

#[test]
fn every_dialect_gives_the_rows_of_the_clean_file() {
    let with_bom = format!("\u{feff}{CLEAN}");
    let semicolons = CLEAN.replace(',', ";");
    let texts = [
        CLEAN.to_owned(),
        CLEAN.trim_end().to_owned(),
        with_bom.clone(),
        semicolons.clone(),
        CLEAN.replace(',', "\t"),
        CLEAN.replace(',', "|"),
        CLEAN.replace('\n', "\r\n").replace("😀\r", "😀"),
        CLEAN.replace('\n', "\r").replace("😀\r", "😀\n"),
        semicolons.replace('.', ","),
        semicolons.replace("1234.5", "1.234,50").replace("0.25", "0,250"),
        semicolons.replace("1234.5", "1\u{a0}234,5"),
        CLEAN.replace("1234.5", "\"1,234.50\""),
        CLEAN.replace("\n8", "\n\n,,,\n  \n8") + "\n,,,\n",
        format!("Payments, March\n\n{CLEAN}"),
        format!("Payments;;;\nAccount;12;;\n;;;\n{semicolons}"),
        format!("sep=;\n{semicolons}"),
        CLEAN.replace("card_id,at,amount,note", " Card ID ,AT,Amount,NOTE"),
        CLEAN
            .replace("card_id", ",cardId")
            .replace("007", "0,007")
            .replace("\n8", "\n1,8"),
        CLEAN.replace("5,\n", "5,NULL,\n").replace("b\"\n", "b\",\n"),
    ];
    let binary = [
        utf16(&with_bom, u16::to_le_bytes),
        utf16(&with_bom, u16::to_be_bytes),
        gzip(CLEAN),
        gzip(utf16(&with_bom, u16::to_le_bytes)),
        [gzip(&CLEAN[..30]), gzip(&CLEAN[30..])].concat(),
    ];
    let folder = Folder::new();
    for content in texts.map(String::into_bytes).into_iter().chain(binary) {
        let text = String::from_utf8_lossy(&content).into_owned();
        assert_eq!(values(folder.payments("p.csv", content)), expected(), "{text}");
    }
}

#[test]
fn rows_of_another_width_do_not_hide_the_header() {
    let folder = Folder::new();
    let open = |text: &str| FileInput::<Value>::open(folder.file("p.csv", text)).time(|_| 0);
    assert_fails(
        open("k,v\na,1\nk,v,w\nc,3,x\nd,4,y\n"),
        &["line 2 looks like data", "line 3"],
    );
    assert_eq!(read(open("name,city,country\nann,Paris\nbob,Rome\n")).bad.len(), 2);
    assert_eq!(values(open("notes; all\nfirst\nsecond\nthird\n")).len(), 3);
}

#[test]
fn json_lines_are_converted_like_csv() {
    let text = "\u{feff}{\"Card ID\":\"007\",\"AT\":1741084200,\"amount\":\"1234.5\",\"other\":[1]}\r\n\r\n\
        {\"note\":\"\\u00e9😀\\nb\",\"amount\":0.25,\"at\":\"2025-03-04 11:30:01+01:00\",\"card_id\":8}";
    let folder = Folder::new();
    for content in [text.as_bytes().to_vec(), gzip(text), utf16(text, u16::to_be_bytes)] {
        assert_eq!(values(folder.payments("p.jsonl.gz", content)), expected());
    }
}

#[test]
fn utf16_characters_may_cross_a_buffer() {
    let note = "😀a".repeat(40_000);
    let text = format!("\u{feff}card_id,at,amount,note\n1,0,1,{note}\n");
    let found = values(Folder::new().payments("p.csv", utf16(&text, u16::to_le_bytes)));
    assert!(found[0].note == Some(note));
}

#[test]
fn utf16_without_a_byte_order_mark_is_rejected() {
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let folder = Folder::new();
        assert_fails(
            folder.payments("p.csv", utf16(CLEAN, bytes)),
            &["p.csv", "byte-order mark", "as UTF-8"],
        );
    }
}

#[test]
fn an_unpaired_surrogate_is_a_bad_row_but_a_replacement_character_is_text() {
    let (folder, text) = (
        Folder::new(),
        "\u{feff}card_id,at,amount,note\n1,0,1,a\n2,0,1,\u{fffd}\n",
    );
    let mut bytes = utf16(text, u16::to_be_bytes);
    assert_eq!(
        values(folder.payments("p.csv", &bytes))[1].note.as_deref(),
        Some("\u{fffd}")
    );
    let at = bytes.len() - 4;
    bytes[at] = 0xd8;
    let outcome = read(folder.payments("p.csv", &bytes));
    assert_eq!((outcome.rows.len(), outcome.bad.len()), (1, 1));
    crate::support::assert_contains(&outcome.bad[0], &["p.csv", "line 3", "note", "as UTF-8"]);
}

#[test]
fn an_ambiguous_number_is_resolved_by_another_row_or_by_decimal_mark() {
    let folder = Folder::new();
    let amounts = |input| -> Vec<f64> { values::<FileInput<Payment>>(input).iter().map(|p| p.amount).collect() };
    let file = |rows: &str| folder.payments("p.csv", format!("card_id;at;amount\n{rows}"));
    assert_fails(
        file("1;0;1.234\n"),
        &["line 2, column `amount`", "ambiguous", "decimal_mark"],
    );
    assert_fails(file("1;0;1,234\n"), &["ambiguous"]);
    assert_eq!(amounts(file("1;0;1.234\n1;0;2,5\n")), [1234.0, 2.5]);
    assert_eq!(amounts(file("1;0;1.234\n1;0;2.5\n")), [1.234, 2.5]);
    assert_eq!(amounts(file("1;0;1.234\n").decimal_mark(',')), [1234.0]);
    assert_eq!(amounts(file("1;0;1,234\n").decimal_mark(',')), [1.234]);
    assert_eq!(read(file("1;0;2.5\n").decimal_mark(',')).bad.len(), 1);
    assert_eq!(
        amounts(folder.payments("p.csv", "card_id,at,amount\n1,0,1.234\n")),
        [1.234]
    );
}

#[test]
fn point_is_ambiguous_next_to_a_column_with_decimal_commas() {
    let folder = Folder::new();
    let file = || folder.payments("p.tsv", "card_id\tat\tamount\tfee\n1\t0\t1.000\t2,50\n");
    assert_fails(file(), &["column `amount`", "ambiguous", "decimal_mark"]);
    assert_eq!(values(file().decimal_mark(','))[0].amount, 1000.0);
}

#[test]
fn options_override_the_detection() {
    let folder = Folder::new();
    let path = folder.file("export.dat", "\"title\nPAN:When:Sum\n7:0:2\n");
    let input = Csv::<Payment>::open(&path).delimiter(':').header_line(2);
    assert_eq!(input.columns().unwrap(), ["PAN", "When", "Sum"]);
    let input = input
        .column("card_id", "pan")
        .column("at", "When")
        .column("amount", "Sum")
        .optional_column("note");
    assert_eq!(values(input.time(|payment| payment.at))[0].amount, 2.0);
    assert_fails(FileInput::<Payment>::open(&path), &["export.dat", "extension"]);
    assert_fails(folder.payments("p.jsonl", "{}").delimiter(';'), &["only to CSV"]);
    assert_fails(folder.payments("p.csv", CLEAN).column("amout", "amount"), &["`amout`"]);
    assert_fails(
        FileInput::<Payment>::open(folder.path("p.csv")),
        &["no time", "time_column"],
    );
}

#[test]
fn untyped_rows_guess_numbers_but_keep_codes() {
    let folder = Folder::new();
    for title in ["", "Report\n", "Report;;;;;\nFrom;2025-03-04;;;;\n"] {
        let text = "id;code;ip;sum;ok;none\n12;007;192.168.100.200;1.234,5;true;\n";
        let input = || FileInput::<Value>::open(folder.file("p.csv", format!("{title}{text}"))).time(|_| 0);
        let row = json!({"id": 12, "code": "007", "ip": "192.168.100.200", "sum": 1234.5, "ok": true, "none": null});
        // Only a known name confirms a header below a line of several fields.
        match title.contains("From") {
            true => assert_fails(input(), &["line 2 may be the real header"]),
            false => assert_eq!(values(input()), std::slice::from_ref(&row), "{title}"),
        }
        assert_eq!(values(input().key_column("id")), [row], "{title}");
        assert_eq!(values(input().text_column("ID"))[0]["id"], "12");
    }
}

#[test]
fn key_and_time_need_not_be_fields() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Amount {
        cents: u32,
    }
    let folder = Folder::new();
    let path = folder.file("p.csv", "Card,Time,Cents\n41,1741084200,12.0\n,1741084201,13\n");
    let found = rows(
        FileInput::<Amount, u64>::open(path)
            .key_column("card")
            .time_column("time"),
    );
    let found: Vec<_> = found
        .into_iter()
        .map(|row| (row.key, row.timestamp, row.value.unwrap().cents))
        .collect();
    assert_eq!(found, [(Some(41), T, 12), (None, T + 1_000, 13)]);
}

#[test]
fn spaces_after_delimiters_are_skipped_only_if_the_header_has_them_all() {
    let folder = Folder::new();
    let file = |header: &str| {
        let text = format!("{header}\n0, card-3, \"a, b\"\n");
        FileInput::<Value>::open(folder.file("p.csv", text)).time(|_| 0)
    };
    let row = json!({"n": 0, "card": "card-3", "note": "a, b"});
    for header in [
        "n, card, note",
        "n,   card, \"note\"",
        "n, card, note,",
        "Report\nn, card, note",
    ] {
        assert_eq!(values(file(header)), std::slice::from_ref(&row), "{header}");
    }
    let renamed = file("a, b, c").header_line(1).column_names(["n", "card", "note"]);
    assert_eq!(values(renamed), [row]);
    for header in ["n,card,x,y", "n, card,x, y", "n,\" card\",\" x\",\" y\""] {
        assert_eq!(values(file(header))[0]["card"], " card-3", "{header}");
    }
}
