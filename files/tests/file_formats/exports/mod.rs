//! Made-up files in the shapes that other tools export, and the helpers that their tests share.
mod directories;
mod identifiers;
mod names;
mod numbers;
mod quotes;

use std::{any::TypeId, fmt::Debug, fs, path::PathBuf};

use millstream::replay::{Input, InputError, Output, Row};
use millstream_files::*;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::support::assert_fails;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Payment {
    amount: f64,
    note: Option<String>,
}

/// The key, the amount and the note of a row. `-` stands for null.
fn line(row: &Row<String, Payment>) -> String {
    let (key, value) = (row.key.as_deref().unwrap_or("-"), row.value.as_ref().unwrap());
    format!("{key} {} {}", value.amount, value.note.as_deref().unwrap_or("-"))
}

struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    fn put(&self, name: &str, bytes: impl AsRef<[u8]>) -> &Self {
        fs::write(self.path(name), bytes).unwrap();
        self
    }

    /// Writes a Parquet file with the columns `card`, `at`, `amount` and `note`.
    fn parquet(&self, name: &str, rows: &[(&str, f64)]) -> &Self {
        let rows = rows.iter().map(|&(card, amount)| {
            (
                card,
                Payment {
                    amount,
                    note: Some("x".into()),
                },
            )
        });
        write(Parquet::create(self.path(name)), rows);
        self
    }

    /// Writes a commit to the log of the Delta table in the directory `t`.
    fn commit(&self, version: u32, removed: &[&str], added: &str) -> &Self {
        use serde_json::json;
        let columns = [
            ("card", "string"),
            ("at", "timestamp"),
            ("amount", "double"),
            ("note", "string"),
        ];
        let fields = columns.map(|(name, kind)| json!({"name": name, "type": kind, "nullable": true, "metadata": {}}));
        let mut log = Vec::new();
        if version == 0 {
            log.push(json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}));
            log.push(
                json!({"metaData": {"id": "1", "format": {"provider": "parquet", "options": {}}, "configuration": {},
                "partitionColumns": [], "schemaString": json!({"type": "struct", "fields": fields}).to_string()}}),
            );
        }
        log.extend(
            removed
                .iter()
                .map(|path| json!({"remove": {"path": path, "dataChange": true}})),
        );
        let size = self.path(&format!("t/{added}")).metadata().unwrap().len();
        log.push(json!({"add": {"path": added, "size": size, "partitionValues": {},
            "modificationTime": 0, "dataChange": true}}));
        self.put(
            &format!("t/_delta_log/{version:020}.json"),
            String::from_iter(log.iter().map(|action| format!("{action}\n"))),
        )
    }

    fn open<V: DeserializeOwned + 'static>(&self, name: &str) -> FileInput<V> {
        let input = FileInput::open(self.path(name)).key_column("card").time_column("at");
        match TypeId::of::<V>() == TypeId::of::<Payment>() {
            true => input.optional_column("note"),
            false => input,
        }
    }
}

fn write<'a, V: Serialize + Send + 'static>(output: FileOutput<V>, rows: impl IntoIterator<Item = (&'a str, V)>) {
    let mut output = output.key_column("card").time_column("at");
    for (key, value) in rows {
        output
            .write(Row::new(Some(key.to_owned()), Some(value), 1_741_084_200_000))
            .unwrap();
    }
    output.flush().unwrap();
    output.commit().unwrap();
}

/// Reads all rows, or returns the first error.
fn read<I: Input, T>(mut input: I, select: impl Fn(&Row<I::Key, I::Value>) -> T) -> Result<Vec<T>, String> {
    let mut rows = Vec::new();
    while let Some(row) = input
        .next_row()
        .map_err(|(InputError::BadRow(e) | InputError::Fatal(e))| e.to_string())?
    {
        rows.push(select(&row));
    }
    Ok(rows)
}

/// Accepts the right rows, or an error that contains one of `words`.
#[track_caller]
fn right_or_refused<T: Debug + PartialEq<U>, U: Debug>(result: Result<Vec<T>, String>, right: &[U], words: &[&str]) {
    match result {
        Ok(rows) => assert_eq!(rows, right),
        Err(error) => assert!(words.iter().any(|word| error.to_lowercase().contains(word)), "{error}"),
    }
}
