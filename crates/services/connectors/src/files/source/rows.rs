//! Converts the text of a record to a value: a line, a struct of CSV cells, or JSON.

use std::sync::LazyLock;

use connect::config::Config;
use connect::converter::{self, Converter};
use connect::{Error, Properties, Result, Schema, SchemaAndValue, SchemaRef, Struct, Value};
use encoding_rs::Encoding;

/// The configured file format.
#[derive(Clone, Debug)]
pub(super) struct Format {
    pub(super) kind: Kind,
    pub(super) separator: Option<u8>,
    header: Vec<String>,
    skipped_lines: Option<usize>,
    pub(super) encoding: Option<&'static Encoding>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Csv,
    Json,
}

impl Format {
    pub(super) fn of(config: &Config) -> Result<Self> {
        let separator = match config.optional("csv.separator") {
            None | Some("") => None,
            Some("\\t" | "tab") => Some(b'\t'),
            Some(text) if text.len() == 1 => Some(text.as_bytes()[0]),
            Some(text) => return Err(Error::config(format!("csv.separator: {text} is not one character"))),
        };

        Ok(Self {
            kind: match config.string("format").to_ascii_lowercase().as_str() {
                "csv" => Kind::Csv,
                "json" => Kind::Json,
                _ => Kind::Text,
            },
            separator,
            header: config.list("csv.header").to_vec(),
            skipped_lines: config
                .originals()
                .contains_key("csv.skip.lines")
                .then(|| config.size("csv.skip.lines")),
            encoding: config
                .optional("charset")
                .map(super::record_splitter::encoding)
                .transpose()
                .map_err(Error::config)?,
        })
    }
}

/// The columns of a CSV file.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Columns {
    pub(super) separator: u8,
    pub(super) names: Vec<String>,
    schema: SchemaRef,
}

impl Columns {
    pub(super) fn new(separator: u8, names: Vec<String>) -> Self {
        static CELL: LazyLock<SchemaRef> = LazyLock::new(|| Schema::string().optional().into());
        let schema = Schema::structure(names.iter().map(|name| (name.as_str(), CELL.clone()))).into();
        Self { separator, names, schema }
    }

    /// Detects the columns from a file's first records. Returns them with the number of records before the
    /// first data row, or `None` if more records are needed. `more` tells whether further records may still arrive.
    pub(super) fn find(format: &Format, first: &[String], more: bool) -> Result<Option<(Self, usize)>> {
        // Excel declares the separator in a first line.
        let declared = first.first().and_then(|line| spreadsheets::declared_separator(line));
        let skipped = usize::from(declared.is_some()).max(format.skipped_lines.unwrap_or(0));
        let Some(first) = first.get(skipped..) else { return Ok(None) };

        let separator = format
            .separator
            .or(declared)
            .map_or_else(|| spreadsheets::unambiguous_separator(&first.join("\n")), Ok);
        let separator = separator.map_err(|error| Error::data(format!("{error}; set csv.separator")))?;

        // The setting `csv.header` names the columns, so no row is a header.
        if !format.header.is_empty() {
            return Ok(Some((Self::new(separator, format.header.clone()), skipped)));
        }

        let rows: Vec<Vec<String>> = first.iter().map(|text| split(text, separator)).collect();
        let filled = |row: &Vec<String>| row.iter().filter(|cell| !cell.trim().is_empty()).count();
        // Titles and empty lines above the header have fewer cells than the rows.
        let widest = rows.iter().map(filled).max().unwrap_or(0);
        // An export of a data frame begins with the column of its index, which has no name.
        let follows_index =
            |row: &Vec<String>| row.len() == 2 && row[0].is_empty() && filled(row) == 1 && widest == 2;

        // The header is the first row that fills more than half as many cells as the widest row. With
        // `csv.skip.lines`, the user has skipped the titles, so any row that is not blank will do.
        let is_header = |row: &Vec<String>| {
            filled(row) * 2 > widest
                || follows_index(row)
                || format.skipped_lines.is_some() && filled(row) > 0
        };
        let Some(header_index) = rows.iter().position(is_header) else {
            return Ok(None);
        };

        // A row that nothing follows yet may still turn out to be a title, so the decision waits for the next row.
        if header_index + 1 >= rows.len() && more {
            return Ok(None);
        }

        // The rows above the header are skipped only if they are certainly titles.
        let numbered: Vec<_> = rows.iter().cloned().enumerate().filter(|(_, row)| filled(row) > 0).collect();
        if !spreadsheets::has_evident_titles(
            &numbered,
            numbered.partition_point(|(index, _)| *index < header_index),
        ) {
            return Err(Error::data(format!(
                "the first row may be a title or the header; set csv.skip.lines to {} if it is a title, or to 0 if not",
                skipped + header_index
            )));
        }

        let mut names: Vec<String> = Vec::new();
        for (index, name) in rows[header_index].iter().enumerate() {
            let name = match name.trim() {
                "" => format!("column{}", index + 1),
                name => name.to_owned(),
            };
            if names.contains(&name) {
                return Err(Error::data(format!(
                    "two columns are named {name}: name them all in csv.header"
                )));
            }
            names.push(name);
        }
        Ok(Some((Self::new(separator, names), skipped + header_index + 1)))
    }

    /// Converts a row. Returns `None` for an empty line. A row that lacks its line break must have all cells, because
    /// the file may have been cut short.
    pub(super) fn read(&self, text: &str, is_unterminated: bool) -> Result<Option<SchemaAndValue>> {
        if text.trim().is_empty() && !text.as_bytes().contains(&self.separator) {
            return Ok(None);
        }

        spreadsheets::check_quotes(text, self.separator)
            .map_err(|(_, error)| Error::data(error.to_string()))?;
        let mut cells = split(text, self.separator);
        // Spreadsheets omit trailing cells, and some programs end each row with a separator.
        while cells.len() > self.names.len() && cells.last().is_some_and(String::is_empty) {
            cells.pop();
        }
        if cells.len() > self.names.len() || is_unterminated && cells.len() < self.names.len() {
            return Err(Error::data(format!(
                "{} cells in a file of {} columns",
                cells.len(),
                self.names.len()
            )));
        }

        cells.resize(self.names.len(), String::new());
        let value = |cell: String| if cell.is_empty() { Value::Null } else { Value::String(cell) };
        Struct::of(self.schema.clone(), cells.into_iter().map(value).collect()).map(|row| Some(row.into()))
    }
}

/// Splits a record into cells.
fn split(text: &str, separator: u8) -> Vec<String> {
    let mut reader = csv_core::ReaderBuilder::new().delimiter(separator).build();
    let (mut output, mut ends) = (vec![0; text.len() + 1], vec![0; text.len() + 2]);
    let (mut input, mut written, mut found) = (text.as_bytes(), 0, 0);
    loop {
        let (result, read, more, cells) =
            reader.read_record(input, &mut output[written..], &mut ends[found..]);
        input = &input[read..];
        written += more;
        found += cells;
        match result {
            csv_core::ReadRecordResult::InputEmpty if !input.is_empty() => {}
            // The next call passes empty input, which ends the last cell.
            csv_core::ReadRecordResult::InputEmpty => {}
            _ => break,
        }
    }

    let mut begin = 0;
    let mut cells = Vec::with_capacity(found);
    for &end in &ends[..found] {
        cells.push(String::from_utf8_lossy(&output[begin..end]).into_owned());
        begin = end;
    }
    cells
}

/// Converts a line to a string value.
pub(super) fn line(text: String) -> SchemaAndValue {
    static LINE: LazyLock<SchemaRef> = LazyLock::new(|| Schema::string().into());
    SchemaAndValue::new(LINE.clone(), Value::String(text))
}

/// Parses a line of JSON. Returns `None` for an empty line.
pub(super) fn json(text: String) -> Result<Option<SchemaAndValue>> {
    static JSON: LazyLock<Box<dyn Converter>> = LazyLock::new(|| {
        let settings: Properties = [("schemas.enable".to_owned(), "false".to_owned())].into();
        converter::make("JsonConverter", &settings).expect("the converter's settings are constant")
    });
    if text.trim().is_empty() {
        return Ok(None);
    }
    let opens = matches!(text.trim(), "{" | "[");
    let read = JSON.read("", Some(&text.into_bytes().into()));
    read.map(Some).map_err(|error| if opens { error.within("each value must be on one line") } else { error })
}
