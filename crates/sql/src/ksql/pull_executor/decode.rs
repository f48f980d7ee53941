//! Turns records into the rows of a scan. Columns that the query does not use are checked but not built, so that all queries
//! skip the same unreadable records.

use std::ops::RangeInclusive;
use std::sync::Arc;

use formats::codec::CodecError;
use formats::data::loss::Loss;
use streams::{BoxError, SerdeRef};

use super::RawRecord;
use super::exact_values::{has_placeholder, report_placeholder, used_loss};
use super::omissions::Omissions;
use crate::data::schema::Role;
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::ksql::pull_plan::Scan;
use crate::ksql::streaming_query::{Columns, Part, Place, TimeOf, key_serde};
use crate::processing_errors::Problems;
use crate::record_formats::json_column_inference;
use crate::record_formats::{Codec, prefixed};

/// Decodes either the keys or the values of records.
struct PartDecoder {
    codec: Box<dyn Codec>,
    /// For each column, whether it is built.
    used: Vec<bool>,
    /// The decoded columns. The buffer is reused from record to record.
    buffer: Vec<Value>,
}

/// Decodes the records of one scan into rows.
pub(crate) struct Decoder {
    source: Arc<Source>,
    columns: Columns,
    key: PartDecoder,
    windowed_key: Option<SerdeRef<Key>>,
    value: PartDecoder,
    omissions: Option<Omissions>,
    time: Option<TimeOf>,
    timestamps: RangeInclusive<i64>,
    /// The width of the rows, if the query uses only columns of the record's value. The other columns then stay null.
    width_if_plain: Option<usize>,
    /// Builds a value from the microseconds of a timestamp. If `None`, timestamps are truncated to milliseconds.
    exact_timestamp: Option<fn(i64) -> Value>,
}

impl Decoder {
    /// Creates a decoder that builds only the columns that the scan uses, and the source's TIMESTAMP column.
    pub(crate) fn new(scan: &Scan) -> Result<Self> {
        let source = scan.source.clone();
        let (columns, scope, _) = Columns::of(&source, &source.name);
        let part_decoder = |is_key: bool| -> Result<PartDecoder> {
            let (part, role) = if is_key { (Part::Key, Role::Key) } else { (Part::Value, Role::Value) };

            // `slots` are the row's slots for the key or the value, and `own` the source's columns in the same order.
            // The value's slots include the header columns. The codec does not read those, so they get no flag in
            // `used`.
            let slots = scope.0.iter().zip(&scan.used).filter(|(slot, _)| slot.part == part);
            let own = source.schema.0.iter().filter(|column| (column.role == Role::Key) == is_key);
            let is_time = |name: &str| source.timestamp.as_ref().is_some_and(|time| time.column == name);
            let used = slots
                .zip(own)
                .filter(|(_, column)| column.role == role)
                .map(|((slot, is_used), _)| *is_used || is_time(&slot.name));
            Ok(PartDecoder { codec: source.codec(is_key)?, used: used.collect(), buffer: Vec::new() })
        };

        // A scan is plain if it uses only columns of the record's value, and the source has no header columns.
        let is_plain =
            scope.0.iter().zip(&scan.used).all(|(slot, is_used)| !is_used || slot.part == Part::Value)
                && source.schema.0.iter().all(|column| matches!(column.role, Role::Key | Role::Value));

        // `omissions` warns of fields that the inferred columns of an undeclared topic leave out.
        Ok(Self {
            width_if_plain: is_plain.then_some(scope.0.len()),
            omissions: Omissions::of(&source, &scan.used),
            exact_timestamp: None,
            key: part_decoder(true)?,
            windowed_key: source.windowing.map(|_| key_serde(&source, None)).transpose()?,
            value: part_decoder(false)?,
            time: source.timestamp.as_ref().map(|column| TimeOf::new(column, &source.schema)).transpose()?,
            timestamps: scan.timestamps.clone(),
            columns,
            source,
        })
    }

    /// Returns a decoder that keeps the microseconds of timestamps, in the values that `exact_timestamp` makes of them.
    pub(crate) fn for_standard_sql(scan: &Scan, exact_timestamp: fn(i64) -> Value) -> Result<Self> {
        Ok(Self { exact_timestamp: Some(exact_timestamp), ..Self::new(scan)? })
    }

    /// Like [`Self::for_standard_sql`], but warns of omitted fields only inside the view's columns.
    pub(crate) fn for_view(scan: &Scan, exact_timestamp: fn(i64) -> Value) -> Result<Self> {
        let decoder = Self::for_standard_sql(scan, exact_timestamp)?;
        Ok(Self { omissions: decoder.omissions.and_then(Omissions::within_columns), ..decoder })
    }

    /// Returns `None` for a record that is out of bounds, or unreadable and therefore counted as a problem.
    pub(super) fn decode(&mut self, record: &RawRecord<'_>, problems: &Problems) -> Result<Option<&[Value]>> {
        if !self.timestamps.contains(&record.place.timestamp) {
            return Ok(None);
        }
        if let Err(reason) = self.try_decode(record)? {
            problems.add_unreadable(&self.source.topic, reason.into());
            return Ok(None);
        }
        Ok(Some(&self.value.buffer))
    }

    /// Returns the row, or where and why the record is unreadable.
    #[inline]
    pub(crate) fn try_decode(&mut self, record: &RawRecord<'_>) -> Result<Result<&[Value], CodecError>> {
        let (read, loss) = Loss::during(|| self.read(record));
        self.report_losses(loss, record);
        let Place { partition, offset, .. } = record.place;
        let topic = &self.source.topic;
        if read.is_ok() && has_placeholder(&self.value.buffer) {
            report_placeholder(topic, record);
        }

        if self.source.is_sampled()
            && let Some(reason) = json_column_inference::misfit(&self.source, record.value, read.is_err())
        {
            return Err(Error::statement(format!(
                "The record at {topic}-{partition} offset {offset} does not fit the columns that were inferred from other \
                 records: {reason}. Declare the columns with CREATE STREAM in `ottla sql`, and create the topic's views again."
            )));
        }
        if let Some(omissions) = &self.omissions {
            omissions.check_json(record);
        }

        Ok(read
            .map(|()| &self.value.buffer[..])
            .map_err(|error| CodecError::new(format!("{topic}-{partition} offset {offset}: {error}"))))
    }

    /// Restores the microseconds of the used timestamp columns, and returns the worst loss that remains in any used
    /// column.
    #[cold]
    fn remaining_loss(&mut self, noted: Loss, record: &RawRecord<'_>) -> Option<Loss> {
        let PartDecoder { used, buffer: row, .. } = &mut self.value;
        let in_value = used_loss(&self.source, used, record.value, noted, |slot, micros| {
            // The column decoder builds no row here, and has kept the microseconds itself.
            if let (Some(exact), Some(value @ Value::Timestamp(_))) =
                (self.exact_timestamp, row.get_mut(slot))
            {
                *value = exact(micros);
            }
            self.exact_timestamp.is_some()
        });

        let PartDecoder { codec, used, .. } = &self.key;
        let Some(key) = record.key.filter(|_| used.contains(&true)) else { return in_value };
        let key = key
            .slice(..key.len().saturating_sub(crate::ksql::catalog::Windowing::bytes(self.source.windowing)));
        let read_key = || codec.read(&*prefixed(&**codec, &key, record.place.key_id_header()).ok()?).ok();
        in_value.max(Loss::during(read_key).1)
    }

    /// Adds warnings to the query for a record that has been decoded.
    #[inline]
    pub(super) fn report_losses(&mut self, loss: Option<Loss>, record: &RawRecord<'_>) {
        // A user who declares a STRING has asked for text.
        let is_undeclared = self.source.is_undeclared;
        let matters = |loss: &Loss| *loss != Loss::NumberAsText || is_undeclared;
        if let Some(loss) =
            loss.filter(matters).and_then(|loss| self.remaining_loss(loss, record)).filter(matters)
        {
            let Place { partition, offset, .. } = record.place;
            crate::expression::problem(format!(
                "{loss} at {}-{partition} offset {offset}",
                self.source.topic
            ));
        }
        if let Some(omissions) = &mut self.omissions {
            omissions.check_key_and_schema(record, &*self.value.codec);
        }
    }

    /// See [`Source::initial_row`].
    pub(crate) fn initial_row(&self) -> Option<Vec<Value>> {
        let (key, Row(mut values)) = self.source.initial_row.clone()?;
        self.columns.complete(
            &mut values,
            Some(&key),
            &Place { timestamp: 0, partition: 0, offset: -1, headers: &[] },
        );
        Some(values)
    }

    /// Decodes a record, and leaves the complete row in the value's buffer.
    fn read(&mut self, record: &RawRecord<'_>) -> Result<(), BoxError> {
        // A windowed key has a serde of its own. For any other key or value, `prefixed` returns the bytes in the form
        // that the codec reads, since the schema id may be in a header.
        let header = record.place.key_id_header();
        let key = match (record.key, &self.windowed_key, &mut self.key) {
            (None, ..) => None,
            (Some(bytes), Some(keys), _) => {
                Some(keys.deserialize_with_schema_id(&self.source.topic, bytes, header)?)
            }
            (Some(bytes), None, PartDecoder { codec, used, buffer: columns }) => {
                let bytes = prefixed(&**codec, bytes, header)?;
                codec.read_used(&bytes, used, columns)?;
                Some(Key::of(std::mem::take(columns)))
            }
        };

        let PartDecoder { codec, used, buffer: values } = &mut self.value;

        // The buffer still holds the previous row. A plain row is overwritten in place and keeps its padding of nulls,
        // but any other row must start empty, because its further columns are added again below.
        if self.width_if_plain.is_none() {
            values.clear();
        }
        let value = prefixed(&**codec, record.value, record.place.value_id_header())?;
        codec.read_used(&value, used, values)?;

        let row = Row(std::mem::take(values));
        let timestamp =
            self.time.as_ref().map_or(record.place.timestamp, |time| time.find(key.as_ref(), Some(&row)));
        if timestamp < 0 && self.time.is_some() {
            return Err("the TIMESTAMP column is null, negative or unreadable".into());
        }

        // A plain row is only padded with nulls. Any other row gets its headers, pseudocolumns and key columns.
        *values = row.0;
        match self.width_if_plain {
            Some(width) if values.len() == width => {}
            Some(width) => values.resize(width, Value::Null),
            None => self.columns.complete(values, key.as_ref(), &Place { timestamp, ..record.place }),
        }

        // The key's buffer is handed back for the next record.
        if let Some(key) = key {
            self.key.buffer = key.columns;
        }
        Ok(())
    }
}
