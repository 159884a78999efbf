//! A JSON file that is one array of rows, and the numbers of Python that are not JSON.
use millstream_files::FileInput;
use proptest::{prelude::*, test_runner::RngSeed};
use serde_json::{Value, json};

use crate::support::*;

fn open(folder: &Folder, content: impl AsRef<[u8]>) -> FileInput<Value> {
    FileInput::open(folder.file("a.json", content)).time(|_| T)
}

#[test]
fn an_array_of_rows_is_read_whatever_its_size() {
    let folder = Folder::new();
    let rows = vec![json!({"text": "x".repeat(1 << 20)}); 9];
    assert!(values(open(&folder, json!(rows).to_string())) == rows);
    assert_eq!(values(open(&folder, " [ ]\n")), Vec::<Value>::new());
    assert_eq!(
        values(open(&folder, "[]\n[1]\n")),
        [json!({"value": []}), json!({"value": [1]})]
    );
}

#[test]
fn an_error_in_an_array_names_the_line_and_the_element() {
    let folder = Folder::new();
    let text = "\n[\n{\"at\": 0,\n\"n\": 1},\n{\"at\": \"secret\"}, {\"at\": 0}]";
    let outcome = read(
        open(&folder, text)
            .time_column("at")
            .time_unit(millstream_files::TimeUnit::Seconds),
    );
    assert_eq!((outcome.rows.len(), outcome.fatal), (2, None));
    assert_contains(&outcome.bad[0], &["line 5, element 2, column `at`"]);
    for (text, cause) in [
        ("[{}, 7]", "expected an object"),
        ("[{},]", "expected an object"),
        ("[{} {}]", "expected `,` or `]`"),
        ("[{}]\n[{}]", "text follows the array"),
        ("[{\"a\" 1}]", "invalid JSON"),
        ("[{}, {\"a\": NaN}]", "NaN"),
        ("[{\"a\": -Infinity}]", "Infinity"),
    ] {
        assert_fails(open(&folder, text), &[cause]);
    }
}

#[test]
fn nan_is_named_as_the_cause_of_invalid_json() {
    let text = "{\"é\": NaN}\n{\"a\": [-Infinity]}\n{\"a\": \"NaN\", \"b\": None}\n";
    let bad = read(open(&Folder::new(), text)).bad;
    let names_nan = Vec::from_iter(bad.iter().map(|error| error.contains("NaN")));
    assert_eq!(names_nan, [true, true, false], "{bad:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), failure_persistence: None, ..ProptestConfig::with_cases(200) })]

    /// The reader accepts an array, also a corrupt one, exactly if `serde_json` does.
    #[test]
    fn an_array_is_read_as_serde_json_reads_it(
        texts in prop::collection::vec("[\\]\\[{},\"\\\\\n é]{0,6}", 1..4),
        is_pretty: bool,
        corruption in prop::option::of((any::<prop::sample::Index>(), "[\\]\\[{},\" ]?", any::<bool>())),
    ) {
        let rows = Value::from_iter(texts.iter().map(|text| json!({"a": text, "b": [{"c": text}]})));
        let mut bytes = if is_pretty { format!("{rows:#}") } else { rows.to_string() }.into_bytes();
        if let Some((place, replacement, is_cut)) = corruption {
            let at = 6 + place.index(bytes.len() - 6);
            let end = if is_cut { bytes.len() } else { at + 1 };
            bytes.splice(at..end, replacement.bytes());
        }
        let outcome = read(open(&Folder::new(), &bytes));
        let is_clean = outcome.fatal.is_none() && outcome.bad.is_empty();
        let found = is_clean.then(|| Vec::from_iter(outcome.rows.into_iter().filter_map(|row| row.value)));
        let expected = serde_json::from_slice::<Vec<Value>>(&bytes).ok();
        prop_assert_eq!(found, expected.filter(|rows| rows.iter().all(Value::is_object)));
    }
}
