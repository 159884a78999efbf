//! Reads the rows of a CSV file.
use std::{
    io::BufRead,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use encoding_rs::{UTF_8, WINDOWS_1252};

use super::{
    cell::Cell,
    dialect::{Dialect, SAMPLE_BYTES},
    notation::Notation,
    number::DecimalMark,
    quoting::{Quoting, unescape_postgres},
    records::Records,
    settings::Settings,
    shape::Shape,
    source::Source,
    text::{Text, not_unicode},
};
use crate::{
    NULL_WORDS,
    problem::{EXPORT_AGAIN, Problem},
};

pub(super) struct CsvSource {
    records: Records<Box<dyn BufRead + Send>>,
    bytes_read: Arc<AtomicU64>,
    quoting: Quoting,
    is_windows_1252: bool,
    names: Vec<String>,
    /// The number of header fields, including blank ones at the end. A row may include or omit those unnamed columns.
    max_width: usize,
    /// The most fields in a row, including blank ones. Another one may come from an unquoted delimiter, which shifts the rest.
    padded_width: usize,
    notations: Vec<Notation>,
    /// True if the header may really be a row of data. It becomes false when a non-empty row follows the header.
    header_may_be_data: bool,
    /// The file and its header line, until the first row warns of the lines above. A look at the header alone is silent.
    titled: Option<(PathBuf, u64)>,
}

impl CsvSource {
    pub(super) fn open(path: &Path, settings: &Settings) -> Result<Self, Problem> {
        let encoding = if settings.is_windows_1252 { WINDOWS_1252 } else { UTF_8 };
        let mut text = Text::open_as(path, encoding)?;
        let dialect = Dialect::detect(&text.sample(SAMPLE_BYTES)?, settings)?;
        let mut records = Records::with_separator(text.reader, dialect.separator, settings.quoting);
        let (names, max_width) = match &settings.column_names {
            Some(names) => {
                records.skip_lines(dialect.header_line)?;
                (names.clone(), names.len())
            }
            None => {
                records.skip_lines(dialect.header_line - 1)?;
                let names = read_header(&mut records, settings)?;
                if text.encoding == WINDOWS_1252 {
                    check_is_not_utf8(&records)?;
                }
                (names, records.width())
            }
        };
        Ok(Self {
            header_may_be_data: dialect.header_may_be_data,
            titled: dialect.has_titles.then(|| (path.to_owned(), dialect.header_line)),
            names,
            max_width,
            padded_width: max_width.max(dialect.row_width),
            records,
            quoting: settings.quoting,
            is_windows_1252: text.encoding == WINDOWS_1252,
            bytes_read: text.bytes_read,
            notations: dialect.notations,
        })
    }

    fn has_valid_width(&self) -> bool {
        self.records.used_width() <= self.max_width
            && (self.names.len()..=self.padded_width).contains(&self.records.width())
    }

    fn wrong_width_error(&self) -> Problem {
        let (width, expected) = (self.records.width(), self.names.len());
        let cause = format!("the row has {width} fields, but the header has {expected}");
        if self.records.is_unterminated && width < expected {
            Problem::file(format!("the file is truncated: {cause}"), EXPORT_AGAIN)
        } else if self.records.spans_lines {
            // A stray quote may have merged many rows into this record. This is fatal, so that none is skipped.
            Problem::file(
                cause,
                "look for a quote that is not closed on this line, or set `quoting`",
            )
        } else {
            Problem::row(cause)
        }
    }
}

fn read_header(records: &mut Records<impl BufRead>, settings: &Settings) -> Result<Vec<String>, Problem> {
    records.advance()?;
    // A map has the names as its keys. Other types only match them, without regard to quotes.
    if records.spans_lines || settings.shape == Shape::Map {
        records.quotes.check_record()?;
    }
    let name = |index| match str::from_utf8(records.field(index)) {
        Ok(name) => Ok(name.trim().to_owned()),
        Err(_) => Err(Problem::setting(
            format!(
                "the encoding of the header is not UTF-8, in line {}, column {}",
                records.line,
                index + 1
            ),
            "save the file as UTF-8 or, if it is in Windows-1252, call `windows_1252`",
        )),
    };
    (0..records.used_width()).map(name).collect()
}

/// Windows-1252 has a character for every byte, so it would read UTF-8 without an error: `ë` as `Ã«`.
fn check_is_not_utf8(records: &Records<impl BufRead>) -> Result<(), Problem> {
    let fields = (0..records.width()).map(|index| records.field(index));
    let mut fields = fields.filter(|field| !field.is_ascii()).peekable();
    let was_utf8 = |field| str::from_utf8(&WINDOWS_1252.encode(&String::from_utf8_lossy(field)).0).is_ok();
    match fields.peek().is_some() && fields.all(was_utf8) {
        true => Err(Problem::file(
            format!("the text in line {} is UTF-8, not Windows-1252", records.line),
            "save every file as UTF-8, and remove `windows_1252`",
        )),
        false => Ok(()),
    }
}

impl Source for CsvSource {
    fn advance(&mut self) -> Result<bool, Problem> {
        if let Some((path, header_line)) = self.titled.take() {
            let path = path.display();
            tracing::warn!(%path, header_line, "the lines above the header are skipped; set `header_line` to confirm or correct that");
        }
        while self.records.advance()? {
            // Malformed quoting may have merged rows or shifted columns. Otherwise it affects only its own field.
            if self.records.spans_lines || self.records.width() != self.max_width {
                self.records.quotes.check_record()?;
            }
            if self.is_windows_1252 {
                check_is_not_utf8(&self.records)?;
            }
            self.header_may_be_data &= self.records.used_width() == 0;
            match self.records.used_width() {
                0 => {}
                _ if self.has_valid_width() => return Ok(true),
                _ => return Err(self.wrong_width_error()),
            }
        }
        // A missing header is normally detected when the next row is decoded, because the expected columns are not
        // found. But if the file has only one row, that row was used as the header and would be lost without an error.
        match self.header_may_be_data {
            true => Err(Problem::setting(
                "the only row is not a header with the expected column names",
                "add a header line, or give the columns' names (`column`, `column_names`)",
            )),
            false => Ok(false),
        }
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn header_row(&self) -> Option<&[String]> {
        Some(&self.names)
    }

    fn cell(&self, index: usize) -> Result<Cell<'_>, Problem> {
        self.records.quotes.check_field(index)?;
        let text = str::from_utf8(self.records.field(index)).map_err(|_| not_unicode())?;
        if self.quoting == Quoting::PostgresText
            && text != "\\N"
            && (text.contains('\\') || matches!(text, "" | "NULL" | "null"))
        {
            return Ok(Cell::Text(unescape_postgres(text)?.into()));
        }
        if NULL_WORDS.contains(&text) && self.records.quotes.is_quoted(index) {
            return Ok(Cell::QuotedNull(text));
        }
        Ok(Cell::Untyped(
            text,
            self.notations
                .get(index)
                .copied()
                .unwrap_or(DecimalMark::Unknown.into()),
        ))
    }

    fn position(&self) -> String {
        format!("line {}", self.records.line)
    }

    fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Relaxed)
    }
}
