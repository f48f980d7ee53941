//! `ottla produce --file`.

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use client::Record;
use operations::records::Destination;
pub(super) use operations::records::files::Stream;
use operations::records::files::{self, FILE_MAX, FileType};
use operations::{Error, Result};

use crate::io_error;

#[derive(Args)]
#[command(next_help_heading = "Files")]
pub(super) struct FileFlags {
    /// A CSV, Excel, JSON, text or binary file, or an export; - is standard input. May be repeated
    #[arg(short, long)]
    file: Vec<PathBuf>,
    /// csv, excel, json, text, binary (the file is one record) or records (JSON with key and value) [default: by name and content]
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
    /// The column or field that is the key, such as id or customer.id
    #[arg(long, value_name = "PATH", conflicts_with_all = ["value", "tombstone", "key_separator"])]
    key_field: Option<String>,
    /// The type of a column: text, number or boolean [default: by the topic's schema, or by its cells]
    #[arg(long, value_name = "NAME=TYPE", requires = "file", value_parser = crate::pair, value_delimiter = ',')]
    column_type: Vec<(String, String)>,
}

impl FileFlags {
    /// Returns the contents of each file.
    pub(super) fn read(&self) -> Result<Vec<Vec<u8>>> {
        self.file.iter().map(|path| read(path)).collect()
    }

    pub(super) fn stream(&self) -> Stream {
        Stream::new(self.key_field.clone())
    }

    /// Converts the file contents that [`Self::read`] has returned to records.
    pub(super) fn records(
        &self,
        contents: Vec<Vec<u8>>,
        destination: &mut Destination<'_>,
    ) -> Result<Vec<Record>> {
        let mut options = files::Options::default();
        options.file_type = self.file_type;
        options.sheet = self.sheet.clone();
        options.key_field = self.key_field.clone();
        options.encoding = self.encoding.clone();
        options.separator = self.separator.clone();
        options.header_row = self.header_row;
        self.column_type.iter().try_for_each(|(column, kind)| options.column_types.set(column, kind))?;

        let mut records = Vec::new();
        for (path, bytes) in self.file.iter().zip(contents) {
            options.name = path.display().to_string();
            records.extend(files::records(destination, &bytes, options.clone())?);
        }
        Ok(records)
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
