//! One table: its waiting changes, and their commits.

mod changed_columns;
mod dropped_columns;
mod schema_changes;
mod staging;
mod waiting;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use client::TopicPartition;
use connect::{
    Config, Error, Release, Result, SchemaAndValue, SinkRecord, SinkTaskContext, TopicIdentity, Value,
    Warnings,
};
pub(super) use schema_changes::create;
pub(super) use staging::{DELETE_MODE, GLOBAL_DELETES};
use waiting::{Change, Waiting};

use super::catalog::{CONFLICTS_MAX, Catalog, Loaded, SETTLE_TIME, back_off};
use super::changes::{IdColumns, Operation};
use super::manifest::NewFiles;
use super::metadata::{Layout, elements};
use super::offsets::Offsets;
use super::partition_index::PartitionIndex;
use super::replaced_rows::ReplacedRows;
use super::rows::Converter;
use super::snapshot::{self, Attempts};
use super::types::NameMatcher;
use super::unchanged_values::{ADVICE, Placeholders};
use super::upkeep::{self, Upkeep};
use crate::common::boxed_future::BoxFuture;

/// How often a table without commits is checked for a rollback.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Committed changes that are still within [`SETTLE_TIME`].
struct Unsettled {
    since: Instant,
    partition: TopicPartition,
    offsets: std::ops::Range<i64>,
}

/// One Iceberg table as a sink task sees it: the table's last loaded state, and the changes that wait for a commit.
pub(super) struct Table {
    name: String,
    connector: String,
    context: SinkTaskContext,
    evolves: bool,
    replaces_columns: bool,
    /// The last record schema that was compared with the columns, for `replace-changed-columns`.
    compared_schema: Option<connect::SchemaRef>,
    /// The schema of the latest record of a captured table, which shows the columns that the source has dropped.
    latest_schema: Option<dropped_columns::Latest>,
    is_cdc: bool,
    /// The search for the rows to delete by position, or `None` if the sink writes equality deletes.
    replaced: Option<ReplacedRows>,
    has_global_deletes: bool,
    partition_index: PartitionIndex,
    ignores_case: bool,
    release: Release,
    /// The configured id columns. Empty if the table or the records' keys choose them.
    id_names: Vec<String>,
    placeholders: Placeholders,
    upkeep: Upkeep,
    warnings: Warnings,
    loaded: Loaded,
    loaded_at: Instant,
    /// The layout of the waiting changes, which follows the table's current layout only while no change waits.
    layout: Layout,
    id_columns: Option<IdColumns>,
    /// The uncommitted changes of each Kafka partition. Every entry has at least one change.
    waiting: BTreeMap<TopicPartition, Waiting>,
    /// The number of changes added so far, which numbers the next one.
    arrivals: u64,
    /// The memory that the waiting changes take.
    bytes: usize,
    /// The commits that may still turn out to be lost, oldest first.
    unsettled: VecDeque<Unsettled>,
    /// The files of the waiting changes, if an attempt to commit has stored them.
    staged: Vec<NewFiles>,
    /// The fields that have no column, and about which a warning was given.
    unwritten: HashSet<String>,
}

impl Table {
    /// Returns `None` if the table does not exist.
    pub(super) async fn open(
        name: &str,
        catalog: &mut Catalog,
        config: &Config,
        context: &SinkTaskContext,
    ) -> Result<Option<Self>> {
        let Some(mut loaded) = catalog.load(name).await? else { return Ok(None) };

        // `configure` applies the settings for compaction and expiry. `check` fails if a rollback has removed records
        // that the connector has written.
        Box::pin(upkeep::configure(name, &mut loaded, catalog)).await?;
        let connector = config.originals().get("name").cloned().unwrap_or_default();
        Offsets::read(&loaded, &connector)?.check()?;

        let layout = Layout::of(&loaded.metadata)?;

        // The default partitioning applies only to tables that the sink creates, so the user is told that it has no
        // effect here. Connectors that were created before 1.2 do not get this warning.
        let is_partitioned = !layout.spec.fields().is_empty();
        if !is_partitioned
            && config.created_by() >= Release::V1_2
            && !config.string("iceberg.tables.default-partition-by").trim().is_empty()
            && !config.originals().contains_key(&format!("iceberg.table.{name}.partition-by"))
        {
            config.warnings().warn(
                &format!("the partitions of {name}"),
                "it exists already, and has none. Choose a new table, or add them with another engine",
            );
        }

        let id_names = config.originals().get(&format!("iceberg.table.{name}.id-columns"));
        let id_names = id_names.map_or(config.string("iceberg.tables.default-id-columns"), String::as_str);
        Ok(Some(Self {
            name: name.to_owned(),
            connector,
            context: context.clone(),
            is_cdc: !config.string("iceberg.tables.cdc-field").is_empty(),
            replaced: staging::deletes_by_position(config).then(ReplacedRows::default),
            has_global_deletes: config.boolean(GLOBAL_DELETES),
            partition_index: PartitionIndex::default(),
            evolves: config.boolean("iceberg.tables.evolve-schema-enabled"),
            replaces_columns: config.boolean("iceberg.tables.replace-changed-columns"),
            compared_schema: None,
            latest_schema: None,
            ignores_case: config.boolean("iceberg.tables.schema-case-insensitive"),
            release: config.created_by(),
            id_names: id_names.split_terminator(',').map(|name| name.trim().to_owned()).collect(),
            placeholders: Placeholders::of(config),
            upkeep: Upkeep::new(name, &loaded, catalog),
            warnings: config.warnings().clone(),
            layout,
            loaded,
            loaded_at: Instant::now(),
            id_columns: None,
            waiting: BTreeMap::new(),
            arrivals: 0,
            bytes: 0,
            unsettled: VecDeque::new(),
            staged: Vec::new(),
            unwritten: HashSet::new(),
        }))
    }

    /// Returns the id columns that the settings, the table's identifier fields or the keys of earlier commits have chosen.
    pub(super) fn known_id_names(&self) -> Result<Vec<String>> {
        if !self.id_names.is_empty() {
            return Ok(self.id_names.clone());
        }
        let mut ids = Vec::from_iter(self.layout.schema.identifier_field_ids());
        if ids.is_empty() {
            let stored = Offsets::read(&self.loaded, &self.connector)?.key_columns;
            let others = Offsets::of_all_connectors(&self.loaded).unwrap_or_default();
            ids =
                stored.or_else(|| others.into_iter().find_map(|other| other.key_columns)).unwrap_or_default();
        }
        Ok(ids
            .into_iter()
            .filter_map(|id| self.layout.schema.name_by_field_id(id))
            .map(str::to_owned)
            .collect())
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.bytes
    }

    fn changes(&self) -> impl Iterator<Item = &Change> {
        self.waiting.values().flat_map(|waiting| &waiting.changes)
    }

    /// Returns the offsets from which records must be read again after a crash. A partition may occur several times.
    pub(super) fn unconfirmed(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        let buffered = self
            .waiting
            .iter()
            .filter_map(|(partition, waiting)| Some((partition, waiting.changes.first()?.offset)));
        buffered.chain(self.unsettled.iter().map(|changes| (&changes.partition, changes.offsets.start)))
    }

    /// Reloads the table if a commit has passed [`SETTLE_TIME`], or if the table is due for a check for a rollback.
    /// Returns whether a commit has settled.
    pub(super) async fn settle(&mut self, catalog: &mut Catalog) -> Result<bool> {
        let is_due = self.unsettled.front().is_some_and(|oldest| oldest.since.elapsed() >= SETTLE_TIME);
        if is_due || self.loaded_at.elapsed() >= IDLE_CHECK_INTERVAL {
            self.reload(catalog).await?;
        }
        Ok(is_due)
    }

    pub(super) async fn poll_upkeep(&mut self, catalog: &Catalog) {
        if let Err(error) = self.upkeep.delete_metadata_files(&self.loaded, catalog).await {
            self.warnings.warn(&format!("an old metadata file of {}", self.name), error);
        }
        self.upkeep.poll(&self.loaded);
    }

    /// Moves a partition's changes below `next`, which the table now has, from the waiting to the unsettled ones.
    fn mark_written(&mut self, partition: TopicPartition, next: i64) {
        let Some(waiting) =
            self.waiting.get_mut(&partition).filter(|waiting| waiting.changes[0].offset < next)
        else {
            return;
        };

        let count = waiting.changes.partition_point(|change| change.offset < next);
        let offsets = waiting.changes[0].offset..waiting.changes[count - 1].offset + 1;
        self.bytes -= waiting.remove(count);
        if waiting.changes.is_empty() {
            self.waiting.remove(&partition);
        }
        self.unstage();
        self.unsettled.push_back(Unsettled { since: Instant::now(), partition, offsets });
    }

    fn identity(&self, partition: &TopicPartition) -> TopicIdentity {
        self.context.topic_identity(&partition.topic).unwrap_or_default()
    }

    /// Fails if the catalog has dropped a commit that it showed before. The restart then reads those records again.
    fn check_kept(&self, stored: &Offsets) -> Result<()> {
        let lost = |what: String| {
            Error::fatal(format!(
                "the catalog has lost {what}; it does not isolate concurrent commits, so use one task and no other writer"
            ))
        };
        for Unsettled { partition, offsets, .. } in &self.unsettled {
            if stored.written(partition, &self.identity(partition)).next < offsets.end {
                return Err(lost(format!(
                    "the commit of {partition}@{}, which is repeated after a restart",
                    offsets.start
                )));
            }
        }
        if !self.waiting.is_empty()
            && !elements(&self.loaded.metadata["schemas"])
                .any(|schema| schema["fields"] == self.layout.definition["fields"])
        {
            return Err(lost("the schema of the waiting rows".to_owned()));
        }
        stored.check()
    }

    /// Returns the partitions of which the table has no record.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    pub(super) fn unwritten<'a>(
        &'a mut self,
        partitions: &'a [TopicPartition],
        catalog: &'a mut Catalog,
    ) -> BoxFuture<'a, Result<Vec<TopicPartition>>> {
        Box::pin(async move {
            let stored = self.reload(catalog).await?;
            Ok(partitions
                .iter()
                .filter(|partition| stored.written(partition, &self.identity(partition)).next == 0)
                .cloned()
                .collect())
        })
    }

    /// Drops the waiting changes of partitions that another task takes over.
    pub(super) fn forget(&mut self, partitions: &[TopicPartition]) {
        self.waiting.retain(|partition, _| !partitions.contains(partition));
        self.unsettled.retain(|changes| !partitions.contains(&changes.partition));
        self.bytes = self.changes().map(|change| change.bytes).sum();
        self.unstage();
    }

    /// Reloads the table, and drops the waiting changes that the table now has: after a commit whose response was
    /// lost, or from another task. Returns the stored offsets.
    async fn reload(&mut self, catalog: &mut Catalog) -> Result<Offsets> {
        self.loaded_at = Instant::now();
        let loaded = catalog
            .load(&self.name)
            .await?
            .filter(|loaded| loaded.metadata["table-uuid"] == self.loaded.metadata["table-uuid"]);
        let Some(loaded) = loaded else {
            let outcome = if super::sink::fills_new_tables(&catalog.config) {
                "it was dropped, and a new one gets only the records that the topic still has"
            } else {
                "it was dropped, and a new one lacks the earlier rows. To write them again, reset the connector's offsets"
            };
            self.warnings.lost(&format!("table {}", self.name), outcome);
            return Err(Error::fatal("the table was dropped"));
        };

        let before = std::mem::replace(&mut self.loaded, loaded);
        let has_changed = |name: &str| before.metadata[name] != self.loaded.metadata[name];
        // The staged files are those that an attempt to commit has stored. They are dropped if they may be outdated:
        // another commit may have put an id into a partition for which no delete is staged. That cannot happen if
        // `can_stage_early` holds, because rows are then deleted by position, or an id determines its partition.
        if has_changed("partition-specs") || has_changed("current-snapshot-id") && !self.can_stage_early() {
            self.unstage();
        }

        let stored = Offsets::read(&self.loaded, &self.connector)?;

        // Recent commits are "unsettled", because a catalog may still lose them. `check_kept` fails if it has lost
        // one.
        self.check_kept(&stored)?;
        self.unsettled.retain(|changes| self.loaded_at < changes.since + SETTLE_TIME);

        for partition in self.waiting.keys().cloned().collect::<Vec<_>>() {
            // Only offsets in the older format have a `newest` timestamp.
            let written = stored.written(&partition, &self.identity(&partition));
            let mut repeated =
                self.waiting[&partition].changes.iter().take_while(|change| change.offset < written.next);
            if let Some(change) =
                repeated.find(|change| written.newest.is_some_and(|newest| change.timestamp > newest))
            {
                return Err(Error::fatal(format!(
                    "{partition}@{} is newer than all records up to offset {}, which the table has; if the topic was recreated, reset the connector's offsets",
                    change.offset, written.next
                )));
            }
            self.mark_written(partition, written.next);
        }

        // The waiting rows were converted for the old layout, so the new one is adopted only when none wait. The id
        // columns are then derived again from a changed schema.
        let layout = Layout::of(&self.loaded.metadata)?;
        if self.waiting.is_empty() {
            self.id_columns.take_if(|_| layout.definition != self.layout.definition);
            self.layout = layout;
        } else if self.would_lose_values(&layout) {
            return Err(Error::fatal(
                "the table's columns have changed, so the task must restart and read the waiting records again",
            ));
        }
        Ok(stored)
    }

    /// Whether a column of `current` may lack values that the records of the waiting rows had.
    fn would_lose_values(&self, current: &Layout) -> bool {
        let has_dropped_fields = !self.evolves && !self.unwritten.is_empty();
        current.schema.field_id_to_name_map().iter().any(|(id, name)| {
            self.layout
                .schema
                .field_id_by_name(name)
                .map_or(has_dropped_fields, |waiting_id| waiting_id != *id)
        })
    }

    pub(super) fn has_rows(&self) -> bool {
        self.loaded.history.current.as_ref().is_some_and(|current| current.summary()["total-records"] != "0")
    }

    /// Returns the identity of the topic with this name from which the connector has written rows.
    pub(super) fn written_identity(&self, topic: &str) -> Result<Option<TopicIdentity>> {
        Ok(Offsets::read(&self.loaded, &self.connector)?.identity(topic))
    }

    pub(super) fn uuid(&self) -> &str {
        self.loaded.metadata["table-uuid"].as_str().unwrap_or_default()
    }

    fn converter(&self) -> Converter<'_> {
        Converter {
            names: NameMatcher { ignores_case: self.ignores_case, aliases: &self.layout.aliases },
            release: self.release,
            unmatched: None,
            warnings: &self.warnings,
        }
    }

    /// Converts a record's value to a row, and evolves the table's schema first if that is needed and enabled. `later`
    /// are the records after this one, which help to choose the types of new columns.
    async fn row(
        &mut self,
        data: &SchemaAndValue,
        later: &[SinkRecord],
        catalog: &mut Catalog,
    ) -> Result<Value> {
        let convert = |table: &Self| {
            let mut converter = table.converter();
            (converter.convert(&data.value, None, &table.layout.columns), converter.unmatched)
        };

        // `unmatched` names a field that has no column. `self.unwritten` has the fields that were reported for that,
        // and the warning ends once a field gets its column.
        let (mut row, mut unmatched) = convert(self);
        if self.evolves && (row.is_err() || unmatched.is_some()) {
            Box::pin(self.evolve(data, later, catalog)).await?;
            let lacked = unmatched;
            (row, unmatched) = convert(self);
            if let Some(name) =
                lacked.filter(|name| unmatched.as_ref() != Some(name) && self.unwritten.remove(name))
            {
                self.warnings.resolve(&format!("{}.{name}", self.name));
            }
        }

        // Without evolution, such a record would become a row of nulls, so it is refused instead of only being
        // reported.
        if let (Some(name), Ok(Value::Struct(row)), false) = (&unmatched, &row, self.evolves)
            && row.values().iter().all(Value::is_null)
        {
            return Err(Error::data(format!(
                "no value of the record, such as {name}, has a column; set iceberg.tables.schema-case-insensitive or evolve-schema-enabled"
            )));
        }

        // Each field without a column is reported once. The limit bounds the memory if field names vary without end.
        if let Some(name) =
            unmatched.filter(|name| self.unwritten.len() < 1000 && self.unwritten.insert(name.clone()))
        {
            self.warnings.caused_by(&format!("{}.{name}", self.name)).warn(
                &format!("the field {name}"),
                format_args!("it is not written, because the table {} has no column for it", self.name),
            );
        }
        row
    }

    /// Converts a record to a change, and buffers the change until the next commit. `later` are the records after this
    /// one, which help to choose the types of new columns.
    pub(super) async fn add(
        &mut self,
        record: &SinkRecord,
        later: &[SinkRecord],
        operation: Operation,
        catalog: &mut Catalog,
    ) -> Result<()> {
        let SinkRecord { record, origin, offset, .. } = record;

        // A retried `put` delivers a record again that this table may have buffered already.
        let last = self.waiting.get(origin).and_then(|waiting| waiting.changes.last());
        if last.is_some_and(|last| *offset <= last.offset) {
            return Ok(());
        }

        // Change capture sends a placeholder instead of a large value that an update has left unchanged.
        let unchanged =
            if operation == Operation::Upsert { self.placeholders.fields(record)? } else { Vec::new() };
        let row = match operation {
            Operation::Delete => None,
            _ if self.replaces_columns => {
                Some(self.row_in_new_columns(record, later, operation, catalog).await?)
            }
            _ => Some(self.row(&record.value, later, catalog).await?),
        };

        // `check_within` fails if the key has fields, but lacks an id column. Change capture reports the old values
        // only of a key's fields.
        if operation != Operation::Append && self.id_columns.is_none() {
            let mut columns =
                IdColumns::new(&self.id_names, &self.layout, &record.key.value, &self.converter())?;
            if self.is_cdc {
                columns.check_within(&record.key.value, &self.converter())?;
            }
            columns.has_other_keys = Offsets::read(&self.loaded, &self.connector)?.has_other_keys.into();
            self.id_columns = Some(columns);
        }

        // Without `cdc-field`, a delete that has a value is one that `_cdc.op` marks. Such a delete comes from change
        // capture too, so its key gets the same check.
        if let Some(columns) = &self.id_columns
            && !self.is_cdc
            && row.is_none()
            && !record.value.value.is_null()
        {
            columns.check_within(&record.key.value, &self.converter())?;
        }

        let id = self
            .id_columns
            .as_ref()
            .map(|columns| columns.id(record, row.as_ref(), &mut self.converter()))
            .transpose()?;
        let unchanged = self.unchanged_columns(&unchanged)?;

        // A change with an id also takes memory in the hash sets of its commit, which counts towards the buffer's
        // size.
        let overhead = if id.is_some() { waiting::UPSERT_OVERHEAD_BYTES } else { 0 };
        let id = Value::from(id);
        let row = Value::from(row);
        let change = Change {
            offset: *offset,
            timestamp: record.timestamp.unwrap_or(0),
            arrival: self.arrivals,
            bytes: id.memory_bytes() + row.memory_bytes() + overhead,
            id,
            row,
            unchanged,
        };
        self.bytes += change.bytes;
        self.arrivals += 1;

        // Files that an earlier attempt to commit has stored lack this change.
        self.unstage();

        let waiting = match self.waiting.get_mut(origin) {
            Some(waiting) => waiting,
            None => self.waiting.entry(origin.clone()).or_default(),
        };
        waiting.changes.push(change);

        // Once there are enough rows, `move_to_array` packs them into an Arrow batch. That is possible only for rows
        // that are never looked at singly again, to find their id or their partition.
        if operation == Operation::Append && self.layout.spec.fields().is_empty() {
            waiting.move_to_array(&self.layout.arrow)?;
        }
        Ok(())
    }

    /// Returns the column indexes of the fields that hold a placeholder. Fails if one of them is an id column.
    fn unchanged_columns(&self, fields: &[&str]) -> Result<Vec<usize>> {
        let mut indexes = Vec::new();
        for name in fields {
            let Some(index) = self.converter().column_index(name, &self.layout.columns) else { continue };
            if self.id_columns.as_ref().is_some_and(|ids| ids.indexes.contains(&index)) {
                return Err(Error::data(format!("the update lacks the id column {name}; {ADVICE}")));
            }
            indexes.push(index);
        }
        Ok(indexes)
    }

    /// Commits the waiting changes.
    pub(super) async fn commit(&mut self, catalog: &mut Catalog) -> Result<()> {
        if self.waiting.is_empty() {
            return Ok(());
        }

        // Files that no other commit can invalidate are written before the table's lock is taken, so that other tasks
        // do not wait for them.
        if self.staged.is_empty() && self.can_stage_early() {
            self.reload_and_stage(catalog).await?;
        }

        let mut attempts = Attempts::default();
        for attempt in 0..CONFLICTS_MAX {
            // The turn is this process's lock on the table. Staging stores the files of the waiting changes.
            let turn = catalog.turn(&self.name).await;
            let mut offsets = self.reload_and_stage(catalog).await?;
            if self.waiting.is_empty() {
                return Ok(());
            }

            // Global equality deletes need a partition spec without fields, which gets a commit of its own.
            if self.lacks_global_spec()? {
                self.add_unpartitioned_spec(turn, catalog).await?;
                continue;
            }

            let ends: Vec<_> = self
                .waiting
                .iter()
                .filter_map(|(partition, waiting)| {
                    Some((partition.clone(), waiting.changes.last()?.offset + 1))
                })
                .collect();
            for (partition, next) in &ends {
                offsets.advance(partition, &self.identity(partition), *next);
            }
            let mut updates = self.prepare_snapshot(&offsets, &mut attempts, catalog).await?;

            // The commit also takes or renews this task's lease on the table's upkeep.
            updates.extend(self.upkeep.claim(&self.loaded));
            let requirements = snapshot::unchanged(&self.loaded);

            // The result is false if another writer has committed first.
            if catalog.commit_in(turn, &self.name, requirements.into(), updates.into()).await? {
                for (partition, next) in ends {
                    self.mark_written(partition, next);
                }
                return self.reload(catalog).await.map(drop);
            }
            back_off(attempt).await;
        }
        Err(Error::retriable("other writers keep committing to the table"))
    }
}
