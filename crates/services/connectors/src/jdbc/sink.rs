//! The JDBC sink: inserts, upserts, updates or deletes a row per record. It can create tables and add
//! columns.
//!
//! ```text
//! records ─ fields_and_primary_key.rs ───► batch.rs: statements in record order ─► one transaction
//!                         auto_create_evolve.rs: creates or alters the table
//! ```
//! Invariant: records take effect in their order, and each committed transaction is reported to the worker as written.

mod auto_create_evolve;
mod batch;
mod changed_columns;
pub(super) mod debezium;
mod debezium_types;
mod fields_and_primary_key;
mod rejected_record_isolation;
mod rounding_check;

use std::time::Duration;

use connect::config::{Config, ConfigKey, Importance, Properties, Type, Validation, Validator, Width};
use connect::{
    Connector, DestinationContent, Error, OffsetChanges, Plugin, Result, SinkRecord, SinkTask,
    SinkTaskContext, Tasks, async_trait,
};

use super::ConnectionSettings;
use super::database::{Database, Query};
use auto_create_evolve::Structure;
use batch::Batches;
use fields_and_primary_key::{Columns, KeyMode};

const WRITES: &str = "Writes";
const MAPPING: &str = "Data Mapping";
const DDL: &str = "DDL Support";
const RETRIES: &str = "Retries";

const KEYS: &[ConfigKey] = &[
    super::URL,
    super::USER,
    super::PASSWORD,
    super::ATTEMPTS,
    super::BACKOFF,
    super::DIALECT,
    super::QUOTE,
    super::QUOTE_OLD,
    super::TIMEZONE,
    ConfigKey::new(
        "insert.mode",
        Type::String,
        Importance::High,
        "How a record is written: insert a row (insert), insert a row or update the one with its key (upsert), or \
         update an existing row (update).",
    )
    .default("insert")
    .validator(Validator::OneOfAnyCase(&["insert", "upsert", "update"]))
    .recommended(&["insert", "upsert", "update"])
    .shown(WRITES, 1, Width::Medium, "Insert Mode"),
    ConfigKey::new("batch.size", Type::Int, Importance::Medium, "Maximum number of records per transaction.")
        .default("3000")
        .validator(Validator::AtLeast(1))
        .shown(WRITES, 2, Width::Short, "Batch Size"),
    ConfigKey::new(
        "delete.enabled",
        Type::Boolean,
        Importance::Medium,
        "Whether a tombstone deletes the row with its key. Requires pk.mode=record_key.",
    )
    .default("false")
    .shown(WRITES, 3, Width::Short, "Enable deletes"),
    ConfigKey::new(
        "table.name.format",
        Type::String,
        Importance::Medium,
        "The table name; ${topic} is replaced with the topic name. Text before a dot is the schema.",
    )
    .default("${topic}")
    .validator(Validator::NonEmpty)
    .shown(MAPPING, 1, Width::Long, "Table Name Format"),
    ConfigKey::new(
        "topics.to.tables.mapping",
        Type::List,
        Importance::Medium,
        "Tables for specific topics, each as topic:table; overrides table.name.format.",
    )
    .null()
    .shown(MAPPING, 2, Width::Long, "Topics To Tables Mapping"),
    ConfigKey::new(
        "pk.mode",
        Type::String,
        Importance::High,
        "Source of the primary key: no key (none), topic, partition and offset (kafka), the record's key \
         (record_key) or fields of its value (record_value).",
    )
    .default("none")
    .validator(Validator::OneOfAnyCase(&["none", "kafka", "record_key", "record_value"]))
    .recommended(&["none", "kafka", "record_key", "record_value"])
    .shown(MAPPING, 3, Width::Medium, "Primary Key Mode"),
    ConfigKey::new(
        "pk.fields",
        Type::List,
        Importance::Medium,
        "Primary key columns: the column names for pk.mode=kafka or a primitive key, otherwise the fields to use; \
         all if empty.",
    )
    .default("")
    .shown(MAPPING, 4, Width::Long, "Primary Key Fields"),
    ConfigKey::new("fields.whitelist", Type::List, Importance::Medium, "The value fields to write; all if empty.")
        .default("")
        .shown(MAPPING, 5, Width::Long, "Fields Whitelist"),
    ConfigKey::new("replace.null.with.default", Type::Boolean, Importance::Low, "Whether a null is written as the default of its schema.")
        .default("true"),
    ConfigKey::new("unavailable.value.placeholder", Type::String, Importance::Low, "A column with this CDC placeholder value keeps its stored value.")
        .default(formats::captured::PLACEHOLDER),
    ConfigKey::new("auto.create", Type::Boolean, Importance::Medium, "Whether a missing table is created.")
        .default("false")
        .shown(DDL, 1, Width::Short, "Auto-Create"),
    ConfigKey::new("auto.evolve", Type::Boolean, Importance::Medium, "Whether missing columns are added to a table.")
        .default("false")
        .shown(DDL, 2, Width::Short, "Auto-Evolve"),
    ConfigKey::new("max.retries", Type::Int, Importance::Medium, "Maximum retries of a batch before the task fails.")
        .default("10")
        .validator(Validator::AtLeast(0))
        .shown(RETRIES, 1, Width::Short, "Maximum Retries"),
    ConfigKey::new("retry.backoff.ms", Type::Int, Importance::Medium, "Backoff before a retry.")
        .default("3000")
        .validator(Validator::AtLeast(0))
        .shown(RETRIES, 2, Width::Short, "Retry Backoff (millis)"),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.confluent.connect.jdbc.JdbcSinkConnector",
    aliases: &["io.aiven.connect.jdbc.JdbcSinkConnector"],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(JdbcSink),
    tasks: Tasks::Sink(|| Box::<JdbcSinkTask>::default()),
};

/// Checks that the source of the primary key suits the insert mode and deletes. `setting` is the name of the setting
/// that selects that source.
fn check_key_mode(validation: &mut Validation, setting: &str) {
    let [mode, keys, deletes] = ["insert.mode", setting, "delete.enabled"]
        .map(|name| validation.value(name).unwrap_or_default().to_ascii_lowercase());
    if deletes == "true" && keys != "record_key" {
        validation.error("delete.enabled", format!("Rows can be deleted with {setting}=record_key only"));
    }
    if mode != "insert" && keys == "none" {
        validation.error(
            setting,
            format!("Updates and upserts need a key: {setting} must be kafka, record_key or record_value"),
        );
    }
}

struct JdbcSink;

#[async_trait]
impl Connector for JdbcSink {
    async fn validate(&self, validation: &mut Validation) {
        check_key_mode(validation, "pk.mode");
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone(); tasks_max])
    }

    /// The connector manages no offsets externally.
    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

#[derive(Default)]
struct JdbcSinkTask {
    context: SinkTaskContext,
    connection_settings: Option<ConnectionSettings>,
    database: Option<Box<dyn Database>>,
    columns: Columns,
    structure: Structure,
    batch_size: usize,
    retries: usize,
    failed_attempts: usize,
    backoff: Duration,
}

#[async_trait]
impl SinkTask for JdbcSinkTask {
    fn identifies_output_by_offsets(&self) -> bool {
        self.columns.key_mode == KeyMode::Kafka
    }

    fn applies_deletes(&self) -> bool {
        self.columns.deletes
    }

    async fn destination_content(&mut self, record: &SinkRecord) -> Result<DestinationContent> {
        let table = self.structure.table_of(&record.record.topic);
        let sql = format!("SELECT 1 AS one FROM {} LIMIT 1", self.structure.formatter().table(&table));
        let database = connected(&mut self.database, self.connection_settings.as_ref()).await?;
        if database.columns(&table).await?.is_empty() {
            return Ok(DestinationContent::Empty);
        }

        let mut rows = database.select(Query { sql, ..Query::default() }).await?;
        let mut has_rows = false;
        while let Some(batch) = rows.batches.recv().await {
            has_rows |= !batch?.is_empty();
        }
        Ok(if has_rows { DestinationContent::Rows } else { DestinationContent::Empty })
    }

    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        let connection_settings = ConnectionSettings::of(config)?;
        let database = connection_settings.connect_with_retries().await?;
        self.columns = Columns::of(config, context.detects_formats());
        self.structure =
            Structure::of(config, database.dialect(), connection_settings.zone, context.detects_formats())?;
        self.batch_size = config.size("batch.size").max(1);
        self.retries = config.size("max.retries");
        self.backoff = config.millis("retry.backoff.ms");
        self.context = context;
        self.connection_settings = Some(connection_settings);
        self.database = Some(database);
        Ok(())
    }

    /// Writes the records in batches. After a retriable error the worker repeats the call, until `max.retries` is used
    /// up.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        for records in records.chunks(self.batch_size) {
            let Err(error) = self.write(records).await else {
                self.failed_attempts = 0;
                continue;
            };

            let error = match &mut self.database {
                _ if error.is_retriable() => error,
                // If a table was dropped, the write is retried here, so that the task warns of the lost rows. A
                // restarted task would create the table too, but could not tell that it had existed.
                Some(database) if self.structure.creates_tables() => {
                    if !self.structure.has_lost_table(&mut **database).await {
                        return Err(error);
                    }
                    Error::retriable(error.to_string())
                }
                _ => return Err(error),
            };

            // The retry starts from a new connection and fresh table definitions.
            self.database = None;
            self.structure.forget();
            self.failed_attempts += 1;
            if self.failed_attempts > self.retries {
                return Err(Error::fatal(format!("{error}. {} attempts have failed", self.failed_attempts)));
            }
            self.context.timeout(self.backoff);
            return Err(error);
        }
        Ok(())
    }

    async fn stop(&mut self) {
        self.database = None;
    }
}

/// Returns the open connection, and connects first if there is none.
async fn connected<'a>(
    database: &'a mut Option<Box<dyn Database>>,
    connection_settings: Option<&ConnectionSettings>,
) -> Result<&'a mut Box<dyn Database>> {
    match database {
        Some(database) => Ok(database),
        none => {
            let connection_settings =
                connection_settings.ok_or_else(|| Error::fatal("the task was not started"))?;
            Ok(none.insert(connection_settings.connect_once().await?))
        }
    }
}

impl JdbcSinkTask {
    /// Writes records in one transaction.
    async fn attempt(&mut self, records: &[SinkRecord]) -> Result<()> {
        let database = connected(&mut self.database, self.connection_settings.as_ref()).await?;
        let mut batches = Batches::default();
        for record in records {
            batches.add(record, &self.columns, &mut self.structure, &mut **database).await?;
        }
        database.write(&batches.finish(), &self.context).await
    }
}
