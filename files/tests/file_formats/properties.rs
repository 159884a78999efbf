//! Property tests with random rows, CSV dialects and time formats. The environment variable `SEED` changes the cases.
use millstream_files::{FileInput, FileOutput, Timestamp};
use proptest::{prelude::*, sample::select, test_runner::RngSeed};

use crate::support::*;

const OUTPUTS: &[&str] = &[
    "o.csv",
    "o.tsv",
    "o.jsonl",
    #[cfg(feature = "parquet")]
    "o.parquet",
];

pub(crate) fn config() -> ProptestConfig {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    ProptestConfig {
        rng_seed: RngSeed::Fixed(seed),
        failure_persistence: None,
        ..ProptestConfig::with_cases(100)
    }
}

fn payments() -> impl Strategy<Value = Vec<Payment>> {
    let text = || "[a-c1 ,;|\t\"\r\n=é😀]{1,6}";
    let time = 315_532_800_000..9_000_000_000_000_i64;
    let fields = (text(), time, -300_000_000..300_000_000, prop::option::of(text()));
    let payment = fields.prop_map(|(card_id, at, cents, note)| Payment {
        card_id,
        at: Timestamp(at),
        amount: f64::from(cents) / 100.0,
        note,
    });
    prop::collection::vec(payment, 0..8)
}

fn time_text(ms: i64, form: usize) -> String {
    let shifted = |minutes: i64| Timestamp(ms + minutes * 60_000).to_string();
    match form {
        0 => shifted(0),
        1 => shifted(330).replace('Z', "+05:30"),
        2 => shifted(-480).replace('T', " ").replace('Z', " -0800"),
        3 => shifted(0).replace('T', " ").replace('-', "/").replace('Z', "999"),
        4 => format!("{}.{:03}", ms / 1_000, ms % 1_000),
        5 => ms.to_string(),
        6 => format!("{ms}999"),
        _ => format!("{ms}000001"),
    }
}

fn amount_text(amount: f64, (decimal, thousands): (&str, &str)) -> String {
    let mut text = format!("{:.2}", amount.abs()).replace('.', decimal);
    for end in (1..text.len() - 3).rev().skip(2).step_by(3).collect::<Vec<_>>() {
        text.insert_str(end, thousands);
    }
    format!("{}{text}", if amount < 0.0 { "-" } else { "" })
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn any_dialect_gives_the_same_rows(
        payments in payments(),
        delimiter in select(&[",", ";", "\t", "|"][..]),
        newline in select(&["\n", "\r\n", "\r", "\n\n"][..]),
        title in select(&["", "Payments\n", "Amount, by card; 2025\n\n", "Report;;;\nAt;1;;\n"][..]),
        marks in select(&[(".", ""), (",", ""), (".", ","), (",", "."), (",", " "), (".", "'")][..]),
        (form, encoding, quotes_all, is_terminated) in (0..8_usize, 0..5, any::<bool>(), any::<bool>()),
    ) {
        let quoted = |text: String| match quotes_all || text.contains(['"', '\r', '\n']) || text.contains(delimiter) {
            true => format!("\"{}\"", text.replace('"', "\"\"")),
            false => text,
        };
        let mut lines = vec![["Card ID", "NOTE", "at", "Amount"].map(str::to_owned)];
        lines.extend(payments.iter().cloned().map(|p| {
            [p.card_id, p.note.unwrap_or_default(), time_text(p.at.0, form), amount_text(p.amount, marks)]
        }));
        let lines: Vec<_> = lines.into_iter().map(|line| line.map(quoted).join(delimiter)).collect();
        let text = format!("{title}{}{}", lines.join(newline), if is_terminated { newline } else { "" });
        let content = match encoding {
            0 => format!("\u{feff}{text}").into_bytes(),
            1 => utf16(&format!("\u{feff}{text}"), u16::to_le_bytes),
            2 => utf16(&format!("\u{feff}{text}"), u16::to_be_bytes),
            3 => gzip(&text),
            _ => text.clone().into_bytes(),
        };
        prop_assert_eq!(values(Folder::new().payments("p.csv", content)), payments, "{}", text);
    }

    #[test]
    fn spaces_after_delimiters_do_not_change_the_rows(
        payments in payments(),
        separator in select(&[", ", "; ", "| ", ",   "][..]),
        newline in select(&["\n", "\r\n", "\r"][..]),
    ) {
        let quoted = |text: String| match text.contains(['"', '\r', '\n', ',', ';', '|']) || text.starts_with(' ') {
            true => format!("\"{}\"", text.replace('"', "\"\"")),
            false => text,
        };
        let mut lines = vec![["at", "card_id", "amount", "note"].join(separator)];
        lines.extend(payments.iter().cloned().map(|p| {
            [p.at.to_string(), p.card_id, p.amount.to_string(), p.note.unwrap_or_default()].map(quoted).join(separator)
        }));
        let text = lines.join(newline);
        prop_assert_eq!(values(Folder::new().payments("p.csv", &text)), payments, "{}", text);
    }

    #[test]
    fn dates_with_one_reading_give_the_time_that_was_formatted(
        seconds in 315_532_800..9_000_000_000_i64,
        date in select(&["%d %B %Y", "%b %-d, %Y", "%a, %d %b %Y", "%d-%b-%Y", "%d/%m/%Y", "%-m/%-d/%Y"][..]),
        time in select(&["%H:%M:%S", "%-H:%M:%S %z", "%-I:%M:%S %p"][..]),
    ) {
        let format = |seconds| jiff::Timestamp::from_second(seconds).unwrap().strftime(&format!("{date} {time}")).to_string();
        // The second row is on the 13th, and so shows the order.
        let text = format!("value;at\n1;{}\n1;{}\n", format(seconds), format(12 * 86_400));
        let folder = Folder::new();
        let found = rows(FileInput::<i64>::open(folder.file("t.csv", &text)).time_column("at"));
        prop_assert_eq!(found[0].timestamp, seconds * 1_000, "{}", text);
    }

    #[test]
    fn any_text_is_a_time_or_an_error(text in "(Mar|thu|[0-9]{1,4}|AM|pm|at |[-/., :+T\\[]|é){1,12}") {
        let folder = Folder::new();
        let file = folder.file("t.csv", format!("value;at\n1;{text}\n"));
        let outcome = read(FileInput::<i64>::open(file).time_column("at"));
        prop_assert_eq!(outcome.rows.len() + outcome.bad.len() + outcome.fatal.iter().len(), 1, "{}", text);
    }

    #[test]
    fn written_rows_are_read_back(payments in payments(), name in select(OUTPUTS)) {
        let folder = Folder::new();
        write(FileOutput::create(folder.path(name)).allow_formulas(), payments.clone()).unwrap();
        prop_assert_eq!(values(FileInput::<Payment>::open(folder.path(name)).time(|p| p.at)), payments);
    }
}
