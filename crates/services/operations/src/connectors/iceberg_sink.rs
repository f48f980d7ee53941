//! The configuration of a sink that keeps a topic in an Iceberg table, chosen from the topic's configs and first records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use formats::captured::{SCHEMA_HEADER, has_table_topics};
use serde::Serialize;
use serde_json::Value as Json;

use crate::records::{Decoded, Format, Query, Scan};
use crate::{Position, Result, Session, topics};

const HISTORY_DEFAULT: Duration = Duration::from_secs(3600);
const SAMPLE_RECORDS: usize = 200;
const CAPTURE_CLASSES: [&str; 3] = ["Postgres", "MySql", "MariaDb"];
/// The fields in which `ExtractNewRecordState` marks a delete.
const OPERATION_FIELDS: [&str; 2] = ["__deleted", "__op"];

/// A sink that has yet to be created.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct IcebergSink {
    /// The connector's name.
    pub name: String,
    /// The connector's configuration.
    pub config: BTreeMap<String, String>,
    /// What was guessed, or will not work.
    pub warnings: Vec<String>,
}

/// A sampled record that has a value. A key or value that is not JSON is null here.
struct Sampled {
    key: Json,
    key_format: Option<Format>,
    value: Json,
    has_schema: bool,
}

impl Sampled {
    fn is_change_event(&self) -> bool {
        let has_row = self.value["after"].is_object() || self.value["before"].is_object();
        has_row && self.value["op"].is_string() && self.value["source"]["table"].is_string()
    }

    fn has_key_in_value(&self) -> bool {
        self.key
            .as_object()
            .is_some_and(|key| !key.is_empty() && key.keys().all(|name| self.value.get(name).is_some()))
    }

    fn repeats_key(&self) -> bool {
        self.has_key_in_value() && self.key_fields().all(|(name, field)| self.value[name] == *field)
    }

    /// Whether the key's fields have types that can identify a row.
    fn has_id_types(&self) -> bool {
        self.key_fields().all(|(_, field)| !field.is_null() && !field.is_f64())
    }

    fn key_fields(&self) -> impl Iterator<Item = (&String, &Json)> {
        self.key.as_object().into_iter().flatten()
    }
}

/// How long the table of an [`IcebergSink`] keeps its snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IcebergHistory {
    /// The sink expires snapshots no earlier than this long after they were replaced.
    AtLeast(Duration),
    /// S3 Tables expires the snapshots by its own settings.
    ByCatalog,
    /// The sink neither expires snapshots nor merges files.
    WithoutUpkeep,
}

impl IcebergSink {
    /// The setting for the table's history, in milliseconds.
    pub const HISTORY: &str = "iceberg.tables.history-ms";

    /// Plans the sink. Without `table`, it is named after the topic, in the namespace `kafka`.
    ///
    /// # Errors
    /// A topic that is unknown or that the caller may not read, or an unavailable worker.
    pub async fn plan(session: &Session, topic: &str, catalog: &str, table: Option<&str>) -> Result<Self> {
        let sample = sample(session, topic).await?;
        let configs = topics::configs(session, topic).await?;
        let policy = configs.iter().find(|config| config.name == "cleanup.policy");
        let policy = policy.and_then(|policy| policy.value.as_deref()).unwrap_or_default();
        let is_compacted = policy.contains("compact");

        let mut sink = Self::appending(topic, catalog, table);

        // Change events are the records of a CDC connector. `apply_change_events` is told whether they have a key, and
        // `check_history` warns if retention has deleted rows that the table would need.
        if sample.iter().any(Sampled::is_change_event) {
            sink.apply_change_events(sample.iter().any(|record| record.key_format.is_some()));
            sink.check_history(session, topic, policy).await?;
            return Ok(sink);
        }

        // An empty topic gives no evidence, so `has_table_topic` asks Connect whether a CDC connector has created it
        // for change events.
        if sample.is_empty() && has_table_topic(session, topic).await? {
            // Only the topic of a table with a key is compacted.
            sink.apply_change_events(is_compacted);
            return Ok(sink);
        }

        if sample.is_empty() {
            sink.warnings.push(format!(
                "{topic} has no records yet. If it will have change events, create the sink after the first."
            ));
        } else if !sample.iter().any(|record| record.value.is_object()) {
            sink.warnings.push(format!("The first values of {topic} have no fields that could be columns, so they will be dead letters. \
                To keep text in the column value, add -c value.converter=StringConverter -c transforms=v -c 'transforms.v.type=HoistField$Value' -c transforms.v.field=value."));
        }

        let is_view = topic.starts_with("view.");
        if is_view && sample.iter().any(|record| !record.has_schema) {
            sink.warnings.push("This view's records are plain JSON, so a new table has doubles for its decimals, and text for its times. For exact types, drop the view and create it again.".to_owned());
        }

        // Decide whether records replace rows, and by which field or key. A record has a row key if all fields of its
        // key are also in its value. `capture_of` finds the CDC connector that writes the topic, whose plain rows are
        // then updates by that key.
        let has_row_keys = !sample.is_empty() && sample.iter().all(Sampled::has_key_in_value);
        let operation_field = OPERATION_FIELDS
            .into_iter()
            .find(|name| sample.iter().all(|record| record.value.get(name).is_some()));
        if has_row_keys && let Some(field) = operation_field {
            sink.set("iceberg.tables.cdc-field", field);
        } else if has_row_keys && capture_of(session, topic).await?.is_some() {
            sink.set("iceberg.tables.upsert-mode-enabled", "true");
        } else if is_compacted {
            sink.upsert_by_key(&sample, is_view);
        }

        sink.cast_mixed_numbers(&sample);
        sink.check_history(session, topic, policy).await?;
        Ok(sink)
    }

    /// Warns if a table of current rows would lack those that retention has deleted.
    async fn check_history(&mut self, session: &Session, topic: &str, policy: &str) -> Result<()> {
        if !self.upserts() || !policy.contains("delete") {
            return Ok(());
        }
        let partitions = topics::describe(session, topic).await?.partition_details;
        if partitions.iter().any(|partition| partition.state.start > Some(0)) {
            self.warnings.push(format!(
                "The oldest records of {topic} were deleted, so the table may lack rows. If it is captured, `ottla connector snapshot` \
                 sends them again."
            ));
        }
        Ok(())
    }

    /// Returns how the sink's settings bound the table's history. The running sink warns if the table's own settings
    /// differ.
    pub fn history(&self) -> IcebergHistory {
        let setting = |name: &str| self.config.get(name).map(|value| value.trim());
        if setting("iceberg.tables.upkeep-enabled").is_some_and(|value| value.eq_ignore_ascii_case("false")) {
            return IcebergHistory::WithoutUpkeep;
        }
        if service_runtime::object_stores::is_s3_tables_catalog(&self.config) {
            return IcebergHistory::ByCatalog;
        }
        let chosen = setting(Self::HISTORY)
            .or(setting("iceberg.tables.auto-create-props.history.expire.max-snapshot-age-ms"));
        let millis = chosen.and_then(|millis| millis.parse().ok());
        IcebergHistory::AtLeast(millis.map_or(HISTORY_DEFAULT, Duration::from_millis))
    }

    /// Whether a bad record becomes a dead letter. Otherwise it stops the sink.
    pub fn skips_bad_records(&self) -> bool {
        self.config.get("errors.tolerance").is_some_and(|value| value.eq_ignore_ascii_case("all"))
    }

    /// Whether a record replaces the row with its key.
    pub fn upserts(&self) -> bool {
        self.config.get("iceberg.tables.cdc-field").is_some_and(|field| !field.is_empty())
            || self
                .config
                .get("iceberg.tables.upsert-mode-enabled")
                .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    fn appending(topic: &str, catalog: &str, table: Option<&str>) -> Self {
        let default_table = format!("kafka.{}", topic.to_ascii_lowercase().replace(['.', '-'], "_"));
        let config = [
            ("connector.class", "IcebergSinkConnector"),
            // Iceberg's own connector may have replaced the class for the worker.
            ("ottla.implementation", "builtin"),
            ("topics", topic),
            ("iceberg.catalog.uri", catalog),
            ("iceberg.tables", table.unwrap_or(&default_table)),
            ("iceberg.tables.auto-create-enabled", "true"),
            ("iceberg.tables.evolve-schema-enabled", "true"),
            ("iceberg.tables.replace-changed-columns", "true"),
            ("iceberg.tables.fill-new-tables", "true"),
            ("iceberg.tables.upkeep-empty-tables", "true"),
            // Most engines cannot read a table with the columns `id` and `ID`.
            ("iceberg.tables.schema-case-insensitive", "true"),
            ("iceberg.control.commit.interval-ms", "10000"),
            ("errors.tolerance", "all"),
            ("errors.deadletterqueue.topic.name", &format!("dlq.iceberg.{topic}")),
            ("errors.deadletterqueue.topic.replication.factor", "-1"),
            ("errors.deadletterqueue.context.headers.enable", "true"),
        ];
        let config = config.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        Self { name: format!("iceberg-{topic}"), config, warnings: Vec::new() }
    }

    fn set(&mut self, name: &str, value: &str) {
        self.config.insert(name.to_owned(), value.to_owned());
    }

    fn apply_change_events(&mut self, has_key: bool) {
        self.set("transforms", "row");
        self.set("transforms.row.type", "org.apache.iceberg.connect.transforms.DebeziumTransform");
        if has_key {
            self.set("iceberg.tables.cdc-field", "_cdc.op");
            // A skipped change would leave its row wrong for good.
            self.set("errors.tolerance", "none");
        } else {
            self.warnings.push(
                "The captured table has no key, so each change is a new row. Its _cdc.op is I, U or D."
                    .to_owned(),
            );
        }
    }

    /// Configures upserts for a compacted topic. The key gets a column of its own, unless the value repeats the key's
    /// fields.
    fn upsert_by_key(&mut self, sample: &[Sampled], is_view: bool) {
        self.set("iceberg.tables.upsert-mode-enabled", "true");
        let repeats_key = !sample.is_empty() && sample.iter().all(Sampled::repeats_key);
        // A view always needs the key column, because it may get a group whose key is null, which cannot identify a
        // row.
        if repeats_key && !is_view && sample.iter().all(Sampled::has_id_types) {
            return;
        }

        self.set("iceberg.tables.key-column", "_key");
        // The sink needs the key's fields if they identify the rows of an existing table.
        if repeats_key {
            return;
        }
        // Compaction compares bytes, so `1` and `1.0` must not be parsed as one number.
        let formats: BTreeSet<_> = sample.iter().filter_map(|record| record.key_format).collect();
        if formats.is_empty() || formats.contains(&Format::Registry) {
            return;
        }
        let is_text = formats.iter().all(|format| matches!(format, Format::Text | Format::Json));
        self.set("key.converter", if is_text { "StringConverter" } else { "ByteArrayConverter" });
    }

    /// Casts the fields that have both integers and fractions in the sample to doubles. Otherwise the first record
    /// would decide the column's type, and a `long` for the price 10 would reject 10.5.
    fn cast_mixed_numbers(&mut self, sample: &[Sampled]) {
        let fields_with = |is_kind: fn(&Json) -> bool| -> BTreeSet<&String> {
            let rows = sample
                .iter()
                .filter(|record| !record.has_schema)
                .filter_map(|record| record.value.as_object());
            rows.flatten().filter(|(_, value)| is_kind(value)).map(|(name, _)| name).collect()
        };
        let mixed = &fields_with(Json::is_i64) & &fields_with(Json::is_f64);
        let casts: Vec<_> = mixed
            .iter()
            .filter(|name| !name.contains([',', ':', '$']))
            .map(|name| format!("{name}:float64"))
            .collect();
        if !casts.is_empty() {
            self.set("transforms", "numbers");
            self.set("transforms.numbers.type", "org.apache.kafka.connect.transforms.Cast$Value");
            self.set("transforms.numbers.spec", &casts.join(","));
        }
    }
}

async fn sample(session: &Session, topic: &str) -> Result<Vec<Sampled>> {
    let query = Query {
        topic: topic.to_owned(),
        start: Position::Oldest,
        limit: Some(SAMPLE_RECORDS),
        ..Query::default()
    };
    let mut scan = Scan::open(session, query).await?;
    let mut sample = Vec::new();
    while let Some(records) = scan.next().await? {
        for record in &records {
            let key = scan.decoder().decode(record, true);
            let Some(value) = scan.decoder().decode(record, false) else { continue };
            let json = parse(&value);
            sample.push(Sampled {
                key_format: key.as_ref().map(|key| key.format),
                key: key.as_ref().map(parse).map(without_envelope).unwrap_or_default(),
                has_schema: value.format == Format::Registry
                    || is_envelope(&json)
                    || record.headers.last(SCHEMA_HEADER).is_some(),
                value: without_envelope(json),
            });
        }
    }
    Ok(sample)
}

fn parse(part: &Decoded<'_>) -> Json {
    serde_json::from_str(&part.text).unwrap_or_default()
}

fn is_envelope(json: &Json) -> bool {
    json.as_object().is_some_and(|members| {
        members.len() == 2 && members.contains_key("schema") && members.contains_key("payload")
    })
}

fn without_envelope(mut json: Json) -> Json {
    if is_envelope(&json) { json["payload"].take() } else { json }
}

/// Whether a CDC connector has created the topic for change events, although none has arrived yet.
async fn has_table_topic(session: &Session, topic: &str) -> Result<bool> {
    let Some(name) = capture_of(session, topic).await? else { return Ok(false) };
    let config = super::describe(session, &name).await?.config;
    let has_transforms = config["transforms"].as_str().is_some_and(|aliases| !aliases.trim().is_empty());
    Ok(!has_transforms && has_table_topics(|name| config[name].as_str()))
}

/// Returns the CDC connector that writes the topic. The records alone do not show this, because they may be plain
/// rows.
async fn capture_of(session: &Session, topic: &str) -> Result<Option<String>> {
    for connector in super::list(session).await? {
        let class = connector.class.as_str().unwrap_or_default();
        let captures = connector.kind == "source"
            && (class.starts_with("io.debezium.")
                || CAPTURE_CLASSES.iter().any(|name| class.starts_with(name)));
        if captures
            && super::topics(session, &connector.name).await.unwrap_or_default().contains(&topic.into())
        {
            return Ok(Some(connector.name));
        }
    }
    Ok(None)
}
