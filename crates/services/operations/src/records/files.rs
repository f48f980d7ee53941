//! Turns a file into records: CSV, Excel, JSON, lines of text, or an export.
//!
//! Invariant: the whole file is checked before a record is returned, so a bad row never leaves half of it in a topic.

mod table;
#[cfg(test)]
mod tests;

use std::str::FromStr;

use client::Record;
pub use formats::codec::json::compact;
use serde_json::value::RawValue;

use super::{Encoder, Format, export};
use crate::{Error, Result, Session, snapshot};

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
    /// The column or field whose value is the key.
    pub key_field: Option<String>,
    /// How keys and values are encoded. An export is written as it is.
    pub formats: [Format; 2],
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

/// Returns the records of a file for a topic, and notes on how it was read.
///
/// # Errors
/// What is wrong with the file and where, or an unknown topic.
pub async fn records(
    session: &Session,
    topic: &str,
    bytes: &[u8],
    options: &Options,
) -> Result<(Vec<Record>, Vec<String>)> {
    let Contents { values, unit, mut notes } =
        read(bytes, options).map_err(|error| error.at(&options.name))?;
    let partitions = snapshot::layout_of(session.admin().await?, topic).await?.partitions.len();
    let each = |convert: &dyn Fn(&str) -> Result<Record>| {
        values
            .iter()
            .map(|(number, text)| {
                convert(text).map_err(|error| error.at(format!("{}, {unit} {number}", options.name)))
            })
            .collect::<Result<Vec<_>>>()
    };
    if options.file_type != Some(FileType::Text)
        && values.first().is_some_and(|(_, first)| export::is_line(first))
    {
        let mut records = each(&|text| export::parse(topic, text))?;
        if records.iter().any(|record| {
            record
                .partition
                .is_some_and(|index| usize::try_from(index.0).is_ok_and(|index| index >= partitions))
        }) {
            notes.push(
                "The topic has fewer partitions than the export, so the records are partitioned by key."
                    .to_owned(),
            );
            records.iter_mut().for_each(|record| record.partition = None);
        }
        return Ok((records, notes));
    }
    let keys = options
        .key_field
        .as_ref()
        .map(|field| Ok::<_, Error>((field, Encoder::new(session, topic, options.formats[0], true)?)))
        .transpose()?;
    let encoder = Encoder::new(session, topic, options.formats[1], false)?;
    let records = each(&|text| {
        let key = keys
            .as_ref()
            .map(|(field, keys)| key(text, field)?.map(|key| keys.encode(&key)).transpose())
            .transpose()?
            .flatten();
        Ok(Record { key, value: Some(encoder.encode(text)?), ..Record::new(topic) })
    })?;
    Ok((records, notes))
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
    if tables::workbook::is_workbook(bytes) {
        return table::objects(
            tables::workbook::rows(bytes, options.sheet.as_deref()).map_err(Error::invalid)?,
            "row",
            false,
        );
    }
    if bytes.starts_with(&[0x1f, 0x8b]) {
        return Err(Error::invalid("the file is compressed with gzip; unpack it first"));
    }
    let (text, note) = decode(bytes, options.encoding.as_deref())?;
    if text.contains('\0') {
        return Err(Error::invalid("the file is neither text nor an Excel workbook"));
    }
    let by_name = options.name.rsplit_once('.').and_then(|(_, extension)| extension.parse().ok());
    let by_content = || {
        if text.trim_start().starts_with(['{', '[']) && json(&text).is_ok() {
            FileType::Json
        } else {
            FileType::Text
        }
    };
    let mut contents = match options.file_type.or(by_name).unwrap_or_else(by_content) {
        FileType::Excel if text.trim_start().starts_with('<') => {
            Err(Error::invalid("the file is HTML or XML, not a workbook; save it as .xlsx or .csv"))
        }
        FileType::Csv | FileType::Excel => table::csv(&text),
        FileType::Json => json(&text),
        FileType::Text => {
            let text = text.replace("\r\n", "\n");
            let values = (1..)
                .zip(text.split(['\n', '\r']))
                .filter(|(_, line)| !line.is_empty())
                .map(|(number, line)| (number, line.to_owned()));
            Ok(Contents { values: values.collect(), unit: "line", notes: Vec::new() })
        }
    }?;
    contents.notes.extend(note);
    if contents.values.is_empty() { Err(Error::invalid("the file has no records")) } else { Ok(contents) }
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
    let is_guess = tables::encoding(bytes, true).map_err(Error::invalid)? == encoding_rs::WINDOWS_1252;
    Ok((
        base::text::decode(bytes),
        is_guess.then(|| "The file is not UTF-8, and was read as Windows-1252.".to_owned()),
    ))
}

fn json(text: &str) -> Result<Contents> {
    let values =
        serde_json::Deserializer::from_str(text).into_iter::<&RawValue>().collect::<Result<Vec<_>, _>>();
    let mut values = values.map_err(|error| Error::invalid(format!("invalid JSON: {error}")))?;
    if let [only] = values[..]
        && let Ok(items) = serde_json::from_str(only.get())
    {
        values = items;
    }
    Ok(Contents {
        values: (1..).zip(values).map(|(number, value)| (number, compact(value.get()))).collect(),
        unit: "value",
        notes: Vec::new(),
    })
}
