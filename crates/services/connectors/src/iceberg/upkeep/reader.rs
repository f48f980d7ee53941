//! Reads a Parquet file as the table's current schema, one row group at a time.
//!
//! Columns are matched by field id at every depth. The `iceberg` crate's reader does that only at the top level. A
//! file that can never be read in this way gives an error of the kind `Config`.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, ListArray, MapArray, RecordBatch, StructArray, new_null_array};
use arrow_cast::{CastOptions, cast_with_options};
use arrow_schema::{ArrowError, DataType, Field, Fields, SchemaRef, TimeUnit};
use bytes::Bytes;
use connect::{Error, Result};
use futures_core::Stream;
use iceberg::arrow::schema_to_arrow_schema;
use iceberg::spec::{Schema, Transform};
use parquet::arrow::arrow_reader::{ArrowReaderOptions, RowSelection};
use parquet::arrow::async_reader::{AsyncFileReader, ParquetRecordBatchStream};
use parquet::arrow::{PARQUET_FIELD_ID_META_KEY, ParquetRecordBatchStreamBuilder, ProjectionMask};
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};

use super::plan::{Content, File};
use crate::iceberg::failed;
use crate::iceberg::files::{Files, Object};
use crate::iceberg::metadata::spec_by_id;

/// The first request reads this much from the end: the footer, or all of a small file.
const TAIL_BYTES: u64 = 512 << 10;
const BATCH_BYTES: i64 = 1 << 20;

pub(in crate::iceberg) struct Reader {
    file: File,
    schema: SchemaRef,
    batches: ParquetRecordBatchStream<Ranges>,
    /// The number of rows returned so far.
    position: u64,
    /// The number of rows to return in all.
    rows: u64,
}

impl Reader {
    /// Opens a file, which must have the `needed` columns. Other missing columns were added later, and are read as
    /// null.
    pub(in crate::iceberg) async fn open(
        file: &File,
        schema: &Schema,
        needed: &[i32],
        files: &Files<'_>,
    ) -> Result<Self> {
        Self::start(file, schema, needed, None, files).await
    }

    /// Opens a data file for some columns of the `table` schema.
    pub(in crate::iceberg) async fn open_data(
        file: &File,
        schema: &Schema,
        table: &Schema,
        files: &Files<'_>,
    ) -> Result<Self> {
        // Readers fill a missing column from the file's partition, so it must not become null.
        let spec = spec_by_id(&files.table.metadata, file.partition.spec_id, table)?;
        let identities = spec.fields().iter().filter(|field| field.transform == Transform::Identity);
        let needed = identities.map(|field| field.source_id).filter(|id| schema.field_by_id(*id).is_some());
        Self::open(file, schema, &Vec::from_iter(needed), files).await
    }

    /// Opens a file for only the rows at these ascending positions, and numbers those rows from 0. Only their row
    /// groups are fetched.
    pub(in crate::iceberg) async fn open_rows(
        file: &File,
        schema: &Schema,
        positions: &[usize],
        files: &Files<'_>,
    ) -> Result<Self> {
        Self::start(file, schema, &[], Some(positions), files).await
    }

    /// Opens a file for the columns of `schema`. The file must have the columns whose field ids are `needed`. With
    /// `positions`, only the rows at these ascending positions are read.
    async fn start(
        file: &File,
        schema: &Schema,
        needed: &[i32],
        positions: Option<&[usize]>,
        files: &Files<'_>,
    ) -> Result<Self> {
        if !file.is_parquet {
            return Err(Error::config(format!("{} is not a Parquet file", file.path)));
        }

        // One request fetches the end of the file, which has the footer, or all of a small file. An Arrow schema that
        // the writer has embedded is ignored, so that the types follow from the Parquet schema alone.
        let object = files.object(&file.path)?;
        let tail = object.read(file.bytes.saturating_sub(TAIL_BYTES)..file.bytes).await?;
        let ranges = Ranges { object, size: file.bytes, tail };
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let builder = ParquetRecordBatchStreamBuilder::new_with_options(ranges, options).await;
        let builder = builder.map_err(|error| unreadable(file, error))?;
        if u64::try_from(builder.metadata().file_metadata().num_rows()) != Ok(file.rows) {
            return Err(Error::fatal(format!(
                "{} has another number of rows than its manifest says",
                file.path
            )));
        }

        let mut roots = Vec::new();
        for (index, field) in builder.schema().fields().iter().enumerate() {
            let id = field_id(field).map_err(|error| Error::config(error.to_string()).within(&file.path))?;
            if schema.field_by_id(id).is_some() {
                roots.push(index);
            }
        }
        let has_column = |id: &i32| {
            let mut columns =
                builder.parquet_schema().columns().iter().map(|column| column.self_type().get_basic_info());
            columns.any(|column| column.has_id() && column.id() == *id)
        };

        // A data file may lack columns that were added later, but a delete file needs all of them.
        let is_partial = roots.len() < schema.as_struct().fields().len();
        if !needed.iter().all(has_column) || (is_partial && file.content != Content::Data) {
            return Err(Error::config(format!(
                "{} lacks a column of its partition or its deletes",
                file.path
            )));
        }

        // The batch size follows from the widest rows, so that a batch takes about `BATCH_BYTES`.
        let groups = builder.metadata().row_groups().iter();
        let row_bytes =
            groups.map(|group| group.total_byte_size() / group.num_rows().max(1)).fold(1, i64::max);
        let projection = ProjectionMask::roots(builder.parquet_schema(), roots);
        let mut builder = builder
            .with_projection(projection)
            .with_batch_size((BATCH_BYTES / row_bytes).clamp(1, 8192) as usize);
        if let Some(positions) = positions {
            let ranges = positions.iter().map(|position| *position..position + 1);
            builder =
                builder.with_row_selection(RowSelection::from_consecutive_ranges(ranges, file.rows as usize));
        }

        Ok(Self {
            file: file.clone(),
            schema: Arc::new(schema_to_arrow_schema(schema).map_err(failed)?),
            batches: builder.build().map_err(|error| unreadable(file, error))?,
            position: 0,
            rows: positions.map_or(file.rows, |positions| positions.len() as u64),
        })
    }

    /// Returns the position of the next batch's first row, and the batch.
    pub(in crate::iceberg) async fn next(&mut self) -> Result<Option<(usize, RecordBatch)>> {
        // The sink task runs on this thread too, and must not be starved.
        tokio::task::yield_now().await;

        let batch = poll_fn(|context| Pin::new(&mut self.batches).poll_next(context)).await;
        let batch = batch.transpose().map_err(|error| unreadable(&self.file, error))?;
        let first = self.position as usize;
        self.position += batch.as_ref().map_or(0, RecordBatch::num_rows) as u64;
        match batch {
            None if self.position == self.rows => Ok(None),
            Some(batch) if self.position <= self.rows => {
                let columns = conform_fields(&batch.into(), self.schema.fields());
                let batch = columns.and_then(|columns| RecordBatch::try_new(self.schema.clone(), columns));
                Ok(Some((first, batch.map_err(|error| failed(error).within(&self.file.path))?)))
            }
            _ => Err(Error::fatal(format!(
                "{} has another number of rows than its footer says",
                self.file.path
            ))),
        }
    }
}

fn unreadable(file: &File, error: ParquetError) -> Error {
    match &error {
        ParquetError::External(cause) if cause.downcast_ref().is_some_and(Error::is_retriable) => {
            Error::retriable(cause.to_string())
        }
        _ => failed(error).within(&file.path),
    }
}

type ArrowResult<T> = std::result::Result<T, ArrowError>;

fn field_id(field: &Field) -> ArrowResult<i32> {
    let id = field.metadata().get(PARQUET_FIELD_ID_META_KEY).and_then(|id| id.parse().ok());
    id.ok_or_else(|| ArrowError::SchemaError(format!("the column {} has no field id", field.name())))
}

/// Returns the stored columns in the order and with the types of `fields`. A missing column is null.
fn conform_fields(stored: &StructArray, fields: &Fields) -> ArrowResult<Vec<ArrayRef>> {
    let ids = stored.fields().iter().map(|field| field_id(field)).collect::<ArrowResult<Vec<_>>>()?;
    let mut columns = Vec::new();
    for field in fields {
        let wanted = field_id(field)?;
        columns.push(match ids.iter().position(|id| *id == wanted) {
            Some(index) => conform(stored.column(index), field.data_type())?,
            None => new_null_array(field.data_type(), stored.len()),
        });
    }
    Ok(columns)
}

/// Converts a stored column to the table's type, if that loses nothing.
fn conform(stored: &ArrayRef, kind: &DataType) -> ArrowResult<ArrayRef> {
    let nulls = stored.nulls().cloned();
    Ok(match (stored.data_type(), kind) {
        (DataType::Struct(_), DataType::Struct(fields)) => Arc::new(StructArray::try_new(
            fields.clone(),
            conform_fields(stored.as_struct(), fields)?,
            nulls,
        )?),
        (DataType::List(_), DataType::List(element)) => {
            let list = stored.as_list::<i32>();
            let elements = conform(list.values(), element.data_type())?;
            Arc::new(ListArray::try_new(element.clone(), list.offsets().clone(), elements, nulls)?)
        }
        (DataType::Map(..), DataType::Map(entry, is_sorted))
            if let DataType::Struct(fields) = entry.data_type() =>
        {
            let map = stored.as_map();
            let keys = conform(map.keys(), fields[0].data_type())?;
            let values = conform(map.values(), fields[1].data_type())?;
            let entries = StructArray::try_new(fields.clone(), vec![keys, values], None)?;
            Arc::new(MapArray::try_new(entry.clone(), map.offsets().clone(), entries, nulls, *is_sorted)?)
        }
        (from, to) if is_lossless(from, to) => {
            cast_with_options(stored, to, &CastOptions { safe: false, ..CastOptions::default() })?
        }
        (from, to) => return Err(ArrowError::CastError(format!("it has {from} where the table has {to}"))),
    })
}

fn is_lossless(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (DataType::Int8 | DataType::Int16 | DataType::Int32, DataType::Int32 | DataType::Int64)
        | (DataType::Float32, DataType::Float64)
        | (DataType::Binary, DataType::LargeBinary | DataType::Utf8)
        | (DataType::Timestamp(TimeUnit::Millisecond | TimeUnit::Microsecond, _), DataType::Timestamp(..)) => {
            true
        }
        (DataType::Decimal128(_, from), DataType::Decimal128(_, to)) => from == to,
        _ => from == to,
    }
}

/// Reads byte ranges of a file for the Parquet reader, from the prefetched tail where possible.
struct Ranges {
    object: Object,
    size: u64,
    tail: Bytes,
}

type Pending<'a, T> = Pin<Box<dyn Future<Output = parquet::errors::Result<T>> + Send + 'a>>;

impl AsyncFileReader for Ranges {
    fn get_bytes(&mut self, range: Range<u64>) -> Pending<'_, Bytes> {
        Box::pin(async move {
            let tail_start = self.size.saturating_sub(self.tail.len() as u64);
            if range.start > range.end || range.end > self.size {
                return Err(ParquetError::EOF("a column is outside the file".to_owned()));
            }
            if range.start >= tail_start {
                return Ok(self
                    .tail
                    .slice((range.start - tail_start) as usize..(range.end - tail_start) as usize));
            }
            self.object.read(range).await.map_err(|error| ParquetError::External(Box::new(error)))
        })
    }

    fn get_metadata<'a>(
        &'a mut self,
        _: Option<&'a ArrowReaderOptions>,
    ) -> Pending<'a, Arc<ParquetMetaData>> {
        let size = self.size;
        Box::pin(async move { ParquetMetaDataReader::new().load_and_finish(self, size).await.map(Arc::new) })
    }
}
