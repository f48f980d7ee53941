//! Writes rows as a Parquet file, through Arrow.
//!
//! ```text
//! value ─ columns.rs ─► row with its columns' types ─ arrays.rs ─► record batch ─► file
//! ```
//! Schemaless rows get their schema from `topic_schemas.rs`.

mod columns;
#[cfg(test)]
mod tests;
mod topic_schemas;

use std::sync::Arc;

use connect::{Error, Release, Result, SchemaAndValue, SchemaRef, Value, Warnings};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, LogicalType};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};

use super::arrays;
use super::column_types::{ColumnType, Unit};
use columns::Columns;
pub(crate) use topic_schemas::TopicSchemas;

const BATCH_ROWS: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnCodec {
    None,
    Snappy,
    Gzip,
    Zstd,
}

impl ColumnCodec {
    pub(crate) fn named(name: &str) -> Self {
        match &*name.to_ascii_lowercase() {
            "snappy" => Self::Snappy,
            "gzip" => Self::Gzip,
            "zstd" => Self::Zstd,
            _ => Self::None,
        }
    }

    fn compression(self) -> Compression {
        match self {
            Self::None => Compression::UNCOMPRESSED,
            Self::Snappy => Compression::SNAPPY,
            Self::Gzip => Compression::GZIP(Default::default()),
            Self::Zstd => Compression::ZSTD(Default::default()),
        }
    }
}

fn failed(error: ParquetError) -> Error {
    Error::data(format!("Parquet: {error}"))
}

/// Returns properties with which the statistics of a file are right.
///
/// Before version 60, `parquet` marks a page as all null if it has as many nulls as rows, as the list `[1, null]` does. Readers
/// would skip that page, so repeated columns get no page index.
pub(crate) fn writer_properties(schema: &arrow_schema::Schema) -> Result<WriterPropertiesBuilder> {
    let mut properties = WriterProperties::builder();
    for column in ArrowSchemaConverter::new().convert(schema).map_err(failed)?.columns() {
        if column.max_rep_level() > 0 {
            properties =
                properties.set_column_statistics_enabled(column.path().clone(), EnabledStatistics::Chunk);
        }
    }
    Ok(properties)
}

/// Fails unless a value has fields that can be columns.
pub(crate) fn check_is_row(row: &SchemaAndValue) -> Result<()> {
    match (&row.schema, &row.value) {
        (Some(schema), Value::Struct(_)) if !schema.fields().is_empty() => Ok(()),
        (None, Value::Map(fields)) if !fields.is_empty() => Ok(()),
        (_, other) => Err(Error::data(format!("a {} has no fields that could be columns", other.kind()))),
    }
}

/// Fails unless [`write`] can write a row with this schema. Warns if the row forces its file to store times of day as
/// numbers.
pub(crate) fn check(schema: &SchemaRef, row: &Value, release: Release, warnings: &Warnings) -> Result<()> {
    const OUTCOME: &str = "its file has times of day as numbers, unlike the other files";
    let columns = Columns::of(release).widest();
    let Err(misfit) = columns.row(row, schema) else { return Ok(()) };
    columns.with_times_as_numbers().row(row, schema)?;
    warnings.lossy("times", misfit, OUTCOME)
}

/// Encodes rows as a complete file, with the column types of the release that created the connector.
pub(crate) fn write(
    schema: &SchemaRef,
    rows: &[SchemaAndValue],
    codec: ColumnCodec,
    release: Release,
) -> Result<Vec<u8>> {
    let columns = Columns::of(release);
    write_any_decimals(schema, rows, codec, columns)
        .or_else(|_| write_any_decimals(schema, rows, codec, columns.with_times_as_numbers()))
}

/// Writes long decimals as text if their columns cannot hold them.
fn write_any_decimals(
    schema: &SchemaRef,
    rows: &[SchemaAndValue],
    codec: ColumnCodec,
    columns: Columns,
) -> Result<Vec<u8>> {
    write_columns(schema, rows, codec, columns).or_else(|narrow| {
        let file = write_columns(schema, rows, codec, columns.widest())?;
        tracing::warn!("{narrow}, so this file has its long decimals as text");
        Ok(file)
    })
}

/// Encodes rows of this schema as a Parquet file. `columns` has the rules that choose the types of the columns.
fn write_columns(
    schema: &SchemaRef,
    rows: &[SchemaAndValue],
    codec: ColumnCodec,
    columns: Columns,
) -> Result<Vec<u8>> {
    let arrow = Arc::new(arrow_schema::Schema::new(columns.fields(schema)));
    let derived = ArrowSchemaConverter::new().schema_root("schema").convert(&arrow).map_err(failed)?;
    let leaves = columns.leaves(schema);

    let mut properties = writer_properties(&arrow)?.set_compression(codec.compression());
    for (column, leaf) in derived.columns().iter().zip(&leaves) {
        // `parquet` would truncate these bounds within a character.
        if *leaf == ColumnType::Json {
            properties =
                properties.set_column_statistics_enabled(column.path().clone(), EnabledStatistics::None);
        }
    }

    // `leaves` has the type of each primitive column, from which `annotated` sets the annotations that Arrow's types
    // do not give.
    let root = annotated(&derived.root_schema_ptr(), &mut leaves.iter())?;
    let options = ArrowWriterOptions::new()
        .with_properties(properties.build())
        .with_parquet_schema(SchemaDescriptor::new(root))
        .with_skip_arrow_metadata(true);

    let mut writer = ArrowWriter::try_new_with_options(Vec::new(), arrow.clone(), options).map_err(failed)?;
    for rows in rows.chunks(BATCH_ROWS) {
        let rows = rows.iter().map(|row| columns.row(&row.value, schema)).collect::<Result<Vec<_>>>()?;
        writer.write(&arrays::batch(&arrow, &Vec::from_iter(&rows))?).map_err(failed)?;
    }
    writer.into_inner().map_err(failed)
}

/// Sets the annotations that Arrow's types do not give. Each primitive column consumes one item of `leaves`.
fn annotated(column: &TypePtr, leaves: &mut std::slice::Iter<'_, ColumnType>) -> Result<TypePtr> {
    let info = column.get_basic_info();
    if column.is_group() {
        let fields =
            column.get_fields().iter().map(|field| annotated(field, leaves)).collect::<Result<_>>()?;
        return Ok(Arc::new(Type::GroupType { basic_info: info.clone(), fields }));
    }

    let plain = Type::primitive_type_builder(info.name(), column.get_physical_type())
        .with_repetition(info.repetition());
    let builder = match leaves.next() {
        Some(ColumnType::Json) => plain.with_logical_type(Some(LogicalType::Json)),
        // These columns get only the converted type. With the logical type too, DuckDB reads Connect's times as types
        // with a zone.
        Some(ColumnType::Time(Unit::Millis) | ColumnType::ZonedTimestamp(Unit::Millis)) => {
            plain.with_converted_type(info.converted_type())
        }
        _ => return Ok(column.clone()),
    };
    builder.build().map(Arc::new).map_err(failed)
}
