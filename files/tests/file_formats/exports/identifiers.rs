//! Identifiers do not change when they are read or written.
use super::*;

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

/// Two cards of one issuer. An `i64` key is refused already.
#[test]
fn card_numbers_that_a_spreadsheet_rounded_are_refused() {
    let folder = Folder::new();
    folder.put(
        "p.csv",
        "card,at,amount\n4.11111E+15,2025-03-04,1\n4.11111E+15,2025-03-05,2\n",
    );
    let error = read(folder.open("p.csv"), line).unwrap_err();
    assert!(error.contains("`card`"), "{error}");
}

#[test]
fn a_signed_identifier_survives_csv() {
    let folder = Folder::new();
    write(
        FileOutput::create(folder.path("p.csv")),
        [("-7276120921", Payment::default())],
    );
    assert_eq!(read(folder.open("p.csv"), line).unwrap(), ["-7276120921 0 -"]);
}

/// One row from DuckDB: `card UUID, at DATE, amount INTEGER`.
#[test]
fn a_parquet_uuid_is_a_key() {
    let folder = Folder::new();
    let file = "\
        504152311500152015202c15021500150615060000a78958248fe743c6b3cc0027f8bb1dc41500150815082c15021500150615060000b74e\
        00001500150815082c15021500150615060000010000001502194c3500180d6475636b64625f736368656d61150600150e15201500180463\
        6172646cec0000001502250018026174250c00150225001806616d6f756e742522001602191c193c26001c150e1915001918046361726415\
        0016021642164226083c1810a78958248fe743c6b3cc0027f8bb1dc41810a78958248fe743c6b3cc0027f8bb1dc416002810a78958248fe7\
        43c6b3cc0027f8bb1dc41810a78958248fe743c6b3cc0027f8bb1dc4111100191c15001500150200000026001c1502191500191802617415\
        001602162a162a264a3c1804b74e00001804b74e000016002804b74e00001804b74e0000111100191c15001500150200000026001c150219\
        1500191806616d6f756e7415001602162a162a26743c1804010000001804010000001600280401000000180401000000111100191c150015\
        001502000000169601160226081696010028284475636b44422076657273696f6e2076322e302e3120286275696c64203864373831313465\
        393029193c1c00001c00001c0000008001000050415231";
    folder.put("p.parquet", unhex(file));
    assert_eq!(
        read(folder.open("p.parquet"), line).unwrap(),
        ["a7895824-8fe7-43c6-b3cc-0027f8bb1dc4 1 -"]
    );
}

#[test]
fn codes_stay_text_and_formulas_are_escaped() {
    let folder = Folder::new();
    folder.put(
        "p.csv",
        "card,at,amount,note\n007,2025-03-04,1,NA\n12e45,2025-03-04,2,1.0\n",
    );
    assert_eq!(read(folder.open("p.csv"), line).unwrap(), ["007 1 NA", "12e45 2 1.0"]);
    write(FileOutput::create(folder.path("o.csv")), [("-1+2", Payment::default())]);
    assert!(fs::read_to_string(folder.path("o.csv")).unwrap().contains("'-1+2"));
}

#[test]
fn every_form_of_a_rounded_key_is_rejected_unless_keys_are_floats() {
    let folder = Folder::new();
    for key in ["4,11111E+15", "4E+15", "-4.1e+18", "4.1E15"] {
        folder.put("p.csv", format!("card;at;amount\n{key};0;1\n"));
        assert_fails(
            folder.open::<Payment>("p.csv"),
            &["line 2, column `card`", "lost digits"],
        );
        let floats = FileInput::<Payment, f64>::open(folder.path("p.csv")).optional_column("note");
        read(floats.key_column("card").time_column("at"), |_| ()).unwrap();
    }
}

#[test]
fn skipped_lines_above_the_header_cause_a_warning() {
    let folder = Folder::new();
    for (above, warnings) in [("", 0), ("sep=,\n", 0), ("Payments\n", 1)] {
        folder.put("p.csv", format!("{above}card,at,amount\nann,0,1\n"));
        let log = fs::File::create(folder.path("log")).unwrap();
        let log = tracing_subscriber::fmt().with_writer(log).finish();
        tracing::subscriber::with_default(log, || read(folder.open("p.csv"), line).unwrap());
        let log = fs::read_to_string(folder.path("log")).unwrap();
        assert_eq!(log.matches("above the header").count(), warnings, "{log}");
    }
}

#[test]
fn integer_keys_with_a_fraction_cause_one_warning() {
    let folder = Folder::new();
    folder.put("p.csv", "card,at,amount\n17850.0,0,1\n17851.0,0,1\n");
    let log = tracing_subscriber::fmt()
        .without_time()
        .with_writer(fs::File::create(folder.path("log")).unwrap());
    tracing::subscriber::with_default(log.finish(), || {
        assert_eq!(read(folder.open("p.csv"), line).unwrap()[0], "17850.0 1 -");
        let integers = FileInput::<Payment, i64>::open(folder.path("p.csv"))
            .optional_column("note")
            .key_column("card");
        assert_eq!(read(integers.time_column("at"), |row| row.key).unwrap()[0], Some(17850));
    });
    let log = fs::read_to_string(folder.path("log")).unwrap();
    assert!(log.matches("`i64` key").count() == 1 && !log.contains("1785"), "{log}");
}

#[test]
fn keys_with_spaces_or_another_unicode_form_stay_and_cause_one_warning() {
    for (keys, expected) in [
        (["ann ", "\u{a0}ann"], Some("white space")),
        (["ann-e\u{301}", "ann-\u{212b}"], Some("NFC")),
        (["ann-é", "ann lee"], None),
    ] {
        let folder = Folder::new();
        folder.put("p.csv", format!("card,at,amount\n{},0,1\n{},0,1\n", keys[0], keys[1]));
        let log = tracing_subscriber::fmt().with_writer(fs::File::create(folder.path("log")).unwrap());
        let found = tracing::subscriber::with_default(log.finish(), || read(folder.open("p.csv"), line).unwrap());
        assert_eq!(found, keys.map(|key| format!("{key} 1 -")));
        let log = fs::read_to_string(folder.path("log")).unwrap();
        assert_eq!(log.lines().count(), usize::from(expected.is_some()), "{log}");
        assert!(
            log.contains(expected.unwrap_or_default()) && !log.contains("ann"),
            "{log}"
        );
    }
}
