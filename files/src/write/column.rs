//! Buffers the values of one output column for one batch of rows. The type is inferred from the first non-null value,
//! and widens when later values require it, for example from integers to floats.
use std::ops::Range;

use serde::Serialize;

use crate::problem::Problem;

/// An `f64` represents every integer up to this magnitude exactly.
const MAX_EXACT_INTEGER: u128 = 1 << 53;

#[derive(Debug, Default)]
pub(super) struct Column {
    /// For each row, false if the value is null. A null row still has a placeholder entry in `data`.
    pub(super) valid: Vec<bool>,
    pub(super) data: Data,
}

/// The values of a column. For variable-length types, row `i` ends at the offset `ends[i]` in `bytes` or `items`.
#[derive(Debug, Default)]
pub(super) enum Data {
    /// Every value so far was null.
    #[default]
    Unknown,
    Bool(Vec<bool>),
    /// `min` and `max` cover all batches so far. They decide whether the column fits an `i64`, a `u64` or an `f64`.
    Int {
        values: Vec<i128>,
        min: i128,
        max: i128,
    },
    Float(Vec<f64>),
    Time(Vec<i64>),
    Text {
        ends: Vec<usize>,
        bytes: Vec<u8>,
    },
    Bytes {
        ends: Vec<usize>,
        bytes: Vec<u8>,
    },
    List {
        ends: Vec<usize>,
        items: Box<Column>,
    },
    Struct(Vec<(String, Column)>),
}

impl Data {
    fn name(&self) -> &'static str {
        match self {
            Self::Unknown => "nulls",
            Self::Bool(_) => "booleans",
            Self::Int { .. } => "integers",
            Self::Float(_) => "floats",
            Self::Time(_) => "times",
            Self::Text { .. } => "text",
            Self::Bytes { .. } => "bytes",
            Self::List { .. } => "lists",
            Self::Struct(_) => "structs",
        }
    }

    pub(super) fn conflict(&self, other: &str) -> Problem {
        Problem::file(
            format!("the column has both {} and {other}", self.name()),
            "give the field one type, or write JSON Lines",
        )
    }

    /// Resizes the data to `length` rows. New rows are placeholders for nulls.
    fn pad(&mut self, length: usize) {
        match self {
            Self::Unknown => {}
            Self::Bool(values) => values.resize(length, false),
            Self::Int { values, .. } => values.resize(length, 0),
            Self::Float(values) => values.resize(length, 0.0),
            Self::Time(values) => values.resize(length, 0),
            Self::Text { ends, .. } | Self::Bytes { ends, .. } | Self::List { ends, .. } => {
                ends.resize(length, ends.last().copied().unwrap_or(0));
            }
            Self::Struct(fields) => fields.iter_mut().for_each(|(_, field)| field.pad(length)),
        }
    }
}

impl Column {
    /// Returns an empty column that has the type of `sample`.
    pub(super) fn with_type_of(sample: &impl Serialize) -> Self {
        let mut column = Self::default();
        // Ignore the result. A type conflict is impossible, because a new column accepts any type.
        let _ = sample.serialize(&mut column);
        column.clear();
        column
    }

    /// Sets the type of each struct field that has only had nulls so far. The type is that of `samples[field name]`.
    pub(super) fn set_types_of_null_fields(&mut self, samples: &serde_json::Value) {
        let Data::Struct(fields) = &mut self.data else {
            return;
        };
        for (name, field) in fields {
            if let (Data::Unknown, Some(sample)) = (&field.data, samples.get(name.as_str())) {
                field.data = Self::with_type_of(sample).data;
                field.data.pad(field.valid.len());
            }
            field.set_types_of_null_fields(samples);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.valid.len()
    }

    /// Appends nulls until the column has `length` rows.
    pub(super) fn pad(&mut self, length: usize) {
        if self.len() < length {
            self.valid.resize(length, false);
            self.data.pad(length);
        }
    }

    /// Starts a non-null row, whose value the caller must push to the returned `Data`. `empty` types an untyped column.
    #[inline]
    pub(super) fn begin(&mut self, empty: impl FnOnce() -> Data) -> &mut Data {
        if matches!(self.data, Data::Unknown) {
            self.data = empty();
            self.data.pad(self.valid.len());
        }
        self.valid.push(true);
        &mut self.data
    }

    pub(super) fn push_int(&mut self, value: i128) -> Result<(), Problem> {
        let empty = || Data::Int {
            values: Vec::new(),
            min: 0,
            max: 0,
        };
        match self.begin(empty) {
            Data::Int { values, min, max } => {
                values.push(value);
                (*min, *max) = (value.min(*min), value.max(*max));
            }
            Data::Float(values) if value.unsigned_abs() <= MAX_EXACT_INTEGER => values.push(value as f64),
            other => return Err(other.conflict("integers")),
        }
        Ok(())
    }

    pub(super) fn push_float(&mut self, value: f64) -> Result<(), Problem> {
        let data = self.begin(|| Data::Float(Vec::new()));
        if let Data::Int { values, min, max } = data
            && min.unsigned_abs().max(max.unsigned_abs()) <= MAX_EXACT_INTEGER
        {
            *data = Data::Float(values.iter().map(|value| *value as f64).collect());
        }
        match data {
            Data::Float(values) => values.push(value),
            other => return Err(other.conflict("floats")),
        }
        Ok(())
    }

    /// Removes the rows and keeps the type.
    pub(super) fn clear(&mut self) {
        self.valid.clear();
        self.data.pad(0);
        match &mut self.data {
            Data::Text { bytes, .. } | Data::Bytes { bytes, .. } => bytes.clear(),
            Data::List { items, .. } => items.clear(),
            Data::Struct(fields) => fields.iter_mut().for_each(|(_, field)| field.clear()),
            _ => {}
        }
    }

    /// Returns the approximate size in bytes.
    pub(super) fn size(&self) -> usize {
        self.len() * 16
            + match &self.data {
                Data::Text { bytes, .. } | Data::Bytes { bytes, .. } => bytes.len(),
                Data::List { items, .. } => items.size(),
                Data::Struct(fields) => fields.iter().map(|(_, field)| field.size()).sum(),
                _ => 0,
            }
    }

    pub(super) fn fields(&self) -> Option<&[(String, Column)]> {
        match &self.data {
            Data::Struct(fields) if !fields.is_empty() => Some(fields),
            _ => None,
        }
    }
}

/// Returns the range of `bytes` or `items` that belongs to `row`, given the end offset of each row.
pub(super) fn row_range(ends: &[usize], row: usize) -> Range<usize> {
    row.checked_sub(1).map_or(0, |previous| ends[previous])..ends[row]
}

pub(super) fn duplicate_column(name: &str) -> Problem {
    Problem::setting(
        format!("two columns are named `{name}`"),
        "rename a field, the key column or the time column",
    )
}
