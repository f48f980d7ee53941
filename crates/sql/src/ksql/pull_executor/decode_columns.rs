//! Turns records into the columns of standard SQL. The fields of JSON, Avro and Protobuf go from the record's bytes to their
//! arrays. Other formats, rare syntax and errors go through the rows of [`Decoder`].
//!
//! Invariant: both ways accept the same records, and give the same values.

use std::ops::Range;

use formats::data::loss::Loss;
use standard_sql::BatchBuilder;

use super::RawRecord;
use super::decode::Decoder;
use super::exact_values::{read_micros, report_placeholder};
use super::omissions::{Omissions, is_nested};
use crate::data::schema::Role;
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::ksql::pull_plan::Scan;
use crate::processing_errors::Problems;
use crate::record_formats::column_scan::{Cell, ColumnScanner};
use crate::record_formats::json_column_inference::may_change_as_double;
use crate::record_formats::json_scan::{self, Match, Members, Name, Token};
use crate::record_formats::{Codec, Format, prefixed};
use crate::settings::property_validation::SKIP_UNDECODABLE;

/// The slots between those of the value and of the key: the timestamp, the partition and the offset.
const PLACE_SLOTS: usize = 3;

/// The members of one JSON record. The members are appended to the batch only after the whole record has been read.
struct Cells {
    columns: Vec<Field>,
    matches: Vec<Match>,
    cells: Vec<Cell>,
    used: Vec<bool>,
    is_sampled: bool,
    /// Whether fields that the inferred columns lack must be reported. Only the row decoder reports such fields.
    reports_omissions: bool,
}

/// Reads `"2026-05-04"` as days since 1970. Returns `None` outside the years 1901 to 2099, in which every fourth year
/// is a leap year; the general date parser handles the other years.
#[inline(always)]
fn read_date(text: &[u8]) -> Option<i64> {
    const MONTH_STARTS: [i64; 13] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365];
    let [_, a, b, c, d, b'-', e, f, b'-', g, h, _] = *text else { return None };
    let pair = |high: u8, low: u8| {
        (high.is_ascii_digit() && low.is_ascii_digit()).then_some(i64::from((high & 0xf) * 10 + (low & 0xf)))
    };
    let (year @ 1901..=2099, month @ 1..=12, day @ 1..) =
        (pair(a, b)? * 100 + pair(c, d)?, pair(e, f)?, pair(g, h)?)
    else {
        return None;
    };

    let start = |month: i64| MONTH_STARTS[month as usize - 1] + i64::from((year % 4 == 0) & (month > 2));
    (start(month) + day <= start(month + 1))
        .then_some((year - 1970) * 365 + ((year - 1969) >> 2) + start(month) + day - 1)
}

impl Members for Cells {
    fn columns(&self) -> &[Field] {
        &self.columns
    }

    fn needs_all(&self) -> bool {
        self.reports_omissions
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
        // A member whose name matches the column exactly wins over one that differs in case.
        if found < self.matches[index] {
            return Some(());
        }
        self.matches[index] = found;

        // Returning `None` leaves the whole record to the row decoder. `unscaled(n)` is the number times 10^n, if that
        // is an integer. The range of a text includes its quotes. `is_sampled` says that the columns were guessed from
        // a sample of the records.
        let cell = &mut self.cells[index];
        match (token, &self.columns[index].kind) {
            (Token::Text, SqlType::String) => cell.set_text(range.start + 1..range.end - 1),
            (_, SqlType::Bigint | SqlType::Timestamp) if let Some(number) = token.unscaled(0) => {
                cell.set_integer(number)
            }
            (_, SqlType::Integer | SqlType::Date) if let Some(number) = token.unscaled(0) => {
                cell.set_integer(i32::try_from(number).ok()?.into())
            }
            (_, SqlType::Double) if self.is_sampled && may_change_as_double(&text[range.clone()]) => {
                return None;
            }
            (_, SqlType::Double) if let Some(number) = token.double() => cell.set_double(number),
            (_, SqlType::Decimal { precision: precision @ ..=38, scale })
                if let Some(number) = token.unscaled(*scale)
                    && json_scan::POWERS_OF_TEN
                        .get(*precision as usize)
                        .is_none_or(|limit| number.unsigned_abs() < *limit) =>
            {
                cell.set_integer(number)
            }
            (Token::Text, SqlType::Date) if let Some(days) = read_date(&text.as_bytes()[range.clone()]) => {
                cell.set_integer(days)
            }
            (_, SqlType::Timestamp) if let Some(micros) = read_micros(&text[range.clone()]) => {
                *cell = Cell::Value(standard_sql::exact_timestamp(micros))
            }

            // A number is valid in a STRING column, so it needs no conversion if the column is unused.
            (Token::Number { .. }, SqlType::String) if !self.used[index] => {}
            (_, kind) if self.reports_omissions && is_nested(kind) => return None,
            // The row decoder checks whether numbers fit the inferred types.
            (_, kind)
                if self.is_sampled
                    && !matches!(kind, SqlType::String | SqlType::Double)
                    && text[range.clone()].contains(|letter: char| letter.is_ascii_digit()) =>
            {
                return None;
            }
            (_, kind) => *cell = Cell::Value(json_scan::convert(&text[range], token, kind)?),
        }
        Some(())
    }
}

enum ValueScanner {
    Json(Vec<Name>, Cells),
    Binary(ColumnScanner),
}

/// Reads records without building rows.
struct DirectDecoder {
    topic: String,
    value: ValueScanner,
    key_codec: Box<dyn Codec>,
    key: Vec<Value>,
}

impl DirectDecoder {
    /// Returns `None` if the source's format or columns need the row decoder for every record.
    fn new(scan: &Scan) -> Result<Option<Self>> {
        let (source, columns) = (&scan.source, scan.source.schema.values());
        let count = columns.len();

        // A value is plain if it is a record of the columns without an envelope, and if no column or timestamp needs a
        // window, a header or a TIMESTAMP column. For `is_wrapped` and `codec`, `true` selects the key, and `false`
        // the value.
        let is_plain = source.value.is_wrapped(count, false)
            && source.value.envelopes.is_empty()
            && source.windowing.is_none()
            && source.timestamp.is_none()
            && source.schema.0.iter().all(|column| matches!(column.role, Role::Key | Role::Value));

        let value = match source.value.format {
            Format::Json if is_plain => {
                let (matches, cells) = (vec![Match::None; count], vec![Cell::NULL; count]);
                ValueScanner::Json(
                    Name::of(&columns),
                    Cells {
                        columns,
                        matches,
                        cells,
                        used: scan.used.clone(),
                        is_sampled: source.is_sampled(),
                        reports_omissions: Omissions::of(source, &scan.used).is_some(),
                    },
                )
            }
            Format::Avro | Format::Protobuf | Format::ProtobufNosr if is_plain => {
                ValueScanner::Binary(ColumnScanner::new(source.codec(false)?, &scan.used[..count]))
            }
            _ => return Ok(None),
        };
        Ok(Some(Self { topic: source.topic.clone(), value, key_codec: source.codec(true)?, key: Vec::new() }))
    }

    /// Appends a record to `rows`. Returns `None` without appending if the record is left to the row decoder.
    ///
    /// The slots of a source are its value columns, then the timestamp, partition and offset, then its key columns.
    /// `used` has a flag for each slot, and `slots` gives the slot of each column of `rows`.
    fn append(
        &mut self,
        record: &RawRecord<'_>,
        used: &[bool],
        slots: &[usize],
        rows: &mut BatchBuilder,
    ) -> Option<()> {
        let (text, cells, matches) = match &mut self.value {
            ValueScanner::Json(names, members) => {
                let text = simdutf8::basic::from_utf8(record.value).ok()?;
                members.matches.fill(Match::None);
                json_scan::scan(text, names, members)?;
                (text, &members.cells, &members.matches[..])
            }
            ValueScanner::Binary(scanner) => {
                let row = scanner.scan(record.value, record.place.value_id_header())?;
                (&*row.text, &row.cells, &[][..])
            }
        };

        self.key.clear();
        if let Some(key) = record.key {
            let key = prefixed(&*self.key_codec, key, record.place.key_id_header()).ok()?;
            self.key_codec.read_used(&key, &used[cells.len() + PLACE_SLOTS..], &mut self.key).ok()?;
        }

        for (column, slot) in rows.row(size(record)).iter_mut().zip(slots) {
            match cells.get(*slot) {
                // The cells are reused between JSON records, so a column whose member this record lacks may hold a
                // stale cell.
                Some(_) if matches.get(*slot) == Some(&Match::None) => column.push(&Value::Null),
                Some(Cell::Integer(number)) => column.push_integer(*number),
                Some(Cell::Double(number)) => column.push_double(*number),
                Some(Cell::Text(range)) => {
                    let text = &text[range.clone()];

                    // Change data capture writes this placeholder instead of a large value that an UPDATE has not
                    // changed. The query gets a warning, and the placeholder as the value.
                    if text == formats::captured::PLACEHOLDER {
                        report_placeholder(&self.topic, record);
                    }
                    column.push_text(text)
                }
                Some(Cell::Value(value)) => column.push(value),
                None => match slot - cells.len() {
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
    crate::server::throttle::record_size(record.key, Some(record.value))
}

/// Appends the records of one scan to a batch, directly where possible and otherwise through rows.
pub(crate) struct ColumnDecoder<'a> {
    scan: &'a Scan,
    /// The slot of each column.
    slots: &'a [usize],
    direct: Option<DirectDecoder>,
    rows: Decoder,
    /// Counts the undecodable records that are skipped. If `None`, an undecodable record fails the query.
    skipped: Option<&'a Problems>,
}

impl<'a> ColumnDecoder<'a> {
    pub(crate) fn new(scan: &'a Scan, slots: &'a [usize], skipped: Option<&'a Problems>) -> Result<Self> {
        Ok(Self {
            scan,
            slots,
            direct: DirectDecoder::new(scan)?,
            rows: Decoder::for_standard_sql(scan, standard_sql::exact_timestamp)?,
            skipped,
        })
    }

    pub(crate) fn append(&mut self, record: &RawRecord<'_>, rows: &mut BatchBuilder) -> Result<()> {
        if !self.scan.timestamps.contains(&record.place.timestamp) {
            return Ok(());
        }

        if let Some(direct) = &mut self.direct
            && let (Some(()), loss) =
                Loss::during(|| direct.append(record, &self.scan.used, self.slots, rows))
        {
            self.rows.report_losses(loss, record);
            return Ok(());
        }

        match (self.rows.try_decode(record)?, self.skipped) {
            (Ok(row), _) => append_row(row, self.slots, size(record), rows),
            (Err(reason), Some(skipped)) => skipped.add_unreadable(&self.scan.source.topic, reason.into()),
            (Err(reason), None) => {
                let mut reason = String::from(reason);
                crate::error::shorten(&mut reason);
                return Err(Error::statement(format!(
                    "Cannot decode the record at {reason}. To leave such records out: SET '{SKIP_UNDECODABLE}' = 'true'"
                )));
            }
        }
        Ok(())
    }

    /// See [`crate::ksql::catalog::Source::initial_row`].
    pub(crate) fn append_initial_row(&self, rows: &mut BatchBuilder) {
        if let Some(row) = self.rows.initial_row() {
            append_row(&row, self.slots, 0, rows);
        }
    }
}

fn append_row(row: &[Value], slots: &[usize], bytes: usize, rows: &mut BatchBuilder) {
    rows.row(bytes).iter_mut().zip(slots).for_each(|(column, slot)| column.push(&row[*slot]));
}

#[cfg(test)]
mod tests {
    #[test]
    fn dates_equal_those_of_the_calendar() {
        for year in 1899..=2101 {
            for (month, day) in (0..=13).flat_map(|month| (0..=32).map(move |day| (month, day))) {
                let text = format!("\"{year}-{month:02}-{day:02}\"");
                let date = formats::data::calendar::Date::new(year, month, day)
                    .filter(|_| (1901..=2099).contains(&year));
                assert_eq!(super::read_date(text.as_bytes()), date.map(|date| date.days()), "{text}");
            }
        }
    }
}
