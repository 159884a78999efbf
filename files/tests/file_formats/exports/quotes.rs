//! Each kind of quoting is read exactly, and malformed quoting is an error.
use super::*;
use proptest::{prelude::*, sample::select};

#[test]
fn a_quote_that_spark_escaped_does_not_garble_text() {
    let folder = Folder::new();
    folder.put("p.csv", "card,at,note,amount\na,2025-03-04,\"Frame 7\\\" wide\",1\n");
    right_or_refused(
        read(folder.open("p.csv"), line),
        &["a 1 Frame 7\" wide"],
        &["quote", "escape"],
    );
}

/// A lenient parser gives one row, with the first row's card and the last row's amount.
#[test]
fn quotes_that_spark_escaped_do_not_swallow_rows() {
    let folder = Folder::new();
    let rows = [
        r#"a,2025-03-04,"TV 32\"",1"#,
        "b,2025-03-05,cable,2",
        r#"c,2025-03-06,"TV 40\"",3"#,
    ];
    folder.put("p.csv", format!("card,at,note,amount\n{}\n", rows.join("\n")));
    right_or_refused(
        read(folder.open("p.csv"), line),
        &["a 1 TV 32\"", "b 2 cable", "c 3 TV 40\""],
        &["quote", "escape"],
    );
}

/// PostgreSQL's text format does not quote fields.
#[test]
fn tab_separated_text_keeps_its_quotes() {
    let folder = Folder::new();
    folder.put("p.tsv", "card\tat\tamount\tnote\na\t2025-03-04\t1\t\"Best\" Pizza\n");
    right_or_refused(
        read(folder.open("p.tsv"), line),
        &["a 1 \"Best\" Pizza"],
        &["quote", "escape"],
    );
}

#[test]
fn standard_quotes_and_a_final_backslash() {
    let folder = Folder::new();
    let rows = [
        r#"a,2025-03-04,"TV 32""",1"#,
        r#"b,2025-03-05,"x, y\",2"#,
        r#"c,2025-03-06,7" frame,3"#,
    ];
    folder.put("p.csv", format!("card,at,note,amount\n{}\n", rows.join("\n")));
    assert_eq!(
        read(folder.open("p.csv"), line).unwrap(),
        ["a 1 TV 32\"", "b 2 x, y\\", "c 3 7\" frame"]
    );
}

#[test]
fn malformed_quoting_is_found_far_into_a_file_but_not_in_titles_or_padding() {
    let folder = Folder::new();
    let rows = format!("a,0,\"1\" ,\"{}\"\n", "x\"\"".repeat(100)).repeat(1_000);
    folder.put(
        "p.csv",
        format!("\"Best\" report\ncard,at,amount,note\n{rows}a,0,1,\"x\"y\n"),
    );
    assert_fails(folder.open::<Payment>("p.csv"), &["line 1003", "`quoting`"]);
}

#[test]
fn malformed_quoting_in_an_unused_column_is_ignored() {
    let folder = Folder::new();
    // The long field makes the parser take the record in several parts.
    let row = format!("a,0,{},\"Best\" \"Pizza\",1,\"x,y\"", "x".repeat(5_000));
    folder.put("p.csv", format!("card,at,long,\"shop\" name,amount,note\n{row}\n{row}"));
    for quoting in [Quoting::Doubled, Quoting::Backslash] {
        assert_eq!(
            read(folder.open("p.csv").quoting(quoting), line).unwrap(),
            ["a 1 x,y"; 2]
        );
    }
    assert_fails(
        folder.open::<Payment>("p.csv").key_column("shop name"),
        &["line 2", "`quoting`"],
    );
    assert_fails(folder.open::<serde_json::Value>("p.csv"), &["`quoting`"]);
}

#[test]
fn malformed_quoting_in_an_unused_column_is_fatal_if_it_may_affect_others() {
    for rest in ["\"x,1,n\nb,0,\"y,2,n", "\"x\"y,2,1,", "\"x,1,\"n", "\"x\"y,1,\"n\"o"] {
        let folder = Folder::new();
        folder.put("p.csv", format!("card,at,shop,amount,note\na,0,{rest}\n"));
        assert_fails(folder.open::<Payment>("p.csv"), &["line 2", "closing quote"]);
    }
}

const QUOTINGS: &[Quoting] = &[
    Quoting::Doubled,
    Quoting::Backslash,
    Quoting::None,
    Quoting::PostgresText,
];

fn encode(text: &str, quoting: Quoting) -> String {
    let escaped = text.replace('\\', "\\\\");
    match quoting {
        Quoting::Doubled => format!("\"{}\"", text.replace('"', "\"\"")),
        Quoting::Backslash => format!("\"{}\"", escaped.replace('"', "\\\"")),
        Quoting::PostgresText => escaped.replace('\t', "\\t").replace('\n', "\\n"),
        _ => text.to_owned(),
    }
}

fn read_note(field: &str, quoting: Quoting) -> Result<Vec<String>, String> {
    let folder = Folder::new();
    folder.put("p.tsv", format!("card\tat\tnote\tamount\na\t0\t{field}\t1\n"));
    read(folder.open::<Payment>("p.tsv").quoting(quoting), |row| {
        row.value.clone().unwrap().note.unwrap_or_default()
    })
}

proptest! {
    #![proptest_config(crate::properties::config())]

    #[test]
    fn any_text_survives_its_quoting(text in r#"[né ,"\\\t\n]{0,8}"#, quoting in select(QUOTINGS)) {
        let text = if quoting == Quoting::None { text.replace(['\t', '\n'], "") } else { text };
        prop_assert_eq!(read_note(&encode(&text, quoting), quoting), Ok(vec![text]));
    }

    #[test]
    fn only_well_formed_fields_are_accepted(field in r#""[n"\\]{0,6}"?"#) {
        for &quoting in QUOTINGS {
            if let Ok(notes) = read_note(&field, quoting) {
                prop_assert_eq!(&encode(&notes[0], quoting), &field);
            }
        }
    }
}
