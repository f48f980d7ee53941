//! The source connector and its task.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use connect::config::{Config, ConfigKey, Importance, Properties, Type, Validation, Validator};
use connect::files::read_text;
use connect::{
    ConnectRecord, Connector, Error, OffsetChanges, OffsetMap, Plugin, Result, SchemaAndValue, SourceRecord,
    SourceTask, SourceTaskContext, Tasks, Value, async_trait,
};
use tokio::time::Instant;

use super::value_generator::{SeededRng, Shape};

const fn key(name: &'static str, kind: Type, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, kind, Importance::High, doc)
}

const KEYS: &[ConfigKey] = &[
    key("kafka.topic", Type::String, "The topic to produce to.").validator(Validator::NonEmpty),
    key(
        "quickstart",
        Type::String,
        "A built-in record template: campaign_finance, clickstream, clickstream_codes, clickstream_users, credit_cards, \
     device_information, fleet_mgmt_description, fleet_mgmt_location, fleet_mgmt_sensors, gaming_games, \
     gaming_player_activity, gaming_players, insurance_customer_activity, insurance_customers, insurance_offers, inventory, \
     orders, pageviews, payroll_bonus, payroll_employee, payroll_employee_location, pizza_orders, pizza_orders_cancelled, \
     pizza_orders_completed, product, purchases, ratings, shoe_clickstream, shoe_customers, shoe_orders, shoes, siem_logs, \
     stock_trades, stores, syslog_logs, transactions, users or users_.",
    )
    .null(),
    key("schema.string", Type::String, "The schema of the records, if there is no quickstart.").null(),
    key("schema.filename", Type::String, "A file with the schema.").null(),
    key("schema.keyfield", Type::String, "The field that is also used as the record key.").null(),
    key("max.interval", Type::Long, "Maximum delay between records, in milliseconds; the minimum is 0.")
        .default("500"),
    key("iterations", Type::Int, "Number of records that each task generates; -1 for no limit.")
        .default("-1"),
    key("random.seed", Type::Long, "Random seed; a different seed generates different records.").default("1"),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.confluent.kafka.connect.datagen.DatagenConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(Generator),
    tasks: Tasks::Source(|| Box::<GeneratorTask>::default()),
};

/// The built-in samples by name, each with its Avro schema and key field.
const SAMPLES: &str = include_str!("samples.json");

struct Generator;

#[async_trait]
impl Connector for Generator {
    async fn validate(&self, validation: &mut Validation) {
        let given: Vec<&'static str> = ["quickstart", "schema.string", "schema.filename"]
            .into_iter()
            .filter(|name| validation.value(name).is_some_and(|value| !value.is_empty()))
            .collect();
        match given[..] {
            [] => validation
                .error("quickstart", "One of quickstart, schema.string and schema.filename must be set"),
            [setting] => {
                if let Err(error) = shape(setting, &validation.value(setting).unwrap_or_default()) {
                    validation.error(setting, error.to_string());
                }
            }
            [_, other, ..] => validation
                .error(other, "Only one of quickstart, schema.string and schema.filename may be set"),
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        let task = |number: usize| {
            let mut properties = config.originals().clone();
            properties.insert("task.id".to_owned(), number.to_string());
            properties
        };
        Ok((0..tasks_max).map(task).collect())
    }

    fn keep_abandoned_topics(&self, config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        topics.remove(config.string("kafka.topic"));
    }

    async fn alter_offsets(&self, _config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        Ok(matches!(changes, OffsetChanges::Source(_)))
    }
}

/// Replaces the comments that Avro's parser allows in a schema by spaces. Line breaks remain, so that the
/// positions in error messages stay right.
fn without_comments(schema: &str) -> std::borrow::Cow<'_, str> {
    let strings_and_comments =
        regex::Regex::new(r#"(?s)"(?:[^"\\]|\\.)*"|//[^\n]*|/\*.*?\*/"#).expect("the pattern is valid");
    strings_and_comments.replace_all(schema, |found: &regex::Captures<'_>| {
        if found[0].starts_with('"') {
            found[0].to_owned()
        } else {
            found[0].replace(|character| character != '\n', " ")
        }
    })
}

/// Loads the schema that a setting names, with its key field if it has one. `value` is the name of a sample for
/// `quickstart`, a path for `schema.filename`, and otherwise the schema itself.
fn shape(setting: &str, value: &str) -> Result<(Shape, Option<String>)> {
    let wrong = |error: &dyn std::fmt::Display| Error::config(format!("{setting}: {error}"));
    let schema = match setting {
        "quickstart" => {
            let samples: serde_json::Value = serde_json::from_str(SAMPLES).map_err(|error| wrong(&error))?;
            let name = value.trim().to_ascii_lowercase().replace('-', "_");
            let sample = samples.get(&name).ok_or_else(|| {
                let names = samples
                    .as_object()
                    .into_iter()
                    .flat_map(serde_json::Map::keys)
                    .cloned()
                    .collect::<Vec<_>>();
                wrong(&format!(
                    "there is no {name}; there are {}. For other records, set schema.filename",
                    names.join(", ")
                ))
            })?;
            let key = sample["key"].as_str().map(str::to_owned);
            return Ok((Shape::read(&sample["schema"]).map_err(|error| wrong(&error))?, key));
        }
        "schema.filename" => connect::path_policy::check(value)
            .and_then(|()| read_text(Path::new(value)))
            .map_err(|error| wrong(&error))?,
        _ => value.to_owned(),
    };

    let schema = serde_json::from_str(&without_comments(&schema))
        .map_err(|error| wrong(&format!("invalid JSON: {error}")))?;
    Ok((Shape::read(&schema).map_err(|error| wrong(&error))?, None))
}

#[derive(Default)]
struct GeneratorTask {
    topic: Arc<str>,
    shape: Option<Shape>,
    key: Option<String>,
    interval: Duration,
    seed: u64,
    /// The number of records generated so far, also by earlier runs of this task.
    generated: u64,
    /// The value of `generated` at which the task stops.
    end: Option<u64>,
    /// When the next record is due.
    due: Option<Instant>,
    partition: Arc<OffsetMap>,
}

/// The field of the source offset with the number of generated records.
const COUNT: &str = "iteration";

/// The batch size when there is no interval between records.
const BATCH: u64 = 500;

#[async_trait]
impl SourceTask for GeneratorTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        let given = ["quickstart", "schema.string", "schema.filename"]
            .into_iter()
            .find_map(|name| Some((name, config.optional(name).filter(|value| !value.is_empty())?)));
        let (setting, value) =
            given.ok_or_else(|| Error::config("there is neither a quickstart nor a schema"))?;
        let (shape, key) = shape(setting, value)?;
        self.key =
            config.optional("schema.keyfield").filter(|name| !name.is_empty()).map(str::to_owned).or(key);
        if let Some(key) = self.key.as_deref().filter(|key| shape.schema().fields().get(key).is_none()) {
            return Err(Error::config(format!("schema.keyfield: the records have no field {key}")));
        }

        // Each task has its own offset and its own seed, so that tasks generate different records.
        let number = config.originals().get("task.id").cloned().unwrap_or_default();
        let partition = OffsetMap::from_iter([("task.id".to_owned(), number.as_str().into())]);
        self.generated =
            context.offset(&partition).and_then(|offset| offset.get(COUNT)?.as_u64()).unwrap_or(0);
        self.seed = config.int("random.seed").cast_unsigned() ^ (number.parse::<u64>().unwrap_or(0) << 48);

        self.end = u64::try_from(config.int("iterations")).ok();
        self.interval = config.millis("max.interval");
        self.topic = config.string("kafka.topic").into();
        self.shape = Some(shape);
        self.partition = Arc::new(partition);
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let left = self.end.map_or(u64::MAX, |end| end.saturating_sub(self.generated));
        if left == 0 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            return Ok(Vec::new());
        }
        if self.interval.is_zero() {
            return (0..left.min(BATCH)).map(|_| self.next()).collect();
        }

        let now = Instant::now();
        // The delay is seeded by the record's number, so that a cancelled poll draws the same delay again.
        let wait = SeededRng::new(self.seed ^ self.generated).below(self.interval.as_millis() as u64 + 1);
        let due = *self.due.get_or_insert(now + Duration::from_millis(wait));
        if due > now {
            tokio::time::sleep_until(due.min(now + Duration::from_secs(1))).await;
            if due > Instant::now() {
                return Ok(Vec::new());
            }
        }

        self.due = None;
        Ok(vec![self.next()?])
    }
}

impl GeneratorTask {
    fn next(&mut self) -> Result<SourceRecord> {
        let shape = self.shape.as_ref().ok_or_else(|| Error::fatal("the task was not started"))?;
        // Each record has its own seed, so that a restarted task needs only the count to continue.
        let value = shape.generate(
            &mut SeededRng::new(self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ self.generated),
            self.generated,
        )?;
        self.generated += 1;

        let key = self.key.as_deref().and_then(|name| {
            let schema = shape.schema().fields().get(name).cloned();
            Some(SchemaAndValue { schema, value: value.field(name)?.clone() })
        });
        let value = match value {
            Value::Struct(value) => value.into(),
            other => SchemaAndValue { schema: Some(shape.schema().clone()), value: other },
        };
        Ok(SourceRecord {
            record: ConnectRecord {
                key: key.unwrap_or(SchemaAndValue::NULL),
                ..ConnectRecord::new(self.topic.clone(), value)
            },
            source_partition: self.partition.clone(),
            source_offset: Some(OffsetMap::from_iter([(COUNT.to_owned(), self.generated.into())])),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn records(settings: &[(&str, &str)], offset: Option<u64>, count: usize) -> Vec<String> {
        let own = [("kafka.topic", "t"), ("max.interval", "0"), ("task.id", "0")];
        let properties = own
            .iter()
            .chain(settings)
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let offsets = connect::StoredOffsets::default();
        if let Some(offset) = offset {
            let partition = OffsetMap::from_iter([("task.id".to_owned(), "0".into())]);
            offsets.set(partition, Some(OffsetMap::from_iter([(COUNT.to_owned(), offset.into())])));
        }
        let mut task = GeneratorTask::default();
        task.start(SourceTaskContext::new(offsets), &Config::parse(&[KEYS], &properties).unwrap())
            .await
            .unwrap();
        let records = task.poll().await.unwrap();
        let show = |record: &SourceRecord| {
            record.record.value.value.check(record.record.value.schema.as_ref().unwrap()).unwrap();
            format!("{} {}", record.record.key.value, record.record.value.value)
        };
        records.iter().take(count).map(show).collect()
    }

    #[tokio::test]
    async fn every_ready_kind_makes_records_and_the_same_after_a_restart() {
        let samples: serde_json::Map<String, serde_json::Value> = serde_json::from_str(SAMPLES).unwrap();
        for name in samples.keys() {
            let first = records(&[("quickstart", name)], None, 20).await;
            assert_eq!(first.len(), 20, "{name}");
            assert_eq!(records(&[("quickstart", name)], Some(5), 15).await, first[5..], "{name}");
            assert!(!first[0].starts_with("null"), "{name} has a key: {}", first[0]);
        }
    }

    #[tokio::test]
    async fn quickstarts_have_the_fields_that_tutorials_query() {
        for (name, fields) in [
            ("ratings", &[",rating_time=1,"][..]),
            ("Users_", &[",interests=[", ",contactinfo={", "zipcode="]),
            ("clickstream", &[",remote_user=", ",time=", ",_time=1,", ",referrer="]),
        ] {
            let record = records(&[("quickstart", name)], None, 1).await.remove(0);
            assert!(fields.iter().all(|field| record.contains(field)), "{record}");
        }
    }

    #[tokio::test]
    async fn strings_have_their_length_and_prefix() {
        let schema = r#"{"type": "string", "arg.properties": {"regex": "a*b", "length": 9, "prefix": "<"}}"#;
        assert_eq!(records(&[("schema.string", schema)], None, 5).await, ["null <aaaaaaaab"; 5]);
    }

    #[tokio::test]
    async fn groups_odds_and_logical_types_are_generated() {
        for (schema, expected) in [
            (r#""string", "arg.properties": {"regex": "^(?:ab|ab)(-[^!-~]){2}$"}"#, "ab- - "),
            ("\"string\", // a \"\n /* b */ \"arg.properties\": {\"options\": [\"//c\"]}", "//c"),
            (r#""boolean", "arg.properties": {"odds": 1}"#, "true"),
            (r#""int", "logicalType": "date", "arg.properties": {"options": [1]}"#, "1970-01-02"),
            (
                r#""long", "logicalType": "timestamp-millis", "arg.properties": {"options": [5]}"#,
                "1970-01-01T00:00:00.005Z",
            ),
            (
                r#""bytes", "logicalType": "decimal", "scale": 2, "arg.properties": {"options": [1.1]}"#,
                "1.10",
            ),
        ] {
            let made = records(&[("schema.string", &format!("{{\"type\": {schema}}}"))], None, 8).await;
            assert_eq!(made, vec![format!("null {expected}"); 8]);
        }
        for pattern in ["(a", "a)", "(?=a)", "((a{9999}){9999}){9999}"] {
            let schema = format!(r#"{{"type": "string", "arg.properties": {{"regex": "{pattern}"}}}}"#);
            assert!(shape("schema.string", &schema).is_err(), "{pattern}");
        }
    }

    fn text_schema(pattern: &str) -> String {
        serde_json::json!({"type": "string", "arg.properties": {"regex": pattern}}).to_string()
    }

    #[tokio::test]
    async fn patterns_give_short_printable_text() {
        for (pattern, expected) in [
            (r"\d\w\s.", "[0-9][a-zA-Z0-9] [a-z]"),
            (r"[\d\s][\wé]", "[0-9 ][a-zA-Z0-9é]"),
            (r"[^a-z][^\d][x[^x]]", "[ -`{-~][ -/:-~][ -~]"),
            (r"\D\W\S[\W][[:^alpha:]]\pL", "[ -~]{5}[a-zA-Z]"),
            ("[äöü]{2}", "[äöü]{2}"),
            ("^a$|^bc$", "a|bc"),
            (r"\<a\>", "<a>"),
            ("a*b+c{2,}", "a{0,5}b{1,5}c{2,7}"),
            ("(){4000}(){4000}", ""),
        ] {
            let expected = regex::Regex::new(&format!("^null (?:{expected})$")).unwrap();
            for record in records(&[("schema.string", &text_schema(pattern))], None, 200).await {
                assert!(expected.is_match(&record), "{pattern} gives {record:?}");
            }
        }
    }

    #[tokio::test]
    async fn the_seed_decides_the_text_of_a_pattern() {
        let schema = text_schema(r"\w{20}");
        let with_seed =
            async |seed: &str| records(&[("schema.string", &schema), ("random.seed", seed)], None, 5).await;
        assert_eq!(with_seed("1").await, with_seed("1").await);
        assert_ne!(with_seed("1").await, with_seed("2").await);
    }

    #[test]
    fn huge_and_invalid_patterns_are_refused() {
        let alternatives = ["a{16000000}", "b{16000000}"].repeat(1000).join("|");
        for pattern in
            ["a{16777217}", "a{4294967295,}", "(a{65536}){65536}", ".{0,9999}{0,9999}", &alternatives]
        {
            let error = shape("schema.string", &text_schema(pattern)).err().expect(pattern);
            assert!(error.to_string().contains("16 million characters"), "{error}");
        }
        let too_long =
            r#"{"type": "string", "arg.properties": {"regex": "a*", "length": 18446744073709551615}}"#;
        assert!(shape("schema.string", too_long).is_err());

        let deep = "(".repeat(10_000) + &")".repeat(10_000);
        for pattern in
            ["[", "\\", "a{2,1}", "a{99999999999}", "[^ -~]", r"(?-u)\xff", "(?i:k)", r"a\b", &deep]
        {
            assert!(shape("schema.string", &text_schema(pattern)).is_err(), "{pattern}");
        }
    }

    #[tokio::test]
    async fn a_schema_says_what_records_are_like() {
        let schema = r#"{"type": "record", "name": "r", "fields": [
            {"name": "id", "type": {"type": "long", "arg.properties": {"iteration": {"start": 10, "step": 5}}}},
            {"name": "code", "type": {"type": "string", "arg.properties": {"regex": "A-[0-9]{3}"}}},
            {"name": "one", "type": ["null", {"type": "string", "arg.properties": {"options": ["x"]}}]},
            {"name": "color", "type": {"type": "enum", "name": "c", "symbols": ["red"]}},
            {"name": "sizes", "type": {"type": "array", "items": {"type": "int", "arg.properties": {"range": {"min": 1, "max": 2}}}, "arg.properties": {"length": 2}}}
        ]}"#;
        let made =
            records(&[("schema.string", schema), ("schema.keyfield", "id"), ("iterations", "2")], None, 9)
                .await;
        assert_eq!(made.len(), 2);
        assert!(
            made[0].starts_with("10 Struct{id=10,code=A-") && made[1].starts_with("15 Struct{id=15,"),
            "{made:?}"
        );
        assert!(made[0].ends_with("color=red,sizes=[1, 1]}"), "{made:?}");

        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("schema.avsc");
        let utf16: Vec<u8> =
            [0xfeff].into_iter().chain(schema.encode_utf16()).flat_map(u16::to_be_bytes).collect();
        for bytes in [format!("\u{feff}{schema}").into_bytes(), utf16] {
            std::fs::write(&file, bytes).unwrap();
            let settings = [("schema.filename", file.to_str().unwrap()), ("schema.keyfield", "id")];
            assert_eq!(records(&settings, None, 2).await, made);
        }
    }
}
