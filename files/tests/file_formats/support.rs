//! Test helpers that create temporary files, read an `Input` to its end, and write values to an `Output`.
use std::{io::Write, path::PathBuf};

use flate2::{Compression, write::GzEncoder};
use millstream::replay::{Input, InputError, Output, Row};
use millstream_files::{FileInput, Timestamp};
use serde::{Deserialize, Serialize};

/// 2025-03-04T10:30:00Z.
pub(crate) const T: i64 = 1_741_084_200_000;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Payment {
    pub(crate) card_id: String,
    pub(crate) at: Timestamp,
    pub(crate) amount: f64,
    pub(crate) note: Option<String>,
}

pub(crate) struct Folder(tempfile::TempDir);

impl Folder {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn file(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path
    }

    pub(crate) fn payments(&self, name: &str, content: impl AsRef<[u8]>) -> FileInput<Payment> {
        FileInput::<Payment>::open(self.file(name, content))
            .optional_column("note")
            .time(|payment| payment.at)
    }

    #[cfg(feature = "parquet")]
    pub(crate) fn text(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    #[cfg(feature = "parquet")]
    pub(crate) fn names(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.0.path()).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect()
    }
}

pub(crate) fn gzip(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes.as_ref()).unwrap();
    encoder.finish().unwrap()
}

pub(crate) fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

pub(crate) struct Outcome<K, V> {
    pub(crate) rows: Vec<Row<K, V>>,
    pub(crate) bad: Vec<String>,
    pub(crate) fatal: Option<String>,
}

pub(crate) fn read<I: Input>(mut input: I) -> Outcome<I::Key, I::Value> {
    let (mut rows, mut bad) = (Vec::new(), Vec::new());
    let fatal = loop {
        match input.next_row() {
            Ok(Some(row)) => rows.push(row),
            Ok(None) => break None,
            Err(InputError::BadRow(error)) => bad.push(error.to_string()),
            Err(InputError::Fatal(error)) => {
                assert!(
                    matches!(input.next_row(), Err(InputError::Fatal(_))),
                    "a fatal error must repeat on the next read"
                );
                break Some(error.to_string());
            }
        }
    };
    Outcome { rows, bad, fatal }
}

#[track_caller]
pub(crate) fn rows<I: Input>(input: I) -> Vec<Row<I::Key, I::Value>> {
    let outcome = read(input);
    assert_eq!((outcome.bad, outcome.fatal), (Vec::new(), None));
    outcome.rows
}

#[track_caller]
pub(crate) fn values<I: Input>(input: I) -> Vec<I::Value> {
    rows(input).into_iter().map(|row| row.value.unwrap()).collect()
}

#[track_caller]
pub(crate) fn assert_fails(input: impl Input, parts: &[&str]) {
    let outcome = read(input);
    let Some(message) = outcome.fatal else {
        panic!("expected a fatal error with {parts:?}; row errors: {:?}", outcome.bad);
    };
    assert_contains(&message, parts);
}

#[track_caller]
pub(crate) fn assert_contains(message: &str, parts: &[&str]) {
    assert!(
        parts.iter().all(|part| message.contains(part)),
        "{message} lacks one of {parts:?}"
    );
}

/// Writes each value with the key `k`, a millisecond after the previous one.
pub(crate) fn write<V>(
    mut output: impl Output<Key = String, Value = V>,
    values: impl IntoIterator<Item = V>,
) -> millstream::Result<()> {
    for (value, time) in values.into_iter().zip(T..) {
        output.write(Row::new(Some("k".to_owned()), Some(value), time))?;
    }
    output.flush()?;
    output.commit()
}
