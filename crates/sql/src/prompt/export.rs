//! Writes the rows of a query to standard output as CSV or Parquet.

use serde_json::Value as Json;
use serde_json::value::RawValue;

use crate::error::{Error, Result};

/// The formats of `--output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Output {
    #[default]
    Tabular,
    Json,
    Csv,
    /// CSV for programs, without the protection of spreadsheets against formulas.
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

    /// Whether standard output has only the rows of a query.
    pub(super) fn is_file(self) -> bool {
        matches!(self, Self::Csv | Self::RawCsv | Self::Parquet)
    }
}

pub(super) enum Export {
    Csv {
        is_raw: bool,
    },
    #[cfg(feature = "analytics")]
    Parquet(Box<standard_sql::ParquetWriter>, Vec<crate::Field>),
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::server(format!("cannot write the rows: {error}"))
}

fn texts(list: &Json) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Json::as_str)
}

/// An empty string has quotes, unlike a null. Text that a spreadsheet would evaluate gets an apostrophe.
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
    match is_formula || text.is_empty() || text.contains([',', ';', '\t', '"', '\r', '\n']) {
        true => format!("\"{}{}\"", if is_formula { "'" } else { "" }, text.replace('"', "\"\"")),
        false => text.to_owned(),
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
            return Self::parquet(header);
        }
        let is_raw = output == Output::RawCsv;
        outln!(
            "{}",
            texts(&header["columnNames"]).map(|text| csv_text(text, is_raw)).collect::<Vec<_>>().join(",")
        );
        Ok(Self::Csv { is_raw })
    }

    #[cfg(feature = "analytics")]
    fn parquet(header: &Json) -> Result<Self> {
        let column = |(name, kind): (&str, &str)| {
            Ok(crate::Field { name: name.to_owned(), kind: crate::syntax::parser::kind(kind)? })
        };
        let columns = texts(&header["columnNames"])
            .zip(texts(&header["columnTypes"]))
            .map(column)
            .collect::<Result<Vec<_>>>()?;
        let writer =
            standard_sql::ParquetWriter::new(Box::new(std::io::stdout()), &columns).map_err(failed)?;
        Ok(Self::Parquet(Box::new(writer), columns))
    }

    #[cfg(not(feature = "analytics"))]
    fn parquet(_: &Json) -> Result<Self> {
        Err(Error::statement(crate::NEEDS_ANALYTICS))
    }

    /// Writes a row, which is a JSON array.
    pub(super) fn row(&mut self, line: &str) -> Result<()> {
        let cells: Vec<&RawValue> = serde_json::from_str(line).map_err(failed)?;
        match self {
            Self::Csv { is_raw } => outln!(
                "{}",
                cells.into_iter().map(|cell| csv_cell(cell, *is_raw)).collect::<Vec<_>>().join(",")
            ),
            #[cfg(feature = "analytics")]
            Self::Parquet(writer, columns) => {
                let kinds =
                    columns.iter().map(|column| standard_sql::ParquetWriter::input_type(&column.kind));
                let values = cells
                    .iter()
                    .zip(kinds)
                    .map(|(cell, kind)| crate::record_formats::json::read_value(cell.get(), &kind));
                writer
                    .write(&values.collect::<Result<Vec<_>, _>>().map_err(failed)?, line.len())
                    .map_err(failed)?;
            }
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<()> {
        match self {
            Self::Csv { .. } => Ok(()),
            #[cfg(feature = "analytics")]
            Self::Parquet(writer, _) => writer.finish().map_err(failed),
        }
    }
}
