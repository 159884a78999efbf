//! Writes batches as Parquet with Snappy compression. Every column is nullable.
use std::{fs::File, path::PathBuf, sync::Arc};

use arrow_array::{
    Array, ArrayRef, BinaryArray, BooleanArray, Float64Array, Int64Array, ListArray, NullArray, RecordBatch,
    StringArray, StructArray, TimestampMillisecondArray, UInt64Array,
    cast::AsArray,
    new_null_array,
    types::{Float64Type, Int64Type, UInt64Type},
};
use arrow_buffer::{Buffer, NullBuffer, OffsetBuffer};
use arrow_schema::{ArrowError, DataType, Field, Fields, Schema, SchemaRef};
use parquet::{
    arrow::{ArrowWriter, arrow_reader::ParquetRecordBatchReaderBuilder},
    basic::Compression,
    file::properties::WriterProperties,
    schema::types::ColumnPath,
};

use super::{
    column::{Column, Data},
    table::Encoder,
    temporary::TemporaryFile,
};
use crate::problem::Problem;

/// A row group is held in memory until it has this many rows or bytes.
const ROW_GROUP_ROWS: usize = 128 << 10;
const ROW_GROUP_BYTES: usize = 32 << 20;
/// The dictionary size limit for integer and time columns. Above 16,384 distinct values, a row group is written plain.
const NUMBER_DICTIONARY_BYTES: usize = 128 << 10;

pub(super) struct ParquetEncoder {
    target: PathBuf,
    part: Option<PartialFile>,
}

/// An unfinished temporary file. A Parquet file has one schema, so a change of columns starts a new `PartialFile`.
struct PartialFile {
    writer: ArrowWriter<File>,
    schema: SchemaRef,
    temporary: TemporaryFile,
}

impl PartialFile {
    fn finish(self) -> Result<TemporaryFile, Problem> {
        let file = self.writer.into_inner().map_err(Problem::write_error)?;
        file.sync_all().map_err(Problem::write_error)?;
        Ok(self.temporary)
    }

    fn write(&mut self, columns: Vec<ArrayRef>) -> Result<(), Problem> {
        let batch = RecordBatch::try_new(self.schema.clone(), columns).map_err(encoding_error)?;
        self.writer.write(&batch).map_err(Problem::write_error)
    }
}

impl ParquetEncoder {
    pub(super) fn new(target: PathBuf) -> Self {
        Self { target, part: None }
    }

    /// Starts a new file with the schema `fields`, and copies the rows of `old` into it.
    fn start(&self, fields: Fields, old: Option<PartialFile>) -> Result<PartialFile, Problem> {
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::SNAPPY)
            .set_max_row_group_row_count(Some(ROW_GROUP_ROWS))
            .set_max_row_group_bytes(Some(ROW_GROUP_BYTES));
        // Floats and IDs rarely repeat, so a dictionary wastes time. Disable it for floats, and limit it for integers.
        for field in &fields {
            let column = ColumnPath::new(vec![field.name().clone()]);
            if field.data_type().is_floating() {
                properties = properties.set_column_dictionary_enabled(column, false);
            } else if field.data_type().is_primitive() {
                properties = properties.set_column_dictionary_page_size_limit(column, NUMBER_DICTIONARY_BYTES);
            }
        }
        let (temporary, file) = TemporaryFile::create(&self.target)?;
        let schema = Arc::new(Schema::new(fields.clone()));
        let writer =
            ArrowWriter::try_new(file, schema.clone(), Some(properties.build())).map_err(Problem::write_error)?;
        let mut part = PartialFile {
            writer,
            schema,
            temporary,
        };
        if let Some(old) = old.map(PartialFile::finish).transpose()? {
            let reader = ParquetRecordBatchReaderBuilder::try_new(File::open(&old.0).map_err(Problem::write_error)?);
            for batch in reader.and_then(|reader| reader.build()).map_err(Problem::write_error)? {
                let batch = StructArray::from(batch.map_err(Problem::write_error)?);
                part.write(widen_fields(&batch, &fields).map_err(encoding_error)?)?;
            }
        }
        Ok(part)
    }
}

impl Encoder for ParquetEncoder {
    fn write(&mut self, columns: &[(&str, &Column)]) -> Result<(), Problem> {
        let (fields, arrays) = arrays(columns.iter().copied())?;
        let part = match self.part.take() {
            Some(part) if *part.schema.fields() == fields => part,
            old => self.start(fields, old)?,
        };
        self.part.insert(part).write(arrays)
    }

    fn finish(self: Box<Self>) -> Result<TemporaryFile, Problem> {
        self.part
            .ok_or_else(|| Problem::write_error("there is no schema"))?
            .finish()
    }
}

fn encoding_error(error: ArrowError) -> Problem {
    Problem::file(format!("cannot encode the values: {error}"), "write JSON Lines")
}

fn arrays<'a>(columns: impl Iterator<Item = (&'a str, &'a Column)>) -> Result<(Fields, Vec<ArrayRef>), Problem> {
    let (mut fields, mut arrays) = (Vec::new(), Vec::new());
    for (name, column) in columns {
        let array = array(column).map_err(|problem| problem.in_column(name))?;
        fields.push(Field::new(name, array.data_type().clone(), true));
        arrays.push(array);
    }
    Ok((fields.into(), arrays))
}

fn array(column: &Column) -> Result<ArrayRef, Problem> {
    let nulls = column
        .valid
        .contains(&false)
        .then(|| NullBuffer::from(column.valid.clone()));
    Ok(match &column.data {
        Data::Bool(values) => Arc::new(BooleanArray::new(values.clone().into(), nulls)),
        Data::Int { values, min, max } if i64::try_from(*min).is_ok() && i64::try_from(*max).is_ok() => {
            Arc::new(Int64Array::new(values.iter().map(|n| *n as i64).collect(), nulls))
        }
        Data::Int { values, min: 0, max } if u64::try_from(*max).is_ok() => {
            Arc::new(UInt64Array::new(values.iter().map(|n| *n as u64).collect(), nulls))
        }
        Data::Int { .. } => {
            return Err(Problem::file(
                "the integers need more than 64 bits",
                "write them as text",
            ));
        }
        Data::Float(values) => Arc::new(Float64Array::new(values.clone().into(), nulls)),
        Data::Time(values) => {
            Arc::new(TimestampMillisecondArray::new(values.clone().into(), nulls).with_timezone("UTC"))
        }
        Data::Text { ends, bytes } => Arc::new(
            StringArray::try_new(offsets(ends)?, Buffer::from_slice_ref(bytes), nulls).map_err(encoding_error)?,
        ),
        Data::Bytes { ends, bytes } => Arc::new(
            BinaryArray::try_new(offsets(ends)?, Buffer::from_slice_ref(bytes), nulls).map_err(encoding_error)?,
        ),
        Data::List { ends, items } => {
            let items = array(items)?;
            let field = Arc::new(Field::new("element", items.data_type().clone(), true));
            Arc::new(ListArray::try_new(field, offsets(ends)?, items, nulls).map_err(encoding_error)?)
        }
        Data::Struct(fields) if !fields.is_empty() => {
            let (fields, arrays) = arrays(fields.iter().map(|(name, field)| (name.as_str(), field)))?;
            Arc::new(StructArray::try_new(fields, arrays, nulls).map_err(encoding_error)?)
        }
        // Parquet cannot store a struct without fields, so such a column is written as nulls.
        Data::Unknown | Data::Struct(_) => Arc::new(NullArray::new(column.len())),
    })
}

fn offsets(ends: &[usize]) -> Result<OffsetBuffer<i32>, Problem> {
    let offsets: Result<Vec<_>, _> = [0].iter().chain(ends).map(|end| i32::try_from(*end)).collect();
    let offsets = offsets.map_err(|_| Problem::file("a batch is larger than 2 GiB", "write smaller values"))?;
    Ok(OffsetBuffer::new(offsets.into()))
}

fn widen_fields(old: &StructArray, fields: &Fields) -> Result<Vec<ArrayRef>, ArrowError> {
    let widened = fields.iter().map(|field| match old.column_by_name(field.name()) {
        Some(column) => widen(column, field.data_type()),
        None => Ok(new_null_array(field.data_type(), old.len())),
    });
    widened.collect()
}

/// Converts an array that was written earlier to the column's current type `to`. `Column` widens a type only if the
/// conversion is lossless, so no check is needed here.
fn widen(old: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    let nulls = old.nulls().cloned();
    Ok(match (old.data_type(), to) {
        (DataType::Null, _) => new_null_array(to, old.len()),
        (DataType::Int64, DataType::Float64) => {
            Arc::new(old.as_primitive::<Int64Type>().unary::<_, Float64Type>(|n| n as f64))
        }
        (DataType::Int64, DataType::UInt64) => {
            Arc::new(old.as_primitive::<Int64Type>().unary::<_, UInt64Type>(|n| n as u64))
        }
        (DataType::List(_), DataType::List(item)) => {
            let list = old.as_list::<i32>();
            let items = widen(list.values(), item.data_type())?;
            Arc::new(ListArray::try_new(item.clone(), list.offsets().clone(), items, nulls)?)
        }
        (DataType::Struct(_), DataType::Struct(fields)) => Arc::new(StructArray::try_new(
            fields.clone(),
            widen_fields(old.as_struct(), fields)?,
            nulls,
        )?),
        _ => old.clone(),
    })
}
