//! A stream, table or topic as a table of standard SQL.

use std::sync::Arc;

use standard_sql::views::Changes;
use standard_sql::{Batch, BatchBuilder, Bounds, Reader};

use super::to_analytics;
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::ksql::pull_executor::decode_columns::ColumnDecoder;
use crate::ksql::pull_executor::{Outcome, RawRecord, Stop};
use crate::ksql::pull_plan::{Scan, UNBOUNDED};
use crate::ksql::runtime::pull_query::{Cluster, shares};
use crate::processing_errors::Problems;
use crate::server::topic_scan::Ranges;
use crate::settings::Properties;
use crate::settings::property_validation::SKIP_UNDECODABLE;
use crate::syntax::statement::Kind;

/// With more combinations of key values, the table is scanned.
const KEYS_MAX: usize = 100_000;

/// What the scans of one query share.
pub(super) struct Reading {
    pub(super) cluster: Cluster,
    pub(super) problems: Arc<Problems>,
    pub(super) properties: Properties,
}

pub(super) struct SourceTable {
    pub(super) source: Arc<Source>,
    /// See [`standard_sql::Table::input`].
    pub(super) number: usize,
    /// Whether a plain view uses the source, and so has stored the source's columns.
    pub(super) is_in_view: bool,
    /// The offsets that the source's topic held when the query started.
    pub(super) ranges: Ranges,
    pub(super) columns: Vec<Field>,
    pub(super) slots: Vec<usize>,
    pub(super) reading: Arc<Reading>,
}

/// Returns every key that can be formed from the possible values of each column. Returns `None` if a column can have
/// any value, or if there are too many keys.
pub(super) fn combinations(mut columns: impl Iterator<Item = Option<Vec<Value>>>) -> Option<Vec<Vec<Value>>> {
    columns.try_fold(vec![Vec::new()], |keys, values| {
        let values = values.filter(|values| values.len() * keys.len() <= KEYS_MAX)?;
        Some(
            keys.iter()
                .flat_map(|key| values.iter().map(|value| [&key[..], std::slice::from_ref(value)].concat()))
                .collect(),
        )
    })
}

/// Returns the only values of these key columns that can match the query's bounds, or `None` if the table has to be
/// scanned.
pub(super) fn matching_keys(columns: &[Field], bounds: &Bounds<'_>) -> Option<Vec<Vec<Value>>> {
    combinations(columns.iter().map(|column| {
        // Equal values of the other types can differ in their bytes.
        let is_exact = matches!(
            column.kind,
            SqlType::String | SqlType::Integer | SqlType::Bigint | SqlType::Bytes | SqlType::Date
        );
        bounds.values(&column.name).filter(|_| is_exact)
    }))
}

impl SourceTable {
    fn plan(&self, slots: &[usize], bounds: &Bounds<'_>) -> Result<Scan> {
        let source = &self.source;
        let mut scan = Scan::of_slots(source.clone(), slots);
        if self.is_in_view {
            scan.source = Arc::new(source.tolerating_unused(&scan.used));
        }
        if source.kind == Kind::Stream {
            scan.partitions = bounds.range("rowpartition");
            scan.offsets = bounds.range("rowoffset");
            if source.timestamp.is_none() {
                scan.timestamps = bounds.range("rowtime");
            }
        } else if let count @ 1.. = source.schema.keys().len() {
            scan.keys = matching_keys(&self.columns[..count], bounds);
        }
        self.reading.check_scan(&scan).map(|()| scan)
    }
}

impl standard_sql::Table for SourceTable {
    fn input(&self) -> (usize, Changes) {
        let changes = match self.source.kind {
            Kind::Stream => Changes::Appends,
            Kind::Table if self.source.windowing.is_some() => Changes::Updates { key: None },
            Kind::Table => Changes::Updates { key: Some((0..self.source.schema.keys().len()).collect()) },
        };
        (self.number, changes)
    }

    fn columns(&self) -> &[Field] {
        &self.columns
    }

    fn has_time_texts(&self, path: &[&str]) -> bool {
        self.source.time_texts.iter().any(|known| {
            known.len() == path.len() && known.iter().zip(path).all(|(a, b)| a.eq_ignore_ascii_case(b))
        })
    }

    /// Plans a scan of the columns with these indexes. A stream's offsets are shared among at most `readers` readers,
    /// and a table has one reader.
    fn scan(
        &self,
        columns: &[usize],
        bounds: &Bounds<'_>,
        readers: usize,
    ) -> standard_sql::Result<standard_sql::Scan> {
        let slots: Arc<[usize]> = columns.iter().map(|index| self.slots[*index]).collect();
        let scan = Arc::new(self.plan(&slots, bounds).map_err(to_analytics)?);
        let shares =
            shares(self.ranges.clone(), &scan, if self.source.kind == Kind::Table { 1 } else { readers });

        let records =
            shares.iter().flat_map(Ranges::values).map(|range| (range.end - range.start) as usize).sum();
        let extent = match &scan.keys {
            Some(keys) => format!("keys={}", keys.len()),
            None if scan.timestamps == UNBOUNDED => format!("offsets={records}"),
            None => format!("offsets={records}, timestamps={:?}", scan.timestamps),
        };

        // A read that stops because no more rows are wanted is a success.
        let reader = |ranges: Ranges| -> Reader {
            let (reading, scan, slots) = (self.reading.clone(), scan.clone(), slots.clone());
            Arc::new(move |rows, send| match reading.read(&scan, &slots, ranges.clone(), rows, send) {
                Err(Stop::Failed(error)) => Err(to_analytics(*error)),
                _ => Ok(()),
            })
        };
        Ok(standard_sql::Scan {
            readers: shares.into_iter().map(reader).collect(),
            rows: scan.keys.as_ref().map_or(records, Vec::len),
            description: format!("topic={}, {extent}", self.source.topic),
        })
    }
}

impl Reading {
    pub(super) fn check_scan(&self, Scan { source, keys, .. }: &Scan) -> Result<()> {
        let switch = match source.kind {
            Kind::Table => "ksql.query.pull.table.scan.enabled",
            Kind::Stream => "ksql.query.pull.stream.enabled",
        };
        if keys.is_none() && !self.properties.is(switch, true) {
            return Err(Error::statement(format!(
                "The query needs a scan of {}, but {switch} is false.",
                source.name
            )));
        }
        Ok(())
    }

    /// Decodes the given `slots` of the scan's records into `rows`, and passes each full batch to `send`, which
    /// returns false if it wants no more. The last rows stay in `rows` for the caller.
    fn read(
        &self,
        scan: &Scan,
        slots: &[usize],
        ranges: Ranges,
        rows: &mut BatchBuilder,
        send: &dyn Fn(Batch) -> bool,
    ) -> Outcome {
        // An undecodable record fails the query, unless this property asks to count and skip it.
        let skipped = self.properties.is(SKIP_UNDECODABLE, false).then_some(&*self.problems);
        let mut decoder = ColumnDecoder::new(scan, slots, skipped)?;
        let mut is_empty = true;
        let mut visit = |record: RawRecord<'_>| {
            is_empty = false;
            decoder.append(&record, rows)?;
            if !rows.is_full() {
                return Ok(());
            }
            self.problems.collect();
            if send(rows.finish()?) { Ok(()) } else { Err(Stop::Done) }
        };

        match scan.source.kind {
            Kind::Table => self.cluster.read_table(scan, &mut visit)?,
            _ => self.cluster.read_topic_since(scan, ranges, &mut visit)?,
        }
        self.problems.collect();

        // The table of an aggregate without GROUP BY has an initial row until its query writes one.
        if is_empty {
            decoder.append_initial_row(rows);
        }
        Ok(())
    }
}
