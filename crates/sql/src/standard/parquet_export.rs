//! Writes the rows of a query to standard output as Parquet, for `ottla sql --output parquet`.

use serde_json::value::RawValue;
use standard_sql::ParquetWriter;

use crate::data::types::Field;
use crate::error::Result;
use crate::prompt::export::write_error;
use crate::record_formats::json::read_value;
use crate::syntax::parser;

/// A Parquet file that is being written to standard output.
pub(crate) struct ParquetExport {
    writer: Box<ParquetWriter>,
    columns: Vec<Field>,
}

impl ParquetExport {
    /// Begins a file. Each column is given as its name and the text of its type.
    pub(crate) fn start<'a>(columns: impl Iterator<Item = (&'a str, &'a str)>) -> Result<Self> {
        let columns = columns
            .map(|(name, kind)| Ok(Field { name: name.to_owned(), kind: parser::kind(kind)? }))
            .collect::<Result<Vec<_>>>()?;
        let writer = ParquetWriter::new(Box::new(std::io::stdout()), &columns).map_err(write_error)?;
        Ok(Self { writer: Box::new(writer), columns })
    }

    /// Writes a row, whose JSON text has `size` bytes.
    pub(crate) fn write(&mut self, cells: &[&RawValue], size: usize) -> Result<()> {
        let values = cells
            .iter()
            .zip(&self.columns)
            .map(|(cell, column)| read_value(cell.get(), &ParquetWriter::input_type(&column.kind)))
            .collect::<Result<Vec<_>, _>>()
            .map_err(write_error)?;
        self.writer.write(&values, size).map_err(write_error)
    }

    pub(crate) fn finish(self) -> Result<()> {
        self.writer.finish().map_err(write_error)
    }
}
