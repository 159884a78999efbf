//! Detects the delimiter, the header line and the decimal marks of a CSV file from a sample of its first rows.
//!
//! Each pair of a delimiter and a candidate header row is scored, and the highest score wins. A *title* is a row above
//! the header, such as the name of a report. Titles are skipped.
use std::{cmp::Reverse, rc::Rc};

use super::{
    binding::{is_header, same_name},
    notation::Notation,
    number::{DecimalMark, FieldKind},
    records::{Records, Separator},
    settings::Settings,
};
use crate::{Quoting, VALUE_COLUMN, problem::Problem};

pub(super) const SAMPLE_BYTES: usize = 256 << 10;
const SAMPLE_ROWS: usize = 200;
/// Only this many non-empty rows at the start of the file are candidates for the header.
const HEADER_ROWS: usize = 20;
/// The delimiters that are detected, in order of preference.
const DELIMITERS: [u8; 4] = *b",;\t|";

pub(super) struct Dialect {
    pub(super) separator: Separator,
    /// Counted from 1, or 0 if there is no header.
    pub(super) header_line: u64,
    /// True if the detected header may really be the first data row of a file without a header.
    pub(super) header_may_be_data: bool,
    /// Whether detection has skipped text above the header.
    pub(super) has_titles: bool,
    pub(super) notations: Vec<Notation>,
    /// The median number of fields in a row. Some exports end each row, but not the header, with a delimiter.
    pub(super) row_width: usize,
}

struct SampleRow {
    line: u64,
    /// The number of fields, including trailing blank ones.
    width: usize,
    /// The fields, without trailing blank ones.
    fields: Vec<String>,
    /// Whether spaces were skipped after each delimiter.
    is_spaced: bool,
}

impl Dialect {
    pub(super) fn detect(sample: &[u8], settings: &Settings) -> Result<Self, Problem> {
        let expected = settings.expected_names();
        let delimiters = match settings.delimiter {
            Some(delimiter) => vec![delimiter as u8],
            None if settings.quoting == Quoting::PostgresText => vec![b'\t'],
            None => DELIMITERS.to_vec(),
        };
        if let Some(names) = &settings.column_names {
            return Self::for_names(names, sample, &delimiters, settings);
        }
        let mut best = None;
        let mut first_problem = None;
        for delimiter in delimiters {
            let (first_line, [spaced, plain]) = (settings.header_line.unwrap_or(1), separators(delimiter));
            let spaced_rows = Rc::new(sample_rows(sample, spaced, settings.quoting, first_line).0);
            let (rows, problem) = sample_rows(sample, plain, settings.quoting, first_line);
            let rows = Rc::new(rows);
            first_problem = first_problem.or(problem.filter(|_| rows.is_empty()));
            let candidates = if settings.header_line.is_some() { 1 } else { HEADER_ROWS };
            for (index, row) in rows.iter().enumerate().take(candidates) {
                // A header with a space after each delimiter changes how all rows are split.
                let (separator, rows, index) = match spaced_rows.iter().position(|other| other.line == row.line) {
                    Some(index) if spaced_rows[index].is_spaced => (spaced, &spaced_rows, index),
                    _ => (plain, &rows, index),
                };
                let header = &rows[index];
                let is_in_header = |name: &&&str| header.fields.iter().any(|field| same_name(field, name));
                let matching_names = expected.iter().filter(is_in_header).count();
                // With expected names, skip `is_unsplit_data`: a wrong header later fails with a missing column.
                let is_plausible =
                    || is_plausible_header(header, &rows[..index]) && !(expected.is_empty() && is_unsplit_data(header));
                if matching_names == 0 && settings.header_line.is_none() && !is_plausible() {
                    continue;
                }
                let (below, width) = (&rows[index + 1..], header.fields.len());
                if matching_names == 0 && settings.delimiter.is_none() && has_other_delimiter(header, below, delimiter)
                {
                    continue;
                }
                let fitting = below
                    .iter()
                    .filter(|row| row.width >= width && row.fields.len() <= header.width);
                let fits = fitting.count() * 2 >= below.len() && !is_title(header, below.first());
                // Scores compare element by element: most expected names, then a width that fits at least half of the
                // rows below, then more than one column, then the earliest line, then the most columns.
                let score = (matching_names, fits, width > 1, Reverse(header.line), width);
                if best.as_ref().is_none_or(|(best, _, _, _)| score > *best) {
                    best = Some((score, separator, rows.clone(), index));
                }
            }
        }
        let Some(((matching_names, ..), separator, rows, index)) = best else {
            return Err(first_problem.unwrap_or_else(|| no_header_error(sample)));
        };
        let (header, below) = (&rows[index], &rows[index + 1..]);
        check_titles(&rows[..index], header, below, matching_names > 0)?;
        // An empty file written by this crate has only the column `value`, so that name is always accepted as known.
        let is_known = |name: &str| {
            expected
                .iter()
                .chain([&VALUE_COLUMN])
                .any(|known| same_name(name, known))
        };
        let is_field =
            |name: &&String| is_known(name) || name.split_once('.').is_some_and(|(first, _)| is_known(first));
        // A data row can contain one expected name by chance, so with one match `is_header` requires all fields to be
        // text. Two matches are enough by themselves, even if another column has a numeric name such as `2024`.
        let is_certain = header.fields.iter().filter(is_field).count() > 1 || is_header(&header.fields, is_known);
        Ok(Self {
            separator,
            header_line: header.line,
            header_may_be_data: !expected.is_empty() && !is_certain,
            has_titles: rows[..index].iter().any(|row| !row.fields[0].starts_with("sep=")),
            notations: notations(below, header.width, separator.delimiter, settings),
            row_width: median_width(below),
        })
    }

    /// Chooses the delimiter that gives most rows the width of `column_names`.
    fn for_names(names: &[String], sample: &[u8], delimiters: &[u8], settings: &Settings) -> Result<Self, Problem> {
        let (width, header_line) = (names.len(), settings.header_line.unwrap_or(0));
        let candidates = delimiters.iter().map(|&delimiter| {
            let [spaced, plain] = separators(delimiter);
            let header = (header_line > 0).then(|| sample_rows(sample, spaced, settings.quoting, header_line).0);
            let is_spaced = header.is_some_and(|rows| rows.first().is_some_and(|row| row.is_spaced));
            let separator = if is_spaced { spaced } else { plain };
            let (rows, _) = sample_rows(sample, separator, settings.quoting, header_line.saturating_add(1));
            let fitting = rows
                .iter()
                .filter(|row| row.width >= width && row.fields.len() <= width);
            (fitting.count(), separator, rows)
        });
        match candidates.min_by_key(|(fitting, ..)| Reverse(*fitting)) {
            Some((fitting, separator, rows)) if fitting > 0 || rows.is_empty() => {
                if settings.header_line.is_none() {
                    check_no_header(&rows, names)?;
                }
                Ok(Self {
                    separator,
                    header_line,
                    header_may_be_data: false,
                    has_titles: false,
                    notations: notations(&rows, width, separator.delimiter, settings),
                    row_width: median_width(&rows),
                })
            }
            _ => Err(Problem::setting(
                format!("none of the first rows has the {width} fields of `column_names`"),
                "give a name for each column, or set `delimiter` or `quoting`",
            )),
        }
    }
}

fn median_width(rows: &[SampleRow]) -> usize {
    let mut widths = Vec::from_iter(rows.iter().map(|row| row.width));
    widths.sort_unstable();
    widths.get(rows.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

/// Returns the separator with and without spaces.
fn separators(delimiter: u8) -> [Separator; 2] {
    [true, false].map(|is_spaced| Separator { delimiter, is_spaced })
}

/// Fails if the first full row has only text, and either repeats `names` or has a word above a column of numbers or times.
fn check_no_header(rows: &[SampleRow], names: &[String]) -> Result<(), Problem> {
    let mut rows = rows.iter().skip_while(|row| row.width < names.len());
    let Some(first) = rows.next().filter(|row| numeric_columns(row).is_empty()) else {
        return Ok(());
    };
    let has_value = |field: &str| {
        !["", "null", "n", "na", "nan", "inf"]
            .iter()
            .any(|word| same_name(field, word))
    };
    let is_above_numbers = |column: usize| {
        let fields = rows.clone().filter_map(|row| row.fields.get(column));
        let mut values = fields.filter(|field| has_value(field)).peekable();
        has_value(&first.fields[column])
            && FieldKind::classify(&first.fields[column]) == FieldKind::Text
            && values.peek().is_some()
            && values.all(|field| FieldKind::classify(field) == FieldKind::NumberOrTime)
    };
    let repeats_names = first
        .fields
        .iter()
        .zip(names)
        .all(|(field, name)| same_name(field, name));
    if repeats_names || (0..first.fields.len()).any(is_above_numbers) {
        return Err(Problem::setting(
            format!("line {} looks like a header, but would be read as data", first.line),
            "give its line (`header_line`) to replace it, or 0 if it is data",
        ));
    }
    Ok(())
}

fn no_header_error(sample: &[u8]) -> Problem {
    match sample.trim_ascii().is_empty() {
        true => Problem::file("the file is empty", crate::problem::EXPORT_AGAIN),
        false => Problem::setting(
            format!("none of the first {HEADER_ROWS} rows is a header with column names"),
            "add a header, or give its line (`header_line`) or the names (`column_names`)",
        ),
    }
}

/// Parses the non-empty rows of `sample`, starting at `first_line`. A last row that the end of the sample cuts off is
/// omitted. Also returns the parse error, if one ended the rows early.
fn sample_rows(
    sample: &[u8],
    separator: Separator,
    quoting: Quoting,
    first_line: u64,
) -> (Vec<SampleRow>, Option<Problem>) {
    let mut records = Records::with_separator(sample, separator, quoting);
    let mut rows = Vec::new();
    let mut read = || -> Result<(), Problem> {
        records.skip_lines(first_line.saturating_sub(1))?;
        while rows.len() < SAMPLE_ROWS && records.advance()? {
            let is_truncated = records.is_unterminated && sample.len() == SAMPLE_BYTES && !rows.is_empty();
            let text = |index| String::from_utf8_lossy(records.field(index)).trim().to_owned();
            let fields: Vec<_> = (0..records.used_width()).map(text).collect();
            if !fields.is_empty() && !is_truncated {
                let (line, width, is_spaced) = (records.line, records.width(), records.is_spaced());
                rows.push(SampleRow {
                    line,
                    width,
                    fields,
                    is_spaced,
                });
            }
        }
        Ok(())
    };
    let problem = read().err();
    (rows, problem)
}

/// Returns whether a row can be the header. It must contain no number or time, and be wider than every row above it.
/// Without this check, a later row could be chosen as the header, and the data above it would be skipped as titles.
fn is_plausible_header(header: &SampleRow, above: &[SampleRow]) -> bool {
    let is_narrower = |row: &SampleRow| row.fields.len() < header.fields.len();
    numeric_columns(header).is_empty() && above.iter().all(is_narrower)
}

/// Returns whether a row such as `ann;7` is data that was parsed with the wrong delimiter: it has one field, in which
/// another delimiter separates a number or a time. With such a header, the whole file would be read as one text column.
fn is_unsplit_data(row: &SampleRow) -> bool {
    let [field] = &row.fields[..] else { return false };
    let mut parts = field.split(DELIMITERS.map(char::from));
    parts.any(|part| FieldKind::classify(part) == FieldKind::NumberOrTime)
}

/// Returns whether a header with one field has another delimiter, as a row below does. Then the file has several columns,
/// even if most rows lack some.
fn has_other_delimiter(header: &SampleRow, below: &[SampleRow], delimiter: u8) -> bool {
    let has = |row: &SampleRow, other: u8| matches!(&row.fields[..], [field] if field.contains(char::from(other)));
    (DELIMITERS.into_iter())
        .any(|other| other != delimiter && has(header, other) && below.iter().any(|row| has(row, other)))
}

/// Returns the columns in which a row has a number or a time.
fn numeric_columns(row: &SampleRow) -> Vec<usize> {
    (0..row.fields.len())
        .filter(|column| FieldKind::classify(&row.fields[*column]) == FieldKind::NumberOrTime)
        .collect()
}

/// Fails if a row above the header has numbers and times in the same columns as the data, or follows an earlier header with
/// some of the same names. Such a row is probably data, and would otherwise be skipped as a title.
///
/// Unless an expected name confirms the header, any row of several fields above it may be the real header.
fn check_titles(
    above: &[SampleRow],
    header: &SampleRow,
    below: &[SampleRow],
    is_confirmed: bool,
) -> Result<(), Problem> {
    let data_values: Vec<_> = below.iter().map(numeric_columns).collect();
    let is_data = |row: &&SampleRow| {
        let (values, width) = (numeric_columns(row), header.fields.len());
        let is_like_data = match below {
            [] => row.fields.len() >= width,
            _ => row.width >= width && data_values.contains(&values),
        };
        is_like_data && !values.is_empty()
    };
    let is_known = |name: &String| header.fields.iter().any(|field| same_name(field, name));
    let is_earlier_header = |row: &SampleRow| row.fields.len() > 1 && row.fields.iter().all(is_known);
    let after_earlier_header = above.iter().skip_while(|row| !is_earlier_header(row)).nth(1);
    let may_be_header = above.iter().find(|row| !is_confirmed && row.fields.len() > 1);
    let (row, doubt) = match (after_earlier_header.or(above.iter().find(is_data)), may_be_header) {
        (Some(row), _) => (row, "looks like data"),
        (None, Some(row)) => (row, "may be the real header"),
        (None, None) => return Ok(()),
    };
    Err(Problem::setting(
        format!(
            "line {} {doubt}, but is above the header in line {}",
            row.line, header.line
        ),
        "move the header to the top, or give its line (`header_line`) to skip the lines above it",
    ))
}

/// Returns whether a row looks like a title. Spreadsheets pad a title with empty fields to the width of the table.
fn is_title(row: &SampleRow, next: Option<&SampleRow>) -> bool {
    row.fields.len() < row.width && next.is_some_and(|next| next.fields.len() > row.fields.len())
        || row.fields.len() == 1 && row.width > 2
}

fn notations(rows: &[SampleRow], width: usize, delimiter: u8, settings: &Settings) -> Vec<Notation> {
    let mut columns = Vec::from_iter((0..width).map(|column| notation_of_column(rows, column, delimiter, settings)));
    // If any column has decimal commas, `1.000` in another column may mean 1000. So do not assume a decimal point.
    // An amount with a currency sign is formatted for display, so it says nothing about the plain numbers.
    if columns
        .iter()
        .any(|column| column.mark == DecimalMark::Seen(',') && column.currency.is_none())
    {
        let guessed = columns
            .iter_mut()
            .filter(|column| column.mark == DecimalMark::LikelyPoint);
        guessed.for_each(|column| column.mark = DecimalMark::Unknown);
    }
    columns
}

fn notation_of_column(rows: &[SampleRow], column: usize, delimiter: u8, settings: &Settings) -> Notation {
    let values = rows.iter().filter_map(|row| row.fields.get(column));
    // Spreadsheets use `;` as the delimiter in locales with a decimal comma, so do not assume a decimal point then.
    let default = if delimiter == b';' {
        DecimalMark::Unknown
    } else {
        DecimalMark::LikelyPoint
    };
    Notation::detect(values.map(String::as_str), settings.decimal_mark, default)
}
