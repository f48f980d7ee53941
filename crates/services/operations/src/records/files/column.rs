//! Decides whether the cells of a column become JSON strings, numbers or booleans.

use serde_json::Value as Json;

use super::column_types::{ColumnType, TypeSource};
use crate::{Error, Result};

/// How R, spreadsheets and databases write a missing number.
const MISSING: [&str; 5] = ["NA", "N/A", "#N/A", "NULL", "\\N"];

/// The decimal separator of a table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DecimalMark {
    Point,
    /// Either a point or a comma: semicolons separate the cells, but no number has a comma.
    Either,
    Comma,
}

/// What becomes of a column's cells. An empty cell is always null.
#[derive(Clone, Copy)]
pub(super) enum Conversion {
    Text,
    /// A number, a boolean or null. Any other cell stays a string, for the schema to judge.
    Literal,
}

impl Conversion {
    pub(super) fn json(self, cell: &str, mark: DecimalMark) -> String {
        let literal = match self {
            _ if cell.is_empty() => Some("null".to_owned()),
            Self::Text => None,
            Self::Literal if is_missing(cell) => Some("null".to_owned()),
            Self::Literal => any_number(cell, mark != DecimalMark::Point).or_else(|| boolean(cell)),
        };
        literal.unwrap_or_else(|| Json::from(cell).to_string())
    }
}

pub(super) struct Column<'a> {
    pub(super) name: &'a str,
    /// What the numbers in `cells` count, such as `line` or `row`.
    pub(super) unit: &'a str,
    pub(super) mark: DecimalMark,
    /// The cells that are not empty, each with the number of its row.
    pub(super) cells: Vec<(usize, &'a str)>,
}

impl Column<'_> {
    pub(super) fn conversion(
        mut self,
        kind: Option<(ColumnType, TypeSource)>,
        notes: &mut Vec<String>,
    ) -> Result<Conversion> {
        let missing = self.find(is_missing);
        self.cells.retain(|(_, cell)| !is_missing(cell));
        let conversion = match kind {
            Some((ColumnType::Text, _)) => Conversion::Text,
            Some((kind, TypeSource::Sample)) => self.like_sample(kind, notes),
            Some((kind, source)) => {
                self.check(kind, source, notes)?;
                Conversion::Literal
            }
            None => self.infer(notes),
        };
        if let (Conversion::Literal, Some(cell)) = (conversion, missing) {
            notes.push(format!("In the column '{}', cells such as {cell} are written as null.", self.name));
        }
        Ok(conversion)
    }

    /// Quotes the first cell for which `test` holds.
    fn find(&self, test: impl Fn(&str) -> bool) -> Option<String> {
        let (row, cell) = self.cells.iter().find(|(_, cell)| test(cell))?;
        Some(format!("'{cell:.40}' in {} {row}", self.unit))
    }

    fn is_number(&self, cell: &str) -> bool {
        any_number(cell, self.mark != DecimalMark::Point).is_some()
    }

    /// Whether a cell is a number, and not a code such as `007`, `+49` or `1e5`.
    fn is_quantity(&self, cell: &str) -> bool {
        let unsigned = cell.trim().trim_start_matches('-');
        let has_prefix = matches!(unsigned.as_bytes(), [b'+', ..] | [b'0', b'0'..=b'9', ..]);
        let is_alphanumeric = unsigned.contains(['e', 'E']) && !unsigned.contains(['.', ',', '+', '-']);
        self.is_number(cell) && !has_prefix && !is_alphanumeric
    }

    /// Whether a point in this column might separate thousands, as it can where decimals may have commas.
    fn has_ambiguous_points(&self) -> bool {
        match self.mark {
            DecimalMark::Point => false,
            DecimalMark::Either => {
                self.cells.iter().all(|(_, cell)| !cell.contains('.') || may_have_thousands(cell))
            }
            DecimalMark::Comma => true,
        }
    }

    fn infer(&self, notes: &mut Vec<String>) -> Conversion {
        if self.cells.is_empty() {
            return Conversion::Text;
        }
        let is_ambiguous = self.has_ambiguous_points();
        let Some(other) = self.find(|cell| !self.is_quantity(cell) || is_ambiguous && cell.contains('.'))
        else {
            return Conversion::Literal;
        };
        let cells = || self.cells.iter().map(|(_, cell)| *cell);
        if cells().any(|cell| self.is_quantity(cell)) || cells().all(|cell| self.is_number(cell)) {
            notes.push(format!(
                "The column '{}' is written as text, because {other} is not a plain number.",
                self.name
            ));
        }
        if cells().all(|cell| boolean(cell).is_some()) { Conversion::Literal } else { Conversion::Text }
    }

    /// Converts a column to the type that the topic's values give it. Those values are no schema, so if a cell does
    /// not fit, the cells decide.
    fn like_sample(&self, kind: ColumnType, notes: &mut Vec<String>) -> Conversion {
        let is_ambiguous = self.has_ambiguous_points();
        let other = if kind == ColumnType::Boolean {
            self.find(|cell| boolean(cell).is_none())
        } else {
            self.find(|cell| !self.is_quantity(cell) || is_ambiguous && may_have_thousands(cell))
        };
        let Some(other) = other else { return Conversion::Literal };
        notes.push(format!(
            "The column '{}' gets another type than it has in the topic, because of {other}. --column-type decides.",
            self.name
        ));
        self.infer(&mut Vec::new())
    }

    /// Checks the cells against a type that the user or a schema gives them.
    fn check(&self, kind: ColumnType, source: TypeSource, notes: &mut Vec<String>) -> Result<()> {
        let name = self.name;
        let fits = |cell: &str| {
            if kind == ColumnType::Boolean { boolean(cell).is_some() } else { self.is_number(cell) }
        };
        if source == TypeSource::User
            && let Some(other) = self.find(|cell| !fits(cell))
        {
            return Err(Error::invalid(format!("{other} does not fit the --column-type of '{name}'")));
        }

        // `doubtful` is a cell that may be meant otherwise than it will be read, and `meaning` says how it will be
        // read.
        let (doubtful, meaning) = match kind {
            ColumnType::Date => (self.find(|cell| self.is_number(cell)), "days since 1970"),
            ColumnType::Timestamp(places) => (
                self.find(|cell| self.is_number(cell) && !is_epoch_time(cell, places)),
                "a time before 1973 or after 5138, in the unit of its field",
            ),
            ColumnType::Number if self.has_ambiguous_points() => {
                (self.find(may_have_thousands), "a fraction, not as thousands")
            }
            _ => return Ok(()),
        };

        let Some(cell) = doubtful else { return Ok(()) };
        if kind == ColumnType::Number && self.mark == DecimalMark::Comma {
            return Err(Error::invalid(format!(
                "{cell} has a point, but the table has decimal commas; save the column '{name}' without thousands separators"
            )));
        }
        notes.push(format!("In the column '{name}', {cell} is read as {meaning}."));
        Ok(())
    }
}

fn is_missing(cell: &str) -> bool {
    MISSING.iter().any(|word| cell.trim().eq_ignore_ascii_case(word))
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

/// Like [`number`], but the cell may have a plus sign, leading zeros and an exponent.
fn any_number(cell: &str, decimal_comma: bool) -> Option<String> {
    let (digits, exponent) = cell.trim().split_at(cell.trim().find(['e', 'E']).unwrap_or(cell.trim().len()));
    let (sign, digits) =
        digits.strip_prefix('-').map_or(("", digits.strip_prefix('+').unwrap_or(digits)), |rest| ("-", rest));
    let bare = digits.trim_start_matches('0');
    let zero = if bare.starts_with(|first: char| first.is_ascii_digit()) { "" } else { "0" };
    let is_valid = !digits.is_empty() && exponent.get(1..).is_none_or(|power| power.parse::<i16>().is_ok());
    Some(number(&format!("{sign}{zero}{bare}"), decimal_comma).filter(|_| is_valid)? + exponent)
}

/// Returns the JSON of a plain decimal number.
pub(super) fn number(cell: &str, decimal_comma: bool) -> Option<String> {
    let text = if decimal_comma { cell.trim().replace(',', ".") } else { cell.trim().to_owned() };
    let bare = text.strip_prefix('-').unwrap_or(&text);
    let (whole, fraction) = bare.split_once('.').unwrap_or((bare, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    (is_digits(whole) && is_digits(fraction) && (whole == "0" || !whole.starts_with('0')))
        .then_some(text.clone())
}
