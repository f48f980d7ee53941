//! Knows which topics no longer have the rows of their tables, and which repairs are due.
//!
//! ```text
//! {"server": PREFIX, "ottla.table": "public.orders"}      → {"state": JSON of a Table}
//! {"server": PREFIX, "ottla.snapshot": "public.orders"}   → {"is_requested": true}, from `ottla connector snapshot`
//! ```
//! Invariant: a divergence is stored no later than the position after its cause, and is forgotten only after its repair is delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect::config::{ConfigKey, Type, Validator};
use connect::{Config, InputProblem, OffsetMap, SourceTaskContext, SweepOutcome, Warnings};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::config::key;
use super::offsets::{SERVER, SNAPSHOT_REQUEST};
use super::table_shape::{Divergence, Shape};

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
const IS_REQUESTED: &str = "is_requested";
/// A repair that has not begun after so long is a finding.
const PATIENCE: Duration = Duration::from_secs(60);
/// The tables that one finding names.
const NAMES_MAX: usize = 5;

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

/// A namespace, and a table in it.
pub(crate) type TableName = (String, String);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Table {
    name: TableName,
    /// As of the last check.
    shape: Shape,
    /// The key that its topic began with.
    key: String,
    divergence: Option<Divergence>,
    /// Why the last repair has not ended the divergence. It is repeated only on request.
    obstacle: Option<String>,
    /// Whether the last check did not find it among the captured tables.
    is_absent: bool,
}

impl Table {
    fn has_other_key(&self) -> bool {
        self.key != self.shape.key()
    }

    fn diverge(&mut self, divergence: Divergence) {
        if self.divergence.as_ref().is_none_or(|known| !known.needs_sweep) {
            self.divergence = Some(divergence);
        }
        self.obstacle = None;
    }
}

fn path((namespace, name): &TableName) -> String {
    format!("{namespace}.{name}")
}

/// A request may leave out the namespace.
fn is_named(table: &TableName, request: &str) -> bool {
    request == table.1 || request == path(table)
}

#[derive(Debug)]
pub(crate) struct TableWatch {
    mode: Resnapshot,
    connector: String,
    prefix: String,
    warnings: Warnings,
    tables: BTreeMap<TableName, Table>,
    /// Whether a table that is not among them is new.
    has_baseline: bool,
    /// Whether a snapshot of all tables has begun since streaming last did.
    is_in_snapshot: bool,
    /// Each stored request, with its tables that have yet to be repaired. `None` until a check has looked them up.
    requests: BTreeMap<String, Option<BTreeSet<TableName>>>,
    unsaved: BTreeSet<TableName>,
    /// Since when a repair has been due, while none was running.
    waiting_since: Option<Instant>,
}

impl TableWatch {
    pub(crate) fn new(config: &Config, prefix: &str) -> Self {
        Self {
            mode: Resnapshot::of(config),
            connector: config.originals().get("name").cloned().unwrap_or_default(),
            prefix: prefix.to_owned(),
            warnings: config.warnings().clone(),
            tables: BTreeMap::new(),
            has_baseline: false,
            is_in_snapshot: false,
            requests: BTreeMap::new(),
            unsaved: BTreeSet::new(),
            waiting_since: None,
        }
    }

    pub(crate) fn load(&mut self, context: &SourceTaskContext) {
        for (partition, offset) in context.all_offsets() {
            if partition.get(SERVER).is_none_or(|server| *server != *self.prefix) {
                continue;
            }
            let state = offset.get(STATE).and_then(Json::as_str).filter(|_| partition.contains_key(TABLE));
            if let Some(table) = state.and_then(|state| serde_json::from_str::<Table>(state).ok()) {
                self.tables.insert(table.name.clone(), table);
                self.has_baseline = true;
            }
            if let Some(request) = partition.get(SNAPSHOT_REQUEST).and_then(Json::as_str)
                && offset.get(IS_REQUESTED) == Some(&Json::Bool(true))
            {
                self.requests.insert(request.to_owned(), None);
            }
        }
    }

    /// Whether the catalog has to be checked.
    pub(crate) fn is_active(&self) -> bool {
        self.mode != Resnapshot::Never || !self.requests.is_empty()
    }

    /// Takes the shapes of all captured tables. Returns the tables that are new or have another shape.
    pub(crate) fn observe(&mut self, shapes: BTreeMap<TableName, Shape>) -> Vec<TableName> {
        for table in
            self.tables.values_mut().filter(|table| !table.is_absent && !shapes.contains_key(&table.name))
        {
            table.is_absent = true;
            self.unsaved.insert(table.name.clone());
        }
        let mut changed = Vec::new();
        for (name, shape) in shapes {
            let divergence = match self.tables.get(&name) {
                Some(table) if table.shape == shape && !table.is_absent => continue,
                Some(table) => {
                    let absence =
                        || table.is_absent.then(|| Divergence::of_rows("was not captured for a while"));
                    absence().or_else(|| shape.divergence_from(&table.shape))
                }
                // Its earlier rows may have no events.
                None if self.has_baseline && self.mode == Resnapshot::Auto => {
                    Some(Divergence { cause: "is new".to_owned(), needs_sweep: false })
                }
                None => None,
            };
            let new = || Table { name: name.clone(), key: shape.key(), ..Table::default() };
            let table = self.tables.entry(name.clone()).or_insert_with(new);
            (table.shape, table.is_absent) = (shape, false);
            if let Some(divergence) = divergence {
                self.diverge(&name, divergence);
            }
            self.unsaved.insert(name.clone());
            changed.push(name);
        }
        self.has_baseline = true;
        self.look_up_requests();
        self.report();
        changed
    }

    fn look_up_requests(&mut self) {
        for (request, found) in self.requests.iter_mut().filter(|(_, found)| found.is_none()) {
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

    /// Tells it that a snapshot of all tables follows, which gives every row its current columns.
    pub(crate) fn expect_snapshot(&mut self) {
        self.is_in_snapshot = true;
        for table in self.tables.values_mut() {
            if table.divergence.take_if(|divergence| !divergence.needs_sweep).is_some() {
                self.unsaved.insert(table.name.clone());
            }
        }
        self.report();
    }

    /// Records a divergence that the log has shown. A table that no check has found yet counts as new.
    pub(crate) fn diverge(&mut self, name: &TableName, divergence: Divergence) {
        if self.mode == Resnapshot::Never {
            return;
        }
        let Some(table) = self.tables.get_mut(name) else { return };
        table.diverge(divergence);
        self.unsaved.insert(name.clone());
        self.report();
    }

    /// Tells it that streaming begins. After a snapshot of all tables, a topic that `had_records` may still have deleted rows.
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

    /// Returns the tables that are to be repaired.
    pub(crate) fn due(&self) -> Vec<TableName> {
        let requested = BTreeSet::from_iter(self.requests.values().flatten().flatten());
        let is_due = |table: &&Table| {
            let is_automatic =
                self.mode == Resnapshot::Auto && table.divergence.is_some() && table.obstacle.is_none();
            (is_automatic || requested.contains(&table.name)) && !table.is_absent && !table.has_other_key()
        };
        self.tables.values().filter(is_due).map(|table| table.name.clone()).collect()
    }

    /// Records that the due repairs cannot begin yet, or with `false` that one has begun.
    pub(crate) fn set_waiting(&mut self, is_waiting: bool) {
        self.waiting_since = is_waiting.then(|| self.waiting_since.unwrap_or_else(Instant::now));
        self.report();
    }

    /// Records the end of a repair. `has_all_rows` tells whether it has sent the whole table.
    pub(crate) fn repaired(&mut self, name: &TableName, outcome: SweepOutcome, has_all_rows: bool) {
        for tables in self.requests.values_mut().flatten() {
            tables.remove(name);
        }
        let Some(table) = self.tables.get_mut(name) else { return };
        table.obstacle = None;
        if let SweepOutcome::Canceled(reason) = outcome {
            table.divergence.take_if(|divergence| has_all_rows && !divergence.needs_sweep);
            if table.divergence.is_some() {
                table.obstacle = Some(reason);
            } else {
                self.warnings.warn(
                    &format!("the snapshot of {}", path(name)),
                    format_args!("it has deleted no row, because {reason}"),
                );
            }
        } else {
            tracing::info!(?outcome, "the topic of {} is repaired", path(name));
            table.divergence = None;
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
        for (request, _) in
            self.requests.extract_if(.., |_, tables| tables.as_ref().is_some_and(BTreeSet::is_empty))
        {
            store(SNAPSHOT_REQUEST, request, IS_REQUESTED, false.into());
        }
    }

    fn report(&self) {
        self.warnings.set_input_problem(InputProblem::Diverged, self.cause());
    }

    fn cause(&self) -> Option<String> {
        let due = self.due();
        if let Some(first) =
            due.first().filter(|_| self.waiting_since.is_some_and(|since| since.elapsed() > PATIENCE))
        {
            return Some(format!(
                "the repair of {} waits for a transaction that has written to it. End that transaction",
                path(first)
            ));
        }
        let present =
            || self.tables.values().filter(|table| !table.is_absent && self.mode != Resnapshot::Never);
        if let Some(table) = present().find(|table| table.has_other_key()) {
            return Some(format!(
                "the key of {} has changed from ({}) to ({}), which its topic cannot follow. Stop the connector, delete the table's \
                 topic and its copies, reset the connector's offsets, and resume it",
                path(&table.name),
                table.key,
                table.shape.key()
            ));
        }
        let diverged = Vec::from_iter(
            present().filter(|table| table.divergence.is_some() && due.binary_search(&table.name).is_err()),
        );
        let first = diverged.first()?;
        let (obstacle, alternative) = match &first.obstacle {
            Some(reason) => (
                format!("A snapshot could not repair that, because {reason}. Remove that cause, and run"),
                ". Or delete its topic and its copies, and reset the connector's offsets",
            ),
            None => ("Run".to_owned(), ""),
        };
        Some(format!(
            "{} {}, so its copies differ from it. {obstacle} `ottla connector snapshot {} {}`{alternative}",
            path(&first.name),
            first.divergence.as_ref()?.cause,
            shell_word(&self.connector),
            Vec::from_iter(diverged.iter().take(NAMES_MAX).map(|table| shell_word(&path(&table.name))))
                .join(" ")
        ))
    }
}

/// The database's users choose the names of tables, and an operator may paste the command.
fn shell_word(text: &str) -> String {
    if text.chars().all(|one| one.is_alphanumeric() || "._-".contains(one)) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
