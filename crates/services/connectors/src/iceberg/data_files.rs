//! Writes data files and delete files, one for each partition of the table.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use connect::{Error, Result, Value};
use iceberg::arrow::{PartitionValueCalculator, arrow_struct_to_literal, schema_to_arrow_schema};
use iceberg::spec::{
    DataContentType, DataFile, Datum, Literal, PartitionSpec, PrimitiveLiteral, PrimitiveType, SchemaRef,
    Struct, Transform,
};
use iceberg::writer::file_writer::{FileWriter, FileWriterBuilder, ParquetWriter, ParquetWriterBuilder};
use indexmap::IndexMap;
use parquet::basic::{Compression, ZstdLevel};

use super::failed;
use super::files::{Files, random_name};
use super::metadata::{source_type, typed_spec};
use crate::common::arrays;
use crate::common::parquet_file::writer_properties;

pub(super) const BATCH_ROWS: usize = 4096;
/// The size limit of a row group, which is small because a writer and a reader each hold one row group in memory.
const ROW_GROUP_BYTES: usize = 8 << 20;
/// A column's lower or upper bound of more bytes than this is left out of the manifest.
const BOUND_BYTES_MAX: usize = 64;
const CODEC: &str = "write.parquet.compression-codec";
const LEVEL: &str = "write.parquet.compression-level";

/// Writes one Parquet file of rows or deletes.
pub(super) struct Writer {
    pub(super) schema: arrow_schema::SchemaRef,
    content: DataContentType,
    equality_ids: Option<Vec<i32>>,
    parquet: ParquetWriter,
}

impl Writer {
    /// For equality deletes, `schema` has only the id columns.
    pub(super) async fn new(content: DataContentType, schema: &SchemaRef, files: &Files<'_>) -> Result<Self> {
        let arrow = Arc::new(schema_to_arrow_schema(schema).map_err(failed)?);

        // The file's bounds would leave out any row group whose statistics are truncated.
        let mut properties = writer_properties(&arrow)?
            .set_statistics_truncate_length(None)
            .set_compression(compression(files))
            .set_max_row_group_bytes(Some(ROW_GROUP_BYTES));
        if content == DataContentType::PositionDeletes {
            properties = properties.set_column_dictionary_enabled("pos".into(), false);
        }

        let output = files.create("data", &format!("{}-00000.parquet", random_name()))?;
        let parquet = ParquetWriterBuilder::new(properties.build(), schema.clone())
            .build(output)
            .await
            .map_err(failed)?;
        let equality_ids = (content == DataContentType::EqualityDeletes)
            .then(|| schema.as_struct().fields().iter().map(|field| field.id).collect());
        Ok(Self { schema: arrow, content, equality_ids, parquet })
    }

    pub(super) async fn write(&mut self, batch: &RecordBatch) -> Result<()> {
        self.parquet.write(batch).await.map_err(failed)
    }

    async fn write_rows(&mut self, rows: &[&Value]) -> Result<()> {
        for rows in rows.chunks(BATCH_ROWS) {
            self.write(&arrays::batch(&self.schema, rows)?).await?;
        }
        Ok(())
    }

    /// Stores the file, unless it has no rows.
    pub(super) async fn finish(
        self,
        spec_id: i32,
        partition: &Struct,
        files: &Files<'_>,
    ) -> Result<Option<DataFile>> {
        let Some(mut builder) = self.parquet.close().await.map_err(failed)?.pop() else { return Ok(None) };
        builder
            .content(self.content)
            .partition(partition.clone())
            .partition_spec_id(spec_id)
            .equality_ids(self.equality_ids);
        let mut file = builder.build().map_err(failed)?;

        // Position deletes keep even long bounds, because the bounds name their data file.
        if self.content != DataContentType::PositionDeletes {
            builder
                .lower_bounds(usable_bounds(file.lower_bounds()))
                .upper_bounds(usable_bounds(file.upper_bounds()));
            file = builder.build().map_err(failed)?;
        }

        files.upload(file.file_path()).await?;
        Ok(Some(file))
    }
}

/// Returns the bounds that are short enough for a manifest, and that readers interpret correctly.
fn usable_bounds(bounds: &HashMap<i32, Datum>) -> HashMap<i32, Datum> {
    let mut bounds = bounds.clone();
    bounds.retain(|_, bound| match bound.literal() {
        PrimitiveLiteral::String(text) => text.len() <= BOUND_BYTES_MAX,
        PrimitiveLiteral::Binary(bytes) => bytes.len() <= BOUND_BYTES_MAX,
        // Iceberg's Java readers compare UUIDs as signed numbers, and would skip rows and deletes.
        PrimitiveLiteral::UInt128(_) => false,
        _ => true,
    });
    bounds
}

/// Returns the Parquet codec. The connector's settings take precedence over the table's properties.
fn compression(files: &Files<'_>) -> Compression {
    let config = &files.catalog.config;
    let setting = |name: &str| {
        let configured = config.originals().get(&format!("iceberg.tables.write-props.{name}"));
        configured.map(String::as_str).or(files.table.metadata["properties"][name].as_str())
    };

    let name = match &*setting(CODEC).unwrap_or("zstd").to_ascii_lowercase() {
        leveled @ ("zstd" | "gzip" | "brotli") => format!("{leveled}({})", setting(LEVEL).unwrap_or("3")),
        "lz4" => "lz4_raw".to_owned(),
        other => other.to_owned(),
    };
    match name.parse() {
        Ok(Compression::LZO) | Err(_) => {
            config.warnings().warn(CODEC, format_args!("{name:.40} is not supported, so zstd is used"));
            Compression::ZSTD(ZstdLevel::default())
        }
        Ok(codec) => codec,
    }
}

/// Writes and stores one file for each partition.
pub(super) async fn write(
    content: DataContentType,
    schema: &SchemaRef,
    spec: &PartitionSpec,
    partitions: Partitioned<'_>,
    files: &Files<'_>,
) -> Result<Vec<DataFile>> {
    let mut written = Vec::new();
    for (partition, rows) in partitions {
        let mut writer = Writer::new(content, schema, files).await?;
        writer.write_rows(&rows).await?;
        written.extend(writer.finish(spec.spec_id(), &partition, files).await?);
    }
    Ok(written)
}

/// Writes rows that are Arrow batches already, followed by `rows`, to one data file.
pub(super) async fn write_unpartitioned(
    arrays: &[&RecordBatch],
    rows: &[&Value],
    schema: &SchemaRef,
    spec: &PartitionSpec,
    files: &Files<'_>,
) -> Result<Vec<DataFile>> {
    assert!(spec.fields().is_empty(), "rows become arrays early only in a table without partitions");
    let mut writer = Writer::new(DataContentType::Data, schema, files).await?;
    for batch in arrays {
        writer.write(batch).await?;
    }
    writer.write_rows(rows).await?;
    Ok(Vec::from_iter(writer.finish(spec.spec_id(), &Struct::empty(), files).await?))
}

/// Rows by their partition.
pub(super) type Partitioned<'a> = IndexMap<Struct, Vec<&'a Value>>;

/// Groups rows by their partition under `spec`.
pub(super) fn partitioned<'a>(
    schema: &SchemaRef,
    spec: &PartitionSpec,
    rows: &[&'a Value],
) -> Result<Partitioned<'a>> {
    let arrow = Arc::new(schema_to_arrow_schema(schema).map_err(failed)?);
    let mut partitions = Partitioned::new();
    if spec.is_unpartitioned() {
        partitions.insert(spec.fields().iter().map(|_| None).collect(), rows.to_vec());
    } else {
        // The `iceberg` crate computes some days before 1970 wrongly, so days are derived from hours. `in_hours` marks
        // those fields.
        let (hourly, in_hours) = days_as_hours(spec, schema)?;
        let calculator = PartitionValueCalculator::try_new(&hourly, schema).map_err(failed)?;

        for rows in rows.chunks(BATCH_ROWS) {
            let values = calculator.calculate(&arrays::batch(&arrow, rows)?).map_err(failed)?;
            for (row, value) in rows
                .iter()
                .zip(arrow_struct_to_literal(&values, calculator.partition_type()).map_err(failed)?)
            {
                let Some(Literal::Struct(partition)) = value else {
                    return Err(Error::fatal("a row has no partition"));
                };
                let partition = partition.into_iter().zip(&in_hours).map(|value| match value {
                    (Some(Literal::Primitive(PrimitiveLiteral::Int(hours))), true) => {
                        Some(Literal::date(hours.div_euclid(24)))
                    }
                    (value, _) => value,
                });
                partitions.entry(partition.collect()).or_default().push(row);
            }
        }
    }
    Ok(partitions)
}

/// Returns the spec with each `day` transform of a timestamp replaced by `hour`, and a flag for each field that says
/// whether it was replaced. The `iceberg` crate computes a wrong day in the last second of each day before 1970, so
/// the caller derives days from hours.
fn days_as_hours(spec: &PartitionSpec, schema: &SchemaRef) -> Result<(PartitionSpec, Vec<bool>)> {
    let mut definition = serde_json::to_value(spec).map_err(failed)?;
    let replaced: Vec<_> = spec
        .fields()
        .iter()
        .map(|field| {
            field.transform == Transform::Day && source_type(field, schema) != Some(&PrimitiveType::Date)
        })
        .collect();
    for index in (0..replaced.len()).filter(|index| replaced[*index]) {
        definition["fields"][index]["transform"] = "hour".into();
    }
    Ok((typed_spec(&definition, schema)?, replaced))
}
