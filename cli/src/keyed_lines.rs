//! Reads the `key:value` lines that `kcat -K` writes and reads.
use std::{
    io::{BufRead, Read},
    path::Path,
};

use millstream_files::flags::open_text;
use serde_json::Value;

use crate::{
    escape::escape,
    failure::{Exit, Failure, Result},
};

/// As for the rows of other files. It keeps a file without line breaks from filling the memory.
const MAX_LINE_BYTES: u64 = 8 << 20;

/// Returns whether the first line is a key, a colon and a JSON object. No CSV header or JSON value has that form.
pub(crate) fn starts_with_keyed_json(path: &Path) -> bool {
    let is_keyed = |line: String| {
        line.split_once(':').is_some_and(|(key, value)| {
            !key.contains(['{', '[', '"', ',', ';', '\t', '|'])
                && serde_json::from_str::<Value>(value).is_ok_and(|value| value.is_object())
        })
    };
    // Reading from a pipe would consume its rows.
    path.is_file() && lines(path).is_ok_and(|mut lines| lines.next().is_some_and(|line| line.is_ok_and(is_keyed)))
}

/// Splits each line at its first `delimiter`. A line without it, or without text before it, has a null key.
pub(crate) fn for_each_record(
    path: &Path,
    delimiter: &str,
    mut on_record: impl FnMut(Option<String>, String) -> Result,
) -> Result {
    lines(path)?.try_for_each(|line| {
        let line = line?;
        let (key, value) = line.split_once(delimiter).unwrap_or(("", &line));
        on_record((!key.is_empty()).then(|| key.to_owned()), value.to_owned())
    })
}

/// Returns the lines that are not empty, without their LF or CRLF.
fn lines(path: &Path) -> Result<impl Iterator<Item = Result<String>>> {
    let mut text = open_text(path).map_err(|error| Failure::new(Exit::Usage, escape(&error.to_string())))?;
    let lines = (1_u64..).map_while(move |number| {
        let mut line = String::new();
        let cause = match (&mut text).take(MAX_LINE_BYTES).read_line(&mut line) {
            Ok(0) => return None,
            Ok(length) if length as u64 == MAX_LINE_BYTES => "the line is longer than 8 MiB".to_owned(),
            Ok(_) => return Some(Ok(line.trim_end_matches(['\r', '\n']).to_owned())),
            Err(error) => format!("cannot read: {error}"),
        };
        let message = format!("{}, line {number}: {cause}", path.display());
        Some(Err(Failure::new(Exit::Usage, escape(&message))))
    });
    Ok(lines.filter(|line| !line.as_ref().is_ok_and(String::is_empty)))
}
