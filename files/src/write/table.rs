//! Collects rows into batches of columns, for CSV and Parquet.
use std::collections::BTreeSet;

use millstream::replay::Row;
use serde::Serialize;

use super::{
    Layout,
    column::{Column, duplicate_column},
    temporary::TemporaryFile,
};
use crate::{Timestamp, VALUE_COLUMN, problem::Problem};

const BATCH_ROWS: usize = 4096;
const BATCH_BYTES: usize = 16 << 20;

/// Writes batches to a temporary file. If a batch changes the file's columns, the earlier batches are rewritten.
pub(super) trait Encoder: Send {
    fn write(&mut self, columns: &[(&str, &Column)]) -> Result<(), Problem>;
    /// Completes the file. `write` must have been called at least once.
    fn finish(self: Box<Self>) -> Result<TemporaryFile, Problem>;
}

pub(super) struct Table {
    encoder: Box<dyn Encoder>,
    key: Column,
    time: Column,
    tombstone: Column,
    value: Column,
    has_columns: bool,
}

impl Table {
    pub(super) fn new(encoder: impl Encoder + 'static) -> Self {
        Self {
            encoder: Box::new(encoder),
            key: Column::default(),
            time: Column::with_type_of(&Timestamp(0)),
            tombstone: Column::with_type_of(&false),
            value: Column::default(),
            has_columns: false,
        }
    }

    fn append<K, V: Serialize>(&mut self, row: &Row<K, V>, layout: &Layout<K>) -> Result<(), Problem> {
        self.has_columns = true;
        if let Some(key) = &layout.key {
            (key.to_column)(&row.key, &mut self.key).map_err(|problem| problem.in_column(&key.name))?;
        }
        if layout.time.is_some() {
            Timestamp(row.timestamp).serialize(&mut self.time)?;
        }
        if layout.tombstone.is_some() {
            row.value.is_none().serialize(&mut self.tombstone)?;
        }
        row.value.serialize(&mut self.value)
    }

    /// Infers the columns from a row that `FileOutput::since` omits. A file without rows then still has columns.
    pub(super) fn infer_columns<K, V: Serialize>(
        &mut self,
        row: &Row<K, V>,
        layout: &Layout<K>,
    ) -> Result<(), Problem> {
        if !self.has_columns {
            self.append(row, layout)?;
            self.clear();
        }
        Ok(())
    }

    pub(super) fn push<K, V: Serialize>(&mut self, row: &Row<K, V>, layout: &Layout<K>) -> Result<(), Problem> {
        self.append(row, layout)?;
        let rows = self.value.len();
        if rows >= BATCH_ROWS || (rows.is_multiple_of(32) && self.key.size() + self.value.size() >= BATCH_BYTES) {
            self.write(layout)?;
        }
        Ok(())
    }

    fn write<K>(&mut self, layout: &Layout<K>) -> Result<(), Problem> {
        self.value.set_types_of_null_fields(&layout.samples);
        let mut columns = Vec::new();
        columns.extend(layout.key.as_ref().map(|key| (key.name.as_str(), &self.key)));
        columns.extend(layout.time.as_deref().map(|name| (name, &self.time)));
        columns.extend(layout.tombstone.as_deref().map(|name| (name, &self.tombstone)));
        match self.value.fields() {
            Some(fields) => columns.extend(fields.iter().map(|(name, column)| (name.as_str(), column))),
            None => columns.push((VALUE_COLUMN, &self.value)),
        }
        check_names(columns.iter().map(|(name, _)| *name))?;
        self.encoder.write(&columns)?;
        self.clear();
        Ok(())
    }

    fn clear(&mut self) {
        [&mut self.key, &mut self.time, &mut self.tombstone, &mut self.value]
            .into_iter()
            .for_each(Column::clear);
    }

    pub(super) fn finish<K>(mut self, layout: &Layout<K>) -> Result<TemporaryFile, Problem> {
        self.write(layout)?;
        self.encoder.finish()
    }
}

pub(super) fn check_names<'a>(mut names: impl Iterator<Item = &'a str>) -> Result<(), Problem> {
    let mut seen = BTreeSet::new();
    names
        .find(|name| !seen.insert(*name))
        .map_or(Ok(()), |name| Err(duplicate_column(name)))
}
