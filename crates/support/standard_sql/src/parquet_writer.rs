//! Writes rows as a Parquet file.
//!
//! The crate `parquet` is the version that the connectors use, so that the binary holds only one. That version needs an older Arrow
//! than DataFusion's: here, `arrow_array`, `arrow_ipc` and `arrow_schema` are the older Arrow, and `datafusion::arrow` is the newer.

use std::io::{self, Write};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::ipc::writer::StreamWriter;
use formats::data::types::{Field, SqlType};
use formats::data::value::Value;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::Compression;
use parquet::file::properties::{EnabledStatistics, WriterProperties};

use crate::batch::BatchBuilder;
use crate::types::arrow_schema;
use crate::values::cast;

const ROW_GROUP_BYTES: usize = 64 << 20;

/// A Parquet file that is being written. Without [`Self::finish`] it has no footer, so no reader accepts it.
pub struct ParquetWriter {
    writer: ArrowWriter<Box<dyn Write + Send>>,
    schema: SchemaRef,
    rows: BatchBuilder,
}

/// Gives a computed decimal 38 digits in place of Arrow's 76, because many readers accept only 38. A longer value
/// fails the export.
fn narrowed(column: &Field) -> Field {
    match column.kind {
        SqlType::Decimal { precision: 76, scale: scale @ ..=24 } => {
            Field { name: column.name.clone(), kind: SqlType::decimal(38, scale) }
        }
        _ => column.clone(),
    }
}

/// Returns the settings of the writer. Before version 60, `parquet` marks a page as all null if the page has as many
/// nulls as rows, as the list `[1, null]` does. Readers would skip that page, so repeated columns get no page index.
fn properties(schema: &arrow_schema::Schema) -> io::Result<WriterProperties> {
    let mut properties = WriterProperties::builder().set_compression(Compression::SNAPPY);
    for column in ArrowSchemaConverter::new().convert(schema)?.columns() {
        if column.max_rep_level() > 0 {
            properties =
                properties.set_column_statistics_enabled(column.path().clone(), EnabledStatistics::Chunk);
        }
    }
    Ok(properties.build())
}

/// Copies a batch from DataFusion's Arrow to Parquet's, through Arrow's IPC format, which is the same in both versions.
fn to_parquet_arrow(batch: &RecordBatch) -> io::Result<arrow_array::RecordBatch> {
    let mut writer = StreamWriter::try_new(Vec::new(), batch.schema_ref()).map_err(io::Error::other)?;
    writer.write(batch).map_err(io::Error::other)?;
    let stream = writer.into_inner().map_err(io::Error::other)?;

    let mut reader = arrow_ipc::reader::StreamReader::try_new(&*stream, None).map_err(io::Error::other)?;
    reader.next().expect("the stream holds one batch").map_err(io::Error::other)
}

impl ParquetWriter {
    /// Returns the type in which the caller passes a column's values. Times are passed as ISO 8601 text, which can
    /// have microseconds.
    pub fn input_type(kind: &SqlType) -> SqlType {
        match kind {
            SqlType::Time | SqlType::Timestamp => SqlType::String,
            SqlType::Array(item) => SqlType::array(Self::input_type(item)),
            SqlType::Map(key, value) => SqlType::map(Self::input_type(key), Self::input_type(value)),
            SqlType::Struct(fields) => SqlType::structure(
                fields.iter().map(|field| (field.name.clone(), Self::input_type(&field.kind))),
            ),
            _ => kind.clone(),
        }
    }

    /// Starts a file with these columns.
    ///
    /// # Errors
    /// Columns that Parquet cannot hold.
    pub fn new(out: Box<dyn Write + Send>, columns: &[Field]) -> io::Result<Self> {
        let mut names = std::collections::BTreeSet::new();
        if let Some(Field { name, .. }) = columns.iter().find(|column| !names.insert(&column.name)) {
            return Err(io::Error::other(format!("two columns are named {name}: rename one with AS")));
        }

        let columns = &Vec::from_iter(columns.iter().map(narrowed));
        let input =
            |column: &Field| Field { name: column.name.clone(), kind: Self::input_type(&column.kind) };
        let schema = arrow_schema(columns);
        let file_schema = to_parquet_arrow(&RecordBatch::new_empty(schema.clone()))?.schema();
        let properties = properties(&file_schema)?;

        Ok(Self {
            writer: ArrowWriter::try_new(out, file_schema, Some(properties))?,
            rows: BatchBuilder::new(&columns.iter().map(input).collect::<Vec<_>>(), 8192),
            schema,
        })
    }

    /// Appends a row of about so many bytes.
    ///
    /// # Errors
    /// A value that is out of range, or a failed write.
    pub fn write(&mut self, row: &[Value], bytes: usize) -> io::Result<()> {
        self.rows.row(bytes).iter_mut().zip(row).for_each(|(column, value)| column.push(value));
        if self.rows.is_full() { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        let batch = self.rows.finish().and_then(|batch| {
            let columns = batch.0.columns().iter().zip(self.schema.fields());
            let columns =
                columns.map(|(column, field)| cast(column, field.data_type())).collect::<Result<_, _>>()?;
            Ok(RecordBatch::try_new(self.schema.clone(), columns)?)
        });

        self.writer.write(&to_parquet_arrow(&batch.map_err(io::Error::other)?)?)?;
        if self.writer.memory_size() > ROW_GROUP_BYTES {
            self.writer.flush()?;
        }
        Ok(())
    }

    /// Writes the last rows and the footer.
    ///
    /// # Errors
    /// Those of [`Self::write`].
    pub fn finish(mut self) -> io::Result<()> {
        self.flush()?;
        self.writer.into_inner()?.flush()
    }
}
