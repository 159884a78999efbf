//! Splits CSV text into records (rows of raw fields). Also tracks line numbers and enforces the size limits.
use std::io::BufRead;

use csv_core::ReadRecordResult;

use super::{
    quoting::{QuoteCheck, Quoting},
    text::{too_long, too_wide},
};
use crate::{MAX_COLUMNS, MAX_ROW_BYTES, problem::Problem};

/// What separates two fields.
#[derive(Clone, Copy)]
pub(super) struct Separator {
    pub(super) delimiter: u8,
    /// Whether the spaces after a delimiter are part of the separator, as in `a, b`.
    pub(super) is_spaced: bool,
}

pub(crate) struct Records<R> {
    input: R,
    parser: csv_core::Reader,
    /// The caller asks for the result, because a title or an unused column may have any quotes.
    pub(super) quotes: QuoteCheck,
    /// The delimiter, if the spaces after it are skipped.
    spaced_delimiter: Option<u8>,
    /// The index of the current record's first field that follows its delimiter without a space.
    first_unspaced: Option<usize>,
    max_bytes: usize,
    /// The current record's unquoted fields, concatenated. Field `i` ends at `ends[i]`, and there are `width` fields.
    bytes: Vec<u8>,
    ends: Vec<usize>,
    width: usize,
    lines: LineCounter,
    /// The number of the line on which the current record starts, counted from 1.
    pub(super) line: u64,
    pub(super) spans_lines: bool,
    /// Whether the input ends in the current record, without a line break.
    pub(super) is_unterminated: bool,
}

/// Counts line breaks: LF, CRLF and CR.
#[derive(Default)]
struct LineCounter {
    count: u64,
    is_after_cr: bool,
}

impl LineCounter {
    fn add(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.count += u64::from(byte == b'\r' || (byte == b'\n' && !self.is_after_cr));
            self.is_after_cr = byte == b'\r';
        }
    }
}

impl<R: BufRead> Records<R> {
    pub(crate) fn new(input: R, delimiter: u8, quoting: Quoting, max_bytes: usize) -> Self {
        Self {
            input,
            parser: quoting.parser(delimiter),
            quotes: QuoteCheck::new(quoting, delimiter),
            spaced_delimiter: None,
            first_unspaced: None,
            max_bytes,
            bytes: vec![0; 1024],
            ends: vec![0; 32],
            width: 0,
            lines: LineCounter::default(),
            line: 0,
            spans_lines: false,
            is_unterminated: false,
        }
    }

    /// Like `new`, for the rows of an input.
    pub(super) fn with_separator(input: R, separator: Separator, quoting: Quoting) -> Self {
        Self {
            spaced_delimiter: separator.is_spaced.then_some(separator.delimiter),
            ..Self::new(input, separator.delimiter, quoting, MAX_ROW_BYTES)
        }
    }

    /// Skips lines without parsing them as CSV, because text above the header may have an unbalanced quote.
    pub(super) fn skip_lines(&mut self, count: u64) -> Result<(), Problem> {
        while self.lines.count < count {
            let buffer = self.input.fill_buf().map_err(Problem::read_error)?;
            let end = buffer.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
            let length = end.map_or(buffer.len(), |end| end + 1);
            if length == 0 {
                break;
            }
            self.lines.add(&buffer[..length]);
            self.input.consume(length);
        }
        Ok(())
    }

    /// Skips line breaks, and returns whether a record follows.
    fn skip_line_breaks(&mut self) -> Result<bool, Problem> {
        loop {
            let buffer = self.input.fill_buf().map_err(Problem::read_error)?;
            let breaks = buffer.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
            if breaks == 0 {
                return Ok(!buffer.is_empty());
            }
            self.lines.add(&buffer[..breaks]);
            self.input.consume(breaks);
        }
    }

    /// Skips the spaces after a delimiter. The parser must not see them, or a quote after them would be text.
    fn skip_spaces(&mut self) -> Result<(), Problem> {
        let mut skipped = false;
        loop {
            let buffer = self.input.fill_buf().map_err(Problem::read_error)?;
            match buffer.iter().take_while(|byte| **byte == b' ').count() {
                0 => break,
                spaces => self.input.consume(spaces),
            }
            skipped = true;
        }
        self.first_unspaced = self.first_unspaced.or((!skipped).then_some(self.width));
        Ok(())
    }

    /// Returns whether spaces were skipped after each delimiter of the current record, apart from those at its end.
    pub(super) fn is_spaced(&self) -> bool {
        let width = self.used_width();
        self.spaced_delimiter.is_some() && width > 1 && self.first_unspaced.is_none_or(|index| index >= width)
    }

    /// Moves to the next record. Returns `false` at the end.
    pub(crate) fn advance(&mut self) -> Result<bool, Problem> {
        (self.width, self.first_unspaced) = (0, None);
        if !self.skip_line_breaks()? {
            return Ok(false);
        }
        self.line = self.lines.count + 1;
        self.quotes.start_record();
        let mut length = 0;
        loop {
            let buffer = self.input.fill_buf().map_err(Problem::read_error)?;
            self.is_unterminated = buffer.is_empty();
            // At the end of input, pass the parser a line break. That ends the last record, unless a quote is open.
            let buffer = if self.is_unterminated { &b"\n"[..] } else { buffer };
            // The parser reads on after a delimiter, so give it one field at a time if spaces may follow.
            let stop = |delimiter| buffer.iter().position(|byte| [delimiter, b'\r', b'\n'].contains(byte));
            let buffer = self.spaced_delimiter.and_then(stop).map_or(buffer, |at| &buffer[..=at]);
            let (bytes, ends) = (&mut self.bytes[length..], &mut self.ends[self.width..]);
            let (result, read, written, fields) = self.parser.read_record(buffer, bytes, ends);
            self.lines.add(&buffer[..read]);
            self.quotes.add(&buffer[..read], self.width);
            self.input.consume(if self.is_unterminated { 0 } else { read });
            (length, self.width) = (length + written, self.width + fields);
            if length > self.max_bytes {
                return Err(too_long(
                    "look for a quote that is not closed on this line, or set `quoting`",
                ));
            }
            if self.width > MAX_COLUMNS {
                return Err(too_wide());
            }
            if self.spaced_delimiter.is_some() && fields > 0 && result != ReadRecordResult::Record {
                self.skip_spaces()?;
            }
            match result {
                ReadRecordResult::Record => {
                    self.spans_lines = self.lines.count > self.line;
                    return Ok(true);
                }
                ReadRecordResult::OutputFull => self.bytes.resize(self.bytes.len() * 2, 0),
                ReadRecordResult::OutputEndsFull => self.ends.resize(self.ends.len() * 2, 0),
                ReadRecordResult::InputEmpty if !self.is_unterminated => {}
                ReadRecordResult::InputEmpty | ReadRecordResult::End => {
                    return Err(Problem::file(
                        "the file ends inside quotes",
                        "close the quote on this line, set `quoting` or, if the file is truncated, export it again",
                    ));
                }
            }
        }
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    /// Returns a field of the current record. Returns an empty slice if the record has no field at `index`.
    pub(crate) fn field(&self, index: usize) -> &[u8] {
        match index {
            _ if index >= self.width => &[],
            0 => &self.bytes[..self.ends[0]],
            _ => &self.bytes[self.ends[index - 1]..self.ends[index]],
        }
    }

    /// Returns the number of fields in the current record, not counting blank fields at its end.
    pub(super) fn used_width(&self) -> usize {
        let last = (0..self.width).rfind(|&index| !self.field(index).trim_ascii().is_empty());
        last.map_or(0, |index| index + 1)
    }
}
