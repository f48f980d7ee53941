//! Turns the rows of a table into JSON objects.

use std::collections::BTreeSet;

use serde_json::Value as Json;
use spreadsheets::{Row, check_quotes, records, unambiguous_separator, without_empty_end};

use super::column::{Column, DecimalMark, number};
use super::{Contents, Options, header};
use crate::{Error, Result};

/// Turns CSV into JSON objects. `chosen` is the separator that the user has named, which wins over the file's own.
pub(super) fn csv(text: &str, chosen: Option<u8>, options: &Options) -> Result<Contents> {
    // Excel names the separator in a first line.
    let (named, text, lines_before) = match text.strip_prefix("sep=").map(str::as_bytes) {
        Some([separator @ ..0x80, b'\r' | b'\n', ..]) => {
            (Some(*separator), text[5..].trim_start_matches(['\r', '\n']), 1)
        }
        _ => (None, text, 0),
    };
    let text = if text.contains('\n') { text.replace("\r\n", "\n") } else { text.replace('\r', "\n") };

    let mut doubt = None;
    let separator =
        chosen.or(named).map_or_else(|| unambiguous_separator(&text), Ok).unwrap_or_else(|error| {
            doubt = Some(format!("In the file, {error}. The first was used; --separator chooses another."));
            spreadsheets::separator(&text)
        });
    // A NUL is appended as a last record. An unclosed quote swallows the rest of the file, and so this marker too.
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

    // Only a file with semicolons as separators may have decimal commas.
    let mut contents = objects(trimmed, "line", separator == b';', options)?;
    contents.notes.extend(doubt);
    Ok(contents)
}

/// Returns the line on which a record begins. The CSV reader's position is before the empty lines that it skips.
fn line_of(text: &str, at: &csv::Position) -> usize {
    at.line() as usize
        + text.as_bytes()[at.byte() as usize..].iter().take_while(|byte| **byte == b'\n').count()
}

/// Turns the rows below the header into JSON objects. A column without a given type is numeric or boolean if all its
/// cells are. An empty cell is null.
///
/// `unit` is the word for a row in messages, and `decimal_comma` says whether numbers may have a decimal comma.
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

    // Rows that repeat the header are skipped. With a single column they are kept, because one cell may equal its
    // column's name by chance.
    let (repeated, rows): (Vec<&Row>, Vec<&Row>) =
        rows.iter().partition(|(_, cells)| header.len() > 1 && cells == header);
    if let Some((number, cells)) = rows.iter().find(|(_, cells)| cells.len() > names.len()) {
        return Err(Error::invalid(format!(
            "{unit} {number} has {} cells, but the header has {}",
            cells.len(),
            names.len()
        )));
    }
    types.check_names(&names)?;

    let mut notes = Vec::new();
    if !titles.is_empty() {
        notes.push(format!("The header is {unit} {header_number}; the text above it was skipped. --header-row chooses another."));
    }
    if options.header_row.is_none()
        && let Some(name) = header::data_cell(header)
    {
        notes.push(format!("The {unit} {header_number} was taken as the header and is no record, although '{name:.40}' looks like data."));
    } else if options.header_row.is_none() && titles.is_empty() && header::has_only_text(&rows) {
        notes.push(format!(
            "The {unit} {header_number} names the columns, and is no record: {:.80}",
            names.join(", ")
        ));
    }
    if let Some((number, _)) = repeated.first() {
        notes.push(format!("The {unit} {number} repeats the header. Such rows were skipped."));
    }
    if let Some((number, _)) = rows.last().filter(|(_, cells)| is_total(cells)) {
        notes.push(format!("The {unit} {number} looks like a total, and becomes a record too."));
    }

    let mark = if !decimal_comma {
        DecimalMark::Point
    } else if rows
        .iter()
        .flat_map(|(_, cells)| cells)
        .any(|cell| cell.contains(',') && number(cell, true).is_some())
    {
        DecimalMark::Comma
    } else {
        DecimalMark::Either
    };
    let mut conversions = Vec::new();
    for (index, name) in names.iter().enumerate() {
        let cells = rows.iter().filter_map(|(row, cells)| Some((*row, cells.get(index)?.as_str())));
        let column = Column { name, unit, mark, cells: cells.filter(|(_, cell)| !cell.is_empty()).collect() };
        conversions.push(column.conversion(types.get(name), &mut notes)?);
    }

    // An empty column beside the table, with neither a name nor cells, is left out.
    let is_used = Vec::from_iter(header.iter().enumerate().map(|(index, name)| {
        !name.trim().is_empty()
            || rows.iter().any(|(_, cells)| cells.get(index).is_some_and(|cell| !cell.is_empty()))
    }));

    let names: Vec<String> = names.into_iter().map(|name| Json::from(name).to_string()).collect();
    let object = |(number, cells): &Row| {
        let columns = names.iter().zip(&conversions).enumerate().filter(|(index, _)| is_used[*index]);
        let members = columns.map(|(index, (name, conversion))| {
            format!("{name}:{}", conversion.json(cells.get(index).map_or("", String::as_str), mark))
        });
        (*number, format!("{{{}}}", members.collect::<Vec<_>>().join(",")))
    };
    Ok(Contents { values: rows.into_iter().map(object).collect(), unit, notes })
}

fn is_total(cells: &[String]) -> bool {
    let label = cells.iter().map(|cell| cell.trim().trim_end_matches(':')).find(|cell| !cell.is_empty());
    label.is_some_and(|label| ["total", "totals", "grand total", "sum"].contains(&&*label.to_lowercase()))
}
