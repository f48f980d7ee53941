//! Writes data files and equality delete files, one for each partition of the table.

use std::sync::Arc;

use connect::{Error, Properties, Result, Value};
use iceberg::arrow::{PartitionValueCalculator, arrow_struct_to_literal, schema_to_arrow_schema};
use iceberg::io::{FileIO, OutputFile};
use iceberg::spec::{
    DataContentType, DataFile, Literal, PartitionSpec, PrimitiveLiteral, PrimitiveType, SchemaRef, Struct,
    Transform,
};
use iceberg::writer::file_writer::{FileWriter, FileWriterBuilder, ParquetWriterBuilder};
use iceberg_parquet::basic::Compression;
use iceberg_parquet::file::properties::WriterProperties;
use indexmap::IndexMap;

use super::catalog::{Catalog, Loaded};
use super::metadata::{directory, source_type, typed_spec};
use super::{arrays, failed};
use crate::common::random::{random_bytes, uuid};

const BATCH_ROWS: usize = 4096;
const CODEC: &str = "write.parquet.compression-codec";
const LEVEL: &str = "write.parquet.compression-level";

/// A UUID, because some stores accept only the file names that Iceberg's own writers use.
pub(super) fn random_name() -> String {
    uuid(&random_bytes())
}

/// The files of a table. The writers fill a buffer in memory, which then goes through the connectors' own store.
pub(super) struct Files<'a> {
    catalog: &'a Catalog,
    pub(super) table: &'a Loaded,
    memory: FileIO,
}

impl<'a> Files<'a> {
    pub(super) fn new(catalog: &'a Catalog, table: &'a Loaded) -> Self {
        Self { catalog, table, memory: FileIO::new_with_memory() }
    }

    /// `kind` is `data` or `metadata`.
    pub(super) fn create(&self, kind: &str, name: &str) -> Result<OutputFile> {
        self.memory.new_output(format!("{}/{name}", directory(&self.table.metadata, kind))).map_err(failed)
    }

    pub(super) async fn upload(&self, path: &str) -> Result<()> {
        let bytes = self.memory.new_input(path).map_err(failed)?.read().await.map_err(failed)?;
        self.memory.delete(path).await.map_err(failed)?;
        let (store, name) = self.catalog.store(self.table, path)?;
        store.put(name, bytes.into()).await
    }

    pub(super) async fn download(&self, path: &str) -> Result<Vec<u8>> {
        let (store, name) = self.catalog.store(self.table, path)?;
        store.get(name).await
    }

    /// `overrides` take precedence over the table's properties.
    fn compression(&self, overrides: &Properties) -> Result<Compression> {
        let setting = |name: &str| {
            overrides.get(name).map(String::as_str).or(self.table.metadata["properties"][name].as_str())
        };
        let name = match &*setting(CODEC).unwrap_or("zstd").to_ascii_lowercase() {
            leveled @ ("zstd" | "gzip" | "brotli") => format!("{leveled}({})", setting(LEVEL).unwrap_or("3")),
            "lz4" => "lz4_raw".to_owned(),
            other => other.to_owned(),
        };
        name.parse()
            .map_err(|_| Error::fatal(format!("{CODEC} and {LEVEL} ask for {name}, which is not supported")))
    }

    /// For deletes, `schema` has only the id columns.
    pub(super) async fn write(
        &self,
        content: DataContentType,
        schema: &SchemaRef,
        spec: &PartitionSpec,
        partitions: Partitioned<'_>,
        overrides: &Properties,
    ) -> Result<Vec<DataFile>> {
        let arrow = Arc::new(schema_to_arrow_schema(schema).map_err(failed)?);
        // One row group, because the file's bounds would leave out any group whose statistics are truncated.
        let properties = WriterProperties::builder()
            .set_compression(self.compression(overrides)?)
            .set_max_row_group_row_count(None);
        let (builder, id, mut files) =
            (ParquetWriterBuilder::new(properties.build(), schema.clone()), random_name(), Vec::new());
        let ids: Option<Vec<_>> = (content != DataContentType::Data)
            .then(|| schema.as_struct().fields().iter().map(|field| field.id).collect());
        for (index, (partition, rows)) in partitions.into_iter().enumerate() {
            let mut writer = builder
                .build(self.create("data", &format!("{id}-{index:05}.parquet"))?)
                .await
                .map_err(failed)?;
            for rows in rows.chunks(BATCH_ROWS) {
                writer.write(&arrays::batch(&arrow, rows)?).await.map_err(failed)?;
            }
            for mut file in writer.close().await.map_err(failed)? {
                file.content(content)
                    .partition(partition.clone())
                    .partition_spec_id(spec.spec_id())
                    .equality_ids(ids.clone());
                let file = file.build().map_err(failed)?;
                self.upload(file.file_path()).await?;
                files.push(file);
            }
        }
        Ok(files)
    }
}

/// Rows by their partition.
pub(super) type Partitioned<'a> = IndexMap<Struct, Vec<&'a Value>>;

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

/// Replaces the days of timestamps with hours, and returns which fields those are. The crate's day is wrong in the last second of each day before 1970.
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
