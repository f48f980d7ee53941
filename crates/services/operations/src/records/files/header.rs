//! Finds the row of a table that names its columns.

use tables::Row;

use super::table::number;
use crate::{Error, Result};

/// What a cell holds that is rarely the name of a column.
#[derive(PartialEq)]
enum Data {
    Year,
    Number,
    DateOrTime,
    Address,
}

fn data(cell: &str) -> Option<Data> {
    let cell = cell.trim();
    let is_time = cell.starts_with(|first: char| first.is_ascii_digit())
        && cell.bytes().all(|byte| byte.is_ascii_digit() || b"-/.: TZ+".contains(&byte));
    match cell.parse::<u16>() {
        Ok(1900..=2100) => Some(Data::Year),
        _ if number(cell, true).is_some() => Some(Data::Number),
        _ if is_time => Some(Data::DateOrTime),
        _ => (cell.contains("://") || cell.contains('@') && cell.contains('.')).then_some(Data::Address),
    }
}

/// Returns the index of the header. `chosen` is its number, which `unit` counts.
pub(super) fn find(rows: &[Row], chosen: Option<usize>, unit: &str) -> Result<usize> {
    if let Some(chosen) = chosen {
        let index = rows.iter().position(|(number, _)| *number == chosen);
        return index
            .ok_or_else(|| Error::invalid(format!("{unit} {chosen} is empty, so it is not the header")));
    }
    let index = tables::header(rows);
    let [(number, names), (_, below), ..] = &rows[index..] else { return Ok(index) };
    // Years and dates may head columns of other data, but hardly the first.
    let first = names.first().filter(|name| matches!(data(name), Some(Data::Year | Data::Number)));
    let alike = names.iter().zip(below).find(|(name, cell)| data(name).is_some() && data(name) == data(cell));
    if let Some(cell) = first.or(alike.map(|(name, _)| name)) {
        return Err(Error::invalid(format!(
            "'{cell:.40}' in {unit} {number} looks like data, but the table needs a header with the names of its columns; add one, or choose --header-row {number}"
        )));
    }
    if !tables::has_evident_titles(rows, index) {
        return Err(Error::invalid(format!(
            "{unit} {number} has more cells than the text above it, which may be a title or the header; choose a --header-row"
        )));
    }
    Ok(index)
}
