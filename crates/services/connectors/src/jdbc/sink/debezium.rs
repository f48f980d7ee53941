//! Debezium's JDBC sink, which unwraps change events, names their tables, and passes the rows to the JDBC sink.

use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    Connector, DestinationContent, Error, OffsetChanges, Plugin, Result, Schema, SchemaAndValue, SinkRecord,
    SinkTask, SinkTaskContext, Struct, Tasks, Value, async_trait,
};

use super::JdbcSinkTask;
use crate::common::config_keys::key;
use crate::jdbc::{PASSWORD, TIMEZONE, URL};

const KEYS: &[ConfigKey] = &[
    URL,
    key("connection.username", Type::String, "Database user.").null(),
    PASSWORD,
    key("insert.mode", Type::String, "How a row is written.")
        .default("insert")
        .validator(Validator::OneOfAnyCase(&["insert", "upsert", "update"])),
    key("delete.enabled", Type::Boolean, "Whether deletes and tombstones delete rows, or are skipped.")
        .default("false"),
    key("primary.key.mode", Type::String, "Source of the primary key.")
        .default("none")
        .validator(Validator::OneOfAnyCase(&["none", "kafka", "record_key", "record_value"])),
    key("primary.key.fields", Type::List, "The fields of the primary key; all if empty.").default(""),
    key("schema.evolution", Type::String, "Whether tables and columns are created (basic).")
        .default("none")
        .validator(Validator::OneOfAnyCase(&["none", "basic"])),
    key(
        "collection.name.format",
        Type::String,
        "The table name, with ${topic}, in which dots become underscores, and ${source.FIELD}.",
    )
    .default("${topic}"),
    key("table.name.format", Type::String, "The older name of collection.name.format.").null(),
    key("quote.identifiers", Type::Boolean, "Whether the names of tables and columns are quoted.")
        .default("false"),
    key("field.include.list", Type::List, "The fields to write, as field or topic:field; all if empty.")
        .default(""),
    key("field.exclude.list", Type::List, "The fields not to write.").default(""),
    key("use.time.zone", Type::String, TIMEZONE.doc).default("UTC").validator(TIMEZONE.validator),
    key("database.time_zone", Type::String, "The older name of use.time.zone.").null(),
    key("batch.size", Type::Int, "Maximum number of records per transaction.")
        .default("500")
        .validator(Validator::AtLeast(1)),
    key("flush.max.retries", Type::Int, "Maximum retries of a batch before the task fails.")
        .default("5")
        .validator(Validator::AtLeast(0)),
    key("flush.retry.delay.ms", Type::Int, "Backoff before a retry.")
        .default("1000")
        .validator(Validator::AtLeast(0)),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.debezium.connector.jdbc.JdbcSinkConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(DebeziumSink),
    tasks: Tasks::Sink(|| Box::<DebeziumSinkTask>::default()),
};

struct DebeziumSink;

#[async_trait]
impl Connector for DebeziumSink {
    async fn validate(&self, validation: &mut Validation) {
        super::check_key_mode(validation, "primary.key.mode");
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone(); tasks_max])
    }

    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

/// Returns the equivalent settings of the JDBC sink.
fn translate(config: &Config) -> Result<Config> {
    let evolves = config.string("schema.evolution").eq_ignore_ascii_case("basic");
    let copied = [URL.name, PASSWORD.name, "insert.mode", "delete.enabled"].map(|name| (name, name));
    let renamed = [
        ("connection.username", "connection.user"),
        ("primary.key.mode", "pk.mode"),
        ("primary.key.fields", "pk.fields"),
        ("database.time_zone", TIMEZONE.name),
        ("use.time.zone", TIMEZONE.name),
    ];
    let given = copied
        .into_iter()
        .chain(renamed)
        .filter_map(|(debezium_name, name)| Some((name, config.originals().get(debezium_name)?.clone())));

    let derived = [
        ("auto.create", evolves.to_string()),
        ("auto.evolve", evolves.to_string()),
        ("replace.null.with.default", false.to_string()),
        ("sql.quote.identifiers", config.boolean("quote.identifiers").to_string()),
        ("ottla.release", config.created_by().to_string()),
        ("batch.size", config.int("batch.size").to_string()),
        ("max.retries", config.int("flush.max.retries").to_string()),
        ("retry.backoff.ms", config.int("flush.retry.delay.ms").to_string()),
    ];
    Config::parse(
        &[super::KEYS],
        &given.chain(derived).map(|(name, value)| (name.to_owned(), value)).collect(),
    )
}

#[derive(Default)]
struct DebeziumSinkTask {
    config: Config,
    sink: JdbcSinkTask,
}

impl DebeziumSinkTask {
    /// Returns the record with its table as the topic and its row as the value, or `None` if it changes no row.
    fn unwrap(&self, record: &SinkRecord) -> Result<Option<SinkRecord>> {
        let (topic, SchemaAndValue { schema, value }) = (&record.record.topic, &record.record.value);
        let name = schema.as_ref().and_then(|schema| schema.name.as_deref()).unwrap_or_default();
        if name.starts_with("io.debezium.connector.") {
            // The record is a heartbeat, a schema change or a transaction boundary.
            return Ok(None);
        }

        // A change event has the operation `c` (create), `r` (read by a snapshot), `u` (update) or `d` (delete). Any
        // other struct is the row itself. `None` stands for a delete.
        let row = match (value, value.field("op").and_then(Value::as_str)) {
            (Value::Struct(_), Some(operation))
                if value.field("source").and(value.field("before")).and(value.field("after")).is_some() =>
            {
                match (operation, value.field("after")) {
                    ("c" | "r" | "u", Some(Value::Struct(row))) => Some(row),
                    ("d", _) => None,
                    _ => {
                        return Err(Error::data(format!(
                            "the operation '{operation:.20}' cannot be applied to a table; add it to the source's skipped.operations"
                        )));
                    }
                }
            }
            (Value::Struct(row), _) => Some(row),
            (Value::Null, _) => None,
            _ => {
                return Err(Error::data(
                    "the value has no schema: name no converter here and in a new source, or one with schemas in both. Records that \
                     are already in the topic get none",
                ));
            }
        };

        let format =
            self.config.optional("table.name.format").unwrap_or(self.config.string("collection.name.format"));
        // A delete is skipped without `delete.enabled`. So is a tombstone if the table's name depends on
        // `${source.…}`: a tombstone does not name its source, and the delete before it has removed the row.
        if row.is_none() && !self.config.boolean("delete.enabled")
            || value.is_null() && format.contains("${source.")
        {
            return Ok(None);
        }

        let mut unwrapped = record.clone();
        unwrapped.record.topic = table_name(format, topic, value)?.into();
        unwrapped.record.value = row
            .map(|row| self.selected_fields(topic, row))
            .transpose()?
            .map_or(SchemaAndValue::NULL, SchemaAndValue::from);
        Ok(Some(unwrapped))
    }

    fn selected_fields(&self, topic: &str, row: &Struct) -> Result<Struct> {
        let [included, excluded] = ["field.include.list", "field.exclude.list"].map(|name| {
            let entries =
                self.config.list(name).iter().map(|entry| entry.split_once(':').unwrap_or((topic, entry)));
            entries
                .filter(|(entry_topic, _)| *entry_topic == topic)
                .map(|(_, field)| field)
                .collect::<Vec<_>>()
        });
        if included.is_empty() && excluded.is_empty() {
            return Ok(row.clone());
        }

        let is_selected =
            |name: &str| (included.is_empty() || included.contains(&name)) && !excluded.contains(&name);
        let fields = row
            .schema()
            .fields()
            .iter()
            .filter(|(name, _)| is_selected(name))
            .map(|(name, schema)| (name.clone(), schema.clone()));
        Struct::of(
            Schema { name: row.schema().name.clone(), ..Schema::structure(fields) }.into(),
            row.iter().filter(|(name, _)| is_selected(name)).map(|(_, value)| value.clone()).collect(),
        )
    }
}

/// Expands `${topic}` and `${source.FIELD}` in a format for table names.
fn table_name(mut format: &str, topic: &str, event: &Value) -> Result<String> {
    let mut name = String::new();
    while let Some((before, (variable, rest))) =
        format.split_once("${").and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
    {
        let of_source = || event.field("source")?.field(variable.strip_prefix("source.")?)?.as_str();
        let text = if variable == "topic" { Some(topic) } else { of_source() };
        let text =
            text.ok_or_else(|| Error::data(format!("the record has no {variable} for its table's name")))?;
        name.extend([before, &text.replace('.', "_")]);
        format = rest;
    }
    Ok(name + format)
}

#[async_trait]
impl SinkTask for DebeziumSinkTask {
    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        self.config = config.clone();
        self.sink.start(context, &translate(config)?.with_warnings(config.warnings().clone())).await
    }

    fn identifies_output_by_offsets(&self) -> bool {
        self.sink.identifies_output_by_offsets()
    }

    fn applies_deletes(&self) -> bool {
        self.sink.applies_deletes()
    }

    async fn destination_content(&mut self, record: &SinkRecord) -> Result<DestinationContent> {
        match self.unwrap(record)? {
            Some(row) => self.sink.destination_content(&row).await,
            None => Ok(DestinationContent::Unknown),
        }
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let mut rows = Vec::with_capacity(records.len());
        for record in records {
            match self.unwrap(record) {
                Ok(row) => rows.extend(row),
                Err(error) => {
                    // The rows before this record are written first, so that records take effect in their order.
                    self.sink.put(&std::mem::take(&mut rows)).await?;
                    self.sink
                        .context
                        .report(record, error.within(format!("{}@{}", record.origin, record.offset)))
                        .await?;
                    self.sink.context.written(record);
                }
            }
        }
        self.sink.put(&rows).await
    }

    async fn stop(&mut self) {
        self.sink.stop().await;
    }
}
