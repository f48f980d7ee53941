//! Compares the catalog with what the topics were written from, after DDL in the binlog, and begins the repairs that are due.
//!
//! Invariant: the snapshot of a repair sees every transaction that has been streamed, and no change that precedes its cause is
//! streamed after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect::{Result, SourceRecord, SourceTaskContext};

use super::binlog::Coordinates;
use super::cascades::{Cascades, Trigger};
use super::config::Settings;
use super::connection::{Connection, text};
use super::cursor::Cursor;
use super::position::Position;
use super::row_values::{Encoding, read_row};
use super::snapshot::{Snapshot, captured_tables, declare};
use super::table_map::TableMap;
use crate::common::cdc::repair::{Repair, abandoned};
use crate::common::cdc::table_shape::{Column, Divergence, Shape};
use crate::common::cdc::table_watch::TableName;

/// The least time between two checks of the catalog. A migration has many statements, and one check serves them all.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A table of the open transaction whose changes may cascade to other tables. The table need not be captured.
struct Parent {
    /// The table's id in the binlog.
    id: u64,
    name: TableName,
    /// How to read the table's rows, if an update may cascade. The list is empty if a column has an unsupported type.
    encodings: Option<Vec<Encoding>>,
}

#[derive(Default)]
pub(super) struct Repairs {
    /// Whether the catalog was checked after the last DDL.
    is_current: bool,
    checked_at: Option<Instant>,
    /// Whether the stream has yet to reach `catch_up_to`.
    is_behind_check: bool,
    /// What the stream must reach before a repair begins: the end of the binlog at the last check.
    catch_up_to: Coordinates,
    due: Vec<TableName>,
    running: Option<Box<Repair<Snapshot>>>,
    cascades: Cascades,
    parents: Vec<Parent>,
    /// The changes of parent tables whose cascades have yet to be followed, because DDL may have changed the foreign
    /// keys.
    triggers: BTreeSet<(TableName, Trigger)>,
}

impl Repairs {
    /// Whether a check or a repair should run before the next transaction. `end` is how far the binlog has been read.
    pub(super) fn has_work(&self, end: &Coordinates) -> bool {
        self.running.is_some() || self.is_check_due() || self.may_begin(end)
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    fn is_check_due(&self) -> bool {
        !self.is_current && self.checked_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL)
    }

    fn may_begin(&self, end: &Coordinates) -> bool {
        self.is_current && !self.due.is_empty() && *end >= self.catch_up_to
    }

    pub(super) fn note_ddl(&mut self) {
        self.is_current = false;
    }

    pub(super) fn note_table_map(&mut self, map: &TableMap<'_>, encodings: impl FnOnce() -> Vec<Encoding>) {
        let may_be_parent = !self.is_current || self.cascades.may_be_parent(map.name);
        if may_be_parent && self.parents.iter().all(|known| known.id != map.id) {
            self.parents.push(Parent {
                id: map.id,
                name: (map.database.to_owned(), map.name.to_owned()),
                encodings: (!self.is_current || self.cascades.may_follow_update(map.name)).then(encodings),
            });
        }
    }

    pub(super) fn note_commit(&mut self) {
        self.parents.clear();
    }

    /// Notes a delete in the table with this id in the binlog.
    pub(super) fn note_delete(&mut self, id: u64, settings: &Settings) {
        self.note_triggers(id, [Trigger::Delete].into(), settings);
    }

    /// Notes the rows of an update event. `rows` is `None` if they lack columns.
    pub(super) fn note_update(&mut self, id: u64, rows: Option<Cursor<'_>>, settings: &Settings) {
        let parent = self.parents.iter().find(|known| known.id == id);
        let Some(encodings) = parent.and_then(|parent| parent.encodings.as_ref()) else { return };
        let triggers = rows.and_then(|rows| updated_columns(rows, encodings));
        self.note_triggers(id, triggers.unwrap_or_else(|| [Trigger::AnyUpdate].into()), settings);
    }

    fn note_triggers(&mut self, id: u64, triggers: BTreeSet<Trigger>, settings: &Settings) {
        let Some(parent) = self.parents.iter().find(|known| known.id == id) else { return };
        self.triggers.extend(triggers.into_iter().map(|trigger| (parent.name.clone(), trigger)));
        if self.is_current {
            self.follow_cascades(settings);
        }
    }

    /// Marks the tables that the noted changes may have cascaded to as diverged from their topics.
    fn follow_cascades(&mut self, settings: &Settings) {
        let mut watch = settings.selection.watch.lock();
        for (parent, trigger) in std::mem::take(&mut self.triggers) {
            for child in self.cascades.reach(&parent, trigger) {
                let cause = format!(
                    "may have been changed by a foreign key's cascade from {}.{}, which the binlog leaves out",
                    parent.0, parent.1
                );
                watch.diverge(child, Divergence::of_recurring(&cause));
                if watch.needs_probe(child) && !self.due.contains(child) {
                    self.is_current = false;
                }
            }
        }
    }

    /// Confirms added columns once the stream has reached the last check. `end` is how far the binlog has been read.
    pub(super) fn note_position(&mut self, end: &Coordinates, settings: &Settings) {
        if self.is_behind_check && self.is_current && *end >= self.catch_up_to {
            self.is_behind_check = false;
            settings.selection.watch.lock().confirm_added_columns();
        }
    }

    /// Schedules a check after a request of `ottla connector snapshot`, and after a topic was deleted.
    pub(super) fn follow_worker(&mut self, settings: &Settings, context: &SourceTaskContext) {
        if !self.is_running() && settings.selection.needs_check(context) {
            self.is_current = false;
        }
    }

    /// Takes one step between two transactions, of which the last has ended at `committed`: continues a repair, checks
    /// the catalog, or begins a repair that is due.
    ///
    /// A repair sends all rows of a table again. A probe only finds out whether the table's topic has had records.
    pub(super) async fn next(
        &mut self,
        committed: &Position,
        settings: &Arc<Settings>,
        context: &SourceTaskContext,
    ) -> Result<Vec<SourceRecord>> {
        let watch = &settings.selection.watch;
        if let Some(repair) = &mut self.running {
            let records = repair.next(&settings.selection, context).await?;
            if records.is_none() {
                self.running = None;
                // A repair may follow a probe.
                self.due = watch.lock().due();
            }
            return Ok(records.unwrap_or_default());
        }

        if self.is_check_due() {
            // `is_active` is false if tables are not watched and no repair is requested, in which case the catalog
            // need not be read.
            if watch.lock().is_active() {
                let mut connection = Connection::open(settings).await?;
                observe(&mut connection, settings, context).await?;
                self.cascades = Cascades::read(&mut connection, settings).await?;
                self.catch_up_to = Position::newest(&mut connection).await?;
                connection.close().await;
            }

            // Tables that a foreign key's cascade may have changed are marked as diverged. No repair begins until the
            // stream has reached `catch_up_to`, the end of the binlog at this check.
            self.follow_cascades(settings);
            self.is_behind_check = true;
            self.is_current = true;
            self.checked_at = Some(Instant::now());
            self.due = watch.lock().due();
        } else if let Some(table) = self.due.pop() {
            if watch.lock().needs_probe(&table) {
                self.running = Some(Box::new(Repair::probe(table)));
                return Ok(Vec::new());
            }
            let begun =
                Snapshot::for_repair(&table, committed.clone(), settings.clone(), context.clone()).await;
            let mut watch = watch.lock();

            // `set_waiting` lets `ottla status` report a repair that cannot begin for a long time.
            watch.set_waiting(matches!(begun, Ok(None)));

            // `Ok(None)` means that a streamed transaction may not be visible yet, so the repair is tried again after
            // another check. An error that is not retriable cancels the repair, and `false` says that not all rows
            // were sent.
            match begun {
                Ok(Some(snapshot)) => self.running = Some(Box::new(Repair::new(table, snapshot))),
                Ok(None) => self.is_current = false,
                Err(error) => watch.repaired(&table, abandoned(error)?, false),
            }
        }
        Ok(Vec::new())
    }
}

/// Returns a trigger for each column that differs between the two images of any row, or `None` if the rows cannot be
/// read.
fn updated_columns(mut rows: Cursor<'_>, encodings: &[Encoding]) -> Option<BTreeSet<Trigger>> {
    let width = Some(encodings.len()).filter(|width| *width > 0)?;
    let mut triggers = BTreeSet::new();
    while !rows.0.is_empty() {
        let old = read_row(&mut rows, encodings)?;
        let new = read_row(&mut rows, encodings)?;
        let changed = (0..width).filter(|position| old[*position] != new[*position]);
        triggers.extend(changed.map(|position| Trigger::Update { position, width }));
    }
    Some(triggers)
}

/// Tells the table watch what the catalog has now.
pub(super) async fn observe(
    connection: &mut Connection,
    settings: &Settings,
    context: &SourceTaskContext,
) -> Result<()> {
    let selection = &settings.selection;
    let mut shapes = BTreeMap::new();
    for table in captured_tables(connection, settings).await? {
        if !selection.is_signal_table(&table.database, &table.name) {
            shapes.insert((table.database, table.name), Shape::default());
        }
    }

    let sql = "SELECT TABLE_SCHEMA, TABLE_NAME, COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, COLUMN_KEY = 'PRI', \
               IS_NULLABLE = 'NO' OR COALESCE(COLUMN_DEFAULT, 'NULL') <> 'NULL' OR EXTRA <> '' FROM information_schema.COLUMNS \
               WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY COLUMN_NAME";
    for row in connection.query(sql).await? {
        let Some(shape) = shapes.get_mut(&(text(&row, 0).to_owned(), text(&row, 1).to_owned())) else {
            continue;
        };

        // `kind` is compared between checks to notice a change of type. The types that all give a record the same text
        // share one name, so that a change among them does not count.
        let kind = match text(&row, 3) {
            "varchar" | "tinytext" | "mediumtext" | "longtext" | "enum" | "set" => "text",
            // Only some servers show the width of an integer.
            integer if integer.ends_with("int") => integer,
            _ => text(&row, 4),
        };

        // Every column of the primary key gets the position 0, because the query does not show their order.
        let column = Column {
            name: text(&row, 2).to_owned(),
            kind: kind.to_owned(),
            key: (text(&row, 5) == "1").then_some(0),
            fills_rows: text(&row, 6) == "1",
            ..Column::default()
        };
        if column.key.is_some() || selection.takes_column(&[0, 1, 2].map(|index| text(&row, index)).join("."))
        {
            shape.columns.push(column);
        }
    }

    // A table without columns was dropped between the two queries.
    shapes.retain(|_, shape| !shape.columns.is_empty());
    let changed = selection.watch.lock().observe(shapes);
    for (database, name) in changed.iter().filter(|_| selection.has_table_topics) {
        declare(connection, database, name, settings, context).await?;
    }
    Ok(())
}
