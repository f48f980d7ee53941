//! Writes the rows of a query to standard output as CSV or Parquet.

use serde_json::Value as Json;
use serde_json::value::RawValue;

use crate::error::{Error, Result};
use crate::standard::ParquetExport;

/// The formats of `--output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Output {
    #[default]
    Tabular,
    Json,
    Csv,
    /// CSV for programs. Text that a spreadsheet would evaluate as a formula is not escaped.
    RawCsv,
    Parquet,
}

impl Output {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let all = [
            ("tabular", Self::Tabular),
            ("json", Self::Json),
            ("csv", Self::Csv),
            ("raw-csv", Self::RawCsv),
            ("parquet", Self::Parquet),
        ];
        all.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, output)| output)
    }

    /// Whether standard output must contain nothing but the rows of one query.
    pub(super) fn is_file(self) -> bool {
        matches!(self, Self::Csv | Self::RawCsv | Self::Parquet)
    }
}

pub(super) enum Export {
    Csv { is_raw: bool },
    Parquet(ParquetExport),
}

pub(crate) fn write_error(error: impl std::fmt::Display) -> Error {
    Error::server(format!("cannot write the rows: {error}"))
}

fn texts(list: &Json) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Json::as_str)
}

/// Formats text as a CSV field. An empty string is quoted, to distinguish it from a null. Unless `is_raw`, text that a
/// spreadsheet would evaluate as a formula gets a leading apostrophe.
fn csv_text(text: &str, is_raw: bool) -> String {
    let is_formula = !is_raw
        && (text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\t', '\r']))
        && !(text.starts_with('-') && text.parse::<f64>().is_ok());
    if is_formula {
        static NOTICE: std::sync::Once = std::sync::Once::new();
        NOTICE.call_once(|| {
            eprintln!("Text that looks like a formula got a leading '. --output RAW-CSV leaves it unchanged.")
        });
    }

    let needs_quotes = is_formula || text.is_empty() || text.contains([',', ';', '\t', '"', '\r', '\n']);
    if needs_quotes {
        format!("\"{}{}\"", if is_formula { "'" } else { "" }, text.replace('"', "\"\""))
    } else {
        text.to_owned()
    }
}

fn csv_cell(raw: &RawValue, is_raw: bool) -> String {
    match serde_json::from_str::<Option<String>>(raw.get()) {
        Ok(text) => text.as_deref().map(|text| csv_text(text, is_raw)).unwrap_or_default(),
        Err(_) => csv_text(raw.get(), is_raw),
    }
}

impl Export {
    pub(super) fn start(output: Output, header: &Json) -> Result<Self> {
        if output == Output::Parquet {
            let columns = texts(&header["columnNames"]).zip(texts(&header["columnTypes"]));
            return ParquetExport::start(columns).map(Self::Parquet);
        }

        let is_raw = output == Output::RawCsv;
        outln!(
            "{}",
            texts(&header["columnNames"]).map(|text| csv_text(text, is_raw)).collect::<Vec<_>>().join(",")
        );
        Ok(Self::Csv { is_raw })
    }

    /// Writes a row, which is a JSON array.
    pub(super) fn row(&mut self, line: &str) -> Result<()> {
        let cells: Vec<&RawValue> = serde_json::from_str(line).map_err(write_error)?;
        match self {
            Self::Csv { is_raw } => outln!(
                "{}",
                cells.into_iter().map(|cell| csv_cell(cell, *is_raw)).collect::<Vec<_>>().join(",")
            ),
            Self::Parquet(export) => export.write(&cells, line.len())?,
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<()> {
        match self {
            Self::Csv { .. } => Ok(()),
            Self::Parquet(export) => export.finish(),
        }
    }
}
