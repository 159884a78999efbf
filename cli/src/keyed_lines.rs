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
    let is_keyed = |line: String| split_before_object(&line).is_some();
    // Reading from a pipe would consume its rows.
    path.is_file() && lines(path).is_ok_and(|mut lines| lines.next().is_some_and(|line| line.is_ok_and(is_keyed)))
}

/// Splits a line such as `user:1:{"a":1}`, whose key may have colons.
fn split_before_object(line: &str) -> Option<(&str, &str)> {
    let key = line[..line.find('{')?].trim_end().strip_suffix(':')?;
    let value = &line[key.len() + 1..];
    let is_key = !key.contains(['[', '"', ',', ';', '\t', '|']);
    (is_key && serde_json::from_str::<Value>(value).is_ok()).then_some((key, value))
}

/// Splits a line at its first `delimiter` outside a leading JSON object or array, which may be its key or its whole value.
fn split<'a>(line: &'a str, delimiter: &str) -> (&'a str, &'a str) {
    let mut values = serde_json::Deserializer::from_str(line).into_iter::<Value>();
    let starts_with_json = line.trim_start().starts_with(['{', '[']) && matches!(values.next(), Some(Ok(_)));
    let start = if starts_with_json { values.byte_offset() } else { 0 };
    match line[start..].find(delimiter) {
        Some(at) => (&line[..start + at], &line[start + at + delimiter.len()..]),
        None => ("", line),
    }
}

/// Passes on the key and the value of each line. An empty key is null. Without a `delimiter`, the file must
/// [start with keyed JSON](starts_with_keyed_json).
pub(crate) fn for_each_record(
    path: &Path,
    delimiter: Option<&str>,
    mut on_record: impl FnMut(Option<String>, String) -> Result,
) -> Result {
    lines(path)?.try_for_each(|line| {
        let line = line?;
        let (key, value) = match delimiter {
            Some(delimiter) => split(&line, delimiter),
            None => split_before_object(&line).unwrap_or_else(|| split(&line, ":")),
        };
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
