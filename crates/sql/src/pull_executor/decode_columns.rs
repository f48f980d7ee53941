//! Turns records into the columns of standard SQL. The members of a JSON object go from the record's bytes to their arrays.
//! Other formats, rare syntax and errors go through the rows of [`Decoder`].
//!
//! Invariant: both ways accept the same records, and give the same values.

use std::ops::Range;

use analytics::BatchBuilder;
use formats::data::calendar::Date;

use super::RawRecord;
use super::decode::Decoder;
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::formats::json_scan::{self, Match, Members, Name, Token};
use crate::formats::{Codec, Format};
use crate::processing_errors::Problems;
use crate::pull_plan::Scan;
use crate::schema::Role;
use crate::settings::property_validation::SKIP_UNDECODABLE;

/// The slots between those of the value and of the key: the timestamp, the partition and the offset.
const PLACE_SLOTS: usize = 3;

#[derive(Clone)]
enum Cell {
    /// As for [`analytics::ColumnBuilder::push_integer`].
    Integer(i64),
    Text(Range<usize>),
    Value(Value),
}

/// The members of one record. They are appended only when all of it has been read.
struct Cells {
    columns: Vec<Field>,
    matches: Vec<Match>,
    cells: Vec<Cell>,
    is_sampled: bool,
}

/// Reads `"2026-05-04"`.
fn iso_date(text: &[u8]) -> Option<i64> {
    let [_, a, b, c, d, b'-', e, f, b'-', g, h, _] = *text else { return None };
    let number = |digits: &[u8]| {
        digits
            .iter()
            .try_fold(0, |all, digit| digit.is_ascii_digit().then(|| all * 10 + i64::from(digit - b'0')))
    };
    Date::new(number(&[a, b, c, d])?, number(&[e, f])?, number(&[g, h])?).map(Date::days)
}

impl Members for Cells {
    fn columns(&self) -> &[Field] {
        &self.columns
    }

    #[inline(always)]
    fn set(
        &mut self,
        index: usize,
        found: Match,
        token: Token,
        text: &str,
        range: Range<usize>,
    ) -> Option<()> {
        if found < self.matches[index] {
            return Some(());
        }
        self.matches[index] = found;
        self.cells[index] = match (token, &self.columns[index].kind) {
            (Token::Text, SqlType::String) => Cell::Text(range.start + 1..range.end - 1),
            (_, SqlType::Bigint | SqlType::Timestamp) if let Some(number) = token.unscaled(0) => {
                Cell::Integer(number)
            }
            (_, SqlType::Integer | SqlType::Date) if let Some(number) = token.unscaled(0) => {
                Cell::Integer(i32::try_from(number).ok()?.into())
            }
            (_, SqlType::Double) if let Some(number) = token.double() => Cell::Value(Value::Double(number)),
            (_, SqlType::Decimal { precision: precision @ ..=38, scale })
                if let Some(number) = token.unscaled(*scale)
                    && number.unsigned_abs().checked_ilog10() < Some(*precision) =>
            {
                Cell::Integer(number)
            }
            (Token::Text, SqlType::Date) if let Some(days) = iso_date(&text.as_bytes()[range.clone()]) => {
                Cell::Integer(days)
            }
            // The row decoder checks whether numbers fit the inferred types.
            (_, kind)
                if self.is_sampled
                    && !matches!(kind, SqlType::String | SqlType::Double)
                    && text[range.clone()].contains(|letter: char| letter.is_ascii_digit()) =>
            {
                return None;
            }
            (_, kind) => Cell::Value(json_scan::convert(&text[range], token, kind)?),
        };
        Some(())
    }
}

struct JsonDecoder {
    names: Vec<Name>,
    members: Cells,
    key_codec: Box<dyn Codec>,
    key: Vec<Value>,
}

impl JsonDecoder {
    fn new(scan: &Scan) -> Result<Option<Self>> {
        let (source, columns) = (&scan.source, scan.source.schema.values());
        let count = columns.len();
        let is_plain = source.value.format == Format::Json
            && source.value.is_wrapped(count, false)
            && source.windowing.is_none()
            && source.timestamp.is_none()
            && source.schema.0.iter().all(|column| matches!(column.role, Role::Key | Role::Value));
        let (matches, cells) = (vec![Match::None; count], vec![Cell::Integer(0); count]);
        Ok(is_plain.then_some(Self {
            names: Name::of(&columns),
            members: Cells { columns, matches, cells, is_sampled: source.is_sampled },
            key_codec: source.codec(true)?,
            key: Vec::new(),
        }))
    }

    /// Returns `None` without appending if the record is left to the row decoder.
    fn append(
        &mut self,
        record: &RawRecord<'_>,
        used: &[bool],
        slots: &[usize],
        rows: &mut BatchBuilder,
    ) -> Option<()> {
        let (text, width) = (simdutf8::basic::from_utf8(record.value).ok()?, self.names.len());
        self.members.matches.fill(Match::None);
        json_scan::scan(text, &self.names, &mut self.members)?;
        self.key.clear();
        if let Some(key) = record.key {
            self.key_codec.read_used(key, &used[width + PLACE_SLOTS..], &mut self.key).ok()?;
        }
        for (column, slot) in rows.row(size(record)).iter_mut().zip(slots) {
            match self.members.cells.get(*slot) {
                Some(_) if self.members.matches[*slot] == Match::None => column.push(&Value::Null),
                Some(Cell::Integer(number)) => column.push_integer(*number),
                Some(Cell::Text(range)) => column.push_text(&text[range.clone()]),
                Some(Cell::Value(value)) => column.push(value),
                None => match slot - width {
                    0 => column.push_integer(record.place.timestamp),
                    1 => column.push_integer(record.place.partition.into()),
                    2 => column.push_integer(record.place.offset),
                    later => column.push(self.key.get(later - PLACE_SLOTS).unwrap_or(&Value::Null)),
                },
            }
        }
        Some(())
    }
}

fn size(record: &RawRecord<'_>) -> usize {
    crate::throttle::record_size(record.key, Some(record.value))
}

pub(crate) struct ColumnDecoder<'a> {
    scan: &'a Scan,
    /// The slot of each column.
    slots: &'a [usize],
    json: Option<JsonDecoder>,
    rows: Decoder,
    /// Counts undecodable records. Without it they are errors.
    skipped: Option<&'a Problems>,
}

impl<'a> ColumnDecoder<'a> {
    pub(crate) fn new(scan: &'a Scan, slots: &'a [usize], skipped: Option<&'a Problems>) -> Result<Self> {
        Ok(Self { scan, slots, json: JsonDecoder::new(scan)?, rows: Decoder::new(scan)?, skipped })
    }

    pub(crate) fn append(&mut self, record: &RawRecord<'_>, rows: &mut BatchBuilder) -> Result<()> {
        if !self.scan.timestamps.contains(&record.place.timestamp)
            || self
                .json
                .as_mut()
                .is_some_and(|json| json.append(record, &self.scan.used, self.slots, rows).is_some())
        {
            return Ok(());
        }
        match (self.rows.try_decode(record)?, self.skipped) {
            (Ok(row), _) => append_row(row, self.slots, size(record), rows),
            (Err(reason), Some(skipped)) => skipped.add_unreadable(&self.scan.source.topic, reason),
            (Err(mut reason), None) => {
                crate::processing_errors::shorten(&mut reason);
                return Err(Error::statement(format!(
                    "Cannot decode the record at {reason}. To leave such records out: SET '{SKIP_UNDECODABLE}' = 'true'"
                )));
            }
        }
        Ok(())
    }

    /// See [`crate::catalog::Source::initial_row`].
    pub(crate) fn append_initial_row(&self, rows: &mut BatchBuilder) {
        if let Some(row) = self.rows.initial_row() {
            append_row(&row, self.slots, 0, rows);
        }
    }
}

fn append_row(row: &[Value], slots: &[usize], bytes: usize, rows: &mut BatchBuilder) {
    rows.row(bytes).iter_mut().zip(slots).for_each(|(column, slot)| column.push(&row[*slot]));
}
