//! Turns a file into records: CSV, Excel, JSON, lines of text, or an export.
//!
//! Invariant: the whole file is checked before a record is returned, so a bad row never leaves half of it in a topic.

mod column_types;
mod copies;
mod header;
mod table;
#[cfg(test)]
mod tests;

use std::str::FromStr;

use client::Record;
pub use formats::codec::json::compact;
use serde_json::value::RawValue;
use session::record_line;

use super::{Destination, envelope};
use crate::{Error, Result};
pub use column_types::ColumnTypes;

/// Larger files are refused, because their records are held in memory.
pub const FILE_MAX: usize = 1 << 30;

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
}

impl FromStr for FileType {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Ok(match &*text.to_lowercase() {
            "csv" | "tsv" | "tab" => Self::Csv,
            "excel" | "xlsx" | "xlsm" | "xls" | "ods" => Self::Excel,
            "json" | "jsonl" | "ndjson" => Self::Json,
            "text" | "txt" | "log" => Self::Text,
            _ => return Err(Error::invalid(format!("'{text}' is not one of csv, excel, json and text."))),
        })
    }
}

/// How to read a file.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The file's name, whose extension gives its type.
    pub name: String,
    /// Its type, whatever its name.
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

/// The texts of a file's records.
#[derive(Debug, Default, PartialEq, Eq)]
struct Contents {
    /// With the number of their line, row or array item.
    values: Vec<(usize, String)>,
    /// What that number counts.
    unit: &'static str,
    /// What the user should know about how the file was read.
    notes: Vec<String>,
}

/// Returns the records of a file for a topic. The destination gets the notes on how it was read.
///
/// # Errors
/// What is wrong with the file and where.
pub fn records(destination: &mut Destination<'_>, bytes: &[u8], mut options: Options) -> Result<Vec<Record>> {
    options.column_types.add_schema(destination);
    let Contents { values, unit, notes } = read(bytes, &options).map_err(|error| error.at(&options.name))?;
    notes.iter().for_each(|note| destination.note(note));
    let at = |index: usize, error: Error| error.at(format!("{}, {unit} {}", options.name, values[index].0));
    let is_text = options.file_type == Some(FileType::Text);
    match values
        .first()
        .map(|(_, first)| (record_line::is_line(first), envelope::is_line(first)))
        .filter(|_| !is_text)
    {
        Some((true, _) | (_, true)) if options.key_field.is_some() => {
            Err(Error::invalid("The file's records have their own keys, so --key-field does not apply."))
        }
        Some((true, _)) => copies::of_export(destination, &values, &at),
        Some((_, true)) => copies::of_envelopes(destination, &values, &at),
        _ => {
            let mut record = |text: &str| {
                let key = options.key_field.as_ref().map(|field| key(text, field)).transpose()?.flatten();
                if key.is_none() && options.key_field.is_some() {
                    destination.note("The key field of some records is empty, so they have no key.");
                }
                if is_text {
                    destination.record(key.as_deref(), Some(text))
                } else {
                    destination.line(key.as_deref(), text)
                }
            };
            values
                .iter()
                .enumerate()
                .map(|(index, (_, text))| record(text).map_err(|error| at(index, error)))
                .collect()
        }
    }
}

/// Returns the text of a JSON object's field, or `None` if it is null.
fn key(json: &str, field: &str) -> Result<Option<String>> {
    let members = formats::codec::json::members(json)
        .map_err(|_| Error::invalid("it is not a JSON object, so it has no key field"))?;
    let plain = |name: &str| name.trim().to_lowercase();
    let found = members
        .iter()
        .find(|(name, _)| name == field)
        .or_else(|| members.iter().find(|(name, _)| plain(name) == plain(field)));
    let names = || members.iter().map(|(name, _)| &**name).collect::<Vec<_>>().join(", ");
    let raw = found
        .ok_or_else(|| Error::invalid(format!("there is no field '{field}', only {}", names())))?
        .1
        .get();
    Ok(serde_json::from_str::<Option<String>>(raw).unwrap_or_else(|_| Some(raw.to_owned())))
}

fn read(bytes: &[u8], options: &Options) -> Result<Contents> {
    if bytes.len() > FILE_MAX {
        return Err(Error::invalid(format!("the file is larger than {} MiB; split it", FILE_MAX >> 20)));
    }
    if options.separator.is_some()
        && (tables::workbook::is_workbook(bytes)
            || options.file_type.is_some_and(|kind| kind != FileType::Csv))
    {
        return Err(Error::invalid("--separator applies only to CSV"));
    }
    if tables::workbook::is_workbook(bytes) {
        return table::objects(
            tables::workbook::rows(bytes, options.sheet.as_deref()).map_err(Error::invalid)?,
            "row",
            false,
            options,
        );
    }
    if options.sheet.is_some() {
        return Err(Error::invalid("--sheet applies only to a workbook"));
    }
    if bytes.starts_with(&[0x1f, 0x8b]) {
        return Err(Error::invalid("the file is compressed with gzip; unpack it first"));
    }
    let (text, note) = decode(bytes, options.encoding.as_deref())?;
    if text.contains('\0') {
        return Err(Error::invalid("the file is neither text nor an Excel workbook"));
    }
    let separator = options.separator.as_deref().map(parse_separator).transpose()?;
    let by_name = options.name.rsplit_once('.').and_then(|(_, extension)| extension.parse().ok());
    let by_name = (separator.is_some() || options.header_row.is_some()).then_some(FileType::Csv).or(by_name);
    let by_content = || {
        let start = String::from_iter(text.chars().filter(|letter| !letter.is_whitespace()).take(3));
        if start.trim_start_matches('[').starts_with("{\"")
            || start.starts_with(['{', '[']) && json(&text, true).is_ok()
        {
            FileType::Json
        } else {
            FileType::Text
        }
    };
    let file_type = options.file_type.or(by_name).unwrap_or_else(by_content);
    if options.file_type.or(by_name).is_none() && file_type == FileType::Text && looks_like_table(&text) {
        return Err(Error::invalid("it may be a table or lines of text; choose --file-type csv or text"));
    }
    if matches!(file_type, FileType::Json | FileType::Text) {
        options.column_types.check_names(&[])?;
    }
    let mut contents = match file_type {
        FileType::Excel if text.trim_start().starts_with('<') => {
            Err(Error::invalid("the file is HTML or XML, not a workbook; save it as .xlsx or .csv"))
        }
        FileType::Csv | FileType::Excel => table::csv(&text, separator, options),
        FileType::Json => {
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
    contents.notes.extend(note);
    if contents.values.is_empty() { Err(Error::invalid("the file has no records")) } else { Ok(contents) }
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
    let widths: Vec<_> =
        tables::records(text, tables::separator(text)).take(tables::SAMPLE).map(|row| row.len()).collect();
    let alike = |width| widths.iter().filter(|other| *other == width).count();
    !text.starts_with(['{', '['])
        && widths.iter().any(|width| *width > 1 && alike(width) > (widths.len() / 2).max(1))
}

/// Returns the text, and a note if its encoding is a guess.
fn decode(bytes: &[u8], encoding: Option<&str>) -> Result<(String, Option<String>)> {
    if let Some(name) = encoding {
        let encoding = encoding_rs::Encoding::for_label(name.as_bytes())
            .ok_or_else(|| Error::invalid(format!("'{name}' is not an encoding")))?;
        let (text, used, has_errors) = encoding.decode(bytes);
        return if has_errors {
            Err(Error::invalid(format!("the file is not valid {}", used.name())))
        } else {
            Ok((text.into_owned(), None))
        };
    }
    let is_guess = tables::encoding(bytes, true).map_err(|cause| Error::invalid(cause + " (--encoding)"))?
        == encoding_rs::WINDOWS_1252;
    Ok((
        base::text::decode(bytes),
        is_guess.then(|| "The file is not UTF-8, and was read as Windows-1252.".to_owned()),
    ))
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
    // The spaces in a line may be those of an existing record.
    let text_of =
        |value: &str| if is_array || value.contains('\n') { compact(value) } else { value.to_owned() };
    Ok(Contents {
        values: (1..).zip(values).map(|(number, value)| (number, text_of(value.get()))).collect(),
        unit: "value",
        notes: Vec::new(),
    })
}
