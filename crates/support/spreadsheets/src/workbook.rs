//! Reads the rows of a workbook.

use std::collections::BTreeMap;
use std::io::Cursor;

use calamine::{Data, Reader, SheetVisible, Xls, Xlsx};
use chrono::NaiveTime;

use crate::{Row, without_empty_end};

type Result<T> = std::result::Result<T, String>;

/// The most cells of a sheet, counting the empty cells before a row's last value. Without a limit, a small file that
/// names a far column in each row would exhaust memory.
const CELLS_MAX: usize = 50_000_000;
const EXACT_INTEGER_MAX: f64 = (1_u64 << 53) as f64;
const ZIP: &[u8] = b"PK\x03\x04";
const COMPOUND_FILE: &[u8] = &[0xd0, 0xcf, 0x11, 0xe0];

/// Whether a file that begins with these bytes is a workbook.
pub fn is_workbook(bytes: &[u8]) -> bool {
    bytes.starts_with(ZIP) || bytes.starts_with(COMPOUND_FILE)
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!(
        "the file is not a readable .xlsx or .xls workbook: {error}. A password, .xlsb and .ods are not supported"
    )
}

/// Returns the rows of the named sheet, or of the only visible one that has any.
///
/// # Errors
/// An unreadable file, a cell with an error, or no single sheet to read.
pub fn rows(bytes: &[u8], sheet: Option<&str>) -> Result<Vec<Row>> {
    if bytes.starts_with(ZIP) {
        let mut book = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;
        choose(book.sheets_metadata().to_vec(), sheet, |name, grid| {
            let mut cells = book.worksheet_cells_reader(name).map_err(unreadable)?;
            while let Some(cell) = cells.next_cell_with_formula().map_err(unreadable)? {
                let (row, column, value) = (cell.pos.0 as usize, cell.pos.1 as usize, cell.value.into());
                if cell.formula.is_some() && value == Data::Empty {
                    return Err(format!(
                        "row {}, column {} has a formula without a result; open and save the workbook to calculate it",
                        row + 1,
                        column + 1
                    ));
                }
                grid.set(row, column, &value)?;
            }
            Ok(())
        })
    } else {
        let mut book = Xls::new(Cursor::new(bytes)).map_err(unreadable)?;
        choose(book.sheets_metadata().to_vec(), sheet, |name, grid| {
            let range = book.worksheet_range(name).map_err(unreadable)?;
            let top = range.start().map_or(0, |(row, _)| row as usize);
            range.used_cells().try_for_each(|(row, column, value)| grid.set(top + row, column, value))
        })
    }
}

/// Reads the `wanted` sheet, or else the only visible sheet with data. `read` fills a grid from the sheet of a given
/// name.
fn choose(
    sheets: Vec<calamine::Sheet>,
    wanted: Option<&str>,
    mut read: impl FnMut(&str, &mut Grid) -> Result<()>,
) -> Result<Vec<Row>> {
    let is_candidate = |sheet: &&calamine::Sheet| {
        wanted.map_or(
            sheet.visible == SheetVisible::Visible && sheet.typ == calamine::SheetType::WorkSheet,
            |name| sheet.name.to_lowercase() == name.to_lowercase(),
        )
    };

    let mut filled = Vec::new();
    for sheet in sheets.iter().filter(is_candidate) {
        let mut grid = Grid::default();
        read(&sheet.name, &mut grid)?;
        if !grid.rows.is_empty() {
            filled.push(grid);
        }
        if filled.len() > 1 {
            break;
        }
    }

    let names = sheets.iter().map(|sheet| sheet.name.as_str()).collect::<Vec<_>>().join(", ");

    // The second element says that no other sheet has data.
    match (filled.pop(), filled.is_empty(), wanted) {
        (Some(grid), true, _) => Ok(grid.into_rows()),
        (Some(_), false, _) => Err(format!("several sheets have data; choose one of {names}")),
        (None, _, Some(name)) => {
            Err(format!("the sheet '{name}' is missing or empty; the workbook has {names}"))
        }
        (None, _, None) => Err("the workbook is empty".to_owned()),
    }
}

#[derive(Default)]
struct Grid {
    rows: BTreeMap<usize, Vec<String>>,
    cells: usize,
}

impl Grid {
    /// Stores a cell's value as text. `row` and `column` count from 0. A blank cell is left out, and a cell with an
    /// error fails.
    fn set(&mut self, row: usize, column: usize, value: &Data) -> Result<()> {
        let text = match value {
            Data::Error(error) => {
                return Err(format!("row {}, column {} has the error {error}", row + 1, column + 1));
            }
            // Whole numbers keep all their digits, because programs other than Excel store identifiers of 16 digits.
            Data::Float(number) if number.fract() == 0.0 && number.abs() <= EXACT_INTEGER_MAX => {
                number.to_string()
            }
            // Excel keeps 15 significant digits; the others are artifacts of binary arithmetic.
            Data::Float(number) => format!("{number:.14e}").parse().unwrap_or(*number).to_string(),
            Data::DateTime(time) if time.is_duration() => {
                time.as_duration().map_or_else(|| time.to_string(), |duration| duration.to_string())
            }
            Data::DateTime(time) => match time.as_datetime() {
                // Excel stores a time as a number of days, so a number below 1 is a time of day without a date.
                Some(at) if time.as_f64() < 1.0 => at.time().to_string(),
                Some(at) if at.time() == NaiveTime::MIN => at.date().to_string(),
                Some(at) => format!("{}T{}", at.date(), at.time()),
                None => time.to_string(),
            },
            other => other.to_string(),
        };
        if text.trim().is_empty() {
            return Ok(());
        }

        let cells = self.rows.entry(row).or_default();

        // The empty cells to the left count towards the limit too, because they are stored.
        self.cells += (column + 1).saturating_sub(cells.len());
        if self.cells > CELLS_MAX {
            return Err(format!("the sheet has more than {CELLS_MAX} cells"));
        }
        cells.resize(cells.len().max(column + 1), String::new());
        cells[column] = text;
        Ok(())
    }

    /// Returns the rows, numbered from 1, without the empty columns to the left of the table.
    fn into_rows(self) -> Vec<Row> {
        let margin = |cells: &Vec<String>| cells.iter().take_while(|cell| cell.is_empty()).count();
        let left = self.rows.values().map(margin).min().unwrap_or(0);
        self.rows
            .into_iter()
            .map(|(index, mut cells)| (index + 1, without_empty_end(cells.split_off(left))))
            .collect()
    }
}
