//! Adds the Hive-style partition directories of a path, such as `day=1/shop=A/0.csv`, to the columns of a file.
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;

use super::{binding::same_name, cell::Cell, number::DecimalMark, source::Source};
use crate::{format::Format, problem::Problem};

/// Returns the names and values. If a name repeats, the file's own column wins, and then the innermost directory.
pub(super) fn partition_columns(path: &Path, own: &[String], format: Format) -> Vec<(String, Option<String>)> {
    // Released behaviour: with `Day` in a file below `day=1/`, the field `day` reads the directory only in Parquet.
    let hides = |own: &str, name: &str| own == name || (format != Format::Parquet && same_name(own, name));
    let decoded = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let directories = path.ancestors().skip(1).filter_map(|path| path.file_name()?.to_str());
    let mut columns: Vec<(String, Option<String>)> = Vec::new();
    for (name, value) in directories.filter_map(|name| name.split_once('=')) {
        let name = decoded(name);
        if !own.iter().any(|other| hides(other, &name)) && !columns.iter().any(|(other, _)| *other == name) {
            columns.push((name, (value != "__HIVE_DEFAULT_PARTITION__").then(|| decoded(value))));
        }
    }
    columns
}

pub(super) fn with_partition_columns(file: Box<dyn Source>, path: &Path, format: Format) -> Box<dyn Source> {
    if partition_columns(path, &[], format).is_empty() {
        return file;
    }
    let mut source = Partitioned {
        file,
        format,
        path: path.to_owned(),
        names: Vec::new(),
        values: Vec::new(),
    };
    // JSON Lines has no names before its first row.
    if !source.file.names().is_empty() {
        source.update_names();
    }
    Box::new(source)
}

struct Partitioned {
    file: Box<dyn Source>,
    format: Format,
    path: PathBuf,
    /// The file's own columns, followed by one for each of `values`.
    names: Vec<String>,
    values: Vec<Option<String>>,
}

impl Partitioned {
    fn update_names(&mut self) {
        let (added, values): (Vec<_>, _) = partition_columns(&self.path, self.file.names(), self.format)
            .into_iter()
            .unzip();
        self.names = self.file.names().iter().cloned().chain(added).collect();
        self.values = values;
    }
}

impl Source for Partitioned {
    fn advance(&mut self) -> Result<bool, Problem> {
        let has_row = self.file.advance()?;
        if self.file.has_new_names() || self.names.is_empty() {
            self.update_names();
        }
        Ok(has_row)
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn header_row(&self) -> Option<&[String]> {
        self.file.header_row()
    }

    fn cell(&self, index: usize) -> Result<Cell<'_>, Problem> {
        let Some(index) = index.checked_sub(self.file.names().len()) else {
            return self.file.cell(index);
        };
        let value = self.values[index].as_deref();
        Ok(value.map_or(Cell::Null, |text| Cell::Untyped(text, DecimalMark::LikelyPoint.into())))
    }

    fn position(&self) -> String {
        self.file.position()
    }

    fn bytes_read(&self) -> u64 {
        self.file.bytes_read()
    }

    fn json_line(&self) -> Option<&str> {
        self.file.json_line()
    }

    fn has_new_names(&self) -> bool {
        self.file.has_new_names()
    }
}
