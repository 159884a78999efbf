//! Writes batches as CSV. The fields of a nested struct become columns such as `a.b`, and lists become JSON.
use std::{io::Write, path::PathBuf};

use super::{
    column::{Column, Data, row_range},
    table::{Encoder, check_names},
    temporary::{TemporaryFile, TextFile},
};
use crate::{
    Quoting, Timestamp,
    format::extension,
    problem::Problem,
    read::{records::Records, text::Text},
};

const BUFFER_BYTES: usize = 64 << 10;

pub(super) struct CsvEncoder {
    target: PathBuf,
    file: TextFile,
    buffer: Vec<u8>,
    delimiter: u8,
    allows_formulas: bool,
    /// The column names in the header of `file`. The list is empty before the first batch.
    names: Vec<String>,
}

impl CsvEncoder {
    pub(super) fn create(target: PathBuf, allows_formulas: bool) -> Result<Self, Problem> {
        Ok(Self {
            file: TextFile::create(&target)?,
            buffer: Vec::new(),
            delimiter: if extension(&target) == "tsv" { b'\t' } else { b',' },
            target,
            allows_formulas,
            names: Vec::new(),
        })
    }

    /// Writes the header `names`. If rows were already written, starts a new file and copies those rows into it. No
    /// value is lost, because an old column can be absent from `names` only if all its values were null.
    fn change_header(&mut self, names: Vec<String>) -> Result<(), Problem> {
        check_names(names.iter().map(String::as_str))?;
        self.file.write_and_clear(&mut self.buffer)?;
        let old = match self.names.is_empty() {
            true => None,
            false => Some(std::mem::replace(&mut self.file, TextFile::create(&self.target)?).finish()?),
        };
        let old_indexes: Vec<_> = names
            .iter()
            .map(|name| self.names.iter().position(|old| old == name))
            .collect();
        self.write_row(&names, |this, name| this.write_text(name.as_bytes()))?;
        self.names = names;
        let Some(old) = old else {
            return Ok(());
        };
        let mut records = Records::new(Text::open(&old.0)?.reader, self.delimiter, Quoting::Doubled, usize::MAX);
        records.advance()?;
        while records.advance()? {
            self.write_row(&old_indexes, |this, source| {
                this.write_field(b"", source.map_or(&[][..], |index| records.field(index)));
            })?;
        }
        Ok(())
    }

    fn write_row<T>(&mut self, cells: &[T], write: impl Fn(&mut Self, &T)) -> Result<(), Problem> {
        let start = self.buffer.len();
        for (index, cell) in cells.iter().enumerate() {
            self.buffer.extend((index > 0).then_some(self.delimiter));
            write(self, cell);
        }
        // The row is a single empty field. Write it as `""`, because CSV readers skip empty lines.
        if self.buffer.len() == start {
            self.buffer.extend(b"\"\"");
        }
        self.buffer.push(b'\n');
        match self.buffer.len() >= BUFFER_BYTES {
            true => self.file.write_and_clear(&mut self.buffer),
            false => Ok(()),
        }
    }

    fn write_text(&mut self, text: &[u8]) {
        let is_formula = matches!(text.first(), Some(b'\t' | b'\r'))
            || matches!(text.trim_ascii_start().first(), Some(b'=' | b'+' | b'-' | b'@'));
        // A sign and digits cannot run, and are often an identifier or a phone number.
        let is_integer = matches!(text, [b'+' | b'-', _, ..]) && text[1..].iter().all(u8::is_ascii_digit);
        let prefix: &[u8] = if is_formula && !is_integer && !self.allows_formulas {
            b"'"
        } else {
            b""
        };
        self.write_field(prefix, text);
    }

    /// Appends `prefix` and `text` as one field. The field is quoted if it contains a quote, a line break or any common
    /// delimiter. That includes delimiters that this file does not use, because a spreadsheet may assume another one.
    /// Text that spells null is quoted too.
    fn write_field(&mut self, prefix: &[u8], text: &[u8]) {
        let spells_null = crate::NULL_WORDS.iter().any(|word| word.as_bytes() == text);
        let quote = (spells_null || text.iter().any(|byte| b",;\t|\"\r\n".contains(byte))).then_some(b'"');
        self.buffer.extend(quote);
        self.buffer.extend(prefix);
        for &byte in text {
            self.buffer.extend((byte == b'"').then_some(b'"'));
            self.buffer.push(byte);
        }
        self.buffer.extend(quote);
    }

    fn write_cell(&mut self, column: &Column, row: usize) {
        if !column.valid[row] {
            return;
        }
        let out = &mut self.buffer;
        // Writing to a vector cannot fail.
        let _ = match &column.data {
            Data::Unknown | Data::Struct(_) => Ok(()),
            Data::Bool(values) => write!(out, "{}", values[row]),
            Data::Int { values, .. } => write!(out, "{}", values[row]),
            // Without a sign in its exponent, `1e16` would be read back as a code.
            Data::Float(values) if values[row].abs() >= 1e16 => {
                out.write_all(format!("{:?}", values[row]).replace('e', "e+").as_bytes())
            }
            Data::Float(values) => write!(out, "{:?}", values[row]),
            Data::Time(values) => write!(out, "{}", Timestamp(values[row])),
            Data::Text { ends, bytes } => return self.write_text(&bytes[row_range(ends, row)]),
            Data::Bytes { .. } | Data::List { .. } => {
                let mut text = Vec::new();
                let _ = write_json(column, row, &mut text);
                return self.write_field(b"", &text);
            }
        };
    }
}

fn write_json(column: &Column, row: usize, out: &mut Vec<u8>) -> serde_json::Result<()> {
    match &column.data {
        _ if !column.valid[row] => serde_json::to_writer(out, &()),
        Data::Unknown => serde_json::to_writer(out, &()),
        Data::Bool(values) => serde_json::to_writer(out, &values[row]),
        Data::Int { values, .. } => serde_json::to_writer(out, &values[row]),
        Data::Float(values) => serde_json::to_writer(out, &values[row]),
        Data::Time(values) => serde_json::to_writer(out, &Timestamp(values[row]).to_string()),
        Data::Text { ends, bytes } => {
            serde_json::to_writer(out, &String::from_utf8_lossy(&bytes[row_range(ends, row)]))
        }
        Data::Bytes { ends, bytes } => serde_json::to_writer(out, &bytes[row_range(ends, row)]),
        Data::List { ends, items } => {
            out.push(b'[');
            for (index, item) in row_range(ends, row).enumerate() {
                out.extend((index > 0).then_some(b','));
                write_json(items, item, out)?;
            }
            out.push(b']');
            Ok(())
        }
        Data::Struct(fields) => {
            out.push(b'{');
            for (index, (name, field)) in fields.iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                serde_json::to_writer(&mut *out, name)?;
                out.push(b':');
                write_json(field, row, out)?;
            }
            out.push(b'}');
            Ok(())
        }
    }
}

fn add_leaves<'a>(name: String, column: &'a Column, leaves: &mut Vec<(String, &'a Column)>) {
    match column.fields() {
        Some(fields) => fields
            .iter()
            .for_each(|(inner, field)| add_leaves(format!("{name}.{inner}"), field, leaves)),
        None => leaves.push((name, column)),
    }
}

impl Encoder for CsvEncoder {
    fn write(&mut self, columns: &[(&str, &Column)]) -> Result<(), Problem> {
        let mut leaves = Vec::new();
        for (name, column) in columns {
            add_leaves((*name).to_owned(), column, &mut leaves);
        }
        let (names, leaves): (Vec<_>, Vec<_>) = leaves.into_iter().unzip();
        if names != self.names {
            self.change_header(names)?;
        }
        for row in 0..leaves.first().map_or(0, |column| column.len()) {
            self.write_row(&leaves, |this, column| this.write_cell(column, row))?;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<TemporaryFile, Problem> {
        self.file.write_and_clear(&mut self.buffer)?;
        self.file.finish()
    }
}
