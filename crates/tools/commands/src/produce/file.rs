//! `ottla produce --file`.

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use client::Record;
use operations::records::Destination;
use operations::records::files::{self, FILE_MAX, FileType};
use operations::{Error, Result};

use crate::io_error;

#[derive(Args)]
pub(super) struct FileFlags {
    /// A CSV, Excel, JSON or text file, or an export; - is standard input
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// csv, excel, json or text [default: by name and content]
    #[arg(long, value_name = "TYPE", requires = "file")]
    file_type: Option<FileType>,
    /// The separator of CSV, such as ';' or tab [default: detected]
    #[arg(long, value_name = "CHARACTER", requires = "file")]
    separator: Option<String>,
    /// The line or row that has the names of the columns [default: detected]
    #[arg(long, value_name = "NUMBER", requires = "file")]
    header_row: Option<usize>,
    /// The sheet of a workbook
    #[arg(long, requires = "file")]
    sheet: Option<String>,
    /// The encoding of a file that is not Unicode, such as windows-1251 or shift_jis
    #[arg(long, value_name = "NAME", requires = "file")]
    encoding: Option<String>,
    /// The column or field that is the key
    #[arg(long, value_name = "NAME", requires = "file")]
    key_field: Option<String>,
    /// The type of a column: text, number or boolean [default: by the topic's schema, or by its cells]
    #[arg(long, value_name = "NAME=TYPE", requires = "file", value_parser = crate::pair, value_delimiter = ',')]
    column_type: Vec<(String, String)>,
}

impl FileFlags {
    /// Returns the records of the file, or `None` without `--file`.
    pub(super) fn records(&self, destination: &mut Destination<'_>) -> Result<Option<Vec<Record>>> {
        let Some(file) = &self.file else { return Ok(None) };
        let mut options = files::Options::default();
        options.name = file.display().to_string();
        (options.file_type, options.sheet, options.key_field) =
            (self.file_type, self.sheet.clone(), self.key_field.clone());
        (options.encoding, options.separator) = (self.encoding.clone(), self.separator.clone());
        options.header_row = self.header_row;
        self.column_type.iter().try_for_each(|(column, kind)| options.column_types.set(column, kind))?;
        files::records(destination, &read(file)?, options).map(Some)
    }
}

/// Reads at most one byte more than the limit, which is enough for the file to be refused.
fn read(path: &Path) -> Result<Vec<u8>> {
    let input: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path).map_err(io_error(path))?)
    };
    if std::fs::metadata(path).is_ok_and(|file| file.len() > FILE_MAX as u64) {
        return Err(Error::invalid(format!(
            "{} is larger than {} MiB; split it",
            path.display(),
            FILE_MAX >> 20
        )));
    }
    let mut bytes = Vec::new();
    input.take(FILE_MAX as u64 + 1).read_to_end(&mut bytes).map_err(io_error(path))?;
    Ok(bytes)
}
