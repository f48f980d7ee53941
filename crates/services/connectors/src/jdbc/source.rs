//! The JDBC source: polls tables or a query, incrementally or in bulk.
//!
//! Each table is a source partition with its own offset. Tables are divided among the tasks, and are listed
//! again every `table.poll.interval.ms`.

mod low_ids;
mod querier;
mod tables;

use std::collections::BTreeSet;
use std::time::Duration;

use connect::config::{Config, ConfigKey, Importance, Properties, Type, Validation, Validator, Width};
use connect::{
    Connector, ConnectorContext, Error, InputProblem, OffsetChanges, Plugin, Result, SourceRecord,
    SourceTask, SourceTaskContext, Tasks, async_trait,
};
use tokio::time::Instant;

use super::database::{Database, TableId};
use super::dialect::SqlFormatter;
use super::{ConnectionSettings, types};
use querier::{Querier, QuerySource};
use tables::TableFilter;

const MODE: &str = "Mode";
const CONNECTOR: &str = "Connector";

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
    list("catalog.pattern", "Only tables of this catalog.", 10, "Catalog Pattern"),
    list("schema.pattern", "Only tables of this schema; % is a wildcard.", 11, "Schema pattern"),
    list("table.whitelist", "Tables to copy, with or without their schema; all if empty.", 12, "Table Whitelist"),
    list("table.blacklist", "Tables not to copy.", 13, "Table Blacklist"),
    list("table.include.list", "Tables to copy, as regular expressions for whole names.", 14, "Table Include List"),
    list("table.exclude.list", "Regular expressions for tables not to copy.", 15, "Table Exclude List"),
    ConfigKey::new("table.types", Type::List, Importance::Low, "Table types to include: TABLE, VIEW.")
        .default("TABLE")
        .shown(super::DATABASE, 16, Width::Medium, "Table Types"),
    ConfigKey::new(
        "mode",
        Type::String,
        Importance::High,
        "Which rows each poll reads: all (bulk), or new rows as detected by an incrementing column, a timestamp \
         column, or both.",
    )
    .validator(Validator::OneOf(&["bulk", "incrementing", "timestamp", "timestamp+incrementing", ""]))
    .default("")
    .recommended(&["bulk", "incrementing", "timestamp", "timestamp+incrementing"])
    .dependents(&["incrementing.column.name", "timestamp.column.name", "validate.non.null"])
    .shown(MODE, 1, Width::Medium, "Table Loading Mode"),
    ConfigKey::new(
        "incrementing.column.name",
        Type::String,
        Importance::Medium,
        "The incrementing column; by default the table's auto-increment column.",
    )
    .default("")
    .shown(MODE, 2, Width::Medium, "Incrementing Column Name"),
    ConfigKey::new(
        "incrementing.initial",
        Type::Long,
        Importance::Low,
        "The first poll reads rows whose incrementing column is greater than this.",
    )
    .default("-1")
    .shown(MODE, 3, Width::Medium, "Incrementing Column Initial Value"),
    ConfigKey::new(
        "timestamp.column.name",
        Type::List,
        Importance::Medium,
        "Columns with the last-modified timestamp; the first non-null one is used.",
    )
    .default("")
    .shown(MODE, 4, Width::Medium, "Timestamp Column Name"),
    ConfigKey::new(
        "timestamp.initial",
        Type::Long,
        Importance::Low,
        "The first poll reads rows modified after this time: milliseconds since the epoch, or -1 for now.",
    )
    .null()
    .shown(MODE, 5, Width::Medium, "Unix time value of initial timestamp"),
    ConfigKey::new(
        "validate.non.null",
        Type::Boolean,
        Importance::Low,
        "Whether the incrementing and timestamp columns must be declared NOT NULL; rows with a null there would \
         never be read.",
    )
    .default("true")
    .shown(MODE, 6, Width::Short, "Validate Non Null"),
    ConfigKey::new(
        "query",
        Type::String,
        Importance::Medium,
        "A query to run instead of reading tables. Except in bulk mode a WHERE clause is appended, so the query \
         must not have one.",
    )
    .default("")
    .shown(MODE, 7, Width::Short, "Query"),
    ConfigKey::new("query.suffix", Type::String, Importance::Low, "Text appended to every query.")
        .default("")
        .shown(MODE, 8, Width::Short, "Query suffix"),
    ConfigKey::new("topic.prefix", Type::String, Importance::High, "Prefix added to the table name to form the topic name; with query, the whole topic name.")
        .default("")
        .shown(CONNECTOR, 1, Width::Medium, "Topic Prefix"),
    ConfigKey::new("poll.interval.ms", Type::Int, Importance::High, "Interval at which each table is polled.")
        .default("5000")
        .validator(Validator::AtLeast(0))
        .shown(CONNECTOR, 2, Width::Short, "Poll Interval (ms)"),
    ConfigKey::new("batch.max.rows", Type::Int, Importance::Low, "Maximum number of rows per batch.")
        .default("1000")
        .validator(Validator::AtLeast(1))
        .shown(CONNECTOR, 3, Width::Short, "Max Rows Per Batch"),
    ConfigKey::new("table.poll.interval.ms", Type::Long, Importance::Low, "Interval between checks for new and dropped tables.")
        .default("60000")
        .validator(Validator::AtLeast(1))
        .shown(CONNECTOR, 4, Width::Short, "Metadata Change Monitoring Interval (ms)"),
    ConfigKey::new(
        "timestamp.delay.interval.ms",
        Type::Long,
        Importance::High,
        "Minimum age of a change before it is read, so that earlier transactions can complete.",
    )
    .default("0")
    .validator(Validator::AtLeast(0))
    .shown(CONNECTOR, 5, Width::Medium, "Delay Interval (ms)"),
    ConfigKey::new(
        "numeric.mapping",
        Type::String,
        Importance::Low,
        "Which NUMERIC columns map to primitive types: none, those without a fraction (precision_only), also \
         fractional ones of up to 18 digits (best_fit), or all fractional ones (best_fit_eager_double).",
    )
    .null()
    .validator(Validator::OneOfAnyCase(types::NUMERIC_MAPPINGS))
    .shown(CONNECTOR, 6, Width::Short, "Map Numeric Values"),
    ConfigKey::new(
        "numeric.precision.mapping",
        Type::Boolean,
        Importance::Low,
        "The older name of numeric.mapping=precision_only.",
    )
    .default("false")
    .shown(CONNECTOR, 7, Width::Short, "Map Numeric Values By Precision (deprecated)"),
    ConfigKey::new(
        "timestamp.granularity",
        Type::String,
        Importance::Low,
        "Representation of timestamps: Connect's Timestamp in milliseconds, or a number or string with full precision.",
    )
    .default("connect_logical")
    .validator(Validator::OneOf(types::GRANULARITIES))
    .shown(CONNECTOR, 8, Width::Medium, "Timestamp granularity for timestamp columns"),
    ConfigKey::new("table.names.qualify", Type::Boolean, Importance::Low, "Whether tables in different schemas may have the same name; topic names then include the schema.")
        .default("false")
        .shown(CONNECTOR, 9, Width::Short, "Qualify table names"),
    ConfigKey::new("tables", Type::String, Importance::Low, "Set by the connector itself: the tables of a task.").null(),
];

const fn list(name: &'static str, doc: &'static str, order: i32, display: &'static str) -> ConfigKey {
    ConfigKey::new(name, Type::List, Importance::Medium, doc).default("").shown(
        super::DATABASE,
        order,
        Width::Long,
        display,
    )
}

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.confluent.connect.jdbc.JdbcSourceConnector",
    aliases: &["io.aiven.connect.jdbc.JdbcSourceConnector"],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::<JdbcSource>::default(),
    tasks: Tasks::Source(|| Box::<JdbcSourceTask>::default()),
};

#[derive(Default)]
struct JdbcSource {
    context: ConnectorContext,
    watcher: Option<tokio::task::JoinHandle<()>>,
}

#[async_trait]
impl Connector for JdbcSource {
    /// Checks the settings that depend on each other, without connecting to the database.
    async fn validate(&self, validation: &mut Validation) {
        let given = |name: &str| validation.value(name).filter(|value| !value.trim().is_empty());
        let (mode, query) = (given("mode").unwrap_or_default(), given("query"));

        let mut errors = Vec::new();
        if mode.is_empty() {
            errors.push((
                "mode",
                "Query mode must be specified: bulk, incrementing, timestamp or timestamp+incrementing",
            ));
        }
        if mode.contains("timestamp") && given("timestamp.column.name").is_none() {
            errors.push(("timestamp.column.name", "This mode needs a timestamp column"));
        }
        if mode.contains("incrementing") && query.is_some() && given("incrementing.column.name").is_none() {
            errors.push(("incrementing.column.name", "With a query, this mode needs an incrementing column"));
        }
        if query.is_some()
            && ["table.whitelist", "table.blacklist", "table.include.list", "table.exclude.list"]
                .iter()
                .any(|name| given(name).is_some())
        {
            errors.push(("query", "A query and a list of tables cannot both be set"));
        }
        if query.is_some() && given("topic.prefix").is_none() {
            errors.push(("topic.prefix", "With a query, topic.prefix is required as the name of the topic"));
        }
        if querier::limit_loses_rows(&mode, &given("query.suffix").unwrap_or_default()) {
            errors.push(("query.suffix", querier::LIMIT_LOSES_ROWS));
        }
        if given("table.whitelist").is_some() && given("table.blacklist").is_some() {
            errors.push((
                "table.blacklist",
                "An include list and an exclude list of tables cannot both be set",
            ));
        }

        for (name, error) in errors {
            validation.error(name, error);
        }
    }

    async fn start(&mut self, context: ConnectorContext, _config: &Config) -> Result<()> {
        self.context = context;
        Ok(())
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        if !config.string("query").is_empty() {
            return Ok(vec![config.originals().clone()]);
        }

        let wanted = TableFilter::of(config)?;
        let connection_settings = ConnectionSettings::of(config)?;
        let mut database = connection_settings.connect_with_retries().await?;
        let tables = wanted.select_tables(database.tables().await?)?;
        if let Some(message) = wanted.missing_tables_message(&tables) {
            if tables.is_empty() {
                return Err(Error::fatal(message));
            }
            tracing::warn!("{message}");
        } else if tables.is_empty() {
            tracing::warn!("no table matches the filters; the connector is idle until one does");
        }

        let tasks = tables::assign_to_tasks(&tables, tasks_max);
        self.watch(connection_settings, database, wanted, tables, config.millis("table.poll.interval.ms"));
        let task = |tables: Vec<TableId>| {
            let mut properties = config.originals().clone();
            properties.insert("tables".to_owned(), tables::write(&tables));
            properties
        };
        Ok(tasks.into_iter().map(task).collect())
    }

    fn keep_abandoned_topics(&self, config: &Config, tasks: &[Properties], topics: &mut BTreeSet<String>) {
        if !config.string("query").is_empty() {
            topics.remove(config.string("topic.prefix"));
            return;
        }
        for task in tasks {
            let Some(Ok(tables)) = task.get("tables").map(|text| tables::read(text)) else {
                return topics.clear();
            };
            for table in tables {
                topics.remove(&tables::topic(config, &table));
            }
        }
    }

    async fn stop(&mut self) {
        if let Some(watcher) = self.watcher.take() {
            watcher.abort();
        }
    }

    async fn alter_offsets(&self, _config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        let OffsetChanges::Source(changes) = changes else { return Ok(false) };
        for (partition, offset) in changes {
            querier::check_offset(partition, offset.as_ref())?;
        }
        Ok(true)
    }
}

impl JdbcSource {
    /// Requests a task reconfiguration when tables are added or removed. `known` are the tables that the current tasks
    /// copy. After an error the connection is dropped, and the next round opens another.
    fn watch(
        &mut self,
        connection_settings: ConnectionSettings,
        database: Box<dyn Database>,
        wanted: TableFilter,
        known: Vec<TableId>,
        interval: Duration,
    ) {
        let context = self.context.clone();
        let watcher = tokio::spawn(async move {
            let mut database = Some(database);
            loop {
                tokio::time::sleep(interval).await;
                let mut open = match database.take() {
                    Some(open) => open,
                    None => match connection_settings.connect_once().await {
                        Ok(open) => open,
                        Err(error) => {
                            tracing::warn!(%error, "cannot refresh the list of tables");
                            continue;
                        }
                    },
                };
                match open.tables().await.and_then(|tables| wanted.select_tables(tables)) {
                    Ok(tables) if tables == known => database = Some(open),
                    Ok(_) => return context.request_task_reconfiguration(),
                    Err(error) => tracing::warn!(%error, "cannot refresh the list of tables"),
                }
            }
        });
        if let Some(before) = self.watcher.replace(watcher) {
            before.abort();
        }
    }
}

#[derive(Default)]
struct JdbcSourceTask {
    connection_settings: Option<ConnectionSettings>,
    database: Option<Box<dyn Database>>,
    queriers: Vec<Querier>,
    interval: Duration,
    context: SourceTaskContext,
}

/// The longest that `poll` waits when no query is due.
const WAIT: Duration = Duration::from_secs(1);

#[async_trait]
impl SourceTask for JdbcSourceTask {
    /// Connects, and creates a querier for the custom query or for each of this task's tables.
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        let connection_settings = ConnectionSettings::of(config)?;
        let mut database = connection_settings.connect_with_retries().await?;
        let formatter = SqlFormatter {
            dialect: database.dialect(),
            quoted: super::quoted(config),
            zone: connection_settings.zone,
        };
        let sources = match config.string("query") {
            "" => tables::read(config.string("tables"))?.into_iter().map(QuerySource::Table).collect(),
            query => vec![QuerySource::Query(query.to_owned())],
        };

        // `None` clears the problem that the input is unreadable, now that a connection exists.
        config.warnings().set_input_problem(InputProblem::Unreadable, None);
        // The check for missing tables runs only here, because the tasks start again when a table is created or
        // dropped.
        if !config.list("table.whitelist").is_empty() {
            let wanted = TableFilter::of(config)?;
            let existing = wanted.select_tables(database.tables().await?)?;
            config
                .warnings()
                .set_input_problem(InputProblem::Missing, wanted.missing_tables_message(&existing));
        }

        self.queriers.clear();
        for source in sources {
            self.queriers.push(Querier::new(source, config, formatter, &context, &mut *database).await?);
        }
        self.interval = config.millis("poll.interval.ms");
        self.connection_settings = Some(connection_settings);
        self.database = Some(database);
        self.context = context;
        Ok(())
    }

    /// Returns the next batch of one query, or waits briefly if none is due.
    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        // Continue an open result set, or else run the query that is due first.
        let next = self.queriers.iter_mut().min_by_key(|querier| (!querier.is_reading(), querier.due));
        let Some(querier) = next else {
            tokio::time::sleep(WAIT).await;
            return Ok(Vec::new());
        };
        let now = Instant::now();
        if !querier.is_reading() && querier.due > now {
            tokio::time::sleep_until(querier.due.min(now + WAIT)).await;
            return Ok(Vec::new());
        }

        let database = match &mut self.database {
            Some(database) => database,
            none => {
                let connection_settings = self
                    .connection_settings
                    .as_ref()
                    .ok_or_else(|| Error::fatal("the task was not started"))?;
                none.insert(connection_settings.connect_once().await?)
            }
        };

        match querier.next(&mut **database).await {
            Ok(Some(records)) => {
                self.context.progress(querier.progress());
                Ok(records)
            }

            // The result set has ended.
            Ok(None) => {
                self.context.progress(None);
                querier.due = Instant::now() + self.interval;
                Ok(Vec::new())
            }
            Err(error) => {
                // The next try reconnects and resumes at the last offset that was returned.
                self.database = None;
                Err(error)
            }
        }
    }

    async fn stop(&mut self) {
        self.queriers.clear();
        self.database = None;
    }
}
