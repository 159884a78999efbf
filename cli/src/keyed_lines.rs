//! Reads the `key:value` lines that `kcat -K` writes and reads.
use std::{
    io::{BufRead, Read},
    path::Path,
};

use millstream_files::flags::{extension, open_text};
use serde_json::Value;

use crate::{
    escape::escape,
    failure::{Exit, Failure, Result},
};

/// As for the rows of other files. It keeps a file without line breaks from filling the memory.
const MAX_LINE_BYTES: u64 = 8 << 20;
const MAX_KEY_COLONS: usize = 64;

/// Returns whether the first line is a key, a colon and a JSON object. No JSON value has that form, and only a comment
/// of a CSV file.
pub(crate) fn starts_with_keyed_json(path: &Path) -> bool {
    let is_keyed =
        |line: String| split_before_json(&line).is_some_and(|(_, value)| value.trim_start().starts_with('{'));
    !["csv", "tsv"].contains(&&*extension(path)) && first_line(path).is_some_and(is_keyed)
}

/// Returns whether the first line ends with a JSON object, after text that may be a key and its delimiter.
pub(crate) fn has_text_before_json(path: &Path) -> bool {
    let line = first_line(path).unwrap_or_default();
    let start = leading_json(&line).unwrap_or(0);
    let (key, value) = line.split_at(line[start..].find('{').map_or(0, |at| start + at));
    !key.trim().is_empty()
        && !key.starts_with('#')
        && serde_json::from_str::<Value>(value).is_ok_and(|value| value.is_object())
}

fn first_line(path: &Path) -> Option<String> {
    Some(lines(path).ok()?.next()?.ok()?.1)
}

/// Returns the length of the JSON object, array or string at the start of a line, which is its key or its whole value.
fn leading_json(line: &str) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_str(line).into_iter::<Value>();
    (line.trim_start().starts_with(['{', '[', '"']) && matches!(values.next(), Some(Ok(_))))
        .then(|| values.byte_offset())
}

/// Splits a line at the first colon that precedes a JSON value or the end, so that the key may have colons.
fn split_before_json(line: &str) -> Option<(&str, &str)> {
    let start = leading_json(line).unwrap_or(0);
    // A colon after a quote is inside the value, and a key has only a few.
    let before_value = line[start..].split('"').next()?;
    let mut splits = before_value
        .match_indices(':')
        .take(MAX_KEY_COLONS)
        .map(|(at, _)| (&line[..start + at], &line[start + at + 1..]));
    splits.find(|(_, value)| value.is_empty() || serde_json::from_str::<Value>(value).is_ok())
}

/// Splits a line at its first `delimiter` outside leading JSON. Returns `None` if that JSON is invalid.
fn split<'a>(line: &'a str, delimiter: &str) -> Option<(&'a str, &'a str)> {
    let start = leading_json(line).unwrap_or(0);
    match line[start..].find(delimiter) {
        Some(_) if start == 0 && line.starts_with("{\"") => None,
        Some(at) => Some((&line[..start + at], &line[start + at + delimiter.len()..])),
        None => Some(("", line)),
    }
}

/// Passes on the key, value and number of each line. An empty key is null. Without a `delimiter`, the file must
/// [start with keyed JSON](starts_with_keyed_json).
pub(crate) fn for_each_record(
    path: &Path,
    delimiter: Option<&str>,
    mut on_record: impl FnMut(Option<String>, String, u64) -> Result,
) -> Result {
    lines(path)?.try_for_each(|line| {
        let (number, line) = line?;
        let parts = match delimiter {
            Some(delimiter) => split(&line, delimiter),
            None => split_before_json(&line)
                .or_else(|| split(&line, ":").filter(|(key, value)| key.is_empty() || !value.contains("{\""))),
        };
        let cause = "the line has invalid JSON, so the end of its key is unknown; correct it";
        let (key, value) = parts.ok_or_else(|| bad_line(path, number, cause))?;
        on_record((!key.is_empty()).then(|| key.to_owned()), value.to_owned(), number)
    })
}

/// Reads the argument of `-K`, in which kcat accepts `\t` and `\xNN`.
pub(crate) fn parse_delimiter(text: &str) -> std::result::Result<String, &'static str> {
    let code = text
        .strip_prefix("\\x")
        .and_then(|hex| u8::from_str_radix(hex, 16).ok());
    match code.filter(u8::is_ascii) {
        Some(code) => Ok(char::from(code).to_string()),
        None if text.is_empty() => Err("the delimiter is empty"),
        None => Ok(text.replace("\\t", "\t")),
    }
}

pub(crate) fn position(path: &Path, number: u64) -> String {
    format!("{}, line {number}", path.display())
}

fn bad_line(path: &Path, number: u64, cause: &str) -> Failure {
    Failure::new(Exit::Usage, escape(&format!("{}: {cause}", position(path, number))))
}

/// Returns the lines that are not empty, with their numbers. Removes line ends, and the byte order marks that `cat` leaves.
fn lines(path: &Path) -> Result<impl Iterator<Item = Result<(u64, String)>>> {
    let mut text = open_text(path).map_err(|error| Failure::new(Exit::Usage, escape(&error.to_string())))?;
    let lines = (1_u64..).map_while(move |number| {
        let mut line = String::new();
        let cause = match (&mut text).take(MAX_LINE_BYTES).read_line(&mut line) {
            Ok(0) => return None,
            Ok(length) if length as u64 == MAX_LINE_BYTES => "the line is longer than 8 MiB".to_owned(),
            Ok(_) if number == 1 && !line.ends_with('\n') && line.trim_end().contains('\r') => {
                "the lines end with carriage returns only; save the file with line feeds".to_owned()
            }
            Ok(_) => {
                return Some(Ok((
                    number,
                    line.trim_start_matches('\u{feff}')
                        .trim_end_matches(['\r', '\n'])
                        .to_owned(),
                )));
            }
            Err(error) => format!("cannot read: {error}"),
        };
        Some(Err(bad_line(path, number, &cause)))
    });
    Ok(lines.filter(|line| !line.as_ref().is_ok_and(|(_, line)| line.is_empty())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tries every line of up to five of these parts.
    #[test]
    fn a_split_loses_no_text() {
        let parts = ["", ":", "{", "}", "[", "]", "\"", "\\", "é", " ", "1", "{\"a\":1}"];
        for number in 0..parts.len().pow(5) {
            let line = String::from_iter((0..5).map(|place| parts[number / parts.len().pow(place) % parts.len()]));
            for (key, value) in split_before_json(&line).into_iter().chain(split(&line, ":")) {
                assert!(
                    format!("{key}:{value}") == line || (key.is_empty() && value == line),
                    "{line}"
                );
            }
        }
    }
}
