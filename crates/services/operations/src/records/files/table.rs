//! Turns the rows of a table into JSON objects.

use std::collections::BTreeSet;

use serde_json::Value as Json;
use tables::{Row, check_quotes, records, unambiguous_separator, without_empty_end};

use super::column_types::ColumnType;
use super::{Contents, Options, header};
use crate::{Error, Result};

pub(super) fn csv(text: &str, chosen: Option<u8>, options: &Options) -> Result<Contents> {
    // Excel names the separator in a first line.
    let (named, text, lines_before) = match text.strip_prefix("sep=").map(str::as_bytes) {
        Some([separator @ ..0x80, b'\r' | b'\n', ..]) => {
            (Some(*separator), text[5..].trim_start_matches(['\r', '\n']), 1)
        }
        _ => (None, text, 0),
    };
    let text = if text.contains('\n') { text.replace("\r\n", "\n") } else { text.replace('\r', "\n") };
    let separator = chosen.or(named).map_or_else(|| unambiguous_separator(&text), Ok);
    let separator =
        separator.map_err(|error| Error::invalid(format!("{error}; choose one with --separator")))?;
    // An unclosed quote swallows the rest of the file, and this marker with it.
    let text = format!("{text}\n\0");
    let mut rows: Vec<_> = records(&text, separator)
        .map(|record| (record.position().map_or(0, |at| line_of(&text, at)) + lines_before, record))
        .collect();
    match rows.pop() {
        Some((line, last)) if last.as_slice() != "\0" => {
            return Err(Error::invalid(format!("line {line}: a quote is not closed")));
        }
        _ => {}
    }
    check_quotes(&text, separator)
        .map_err(|(line, error)| Error::invalid(format!("line {}: {error}", line + lines_before)))?;
    let blank: Vec<_> =
        rows.extract_if(.., |(_, record)| record.iter().all(|cell| cell.trim().is_empty())).collect();
    let mut trimmed: Vec<Row> = rows
        .iter()
        .map(|(line, record)| (*line, without_empty_end(record.iter().map(str::to_owned).collect())))
        .collect();
    let header = header::find(&trimmed, options.header_row, "line")?;
    if let Some((_, names)) = trimmed.get(header)
        && let Some((line, short)) = rows[header..].iter().find(|(_, record)| record.len() < names.len())
    {
        return Err(Error::invalid(format!(
            "line {line} has {} cells, but the header has {}",
            short.len(),
            names.len()
        )));
    }
    // Within the table, a row of separators is a record of nulls.
    let table = rows.get(header).zip(rows.last()).map_or(0..0, |(first, last)| first.0..last.0);
    trimmed.extend(
        blank
            .iter()
            .filter(|(line, record)| record.len() > 1 && table.contains(line))
            .map(|(line, _)| (*line, Vec::new())),
    );
    trimmed.sort_by_key(|(line, _)| *line);
    objects(trimmed, "line", separator == b';', options)
}

/// The reader's position is before the empty lines that it skips.
fn line_of(text: &str, at: &csv::Position) -> usize {
    at.line() as usize
        + text.as_bytes()[at.byte() as usize..].iter().take_while(|byte| **byte == b'\n').count()
}

/// A column is numeric or boolean if all its cells are, unless it has a type. An empty cell is null.
pub(super) fn objects(
    rows: Vec<Row>,
    unit: &'static str,
    decimal_comma: bool,
    options: &Options,
) -> Result<Contents> {
    let types = &options.column_types;
    let (titles, rest) = rows.split_at(header::find(&rows, options.header_row, unit)?);
    let Some(((header_number, header), rows)) = rest.split_first().filter(|(_, rows)| !rows.is_empty())
    else {
        return Err(Error::invalid("the table has no rows below its header"));
    };
    let name = |(index, name): (usize, &String)| {
        if name.trim().is_empty() { format!("column_{}", index + 1) } else { name.trim().to_owned() }
    };
    let (names, mut seen): (Vec<_>, _) = (header.iter().enumerate().map(name).collect(), BTreeSet::new());
    if let Some(twice) = names.iter().find(|name| !seen.insert(*name)) {
        return Err(Error::invalid(format!(
            "{unit} {header_number}: the header has the column '{twice}' twice"
        )));
    }
    if let Some((number, _)) = rows.iter().find(|(_, cells)| header.len() > 1 && cells == header) {
        return Err(Error::invalid(format!("{unit} {number} repeats the header")));
    }
    if let Some((number, cells)) = rows.iter().find(|(_, cells)| cells.len() > names.len()) {
        return Err(Error::invalid(format!(
            "{unit} {number} has {} cells, but the header has {}",
            cells.len(),
            names.len()
        )));
    }
    types.check_names(&names)?;
    let literal = |cell: &str| any_number(cell, decimal_comma).or_else(|| boolean(cell));
    let mut notes = Vec::from_iter(
        (!titles.is_empty())
            .then(|| format!("The header is {unit} {header_number}; the text above it was skipped.")),
    );
    if let Some(name) = header.iter().find(|cell| number(cell, decimal_comma).is_some()) {
        notes.push(format!("The first {unit} was taken as the header, although '{name}' is a number."));
    }
    if let Some((number, _)) = rows.last().filter(|(_, cells)| is_total(cells)) {
        notes.push(format!("The {unit} {number} looks like a total, and becomes a record too."));
    }
    let is_plain = |cell: &str| number(cell, decimal_comma).is_some();
    let has_commas = decimal_comma
        && rows.iter().flat_map(|(_, cells)| cells).any(|cell| cell.contains(',') && is_plain(cell));
    let is_literal: Vec<bool> = (0..names.len())
        .map(|index| {
            let cells = || rows.iter().filter_map(|(row, cells)| Some((row, cells.get(index).filter(|cell| !cell.is_empty())?)));
            // Where decimals may have commas, a point may separate thousands.
            let mut with_point = cells().filter(|(_, cell)| cell.contains('.'));
            let is_ambiguous = has_commas || decimal_comma && with_point.all(|(_, cell)| may_have_thousands(cell));
            let is_number = |cell: &str| is_plain(cell) && !(is_ambiguous && cell.contains('.'));
            if let Some(kind) = types.get(&names[index]) {
                let fits = |cell: &str| match kind {
                    ColumnType::Text => true,
                    ColumnType::Date => any_number(cell, decimal_comma).is_none(),
                    ColumnType::Number => any_number(cell, decimal_comma).is_some() && !(is_ambiguous && may_have_thousands(cell)),
                    ColumnType::PlainNumber => is_plain(cell) && !(is_ambiguous && may_have_thousands(cell)),
                    ColumnType::Timestamp(places) => any_number(cell, decimal_comma).is_none() || is_epoch_time(cell, places),
                    ColumnType::Boolean => boolean(cell).is_some(),
                };
                return match cells().find(|(_, cell)| !fits(cell)) {
                    Some((row, cell)) => Err(Error::invalid(format!("{unit} {row}: '{cell:.40}' does not clearly fit the type of the column '{}'; --column-type decides", names[index]))),
                    None => Ok(kind != ColumnType::Text),
                };
            }
            let Some((row, other)) = cells().find(|(_, cell)| !is_number(cell)) else { return Ok(true) };
            if cells().any(|(_, cell)| is_plain(cell)) || cells().all(|(_, cell)| any_number(cell, decimal_comma).is_some()) {
                notes.push(format!("The column '{}' is written as text, because '{other:.40}' in {unit} {row} is not a plain number.", names[index]));
            }
            Ok(cells().all(|(_, cell)| boolean(cell).is_some()))
        })
        .collect::<Result<_>>()?;
    // A margin beside the table has neither a name nor cells.
    let is_used = Vec::from_iter(header.iter().enumerate().map(|(index, name)| {
        !name.trim().is_empty()
            || rows.iter().any(|(_, cells)| cells.get(index).is_some_and(|cell| !cell.is_empty()))
    }));
    let names: Vec<String> = names.into_iter().map(|name| Json::from(name).to_string()).collect();
    let object = |(number, cells): &Row| {
        let columns = names.iter().zip(&is_literal).enumerate().filter(|(index, _)| is_used[*index]);
        let members = columns.map(|(index, (name, is_literal))| {
            let cell = cells.get(index).map(String::as_str).filter(|cell| !cell.is_empty());
            format!(
                "{name}:{}",
                cell.filter(|_| *is_literal)
                    .and_then(literal)
                    .unwrap_or_else(|| Json::from(cell).to_string())
            )
        });
        (*number, format!("{{{}}}", members.collect::<Vec<_>>().join(",")))
    };
    Ok(Contents { values: rows.iter().map(object).collect(), unit, notes })
}

fn is_total(cells: &[String]) -> bool {
    let label = cells.iter().map(|cell| cell.trim().trim_end_matches(':')).find(|cell| !cell.is_empty());
    label.is_some_and(|label| ["total", "totals", "grand total", "sum"].contains(&&*label.to_lowercase()))
}

/// Whether a number is a time from 1973 to 5138 in this unit, and therefore in no other.
fn is_epoch_time(cell: &str, places: u32) -> bool {
    cell.trim()
        .parse::<i64>()
        .is_ok_and(|time| (100_000_000..100_000_000_000).contains(&(time / 10_i64.pow(places))))
}

/// Whether a number looks like `1.200`.
fn may_have_thousands(cell: &str) -> bool {
    cell.trim()
        .trim_start_matches('-')
        .split_once('.')
        .is_some_and(|(first, last)| first.len() <= 3 && first != "0" && last.len() == 3)
}

fn boolean(cell: &str) -> Option<String> {
    Some(cell.trim().to_lowercase()).filter(|word| word == "true" || word == "false")
}

/// Like [`number`], but it may have a plus sign, leading zeros and an exponent.
fn any_number(cell: &str, decimal_comma: bool) -> Option<String> {
    let (digits, exponent) = cell.trim().split_at(cell.trim().find(['e', 'E']).unwrap_or(cell.trim().len()));
    let (sign, digits) =
        digits.strip_prefix('-').map_or(("", digits.strip_prefix('+').unwrap_or(digits)), |rest| ("-", rest));
    let bare = digits.trim_start_matches('0');
    let zero = if bare.starts_with(|first: char| first.is_ascii_digit()) { "" } else { "0" };
    let is_valid = !digits.is_empty() && exponent.get(1..).is_none_or(|power| power.parse::<i16>().is_ok());
    Some(number(&format!("{sign}{zero}{bare}"), decimal_comma).filter(|_| is_valid)? + exponent)
}

/// Returns the JSON of a plain decimal number. `007` and `1e5` are more likely to be codes.
pub(super) fn number(cell: &str, decimal_comma: bool) -> Option<String> {
    let text = if decimal_comma { cell.trim().replace(',', ".") } else { cell.trim().to_owned() };
    let bare = text.strip_prefix('-').unwrap_or(&text);
    let (whole, fraction) = bare.split_once('.').unwrap_or((bare, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    (is_digits(whole) && is_digits(fraction) && (whole == "0" || !whole.starts_with('0')))
        .then_some(text.clone())
}
