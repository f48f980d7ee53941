//! Turns a file into records: CSV, Excel, JSON, lines of text, an export, or one record for all of it.
//!
//! Invariant: the whole file is checked before a record is returned, so a bad row never leaves half of it in a topic.

mod column;
mod column_types;
mod copies;
mod dump;
mod header;
mod import;
mod indented;
mod stream;
mod table;
#[cfg(test)]
mod tests;

use std::str::FromStr;

use client::Record;
pub use formats::codec::json::compact;
use serde_json::value::RawValue;

use super::Destination;
use crate::{Error, Result};
pub use column_types::ColumnTypes;
use import::{Form, Import};
pub use stream::Stream;

/// Larger files are refused, because their records are held in memory.
pub const FILE_MAX: usize = 1 << 30;
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

/// The number of a line, row or JSON value, and its bytes.
pub type Item = (usize, Vec<u8>);

/// The type of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileType {
    /// A table with a header row. Each row becomes a JSON object.
    Csv,
    /// The same in an `.xlsx` or `.xls` workbook.
    Excel,
    /// An array, or a sequence of values such as JSON lines or an export.
    Json,
    /// A record for each line that is not empty.
    Text,
    /// One record with all bytes of the file.
    Binary,
    /// JSON objects with the members `key`, `value` and `headers`.
    Records,
}

impl FromStr for FileType {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Ok(match &*text.to_lowercase() {
            "csv" | "tsv" | "tab" => Self::Csv,
            "excel" | "xlsx" | "xlsm" | "xls" | "ods" => Self::Excel,
            "json" | "jsonl" | "ndjson" => Self::Json,
            "text" | "txt" | "log" => Self::Text,
            "binary" => Self::Binary,
            "records" => Self::Records,
            _ => {
                return Err(Error::invalid(format!(
                    "'{text}' is not one of csv, excel, json, text, binary and records."
                )));
            }
        })
    }
}

/// How to read a file.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The file's name, whose extension gives its type.
    pub name: String,
    /// The file's type, which overrides the extension.
    pub file_type: Option<FileType>,
    /// The sheet of a workbook that has several.
    pub sheet: Option<String>,
    /// The encoding of text that is not Unicode, such as `windows-1251`.
    pub encoding: Option<String>,
    /// The separator of CSV: one ASCII character, `tab` or `\t`.
    pub separator: Option<String>,
    /// The number of a table's header line or row, from 1.
    pub header_row: Option<usize>,
    /// The column or field whose value is the key.
    pub key_field: Option<String>,
    /// The types of a table's columns, where neither the topic's schema nor the cells should decide.
    pub column_types: ColumnTypes,
}

impl Options {
    /// The type that the flags or the name give the file.
    fn declared_type(&self) -> Option<FileType> {
        let by_flags = (self.separator.is_some() || self.header_row.is_some()).then_some(FileType::Csv);
        let by_name = self.name.rsplit_once('.').and_then(|(_, extension)| extension.parse().ok());
        self.file_type
            .or(by_flags)
            .or(by_name.filter(|kind| !matches!(kind, FileType::Binary | FileType::Records)))
    }
}

/// The texts of a file's records.
#[derive(Debug, Default, PartialEq, Eq)]
struct Contents {
    /// The text of each record, with the number of its line, row or array item.
    values: Vec<(usize, String)>,
    /// What those numbers count: `line`, `row` or `value`.
    unit: &'static str,
    /// What the user should know about how the file was read.
    notes: Vec<String>,
}

/// Returns the records of a file for a topic. The destination gets the notes on how it was read.
///
/// # Errors
/// What is wrong with the file and where.
pub fn records(destination: &mut Destination<'_>, bytes: &[u8], mut options: Options) -> Result<Vec<Record>> {
    if bytes.len() > FILE_MAX {
        return Err(Error::invalid(format!(
            "{} is larger than {} MiB; split it",
            options.name,
            FILE_MAX >> 20
        )));
    }
    if options.file_type == Some(FileType::Binary) || is_one_document(bytes, &options) {
        return Ok(vec![whole_file(destination, bytes, &options).map_err(|error| error.at(&options.name))?]);
    }

    let lines = || bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    // The binary data in a dump of kcat has no text encoding. `choices[1].is_open()` means that the user has chosen no
    // encoding for values.
    let is_binary_dump = options.encoding.is_none()
        && options.file_type != Some(FileType::Text)
        && destination.options.choices[1].is_open()
        && std::str::from_utf8(bytes).is_err()
        && lines().next().is_some_and(|first| dump::is_line(&String::from_utf8_lossy(first)));
    let (items, unit): (Vec<Item>, _) = if is_binary_dump {
        ((1..).zip(lines().map(Vec::from)).filter(|(_, line)| !line.is_empty()).collect(), "line")
    } else {
        options.column_types.add_schema(destination);
        let Contents { values, unit, notes } =
            read(bytes, &options).map_err(|error| error.at(&options.name))?;
        for note in &notes {
            destination.note(note);
        }
        (values.into_iter().map(|(number, text)| (number, text.into_bytes())).collect(), unit)
    };

    // The first item decides the form: whether each item is only a value, or a whole record as some tool prints it.
    let mut form = match items.first() {
        Some((_, first)) if options.file_type != Some(FileType::Text) => {
            Form::of(first, options.key_field.is_some(), destination)
        }
        _ => Form::Value,
    };

    // The user has declared that the file has whole records. If no known form is recognized, they are read as a dump
    // of another tool.
    if form == Form::Value && options.file_type == Some(FileType::Records) {
        form = Form::Dump;
    }
    Import::new(form, options.key_field, format!("{}, {unit}", options.name)).records(destination, &items)
}

/// Whether a file of no declared type is binary data, or an XML document whose lines mean nothing alone.
fn is_one_document(bytes: &[u8], options: &Options) -> bool {
    if options.declared_type().is_some()
        || options.encoding.is_some()
        || bytes.starts_with(GZIP_MAGIC)
        || spreadsheets::workbook::is_workbook(bytes)
    {
        return false;
    }

    let text = base::text::decode_lossy(bytes);
    let has_control_codes = std::str::from_utf8(bytes).is_err() && text.contains(|letter| letter < '\x07');
    let name = options.name.to_lowercase();
    // A short Protobuf message is often valid UTF-8.
    let is_named_binary =
        (name.ends_with(".bin") || name.ends_with(".pb")) && !super::format::is_printable(bytes);
    let mut lines = text.trim().lines().map(str::trim);
    let is_xml = name.ends_with(".xml")
        && (lines.next().is_some_and(|first| first.ends_with("?>"))
            || lines.next_back().is_some_and(|last| last.starts_with("</")));
    text.contains('\0') || has_control_codes || is_named_binary || is_xml
}

fn whole_file(destination: &mut Destination<'_>, bytes: &[u8], options: &Options) -> Result<Record> {
    let flags = [&options.key_field, &options.sheet, &options.separator, &options.encoding];
    if flags.iter().any(|flag| flag.is_some()) || options.header_row.is_some() {
        return Err(Error::invalid("the file is one record, so the flags for tables and text do not apply"));
    }
    options.column_types.check_names(&[])?;
    if options.file_type.is_none() {
        destination.note("A binary file or an XML document is written as one record. --file-type decides.");
    }
    if !destination.options.choices[1].is_open() {
        return destination.record(None, Some(bytes));
    }
    let record = Record::new(destination.topic.clone()).value(bytes.to_vec());
    destination.check_outline(&record);
    destination.admit(record)
}

/// Splits a workbook or a text file into the texts of its values. The rows of a table become JSON objects.
fn read(bytes: &[u8], options: &Options) -> Result<Contents> {
    if options.separator.is_some()
        && (spreadsheets::workbook::is_workbook(bytes)
            || options.file_type.is_some_and(|kind| kind != FileType::Csv))
    {
        return Err(Error::invalid("--separator applies only to CSV"));
    }

    if spreadsheets::workbook::is_workbook(bytes) {
        let rows = spreadsheets::workbook::rows(bytes, options.sheet.as_deref()).map_err(|cause| {
            // Any ZIP file begins like a workbook.
            let remedy = if options.declared_type().is_none() {
                "; --file-type binary sends it as one record"
            } else {
                ""
            };
            Error::invalid(cause + remedy)
        })?;

        // The `false` says that the numbers of a workbook never have decimal commas.
        return table::objects(rows, "row", false, options);
    }

    if bytes.starts_with(GZIP_MAGIC) {
        return Err(Error::invalid(
            "the file is compressed with gzip; unpack it first, or send it as one record with --file-type binary",
        ));
    }
    let text = decode(bytes, options.encoding.as_deref())?;
    if text.contains('\0') {
        return Err(Error::invalid(
            "the file is neither text nor an Excel workbook; --file-type binary sends it as one record, and --encoding utf-16le reads UTF-16 without a byte-order mark",
        ));
    }

    let mut notes = Vec::new();
    if options.sheet.is_some() {
        notes.push("The file is not a workbook, so --sheet has no effect.".to_owned());
    }
    let separator = options.separator.as_deref().map(parse_separator).transpose()?;
    let file_type = options.declared_type().unwrap_or_else(|| type_by_content(&text, &mut notes));
    if !matches!(file_type, FileType::Csv | FileType::Excel) {
        // Only a table has columns, so the names of typed columns are checked against an empty header.
        options.column_types.check_names(&[])?;
    }

    let mut contents = match file_type {
        FileType::Excel if text.trim_start().starts_with('<') => {
            Err(Error::invalid("the file is HTML or XML, not a workbook; save it as .xlsx or .csv"))
        }
        FileType::Csv | FileType::Excel => table::csv(&text, separator, options),
        FileType::Binary => unreachable!("a binary file is not read as text"),
        FileType::Json | FileType::Records => {
            // The second argument says whether the file may be one array of values, which a file of JSON lines is not.
            json(&text, ![".jsonl", ".ndjson"].iter().any(|end| options.name.to_lowercase().ends_with(end)))
        }
        FileType::Text => {
            let end = if text.contains('\n') { '\n' } else { '\r' };
            let values = (1..)
                .zip(text.split(end).map(|line| line.trim_end_matches('\r')))
                .filter(|(_, line)| !line.is_empty())
                .map(|(number, line)| (number, line.to_owned()));
            Ok(Contents { values: values.collect(), unit: "line", notes: Vec::new() })
        }
    }?;

    contents.notes.extend(notes);
    if contents.values.is_empty() { Err(Error::invalid("the file has no records")) } else { Ok(contents) }
}

fn type_by_content(text: &str, notes: &mut Vec<String>) -> FileType {
    let start = String::from_iter(text.chars().filter(|letter| !letter.is_whitespace()).take(3));
    if start.starts_with(['{', '[']) {
        let Err(error) = json(text, true) else { return FileType::Json };
        if start.trim_start_matches('[').starts_with("{\"") {
            notes.push(format!("Each line is a record, because the file is {error}."));
        }
    } else if looks_like_table(text) {
        notes.push("Each line is a record. If the file is a table, add --file-type csv.".to_owned());
    }
    FileType::Text
}

fn parse_separator(text: &str) -> Result<u8> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n\0".contains(byte) => Ok(*byte),
        _ => Err(Error::invalid(format!("'{text}' is not a separator; use one ASCII character, or tab"))),
    }
}

/// Whether most of the first rows have the same number of cells, and more than one.
fn looks_like_table(text: &str) -> bool {
    let widths: Vec<_> = spreadsheets::records(text, spreadsheets::separator(text))
        .take(spreadsheets::SAMPLE)
        .map(|row| row.len())
        .collect();
    let alike = |width| widths.iter().filter(|other| *other == width).count();
    widths.iter().any(|width| *width > 1 && alike(width) > (widths.len() / 2).max(1))
}

/// Decodes the file in the encoding that the user has named, or else as UTF-8.
fn decode(bytes: &[u8], encoding: Option<&str>) -> Result<String> {
    let name = encoding.unwrap_or("utf-8");
    let encoding = encoding_rs::Encoding::for_label(name.as_bytes())
        .ok_or_else(|| Error::invalid(format!("'{name}' is not an encoding")))?;
    base::text::decode_as(encoding, bytes).map_err(|error| {
        Error::invalid(format!("{error}, or name its encoding with --encoding, such as windows-1252 (Western), windows-1250 (Central European) or utf-16le"))
    })
}

fn json(text: &str, may_be_array: bool) -> Result<Contents> {
    let values =
        serde_json::Deserializer::from_str(text).into_iter::<&RawValue>().collect::<Result<Vec<_>, _>>();
    let mut values = values.map_err(|error| Error::invalid(format!("invalid JSON: {error}")))?;
    let is_array = matches!(values[..], [only] if only.get().starts_with('[') && (may_be_array || only.get().contains('\n')));
    if is_array
        && let [only] = values[..]
        && let Ok(items) = serde_json::from_str(only.get())
    {
        values = items;
    }
    // A value on one line is not compacted, because its spaces may be those of an exported record.
    let text_of =
        |value: &str| if is_array || value.contains('\n') { compact(value) } else { value.to_owned() };
    Ok(Contents {
        values: (1..).zip(values).map(|(number, value)| (number, text_of(value.get()))).collect(),
        unit: "value",
        notes: Vec::new(),
    })
}
