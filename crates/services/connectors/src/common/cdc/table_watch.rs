//! Tracks which topics no longer have the rows of their tables, and which repairs are due.
//!
//! A *check* compares the database's catalog with the stored shapes of the tables. A *divergence* is a reason why a
//! topic differs from its table. A *copy* is anything that a consumer has built from the topic. A *probe* finds out
//! whether a topic has ever had a record. The state is stored in these source offsets:
//!
//! ```text
//! {"server": PREFIX, "ottla.table": "public.orders"}      → {"state": JSON of a Table}
//! {"server": PREFIX, "ottla.table": ""}                   → {"state": null}, if the first check has found no table
//! {"server": PREFIX, "ottla.snapshot": "public.orders"}   → {"request": ID}, which only `ottla connector snapshot` writes
//! {"server": PREFIX, "ottla.served": "public.orders"}     → {"request": ID}, once that repair has ended
//! ```
//! Invariant: a divergence is stored no later than the position after its cause, and is forgotten only after its repair is delivered.

mod finding;
mod new_columns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect::config::{ConfigKey, Type, Validator};
use connect::{Config, OffsetMap, SourceTaskContext, SweepOutcome, TopicState, Warnings};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::config::key;
use super::offsets::{SERVER, SNAPSHOT_REQUEST};
use super::record_layout::TopicNames;
use super::table_shape::{Divergence, Shape};
pub(crate) use finding::also;

pub(crate) const KEY: ConfigKey = key(
    "ottla.resnapshot",
    Type::String,
    "What follows when a topic no longer has its table's rows, as after a TRUNCATE: a new snapshot of the table (auto), a finding in \
     ottla status (manual), or nothing (never).",
)
.default("manual")
.validator(Validator::OneOfAnyCase(&["auto", "manual", "never"]));

const TABLE: &str = "ottla.table";
const STATE: &str = "state";
const SERVED: &str = "ottla.served";
const REQUEST: &str = "request";
const TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The cause of the divergence of a table that appeared after the first check.
const NEW: &str = "is new";
/// An obstacle to a repair: without a key, a sweep cannot delete rows.
pub(super) const NO_KEY: &str = "it has no primary key";
/// An obstacle to a repair: a sweep cannot find keys whose records have expired.
const EXPIRED: &str = "retention had deleted records of its topic";
const FORMER_COLUMNS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resnapshot {
    Auto,
    Manual,
    Never,
}

impl Resnapshot {
    pub(crate) fn of(config: &Config) -> Self {
        match &*config.string(KEY.name).to_ascii_lowercase() {
            "auto" => Self::Auto,
            "never" => Self::Never,
            _ => Self::Manual,
        }
    }
}

/// Whether consumers can build complete copies of the tables. They cannot if the settings leave out rows or changes,
/// or turn the rows of an outbox into messages.
fn makes_copies(config: &Config) -> bool {
    let settings = config.originals();
    let mode = settings.get("snapshot.mode").map(|mode| mode.trim().to_ascii_lowercase()).unwrap_or_default();
    let skips_changes = config
        .list("skipped.operations")
        .iter()
        .any(|operation| ["c", "u", "d"].contains(&&*operation.to_ascii_lowercase()));
    let is_outbox = settings.iter().any(|(name, class)| {
        name.starts_with("transforms.") && name.ends_with(".type") && class.trim().ends_with("EventRouter")
    });
    !["never", "no_data", "schema_only"].contains(&&*mode) && !skips_changes && !is_outbox
}

/// A namespace, and a table in it.
pub(crate) type TableName = (String, String);

/// What is known and stored about one table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Table {
    name: TableName,
    /// The table's shape at the last check.
    shape: Shape,
    /// The primary key that the table had when its topic began.
    key: String,
    divergence: Option<Divergence>,
    /// Why the last repair has not ended the divergence. Such a repair is repeated only on request.
    obstacle: Option<String>,
    /// Whether the last check did not find this table among the captured ones.
    is_absent: bool,
    /// Whether a probe is due. The table's divergence or new key counts only if its topic proves to have had records.
    #[serde(default)]
    needs_probe: bool,
    /// The columns that the table has lost most recently. A copy may keep their values, which a new column of the same
    /// name does not have.
    #[serde(default)]
    former_columns: Vec<String>,
    /// For PostgreSQL: the names and types of columns that have been streamed, and that `shape` lacks. Such a column
    /// may change again before the next check.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    unchecked_columns: BTreeSet<(String, String)>,
    /// For MySQL: the columns that the binlog has added since streaming last caught up with a check. Possibly no check
    /// has seen their first types.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    added_columns: BTreeSet<String>,
    /// With `ottla.table.topics`, the id of the topic that has the table's rows.
    #[serde(default)]
    topic_id: Option<String>,
}

/// A request of `ottla connector snapshot`.
#[derive(Debug)]
struct Request {
    id: Json,
    /// The tables that have yet to be repaired. `None` until a check has looked them up.
    tables: Option<BTreeSet<TableName>>,
}

impl Table {
    fn has_other_key(&self) -> bool {
        self.key != self.shape.key()
    }

    fn is_checked_as(&self, shape: &Shape) -> bool {
        self.shape == *shape && !self.is_absent && self.unchecked_columns.is_empty()
    }

    /// Stores the table's new shape. Returns a divergence if a column has the name of a former column, or has changed
    /// since it was streamed.
    fn reshape(&mut self, shape: Shape) -> Option<Divergence> {
        let has_column = |name: &String| shape.columns.iter().any(|column| column.name == *name);
        let returned = Vec::from_iter(self.former_columns.extract_if(.., |name| has_column(name)));
        let lost = self.shape.columns.iter().map(|column| &column.name).filter(|name| !has_column(name));
        self.former_columns.splice(..0, lost.cloned());
        self.former_columns.truncate(FORMER_COLUMNS_MAX);

        let had_other_key = self.has_other_key();
        self.shape = shape;
        self.is_absent = false;
        self.needs_probe |= self.has_other_key() && !had_other_key;

        let unchecked = std::mem::take(&mut self.unchecked_columns);
        let outdated = unchecked.iter().find(|(name, kind)| !self.shape.has_column(name, kind));
        let outdated =
            outdated.map(|(name, _)| Divergence::of_column(name, "dropped, renamed or given another type"));
        returned.first().map(|name| Divergence::of_column(name, "added again")).or(outdated)
    }

    /// Records a divergence, merged with the one that the table already has.
    fn diverge(&mut self, divergence: Divergence, mode: Resnapshot) {
        // A table without a key cannot be repaired, because a copy would get its rows twice. A new table has no copy
        // yet.
        let is_repairable = !self.key.is_empty() || divergence.cause == NEW;
        let is_automatic = mode == Resnapshot::Auto && is_repairable && !divergence.is_recurring;
        self.needs_probe |= self.divergence.is_none() && !is_automatic;

        let known = self.divergence.take();
        let may_lack_rows =
            divergence.may_lack_rows || known.as_ref().is_some_and(|known| known.may_lack_rows);
        let is_recurring = divergence.is_recurring && known.as_ref().is_none_or(|known| known.is_recurring);
        let worse = known.filter(|known| known.needs_sweep).unwrap_or(divergence);
        self.divergence = Some(Divergence { may_lack_rows, is_recurring, ..worse });
        self.obstacle = (!is_repairable).then(|| NO_KEY.to_owned());
    }
}

fn path((namespace, name): &TableName) -> String {
    format!("{namespace}.{name}")
}

/// Whether a request names this table. A request may leave out the namespace.
fn is_named(table: &TableName, request: &str) -> bool {
    request == table.1 || request == path(table)
}

#[derive(Debug)]
pub(crate) struct TableWatch {
    mode: Resnapshot,
    connector: String,
    prefix: String,
    /// The names of the tables' topics, or `None` if a transform may change them.
    topics: Option<TopicNames>,
    warnings: Warnings,
    tables: BTreeMap<TableName, Table>,
    /// What the log has shown of tables that were created after the last check.
    early_divergences: BTreeMap<TableName, Divergence>,
    /// Whether a check has ever run, so that a table which is missing from `tables` is new.
    has_baseline: bool,
    /// Whether `has_baseline` has yet to be stored on its own, because the first check found no table whose state
    /// would imply it.
    is_baseline_unsaved: bool,
    /// Whether a snapshot of all tables has begun, and streaming has not begun since.
    is_in_snapshot: bool,
    /// The open requests, by the table names that the user has given.
    requests: BTreeMap<String, Request>,
    /// For each requested name, the id of the last request that has been accepted.
    request_ids: BTreeMap<String, Json>,
    requests_read_at: Option<Instant>,
    topics_checked_at: Option<Instant>,
    /// The tables whose topics have to be prepared again.
    undeclared: BTreeSet<TableName>,
    /// The tables that are gone although the lists take them, with their topics, which still exist.
    abandoned: Vec<(TableName, String)>,
    /// The tables that exist outside the PostgreSQL publication. These tables have a finding of their own.
    unpublished: BTreeSet<TableName>,
    /// The tables whose state has changed since it was last stored.
    unsaved: BTreeSet<TableName>,
    /// Since when a repair has been due, while none was running.
    waiting_since: Option<Instant>,
}

impl TableWatch {
    pub(crate) fn new(config: &Config, topics: &TopicNames) -> Self {
        let is_watched = config.originals().contains_key(KEY.name) || makes_copies(config);
        let has_no_transforms =
            config.originals().get("transforms").is_none_or(|list| list.trim().is_empty());
        Self {
            mode: if is_watched { Resnapshot::of(config) } else { Resnapshot::Never },
            connector: config.originals().get("name").cloned().unwrap_or_default(),
            prefix: topics.prefix.clone(),
            topics: has_no_transforms.then(|| topics.clone()),
            warnings: config.warnings().clone(),
            tables: BTreeMap::new(),
            early_divergences: BTreeMap::new(),
            has_baseline: false,
            is_baseline_unsaved: false,
            is_in_snapshot: false,
            requests: BTreeMap::new(),
            request_ids: BTreeMap::new(),
            requests_read_at: None,
            topics_checked_at: None,
            undeclared: BTreeSet::new(),
            abandoned: Vec::new(),
            unpublished: BTreeSet::new(),
            unsaved: BTreeSet::new(),
            waiting_since: None,
        }
    }

    /// Returns the names in the source partitions of one kind, each with a field of its offset.
    fn stored(&self, kind: &str, field: &str, context: &SourceTaskContext) -> Vec<(String, Json)> {
        let entry = |(partition, mut offset): (OffsetMap, OffsetMap)| {
            partition.get(SERVER).filter(|server| **server == *self.prefix)?;
            Some((partition.get(kind)?.as_str()?.to_owned(), offset.remove(field)?))
        };
        context.offsets_with(kind).into_iter().filter_map(entry).collect()
    }

    pub(crate) fn load(&mut self, context: &SourceTaskContext) {
        for (_, state) in self.stored(TABLE, STATE, context) {
            if let Some(table) = state.as_str().and_then(|state| serde_json::from_str::<Table>(state).ok()) {
                self.tables.insert(table.name.clone(), table);
            }
            self.has_baseline = true;
        }

        self.request_ids = self.stored(SERVED, REQUEST, context).into_iter().collect();
        self.read_requests(context);
    }

    /// Returns whether there is a new request. No repair may be running, because its snapshot would be older than the request.
    pub(crate) fn read_requests(&mut self, context: &SourceTaskContext) -> bool {
        if self.requests_read_at.is_some_and(|at| at.elapsed() < REQUEST_CHECK_INTERVAL) {
            return false;
        }
        self.requests_read_at = Some(Instant::now());

        let mut has_new = false;
        for (name, id) in self.stored(SNAPSHOT_REQUEST, REQUEST, context) {
            if self.request_ids.insert(name.clone(), id.clone()).as_ref() != Some(&id) {
                self.requests.insert(name, Request { id, tables: None });
                has_new = true;
            }
        }
        has_new
    }

    /// Compares the ids of table topics with the stored ids. Returns whether a table has lost its topic. `topic_of`
    /// returns `None` for a table that the lists leave out.
    pub(crate) fn check_topics(
        &mut self,
        context: &SourceTaskContext,
        topic_of: impl Fn(&TableName) -> Option<String>,
    ) -> bool {
        if self.mode == Resnapshot::Never
            || self.topics_checked_at.is_some_and(|at| at.elapsed() < TOPIC_CHECK_INTERVAL)
        {
            return false;
        }
        self.topics_checked_at = Some(Instant::now());

        self.abandoned.clear();
        for (name, table) in &mut self.tables {
            let Some(topic) = topic_of(name) else { continue };
            let id = match context.topic_state(&topic) {
                TopicState::Present(id) => Some(id),
                TopicState::Missing => None,
                _ => {
                    // The state of the topic is not known yet. During a snapshot, the worker is about to create the
                    // topic, and its first id must not be missed, so the next call checks again at once.
                    self.topics_checked_at.take_if(|_| self.is_in_snapshot);
                    continue;
                }
            };

            // A table that is gone has abandoned its topic, unless it has only left the PostgreSQL publication.
            if table.is_absent && id.is_some() && !self.unpublished.contains(name) {
                self.abandoned.push((name.clone(), topic));
            }

            // A table that had a topic, and now has another or none, has lost its records.
            if table.topic_id == id {
                continue;
            }
            if std::mem::replace(&mut table.topic_id, id).is_some() && !table.is_absent {
                table.diverge(
                    Divergence { needs_sweep: false, ..Divergence::of_gap("has lost its topic") },
                    self.mode,
                );
                // No record of the new topic has an earlier key.
                table.key = table.shape.key();
                self.undeclared.insert(name.clone());
            }
            self.unsaved.insert(name.clone());
        }

        // `report` updates the finding that `ottla status` shows. `undeclared` has the tables whose topics have to be
        // prepared again.
        self.report();
        !self.undeclared.is_empty()
    }

    /// Whether the catalog has to be checked.
    pub(crate) fn is_active(&self) -> bool {
        self.mode != Resnapshot::Never || !self.requests.is_empty()
    }

    pub(crate) fn set_unpublished(&mut self, tables: BTreeSet<TableName>) {
        self.unpublished = tables;
    }

    /// Takes the result of a check: the shapes of all captured tables. Returns the tables that are new or have another
    /// shape.
    pub(crate) fn observe(&mut self, shapes: BTreeMap<TableName, Shape>) -> Vec<TableName> {
        for table in
            self.tables.values_mut().filter(|table| !table.is_absent && !shapes.contains_key(&table.name))
        {
            table.is_absent = true;
            self.unsaved.insert(table.name.clone());
        }

        let undeclared = std::mem::take(&mut self.undeclared);
        let mut early_divergences = std::mem::take(&mut self.early_divergences);
        let mut changed = Vec::new();
        for (name, shape) in shapes {
            let divergence = match self.tables.get(&name) {
                Some(table) if table.is_checked_as(&shape) && !undeclared.contains(&name) => continue,
                Some(table) => {
                    let absence =
                        || table.is_absent.then(|| Divergence::of_gap("was not captured for a while"));
                    absence().or_else(|| shape.divergence_from(&table.shape))
                }

                // The log has already shown a divergence of this table, which was created after the last check.
                None if let Some(early) = early_divergences.remove(&name) => {
                    Some(Divergence { may_lack_rows: self.mode == Resnapshot::Auto, ..early })
                }
                // The rows that a new table had before this check may have no events.
                None if self.has_baseline && self.mode == Resnapshot::Auto => {
                    Some(Divergence { needs_sweep: false, ..Divergence::of_gap(NEW) })
                }
                None => None,
            };

            let new = || Table { name: name.clone(), key: shape.key(), ..Table::default() };
            let table = self.tables.entry(name.clone()).or_insert_with(new);

            // `reshape` stores the new shape in any case, and may find a divergence of its own.
            if let Some(divergence) = divergence.or(table.reshape(shape)) {
                self.diverge(&name, divergence);
            }
            self.unsaved.insert(name.clone());
            changed.push(name);
        }

        // The baseline says that a check has run, so that later tables count as new. The state of any table implies
        // it, so it is stored on its own only if there is no table.
        self.is_baseline_unsaved |=
            !self.has_baseline && self.tables.is_empty() && self.mode == Resnapshot::Auto;
        self.has_baseline = true;
        self.look_up_requests();
        self.report();
        changed
    }

    /// Finds the tables that each new request names. A table whose key has changed cannot be repaired.
    fn look_up_requests(&mut self) {
        for (request, Request { tables: found, .. }) in
            self.requests.iter_mut().filter(|(_, request)| request.tables.is_none())
        {
            let named =
                self.tables.values().filter(|table| !table.is_absent && is_named(&table.name, request));
            let (refused, tables): (Vec<_>, Vec<_>) = named.partition(|table| table.has_other_key());
            if tables.is_empty() {
                let reason = if refused.is_empty() {
                    "no captured table has that name"
                } else {
                    "its key has changed"
                };
                self.warnings.warn(
                    &format!("the snapshot of {request}"),
                    format_args!("it was not taken, because {reason}"),
                );
            }

            *found = Some(tables.into_iter().map(|table| table.name.clone()).collect());
        }
    }

    /// Notes that a snapshot of all tables follows. That snapshot ends every divergence that needs no sweep.
    pub(crate) fn expect_snapshot(&mut self) {
        self.is_in_snapshot = true;
        for table in self.tables.values_mut() {
            if table.divergence.take_if(|divergence| !divergence.needs_sweep).is_some() {
                self.unsaved.insert(table.name.clone());
            }
        }
        self.report();
    }

    /// Records a divergence that the log has shown. If no check has found the table yet, the divergence waits for the
    /// next check.
    pub(crate) fn diverge(&mut self, name: &TableName, divergence: Divergence) {
        if self.mode == Resnapshot::Never {
            return;
        }
        let Some(table) = self.tables.get_mut(name) else {
            self.early_divergences.insert(name.clone(), divergence);
            return;
        };
        if divergence.is_recurring && table.divergence.as_ref().is_some_and(|known| known.needs_sweep) {
            return;
        }

        table.diverge(divergence, self.mode);
        self.unsaved.insert(name.clone());
        self.report();
    }

    /// Notes that streaming begins. After a snapshot of all tables, a topic that `had_records` may still hold rows
    /// that its table has lost.
    pub(crate) fn begin_streaming(&mut self, had_records: impl Fn(&TableName) -> bool) {
        if std::mem::take(&mut self.is_in_snapshot) {
            for table in self.names().iter().filter(|table| had_records(table)) {
                self.diverge(table, Divergence::of_rows("may have lost rows before the last snapshot"));
            }
        }
    }

    /// Returns the names of a table's primary key, as of the last check.
    pub(crate) fn key_columns(&self, name: &TableName) -> Vec<String> {
        let columns = self.tables.get(name).into_iter().flat_map(|table| table.shape.key_columns());
        columns.map(|column| column.name.clone()).collect()
    }

    /// Returns the known tables.
    pub(crate) fn names(&self) -> Vec<TableName> {
        self.tables.keys().cloned().collect()
    }

    /// Returns the tables that the last check has found.
    pub(crate) fn present_names(&self) -> Vec<TableName> {
        self.tables.values().filter(|table| !table.is_absent).map(|table| table.name.clone()).collect()
    }

    /// Notes a change to a table that has no key. Returns whether the change must be left out, because the table's
    /// topic is compacted by its former key.
    pub(crate) fn leaves_out_keyless(&mut self, name: &TableName) -> bool {
        let Some(table) = self.tables.get(name).filter(|table| !table.key.is_empty()) else { return false };
        if !table.divergence.as_ref().is_some_and(|known| known.may_lack_rows && known.needs_sweep) {
            self.diverge(name, Divergence::of_gap("has had changes while it had no primary key"));
        }
        self.mode != Resnapshot::Never
    }

    /// Returns the tables that are to be probed or repaired.
    pub(crate) fn due(&self) -> Vec<TableName> {
        let requested =
            BTreeSet::from_iter(self.requests.values().flat_map(|request| &request.tables).flatten());
        let is_due = |table: &&Table| {
            let is_automatic = self.mode == Resnapshot::Auto
                && table.divergence.as_ref().is_some_and(|divergence| !divergence.is_recurring)
                && table.obstacle.is_none();
            let needs_repair = (is_automatic || requested.contains(&table.name)) && !table.has_other_key();
            (table.needs_probe || needs_repair) && !table.is_absent
        };
        self.tables.values().filter(is_due).map(|table| table.name.clone()).collect()
    }

    pub(crate) fn needs_probe(&self, name: &TableName) -> bool {
        self.tables.get(name).is_some_and(|table| table.needs_probe)
    }

    /// Records whether a table's topic has ever had a record. If not, no copy has a row that could be wrong.
    pub(crate) fn probed(&mut self, name: &TableName, had_records: bool) {
        let Some(table) = self.tables.get_mut(name) else { return };
        table.needs_probe = false;
        if !had_records {
            table.key = table.shape.key();
            table.obstacle = None;
            table.divergence.take_if(|divergence| !divergence.may_lack_rows);
        }
        self.unsaved.insert(name.clone());
        self.report();
    }

    /// Records that the due repairs cannot begin yet, or with `false` that one has begun.
    pub(crate) fn set_waiting(&mut self, is_waiting: bool) {
        self.waiting_since = is_waiting.then(|| self.waiting_since.unwrap_or_else(Instant::now));
        self.report();
    }

    /// Records the end of a repair. `has_all_rows` tells whether it has sent the whole table.
    pub(crate) fn repaired(&mut self, name: &TableName, outcome: SweepOutcome, has_all_rows: bool) {
        for tables in self.requests.values_mut().flat_map(|request| &mut request.tables) {
            tables.remove(name);
        }

        let Some(table) = self.tables.get_mut(name) else { return };
        // After the obstacle `EXPIRED`, the user was told to empty the copies before requesting this repair.
        let are_copies_emptied = table.obstacle.take().is_some_and(|obstacle| obstacle == EXPIRED);
        let needs_sweep = table.divergence.as_ref().map(|divergence| divergence.needs_sweep);
        if has_all_rows {
            table.unchecked_columns.clear();
            self.warnings.resolve(&path(name));
        }

        // A warning keeps the first message of its subject, so the reason is part of the subject.
        let warn = |what: &str| {
            let subject = format!("the snapshot of {}: {what}", path(name));
            self.warnings
                .caused_by(&path(name))
                .warn(&subject, "copies keep any row that the table has lost");
        };
        match outcome {
            // Without a sweep, the divergence ends only if all rows were sent, and no sweep is needed or possible.
            SweepOutcome::Canceled(reason) => {
                table
                    .divergence
                    .take_if(|divergence| has_all_rows && (!divergence.needs_sweep || reason == NO_KEY));
                if table.divergence.is_some() {
                    table.obstacle = Some(reason);
                } else {
                    warn(&format!("it has deleted no row, because {reason}"));
                }
            }

            // A partial sweep could not find the keys whose records have expired.
            SweepOutcome::Partial(_) if needs_sweep == Some(true) && !are_copies_emptied => {
                table.obstacle = Some(EXPIRED.to_owned());
            }
            SweepOutcome::Partial(_) if needs_sweep != Some(false) => {
                table.divergence = None;
                warn(&format!("it could not delete older rows, because {EXPIRED}"));
            }

            // The sweep was complete, or it was partial and none was needed.
            _ => {
                tracing::info!(?outcome, "the topic of {} is repaired", path(name));
                table.divergence = None;
            }
        }

        self.unsaved.insert(name.clone());
        self.report();
    }

    pub(crate) fn has_unsaved(&self) -> bool {
        !self.unsaved.is_empty()
    }

    /// Stores what has changed. The worker commits at once, so the poll must end between two transactions.
    pub(crate) fn save(&mut self, context: &SourceTaskContext) {
        let store = |kind: &str, name: String, field: &str, value: Json| {
            let partition =
                [(SERVER.to_owned(), self.prefix.as_str().into()), (kind.to_owned(), name.into())];
            context.advance(
                Arc::new(OffsetMap::from_iter(partition)),
                OffsetMap::from_iter([(field.to_owned(), value)]),
            );
        };

        for name in std::mem::take(&mut self.unsaved) {
            store(TABLE, path(&name), STATE, serde_json::json!(self.tables[&name]).to_string().into());
        }
        if std::mem::take(&mut self.is_baseline_unsaved) {
            store(TABLE, String::new(), STATE, Json::Null);
        }

        let is_served =
            |_: &String, request: &mut Request| request.tables.as_ref().is_some_and(BTreeSet::is_empty);
        for (name, request) in self.requests.extract_if(.., is_served) {
            store(SERVED, name, REQUEST, request.id);
        }
    }
}
