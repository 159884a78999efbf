//! Splits a JSON file that is one array of objects into its elements, without holding the whole array in memory.
use std::io::{BufRead, Read};

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{
    json::NOT_FINITE,
    text::{Text, read_prefix, too_long},
};
use crate::{
    MAX_ROW_BYTES,
    problem::{EXPORT_AGAIN, Problem},
};

const SAMPLE_BYTES: usize = 4096;
const CORRECT: &str = "correct the file";

#[derive(Default)]
pub(super) struct Array {
    /// The number of the current element, counted from 1.
    element: u64,
    /// The line breaks before the current element, and those that have been read.
    breaks_before: u64,
    breaks: u64,
    is_closed: bool,
}

impl Array {
    /// Returns `None` unless the text starts with an array of objects, or is an empty array.
    pub(super) fn detect(text: &mut Text) -> Result<Option<Self>, Problem> {
        let sample = text.sample(SAMPLE_BYTES)?;
        let items = sample.trim_ascii().strip_prefix(b"[").map(<[u8]>::trim_ascii);
        Ok(items
            .filter(|items| items.starts_with(b"{") || items == b"]")
            .map(|_| Self::default()))
    }

    pub(super) fn position(&self) -> String {
        format!("line {}, element {}", self.breaks_before + 1, self.element)
    }

    /// Returns the next object. A syntax error ends the file, because the start of the next object is then unknown.
    pub(super) fn next(&mut self, reader: &mut dyn BufRead) -> Result<Option<String>, Problem> {
        if !self.is_closed {
            let separator = self.peek(reader)?.ok_or_else(truncated)?;
            reader.consume(1);
            match (separator, self.element) {
                (b'[', 0) if self.peek(reader)? == Some(b']') => reader.consume(1),
                (b'[', 0) | (b',', _) => return self.object(reader).map(Some),
                (b']', _) => {}
                _ => return Err(Problem::file("expected `,` or `]` after the element", CORRECT)),
            }
            self.is_closed = true;
        }
        match self.peek(reader)? {
            Some(_) => Err(Problem::file(
                "text follows the array",
                "write one array, or one object per line",
            )),
            None => Ok(None),
        }
    }

    fn object(&mut self, reader: &mut dyn BufRead) -> Result<String, Problem> {
        let first = self.peek(reader)?.ok_or_else(truncated)?;
        (self.element, self.breaks_before) = (self.element + 1, self.breaks);
        if first != b'{' {
            return Err(Problem::file("expected an object", CORRECT));
        }
        // The parser stops at the closing brace, without looking further.
        let mut limited = reader.take(MAX_ROW_BYTES as u64);
        match Box::<RawValue>::deserialize(&mut serde_json::Deserializer::from_reader(&mut limited)) {
            Ok(object) => {
                self.breaks += object.get().matches('\n').count() as u64;
                Ok(Box::<str>::from(object).into())
            }
            Err(error) if error.is_io() => Err(Problem::read_error(error.into())),
            Err(_) if limited.limit() == 0 => Err(too_long("export smaller rows")),
            Err(error) if error.is_eof() => Err(truncated()),
            // The parser has consumed the first letter of the word that it rejects.
            Err(_) => match &read_prefix(&mut limited, 7)?[..] {
                [b'a', b'N', ..] | b"nfinity" => Err(Problem::file(NOT_FINITE, CORRECT)),
                _ => Err(Problem::file("invalid JSON", CORRECT)),
            },
        }
    }

    /// Skips white space, and returns the next byte without consuming it.
    fn peek(&mut self, reader: &mut dyn BufRead) -> Result<Option<u8>, Problem> {
        loop {
            match reader.fill_buf().map_err(Problem::read_error)?.first().copied() {
                Some(byte) if byte.is_ascii_whitespace() => self.breaks += u64::from(byte == b'\n'),
                next => return Ok(next),
            }
            reader.consume(1);
        }
    }
}

fn truncated() -> Problem {
    Problem::file("the file is truncated", EXPORT_AGAIN)
}
