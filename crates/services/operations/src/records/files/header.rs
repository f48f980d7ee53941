//! Finds the row of a table that names its columns.

use spreadsheets::Row;

use super::column::number;
use crate::{Error, Result};

/// Returns the index of the header in `rows`. `chosen` is the line or row number that the user gave, and `unit` names
/// it in errors.
pub(super) fn find(rows: &[Row], chosen: Option<usize>, unit: &str) -> Result<usize> {
    if let Some(chosen) = chosen {
        let index = rows.iter().position(|(number, _)| *number == chosen);
        return index
            .ok_or_else(|| Error::invalid(format!("{unit} {chosen} is empty, so it is not the header")));
    }
    let index = spreadsheets::header(rows);
    // A number in the first cell suggests data. Numbers such as years may head other columns, but hardly the first.
    if let [(row, names), _, ..] = &rows[index..]
        && let Some(cell) = names.first().filter(|name| number(name, true).is_some())
    {
        return Err(Error::invalid(format!(
            "'{cell:.40}' in {unit} {row} looks like data, but the table needs a header with the names of its columns; add one, or choose --header-row {row}"
        )));
    }
    Ok(index)
}

/// Returns a cell of the header that suggests that the table has none.
pub(super) fn data_cell(names: &[String]) -> Option<&str> {
    names.iter().map(|name| name.trim()).find(|name| {
        let is_time = name.starts_with(|first: char| first.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_digit() || b"-/.: TZ+".contains(&byte));
        let is_address = name.contains("://") || name.contains('@') && name.contains('.');
        number(name, true).is_some() || is_time || is_address
    })
}

/// Whether no cell starts with a digit, so that nothing tells a header from these rows.
pub(super) fn has_only_text(rows: &[&Row]) -> bool {
    let mut cells = rows.iter().flat_map(|(_, cells)| cells);
    !cells.any(|cell| cell.starts_with(|first: char| first.is_ascii_digit()))
}
