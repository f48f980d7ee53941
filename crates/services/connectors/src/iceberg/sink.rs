//! The sink connector and its task.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::TopicPartition;
use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    Connector, DestinationContent, Error, ErrorKind, OffsetChanges, Plugin, Result, SinkOffsets, SinkRecord,
    SinkTask, SinkTaskContext, Tasks, async_trait,
};
use formats::regex::Regex;
use tokio::time::Instant;

use super::added_columns::AddedColumns;
use super::catalog::Catalog;
use super::changes::{Operation, WriteMode, field_at};
use super::table::Table;
use super::{
    COMMIT_INTERVAL, TABULAR_COMMIT_INTERVAL, catalog, commit_interval, offsets, partition, table,
    tabular_commit_interval, upkeep,
};
use crate::common::boxed_future::BoxFuture;
use crate::common::config_keys::{TASK_COUNT, TASK_INDEX, joined, key};
use crate::common::task_distribution::numbered_tasks;

const FILL_NEW_TABLES: &str = "iceberg.tables.fill-new-tables";

const KEYS: &[ConfigKey] = joined!(OWN_KEYS, super::aws_login::KEYS, super::storage::KEYS);
const OWN_KEYS: &[ConfigKey] = &[
    key("iceberg.catalog.uri", Type::String, "The URL of the REST catalog."),
    key("iceberg.catalog.type", Type::String, "The kind of catalog.")
        .default("rest")
        .validator(Validator::OneOfAnyCase(&["rest"])),
    key("iceberg.catalog.catalog-impl", Type::String, "The same as a class name.")
        .null()
        .validator(Validator::OneOf(&["org.apache.iceberg.rest.RESTCatalog"])),
    key(
        "iceberg.catalog.warehouse",
        Type::String,
        "The warehouse to request. Tables in a local directory are written only if this is a directory too.",
    )
    .null(),
    key(
        "iceberg.catalog.prefix",
        Type::String,
        "The prefix of the catalog's paths, unless the catalog names one.",
    )
    .null(),
    key("iceberg.catalog.token", Type::Password, "A bearer token for the catalog.").null(),
    key("iceberg.catalog.credential", Type::Password, "client_id:client_secret, to get tokens by OAuth.")
        .null(),
    key("iceberg.catalog.oauth2-server-uri", Type::String, "The token endpoint, if it is not the catalog's.")
        .null(),
    key("iceberg.catalog.scope", Type::String, "The OAuth scope.").default("catalog"),
    key("iceberg.catalog.header.*", Type::Password, "Headers of each request to the catalog.").null(),
    key("iceberg.catalog.s3.endpoint", Type::String, "An S3-compatible endpoint.").null(),
    key(
        "iceberg.catalog.s3.access-key-id",
        Type::Password,
        "The access key id, unless the catalog or the environment has one.",
    )
    .null(),
    key("iceberg.catalog.s3.secret-access-key", Type::Password, "The secret access key.").null(),
    key("iceberg.catalog.s3.session-token", Type::Password, "The session token.").null(),
    key(
        "iceberg.catalog.s3.path-style-access",
        Type::Boolean,
        "Whether the bucket is in the URL path. It always is with an endpoint.",
    )
    .default("true"),
    key("iceberg.catalog.client.region", Type::String, "The bucket's region.").null(),
    key(
        "iceberg.catalog.io-impl",
        Type::String,
        "Accepted for existing configurations: a table's location decides its store.",
    )
    .default("org.apache.iceberg.aws.s3.S3FileIO"),
    key("iceberg.tables", Type::List, "The tables to write to, as namespace.name.").default(""),
    key(
        "iceberg.tables.route-field",
        Type::String,
        "The field that chooses a record's table. Without it, every table gets every record.",
    )
    .null(),
    key("iceberg.table.*.route-regex", Type::String, "The values of the route field that a table takes.")
        .null(),
    key("iceberg.tables.dynamic-enabled", Type::Boolean, "Whether the route field holds the table's name.")
        .default("false"),
    key(
        "iceberg.tables.auto-create-enabled",
        Type::Boolean,
        "Whether a missing table is created from its first record.",
    )
    .default("false"),
    key("iceberg.tables.auto-create-props.*", Type::String, "Properties of created tables.").null(),
    key(
        "iceberg.tables.default-partition-by",
        Type::String,
        "The partitioning of created tables, such as day(ts),bucket(id,16),region.",
    )
    .default(""),
    key("iceberg.table.*.partition-by", Type::String, "The same for one table.").null(),
    key(
        "iceberg.tables.evolve-schema-enabled",
        Type::Boolean,
        "Whether columns are added, widened and made optional for new records. Otherwise, fields without \
     a column are not written.",
    )
    .default("false"),
    key(
        "iceberg.tables.replace-changed-columns",
        Type::Boolean,
        "Whether a column that cannot take its field's new type is renamed to NAME_old, and a new column takes its name.",
    )
    .default("false"),
    key(
        "iceberg.tables.schema-force-optional",
        Type::Boolean,
        "Whether all columns of created tables are optional.",
    )
    .default("false"),
    key(
        "iceberg.tables.schema-case-insensitive",
        Type::Boolean,
        "Whether fields match columns in any letter case.",
    )
    .default("false"),
    key(
        "iceberg.tables.upsert-mode-enabled",
        Type::Boolean,
        "Whether a record replaces the row with its id, and a tombstone deletes it.",
    )
    .default("false"),
    key(
        "iceberg.tables.cdc-field",
        Type::String,
        "The field that says whether a record replaces its row (I, U) or deletes it (D).",
    )
    .null(),
    key(
        "iceberg.tables.default-id-columns",
        Type::String,
        "The columns that identify a row. If empty, the table's identifier fields or the key's fields.",
    )
    .default(""),
    key("iceberg.table.*.id-columns", Type::String, "The same for one table.").null(),
    key("iceberg.tables.key-column", Type::String, "A column for the record's key as text, which then identifies its row.").null(),
    key("iceberg.tables.record-columns", Type::Boolean, "Whether each row also has _kafka_timestamp, _kafka_partition, _kafka_offset and _kafka_key.").default("false"),
    key(FILL_NEW_TABLES, Type::Boolean, "Whether a partition is read from its start if a listed table has none of its records, unless you have set its offset.").default("false"),
    key(upkeep::SETTING, Type::Boolean, "Whether the sink merges files, expires snapshots and deletes their files. By default, it does in tables that it has created.").null(),
    key(upkeep::EMPTY_TABLES, Type::Boolean, "Whether upkeep is also turned on in an existing table without snapshots. The sink then warns if it is off.").default("false"),
    key(upkeep::HISTORY, Type::Long, "How long upkeep keeps a snapshot after it was replaced. By default, a new table keeps an hour and at least 100 snapshots.").null().validator(Validator::Check(check_history)),
    key(table::DELETE_MODE, Type::String, "How a commit deletes rows. Position deletes suit all readers, and equality deletes need no search. The default is position, or equality for a connector from before 1.2.")
        .null()
        .validator(Validator::OneOfAnyCase(&["position", "equality"])),
    key(
        table::GLOBAL_DELETES,
        Type::Boolean,
        "Whether it writes equality deletes, in one file for all partitions. ClickHouse ignores those.",
    )
    .default("false"),
    key(
        "iceberg.tables.write-props.write.parquet.compression-*",
        Type::String,
        "Overrides the table's codec or level.",
    )
    .null(),
    key(
        "unavailable.value.placeholder",
        Type::String,
        "The CDC placeholder for an unchanged value. An upsert takes that value from the row that it replaces.",
    )
    .default(formats::captured::PLACEHOLDER),
    key(COMMIT_INTERVAL, Type::Long, "How long a record may wait for its commit.")
        .default("300000")
        .validator(Validator::AtLeast(0)),
    key(TABULAR_COMMIT_INTERVAL, Type::String, "Tabular's earlier name for it, which a connector from before 1.1 ignores.")
        .default("300000"),
    key("iceberg.buffer.bytes", Type::Long, "The memory of waiting records at which a task commits earlier.")
        .default("134217728")
        .validator(Validator::AtLeast(1)),
    TASK_INDEX, TASK_COUNT,
];

const OTHER_CATALOGS: &str = "The built-in sink needs a REST catalog. AWS Glue has one: set iceberg.catalog.uri=https://glue.REGION.amazonaws.com/iceberg, \
    iceberg.catalog.rest.sigv4-enabled=true and iceberg.catalog.rest.signing-name=glue. For another kind, put Iceberg's own connector on \
    plugin.path, and set ottla.implementation=plugin in this connector, or name the class in the worker's plugin.replace.builtin.";

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "org.apache.iceberg.connect.IcebergSinkConnector",
    aliases: &["io.tabular.iceberg.connect.IcebergSinkConnector"],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(IcebergSink),
    tasks: Tasks::Sink(|| Box::<IcebergTask>::default()),
};

fn check_history(text: &str) -> std::result::Result<(), String> {
    let is_valid = text.trim().parse::<i64>().is_ok_and(|millis| millis > 0);
    is_valid.then_some(()).ok_or_else(|| "it must be a positive number of milliseconds".to_owned())
}

struct IcebergSink;

#[async_trait]
impl Connector for IcebergSink {
    async fn validate(&self, validation: &mut Validation) {
        for name in ["iceberg.catalog.type", "iceberg.catalog.catalog-impl"] {
            if validation
                .properties()
                .get(name)
                .is_some_and(|kind| !kind.trim().is_empty() && !kind.to_lowercase().contains("rest"))
            {
                validation.error(name, OTHER_CATALOGS);
            }
        }

        let Ok(config) = Config::parse(&[KEYS], validation.properties()) else { return };
        if let Some(Err(_)) = tabular_commit_interval(&config) {
            validation.error(TABULAR_COMMIT_INTERVAL, "The value must be a number of milliseconds.");
        }
        if let Err(error) = routes(&config) {
            validation.error("iceberg.tables", error.to_string());
        }
        for (_, text) in config.originals().iter().filter(|(name, _)| name.ends_with("partition-by")) {
            if let Err(error) = partition::parse_terms(text) {
                validation.error("iceberg.tables.default-partition-by", error.to_string());
            }
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(numbered_tasks(config, tasks_max))
    }

    async fn alter_offsets(&self, config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        let OffsetChanges::Sink(changes) = changes else { return Ok(false) };
        alter_tables(config, Some(changes)).await
    }

    async fn reset_offsets(&self, config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        alter_tables(config, None).await
    }
}

/// Applies a user's new offsets, or a reset for `None`, to the offsets that the connector's tables store.
///
/// Boxed to compile faster: see [`BoxFuture`].
fn alter_tables<'a>(
    properties: &'a Properties,
    changes: Option<&'a BTreeMap<TopicPartition, Option<i64>>>,
) -> BoxFuture<'a, Result<bool>> {
    Box::pin(async move {
        let config = Config::parse(&[KEYS], properties)?;
        let mut catalog = Catalog::open(&config).await?;
        let tables = match config.list("iceberg.tables") {
            [] => catalog.tables().await?,
            listed => listed.to_vec(),
        };
        let connector = properties.get("name").map_or("", String::as_str);
        offsets::alter(&mut catalog, &tables, connector, changes).await.map(|()| true)
    })
}

/// Returns whether a partition is read from its start when a listed table has none of its records. This never holds
/// with routing, because a routed table may rightly never get a record of some partition.
pub(super) fn fills_new_tables(config: &Config) -> bool {
    let reset = config.originals().get("consumer.override.auto.offset.reset");
    config.boolean(FILL_NEW_TABLES)
        && config.optional("iceberg.tables.route-field").is_none()
        && reset.is_none_or(|reset| reset.trim() == "earliest")
}

/// Returns the configured tables, each with the pattern for the values of the route field that the table takes.
fn routes(config: &Config) -> Result<Vec<(Arc<str>, Option<Regex>)>> {
    let (tables, has_field) =
        (config.list("iceberg.tables"), config.optional("iceberg.tables.route-field").is_some());
    if config.boolean("iceberg.tables.dynamic-enabled") != (tables.is_empty() && has_field)
        || tables.is_empty() && !has_field
    {
        return Err(Error::config(
            "set either iceberg.tables, or iceberg.tables.dynamic-enabled and iceberg.tables.route-field",
        ));
    }

    let route = |table: &String| {
        catalog::split_name(table).map_err(|error| Error::config(error.to_string()))?;
        let pattern = config.originals().get(&format!("iceberg.table.{table}.route-regex"));
        if pattern.is_some() != has_field {
            return Err(Error::config(format!(
                "iceberg.table.{table}.route-regex and iceberg.tables.route-field must be set together"
            )));
        }
        let pattern = pattern.map(|pattern| Regex::new(&format!("^(?:{})$", pattern.trim()))).transpose();
        Ok((table.as_str().into(), pattern.map_err(|error| Error::config(error.to_string()))?))
    };
    tables.iter().map(route).collect()
}

#[derive(Default)]
struct IcebergTask {
    config: Config,
    context: SinkTaskContext,
    catalog: Option<Catalog>,
    mode: WriteMode,
    added_columns: Option<AddedColumns>,
    route_field: Option<String>,
    routes: Vec<(Arc<str>, Option<Regex>)>,
    /// The names of the tables in `iceberg.tables`.
    listed: Arc<[Arc<str>]>,
    tables: BTreeMap<String, Table>,
    /// Each partition's offset after its last buffered record. A retried `put` redelivers earlier records, which are
    /// skipped.
    next_offset: BTreeMap<TopicPartition, i64>,
    /// The offset and key of each partition's last record, if that is a routed delete. The delete's offset is not
    /// committed, so that a restarted task reads the delete again and recognizes the tombstone that follows.
    last_deletes: BTreeMap<TopicPartition, (i64, connect::Value)>,
    /// When the oldest waiting record must be committed.
    due: Option<Instant>,
}

impl IcebergTask {
    /// Returns the names of the tables that a record goes to.
    fn targets(&self, record: &SinkRecord) -> Result<Arc<[Arc<str>]>> {
        let Some(field) = &self.route_field else {
            return Ok(self.listed.clone());
        };
        if record.record.value.value.is_null() {
            return Err(Error::data(
                "a tombstone has no route field, so its table is unknown; send deletes as rows with a cdc-field, as DebeziumTransform does",
            ));
        }
        let value = field_at(&record.record.value.value, field);
        if self.routes.is_empty() {
            let value = value.ok_or_else(|| Error::data(format!("the route field {field} has no value")))?;
            return Ok(Arc::new([Arc::from(value.to_string().to_lowercase())]));
        }
        let Some(value) = value.map(ToString::to_string) else { return Ok(Arc::default()) };
        Ok(self
            .routes
            .iter()
            .filter(|(_, pattern)| pattern.as_ref().is_some_and(|pattern| pattern.is_match(&value)))
            .map(|(table, _)| table.clone())
            .collect())
    }

    /// Adds a table to `tables`, if the table exists.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn open_table<'a>(&'a mut self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let catalog = self.catalog.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;
            let table = Table::open(name, catalog, &self.config, &self.context).await?;
            if let (Some(table), Some(added)) = (&table, &mut self.added_columns) {
                added.follow_ids(&table.known_id_names()?);
            }
            self.tables.extend(table.map(|table| (name.to_owned(), table)));
            Ok(())
        })
    }

    /// Opens a table for its first record, and creates the table if that is enabled. A delete does not create a table.
    async fn open_or_create(
        &mut self,
        name: &str,
        record: &SinkRecord,
        later: &[SinkRecord],
        operation: Operation,
    ) -> Result<()> {
        self.open_table(name).await?;
        let Some(catalog) = self.catalog.as_mut().filter(|_| !self.tables.contains_key(name)) else {
            return Ok(());
        };

        if !self.config.boolean("iceberg.tables.auto-create-enabled") {
            let kind = if self.routes.is_empty() { ErrorKind::Data } else { ErrorKind::Fatal };
            return Err(Error::new(
                kind,
                "the table does not exist; create it, or set iceberg.tables.auto-create-enabled=true",
            ));
        }

        if operation != Operation::Delete {
            table::create(name, &record.record.value, later, catalog, &self.config).await?;
            self.open_table(name).await?;
            self.tables
                .get(name)
                .ok_or_else(|| Error::retriable("the table does not exist after it was created"))?;
        }
        Ok(())
    }

    /// Buffers a record in each of its tables. `later` are the next records for the same tables, which help to choose
    /// the types of new columns.
    async fn add(&mut self, record: &SinkRecord, later: &[SinkRecord]) -> Result<()> {
        let value = &record.record.value.value;

        // A tombstone has no operation if the tables are only appended to.
        let Some(operation) = self.mode.operation(value)? else { return Ok(()) };

        let extended;
        let record = match &mut self.added_columns {
            Some(columns) => {
                extended = columns.apply(record)?;
                &extended
            }
            None => record,
        };

        // A tombstone has no value with the route field, so it cannot be routed. It is skipped if the partition's
        // previous record was a delete with the same key, which has already removed the row.
        if self.route_field.is_some() {
            let previous = self.last_deletes.remove(&record.origin);
            if value.is_null() && previous.is_some_and(|(_, key)| key == record.record.key.value) {
                return Ok(());
            }
            if operation == Operation::Delete && !value.is_null() {
                self.last_deletes
                    .insert(record.origin.clone(), (record.offset, record.record.key.value.clone()));
            }
        }

        let targets = self.targets(record)?;
        if targets.is_empty() {
            self.config.warnings().warn(
                "unrouted records",
                format_args!(
                    "{}@{} is skipped: its route field matches no table",
                    record.origin, record.offset
                ),
            );
        }

        for name in targets.iter().map(|name| &**name) {
            if !self.tables.contains_key(name) {
                Box::pin(self.open_or_create(name, record, later, operation))
                    .await
                    .map_err(|error| error.within(name))?;
            }
            if let (Some(table), Some(catalog)) = (self.tables.get_mut(name), &mut self.catalog) {
                table.add(record, later, operation, catalog).await.map_err(|error| error.within(name))?;
            }
        }

        // The first waiting record sets the time of the next commit, which is at most a day away.
        self.due.get_or_insert_with(|| {
            Instant::now() + commit_interval(&self.config).min(Duration::from_secs(86_400))
        });
        Ok(())
    }

    /// Adds the first `count` records, which belong to one partition. Skips those below `next_offset`, and advances
    /// `next_offset` past each record.
    async fn add_run(&mut self, records: &[SinkRecord], count: usize, next_offset: &mut i64) -> Result<()> {
        for (index, record) in records[..count].iter().enumerate() {
            if record.offset < *next_offset {
                continue;
            }
            let later = if self.route_field.is_none() { &records[index + 1..] } else { &[] };
            if let Err(error) = self.add(record, later).await {
                Box::pin(self.reject(record, error)).await?;
            }
            *next_offset = record.offset + 1;
        }
        Ok(())
    }

    /// Reports a record that was not added. Fails unless the task may go on without it.
    async fn reject(&mut self, record: &SinkRecord, error: Error) -> Result<()> {
        let error = error.within(format!("{}@{}", record.origin, record.offset));
        if error.kind() != ErrorKind::Data {
            return Err(error);
        }
        if let Err(error) = self.context.report(record, error).await {
            // The task is about to fail, so the records before this one are committed first.
            self.due = Some(Instant::now());
            return self.commit_if_due().await.and(Err(error));
        }
        Ok(())
    }

    /// Checks on earlier commits and on upkeep, and commits all tables if the interval has passed or the buffer is
    /// full.
    async fn commit_if_due(&mut self) -> Result<()> {
        let is_due = self.due.is_some_and(|due| Instant::now() >= due)
            || self.kept_bytes() >= self.config.size("iceberg.buffer.bytes");
        let catalog = self.catalog.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;
        for (name, table) in &mut self.tables {
            if Box::pin(table.settle(catalog)).await.map_err(|error| error.within(name))? {
                self.context.request_commit();
            }
            table.poll_upkeep(catalog).await;
        }

        if !is_due {
            return Ok(());
        }
        for (name, table) in &mut self.tables {
            Box::pin(table.commit(catalog))
                .await
                .map_err(|error| error.within(format!("cannot commit to {name}")))?;
        }

        self.due = None;
        self.context.request_commit();
        Ok(())
    }

    /// Adds the records, and then commits if a commit is due.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn add_batch<'a>(&'a mut self, records: &'a [SinkRecord]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut rest = records;
            // The records of a partition are adjacent, so its offset is looked up and stored once.
            for run in records.chunk_by(|record, next| record.origin == next.origin) {
                let origin = &run[0].origin;
                let mut next_offset = self.next_offset.get(origin).copied().unwrap_or(i64::MIN);
                let result = self.add_run(rest, run.len(), &mut next_offset).await;
                self.next_offset.insert(origin.clone(), next_offset);
                result?;
                rest = &rest[run.len()..];
            }
            self.commit_if_due().await
        })
    }
}

#[async_trait]
impl SinkTask for IcebergTask {
    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        *self = Self {
            catalog: Some(Catalog::open(config).await?),
            routes: routes(config)?,
            listed: config.list("iceberg.tables").iter().map(|name| Arc::from(name.as_str())).collect(),
            mode: WriteMode::of(config),
            added_columns: AddedColumns::of(config),
            route_field: config.optional("iceberg.tables.route-field").map(str::to_owned),
            config: config.clone(),
            context,
            ..Self::default()
        };

        for name in config.list("iceberg.tables") {
            self.open_table(name).await.map_err(|error| error.within(name))?;
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.add_batch(records).await
    }

    fn applies_deletes(&self) -> bool {
        self.mode.applies_deletes()
    }

    async fn destination_content(&mut self, record: &SinkRecord) -> Result<DestinationContent> {
        let targets = self.targets(record)?;
        for name in targets.iter().map(|name| &**name) {
            if !self.tables.contains_key(name) {
                self.open_table(name).await?;
            }
            if let Some(table) = self.tables.get(name).filter(|table| table.has_rows()) {
                let identity = table.written_identity(&record.origin.topic)?;
                return Ok(identity.map_or(DestinationContent::Rows, DestinationContent::RowsOf));
            }
        }
        Ok(if targets.is_empty() { DestinationContent::Unknown } else { DestinationContent::Empty })
    }

    fn destinations(&self) -> Vec<(&str, &str)> {
        self.tables.iter().map(|(name, table)| (name.as_str(), table.uuid())).collect()
    }

    fn fills_new_destinations(&self) -> bool {
        fills_new_tables(&self.config)
    }

    async fn unwritten(&mut self, partitions: &[TopicPartition]) -> Result<Vec<TopicPartition>> {
        let mut unwritten = Vec::new();
        for name in self.listed.clone().iter().map(|name| &**name) {
            if !self.tables.contains_key(name) {
                self.open_table(name).await.map_err(|error| error.within(name))?;
            }
            let (Some(table), Some(catalog)) = (self.tables.get_mut(name), &mut self.catalog) else {
                return Ok(partitions.to_vec());
            };
            unwritten.extend(table.unwritten(partitions, catalog).await.map_err(|error| error.within(name))?);
        }
        Ok(unwritten)
    }

    fn kept_bytes(&self) -> usize {
        self.tables.values().map(Table::buffered_bytes).sum()
    }

    async fn pre_commit(&mut self, mut offsets: SinkOffsets) -> Result<SinkOffsets> {
        // A partition's committed offset stays at the first record that a restarted task would need again.
        let deletes = self.last_deletes.iter().map(|(partition, (offset, _))| (partition, *offset));
        for (partition, first) in self.tables.values().flat_map(Table::unconfirmed).chain(deletes) {
            offsets.entry(partition.clone()).and_modify(|offset| *offset = first.min(*offset));
        }
        Ok(offsets)
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.last_deletes.retain(|partition, _| !partitions.contains(partition));
        self.next_offset.retain(|partition, _| !partitions.contains(partition));
        self.tables.values_mut().for_each(|table| table.forget(partitions));
        Ok(())
    }
}
