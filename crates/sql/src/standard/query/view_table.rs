//! A materialized view as a table of standard SQL. An append-only view is read from its topic, and any other view from
//! table shards.

use std::sync::Arc;

use standard_sql::views::{Changes, TypedColumn, json};
use standard_sql::{Batch, BatchBuilder, Bounds, Reader};

use super::table::{Reading, combinations};
use super::to_analytics;
use crate::data::types::Field;
use crate::data::value::Value;
use crate::error::Error;
use crate::ksql::catalog::Source;
use crate::ksql::pull_executor::{Outcome, RawRecord, Stop};
use crate::ksql::pull_plan::Scan;
use crate::server::topic_scan::Ranges;
use crate::syntax::statement::Kind;
use crate::views::{View, unreadable_row};

pub(super) struct ViewTable {
    pub(super) view: Arc<View>,
    pub(super) source: Arc<Source>,
    /// See [`standard_sql::Table::input`].
    pub(super) number: usize,
    pub(super) fields: Vec<Field>,
    pub(super) ranges: Ranges,
    pub(super) reading: Arc<Reading>,
}

impl ViewTable {
    fn key(&self) -> Option<Vec<usize>> {
        self.view.key().map(<[usize]>::to_vec).filter(|_| self.source.kind == Kind::Table)
    }

    /// Returns the only record keys that can match the query's bounds, or `None` if the view has to be scanned.
    fn keys(&self, bounds: &Bounds<'_>) -> Option<Vec<Vec<Value>>> {
        use standard_sql::views::Type::{Array, Duration, Interval, Map, Struct};
        let columns = Vec::from_iter(self.key()?.into_iter().map(|index| &self.view.columns[index]));
        // Equal values of these types can differ in their JSON.
        if columns
            .iter()
            .any(|column| matches!(column.kind, Interval | Duration(_) | Array(_) | Map(..) | Struct(_)))
        {
            return None;
        }

        let keys = combinations(columns.iter().map(|column| bounds.typed_values(column)))?;
        Some(
            keys.iter()
                .map(|key| vec![Value::text(json::object(columns.iter().copied().zip(key)))])
                .collect(),
        )
    }
}

impl standard_sql::Table for ViewTable {
    fn columns(&self) -> &[Field] {
        &self.fields
    }

    fn has_time_texts(&self, path: &[&str]) -> bool {
        self.view.columns.iter().any(|column| column.has_time_texts && path == [&column.name])
    }

    fn view_columns(&self) -> Option<&[TypedColumn]> {
        Some(&self.view.columns)
    }

    fn input(&self) -> (usize, Changes) {
        let changes = match self.source.kind {
            Kind::Table => Changes::Updates { key: self.key() },
            Kind::Stream => Changes::Appends,
        };
        (self.number, changes)
    }

    fn scan(
        &self,
        columns: &[usize],
        bounds: &Bounds<'_>,
        _: usize,
    ) -> standard_sql::Result<standard_sql::Scan> {
        let scan = Scan { keys: self.keys(bounds), ..Scan::of_slots(self.source.clone(), &[]) };
        self.reading.check_scan(&scan).map_err(to_analytics)?;
        let (unit, rows) = match &scan.keys {
            Some(keys) => ("keys", keys.len()),
            None => ("offsets", self.ranges.values().map(|range| (range.end - range.start) as usize).sum()),
        };

        let columns = Vec::from_iter(columns.iter().map(|index| self.view.columns[*index].clone()));
        let reading = self.reading.clone();
        let ranges = self.ranges.clone();
        let decode: Decode = Box::new(|topic, record, columns| {
            let row = json::read_object(record.value, columns);
            row.map(Some).ok_or_else(|| Error::statement(unreadable_row(topic, record.place.offset)))
        });
        Ok(standard_sql::Scan {
            readers: vec![reader(reading, scan, ranges, columns, decode)],
            rows,
            description: format!("topic={}, {unit}={rows}", self.source.topic),
        })
    }
}

/// Decodes the given columns from a record of the named topic. Returns `None` if the record is no row.
pub(super) type Decode =
    Box<dyn Fn(&str, &RawRecord<'_>, &[TypedColumn]) -> crate::Result<Option<Vec<Value>>> + Send + Sync>;

pub(super) fn reader(
    reading: Arc<Reading>,
    scan: Scan,
    ranges: Ranges,
    columns: Vec<TypedColumn>,
    decode: Decode,
) -> Reader {
    Arc::new(move |sizes, send| match read(&reading, &scan, ranges.clone(), &columns, &decode, sizes, send) {
        Err(Stop::Failed(error)) => Err(to_analytics(*error)),
        _ => Ok(()),
    })
}

/// Decodes the scan's records, and passes their rows in batches to `send`, which returns false if it wants no more.
/// `sizes` only decides when a batch is full.
fn read(
    reading: &Reading,
    scan: &Scan,
    ranges: Ranges,
    columns: &[TypedColumn],
    decode: &Decode,
    sizes: &BatchBuilder,
    send: &dyn Fn(Batch) -> bool,
) -> Outcome {
    let send_rows = |rows: Vec<Vec<Value>>| {
        reading.problems.collect();
        if send(Batch::of_view(columns, &rows)?) { Ok(()) } else { Err(Stop::Done) }
    };

    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut visit = |record: RawRecord<'_>| {
        rows.extend(decode(&scan.source.topic, &record, columns)?);
        bytes += record.value.len();
        if !sizes.is_filled_by(rows.len(), bytes) {
            return Ok(());
        }
        bytes = 0;
        send_rows(std::mem::take(&mut rows))
    };

    match scan.source.kind {
        Kind::Table => reading.cluster.read_table(scan, &mut visit)?,
        Kind::Stream => reading.cluster.read_topic_since(scan, ranges, &mut visit)?,
    }
    send_rows(rows)
}
