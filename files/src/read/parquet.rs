//! Reads the rows of a Parquet file in batches. Only the columns that the row type and the options use are decoded.
use std::{
    borrow::Cow,
    fmt,
    fs::File,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::Arc,
};

use arrow_array::{Array, ArrayRef, cast::AsArray, types::*};
use arrow_schema::{DataType, Schema, TimeUnit};
use parquet::{
    arrow::{
        ProjectionMask,
        arrow_reader::{
            ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
        },
    },
    basic::{LogicalType, Type},
    errors::ParquetError,
};

use super::{
    binding::Bindings, cell::Cell, notation::Notation, number::DecimalMark, partitions::partition_columns,
    settings::Settings, source::Source, text::too_wide,
};
use crate::{
    MAX_COLUMNS,
    problem::{EXPORT_AGAIN, Problem},
};

const BATCH_ROWS: usize = 4096;
/// The number of rows from which the decimal mark of a text column is inferred.
const SAMPLE_ROWS: usize = 200;
const DAY_MS: i64 = 86_400_000;

pub(super) struct ParquetSource {
    batches: ParquetRecordBatchReader,
    names: Vec<String>,
    projection: Vec<usize>,
    uuids: Uuids,
    /// The arrays of the current batch, indexed by the column's position in the file. `None` for an unused column.
    columns: Vec<Option<ArrayRef>>,
    /// The notation of each text column, which its first batch determines.
    notations: Vec<Option<Notation>>,
    decimal_mark: Option<char>,
    batch_rows: usize,
    index: usize,
    /// The number of the current row in the file, counted from 1. `index` is the position of that row in its batch.
    row: u64,
    total_rows: u64,
    total_bytes: u64,
}

impl ParquetSource {
    pub(super) fn open(path: &Path, settings: &Settings) -> Result<Self, Problem> {
        let file = File::open(path).map_err(Problem::read_error)?;
        let total_bytes = file.metadata().map_err(Problem::read_error)?.len();
        let metadata = catch_decoder_failure(|| metadata(&file))?;
        let names: Vec<_> = metadata.schema().fields().iter().map(|f| f.name().clone()).collect();
        if names.len() > MAX_COLUMNS {
            return Err(too_wide());
        }
        let (width, mut all_names) = (names.len(), names.clone());
        all_names.extend(
            partition_columns(path, &names, crate::format::Format::Parquet)
                .into_iter()
                .map(|(name, _)| name),
        );
        // Ignore a missing column here. Decoding the first row reports it, and a file without rows is not an error.
        let mut projection =
            Bindings::new(&all_names, settings, false).map_or(Vec::new(), |bindings| bindings.columns());
        projection.retain(|index| *index < width);
        let mask = ProjectionMask::roots(metadata.parquet_schema(), projection.iter().copied());
        let groups = metadata.metadata().row_groups().iter();
        let total_rows = groups.fold(0_u64, |sum, group| sum.saturating_add(group.num_rows().unsigned_abs()));
        let leaves = metadata.parquet_schema().columns().iter();
        let mut leaves = leaves.map(|leaf| leaf.logical_type_ref() == Some(&LogicalType::Uuid));
        let uuids = Uuids::new(&DataType::Struct(metadata.schema().fields().clone()), &mut leaves);
        let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(file, metadata);
        Ok(Self {
            batches: catch_decoder_failure(|| builder.with_projection(mask).with_batch_size(BATCH_ROWS).build())?,
            columns: vec![None; width],
            notations: vec![None; width],
            decimal_mark: settings.decimal_mark,
            names,
            projection,
            uuids,
            batch_rows: 0,
            index: 0,
            row: 0,
            total_rows,
            total_bytes,
        })
    }
}

/// Says which parts of a value are UUIDs. Their Arrow type is that of any other 16 bytes.
enum Uuids {
    Leaf(bool),
    Fields(Vec<Uuids>),
}

impl Uuids {
    /// `leaves` says for each primitive column of the file, in depth-first order, whether it is a UUID.
    fn new(kind: &DataType, leaves: &mut dyn Iterator<Item = bool>) -> Self {
        match kind {
            DataType::Struct(fields) => Self::Fields(fields.iter().map(|f| Self::new(f.data_type(), leaves)).collect()),
            DataType::List(item) | DataType::Map(item, _) => Self::new(item.data_type(), leaves),
            _ => Self::Leaf(leaves.next() == Some(true)),
        }
    }

    fn child(&self, index: usize) -> &Self {
        match self {
            Self::Fields(fields) => fields.get(index).unwrap_or(self),
            Self::Leaf(_) => self,
        }
    }
}

/// Loads the metadata. The embedded Arrow schema is ignored, so that each Parquet type always maps to the same Arrow
/// type. INT96 timestamps are read as microseconds, as in Spark, because nanoseconds overflow after the year 2262.
fn metadata(file: &File) -> Result<ArrowReaderMetadata, ParquetError> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let metadata = ArrowReaderMetadata::load(file, options.clone())?;
    let mut fields = metadata.schema().fields().to_vec();
    let mut has_int96 = false;
    for (field, stored) in fields
        .iter_mut()
        .zip(metadata.parquet_schema().root_schema().get_fields())
    {
        let is_time = matches!(field.data_type(), DataType::Timestamp(..));
        if is_time && stored.is_primitive() && stored.get_physical_type() == Type::INT96 {
            Arc::make_mut(field).set_data_type(DataType::Timestamp(TimeUnit::Microsecond, None));
            has_int96 = true;
        }
    }
    if !has_int96 {
        return Ok(metadata);
    }
    let options = options.with_schema(Arc::new(Schema::new(fields)));
    ArrowReaderMetadata::try_new(metadata.metadata().clone(), options)
}

/// Runs `decode`, and converts its error or panic into a `Problem`. The `parquet` crate panics on some corrupt files.
fn catch_decoder_failure<T, E: fmt::Display>(decode: impl FnOnce() -> Result<T, E>) -> Result<T, Problem> {
    let cause = match catch_unwind(AssertUnwindSafe(decode)) {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the decoder panicked".to_owned(),
    };
    Err(match cause.split_once("Disabled feature at compile time: ") {
        Some((_, codec)) => Problem::setting(
            format!("this program was built without the compression `{codec}`"),
            "for zstd, enable the cargo feature `zstd` of millstream-files; otherwise export the file with Snappy",
        ),
        None => Problem::file(
            format!("the file is truncated, corrupt or not Parquet ({cause})"),
            EXPORT_AGAIN,
        ),
    })
}

impl Source for ParquetSource {
    fn advance(&mut self) -> Result<bool, Problem> {
        self.index += 1;
        self.row += 1;
        while self.index >= self.batch_rows {
            let Some(batch) = catch_decoder_failure(|| self.batches.next().transpose())? else {
                return match self.row <= self.total_rows {
                    true => Err(Problem::file("the file has fewer rows than it declares", EXPORT_AGAIN)),
                    false => Ok(false),
                };
            };
            for (&index, column) in self.projection.iter().zip(batch.columns()) {
                if let Some(texts) = column.as_string_opt::<i32>() {
                    let sample = texts.iter().flatten().take(SAMPLE_ROWS);
                    self.notations[index]
                        .get_or_insert_with(|| Notation::detect(sample, self.decimal_mark, DecimalMark::LikelyPoint));
                }
                self.columns[index] = Some(column.clone());
            }
            (self.index, self.batch_rows) = (0, batch.num_rows());
        }
        Ok(true)
    }

    fn names(&self) -> &[String] {
        &self.names
    }

    fn cell(&self, index: usize) -> Result<Cell<'_>, Problem> {
        let column = self.columns.get(index).and_then(Option::as_deref);
        let column = column.ok_or_else(|| Problem::file("the column is corrupt", EXPORT_AGAIN))?;
        Ok(
            match (
                cell(column, self.index, self.uuids.child(index))?,
                self.notations[index],
            ) {
                (Cell::Text(Cow::Borrowed(text)), Some(mark)) => Cell::TextWithMark(text, mark),
                (other, _) => other,
            },
        )
    }

    fn position(&self) -> String {
        format!("row {}", self.row)
    }

    fn bytes_read(&self) -> u64 {
        let fraction = self.row as f64 / self.total_rows.max(1) as f64;
        (fraction.min(1.0) * self.total_bytes as f64) as u64
    }
}

fn cell<'a>(array: &'a dyn Array, row: usize, uuids: &Uuids) -> Result<Cell<'a>, Problem> {
    macro_rules! value {
        ($type:ty) => {
            array.as_primitive::<$type>().value(row)
        };
    }
    if array.is_null(row) {
        return Ok(Cell::Null);
    }
    Ok(match array.data_type() {
        DataType::Null => Cell::Null,
        DataType::Boolean => Cell::Bool(array.as_boolean().value(row)),
        DataType::Int8 => Cell::Int(value!(Int8Type).into()),
        DataType::Int16 => Cell::Int(value!(Int16Type).into()),
        DataType::Int32 => Cell::Int(value!(Int32Type).into()),
        DataType::Int64 => Cell::Int(value!(Int64Type).into()),
        DataType::UInt8 => Cell::Int(value!(UInt8Type).into()),
        DataType::UInt16 => Cell::Int(value!(UInt16Type).into()),
        DataType::UInt32 => Cell::Int(value!(UInt32Type).into()),
        DataType::UInt64 => Cell::Int(value!(UInt64Type).into()),
        DataType::Float16 => Cell::Float(value!(Float16Type).to_f64()),
        DataType::Float32 => Cell::Float(value!(Float32Type).into()),
        DataType::Float64 => Cell::Float(value!(Float64Type)),
        DataType::Decimal128(..) => Cell::Number(array.as_primitive::<Decimal128Type>().value_as_string(row).into()),
        DataType::Decimal256(..) => Cell::Number(array.as_primitive::<Decimal256Type>().value_as_string(row).into()),
        DataType::Date32 => Cell::Time(i64::from(value!(Date32Type)) * DAY_MS),
        DataType::Timestamp(TimeUnit::Millisecond, _) => Cell::Time(value!(TimestampMillisecondType)),
        DataType::Timestamp(TimeUnit::Microsecond, _) => Cell::Time(value!(TimestampMicrosecondType).div_euclid(1_000)),
        DataType::Timestamp(TimeUnit::Nanosecond, _) => {
            Cell::Time(value!(TimestampNanosecondType).div_euclid(1_000_000))
        }
        DataType::Time32(TimeUnit::Millisecond) => Cell::TimeOfDay(value!(Time32MillisecondType).into()),
        DataType::Time64(TimeUnit::Microsecond) => Cell::TimeOfDay(value!(Time64MicrosecondType) / 1_000),
        DataType::Time64(TimeUnit::Nanosecond) => Cell::TimeOfDay(value!(Time64NanosecondType) / 1_000_000),
        DataType::Utf8 => Cell::Text(array.as_string::<i32>().value(row).into()),
        DataType::Binary => Cell::Bytes(array.as_binary::<i32>().value(row)),
        DataType::FixedSizeBinary(16) if matches!(uuids, Uuids::Leaf(true)) => {
            Cell::Uuid(array.as_fixed_size_binary().value(row))
        }
        DataType::FixedSizeBinary(_) => Cell::Bytes(array.as_fixed_size_binary().value(row)),
        _ => return nested_cell(array, row, uuids),
    })
}

fn nested_cell<'a>(array: &'a dyn Array, row: usize, uuids: &Uuids) -> Result<Cell<'a>, Problem> {
    let range = |offsets: &[i32]| offsets[row] as usize..offsets[row + 1] as usize;
    if let Some(list) = array.as_list_opt::<i32>() {
        let items = range(list.value_offsets()).map(|index| cell(list.values().as_ref(), index, uuids));
        items.collect::<Result<_, _>>().map(Cell::List)
    } else if let Some(map) = array.as_map_opt() {
        let entry = |index| {
            Ok((
                cell(map.keys().as_ref(), index, uuids.child(0))?,
                cell(map.values().as_ref(), index, uuids.child(1))?,
            ))
        };
        range(map.value_offsets())
            .map(entry)
            .collect::<Result<_, Problem>>()
            .map(Cell::Map)
    } else if let Some(group) = array.as_struct_opt() {
        let fields = group.fields().iter().zip(group.columns()).enumerate();
        let fields = fields.map(|(index, (field, column))| {
            Ok((
                Cell::Text(field.name().into()),
                cell(column.as_ref(), row, uuids.child(index))?,
            ))
        });
        fields.collect::<Result<_, Problem>>().map(Cell::Map)
    } else {
        let cause = format!("the type {} is not supported", array.data_type());
        Err(Problem::setting(
            cause,
            "remove the field, or export the column as another type",
        ))
    }
}
