//! The settings, with the names of kafka-connect-spooldir.

use std::sync::Arc;
use std::time::Duration;

use connect::config::{Config, ConfigKey, Type, Validator};
use connect::data::Logical;
use connect::transform::DateFormat;
use connect::{Error, Result, Schema, SchemaRef};
use encoding_rs::Encoding;
use serde_json::Value as Json;

use super::directory::Directory;
use crate::common::config_keys::{joined, key};
use crate::common::sql_datetime::Zone;

const FILES: &[ConfigKey] = &[
    key("topic", Type::String, "The topic to write to.").validator(Validator::NonEmpty),
    key("input.path", Type::String, "The directory to read files from.").validator(Validator::NonEmpty),
    key("input.file.pattern", Type::String, "A regular expression for the whole names of the files to read. Names that end in .gz are decompressed."),
    key("finished.path", Type::String, "The directory for files that were sent.").default(""),
    key("error.path", Type::String, "The directory for files that cannot be read.").validator(Validator::NonEmpty),
    key("halt.on.error", Type::Boolean, "Whether such a file stops the task until it is restarted.").default("true"),
    key("cleanup.policy", Type::String, "What happens to a file that was sent: it moves to finished.path (MOVE) or to a directory for its date there \
     (MOVEBYDATE), is deleted (DELETE), or stays (NONE).")
        .default("MOVE")
        .validator(Validator::OneOfAnyCase(&["MOVE", "MOVEBYDATE", "DELETE", "NONE"])),
    key("input.path.walk.recursively", Type::Boolean, "Whether subdirectories are read too.").default("false"),
    key("cleanup.policy.maintain.relative.path", Type::Boolean, "Whether a file keeps its subdirectory when it is moved.").default("false"),
    key("file.minimum.age.ms", Type::Long, "How long a file must be unmodified before it is read.").default("0").validator(Validator::AtLeast(0)),
    key("files.sort.attributes", Type::List, "The order in which files are read.")
        .default("NameAsc")
        .validator(Validator::OneOf(&["NameAsc", "NameDesc", "LengthAsc", "LengthDesc", "LastModifiedAsc", "LastModifiedDesc"])),
    key("timestamp.mode", Type::String, "The timestamp of records: the current time (PROCESS_TIME), the file's (FILE_TIME), or timestamp.field (FIELD).")
        .default("PROCESS_TIME")
        .validator(Validator::OneOfAnyCase(&["PROCESS_TIME", "FILE_TIME", "FIELD"])),
    key("batch.size", Type::Int, "Maximum number of records per batch.").default("1000").validator(Validator::AtLeast(1)),
    key("empty.poll.wait.ms", Type::Long, "Interval between checks for new files.").default("500").validator(Validator::Between(1, 60_000)),
    crate::common::config_keys::TASK_INDEX,
    crate::common::config_keys::TASK_COUNT,
];

const CHARSET: &[ConfigKey] = &[key(
    "file.charset",
    Type::String,
    "The encoding, such as windows-1252; by default UTF-8, or UTF-16 if a file starts with its byte order mark.",
)
.null()];

const SCHEMAS: &[ConfigKey] = &[
    key(
        "schema.generation.enabled",
        Type::Boolean,
        "Whether each file's columns become optional string fields, unless value.schema is set.",
    )
    .default("false"),
    key("schema.generation.key.fields", Type::List, "The columns of a generated key.").default(""),
    key("schema.generation.key.name", Type::String, "The name of a generated key schema.")
        .default("com.github.jcustenborder.kafka.connect.model.Key"),
    key("schema.generation.value.name", Type::String, "The name of a generated value schema.")
        .default("com.github.jcustenborder.kafka.connect.model.Value"),
    key("key.schema", Type::String, "The schema of keys, as JSON with name, type and fieldSchemas.")
        .default(""),
    key("value.schema", Type::String, "The schema of values, likewise. Columns that it lacks are not sent.")
        .default(""),
    key("timestamp.field", Type::String, "The Timestamp field for timestamp.mode=FIELD.").default(""),
    key(
        "parser.timestamp.date.formats",
        Type::List,
        "Java patterns for Date, Time and Timestamp fields. ISO 8601 is always accepted.",
    )
    .default(""),
    key("parser.timestamp.timezone", Type::String, "The time zone of timestamps that name none.")
        .default("UTC"),
];

const CSV: &[ConfigKey] = &[
    key("csv.first.row.as.header", Type::Boolean, "Whether the first row, below any title rows, names the columns.").default("false"),
    key("csv.separator.char", Type::Int, "The ASCII code of the separator. If unset, comma, semicolon, tab and | are detected.").null().validator(Validator::Between(0, 127)),
    key("csv.quote.char", Type::Int, "The ASCII code of the quote.").default("34").validator(Validator::Between(0, 127)),
    key("csv.escape.char", Type::Int, "The ASCII code of a character that escapes a quote or itself, such as 92; 0 for none.").default("0").validator(Validator::Between(0, 127)),
    key("csv.rfc.4180.parser.enabled", Type::Boolean, "Whether csv.escape.char is disabled.").default("false"),
    key("csv.ignore.quotations", Type::Boolean, "Whether quotes are ordinary characters.").default("false"),
    key("csv.ignore.leading.whitespace", Type::Boolean, "Whether spaces before an opening quote are ignored.").default("true"),
    key("csv.skip.lines", Type::Int, "The number of lines to skip at the start of a file. If it is set, even to 0, title rows are not detected.").default("0").validator(Validator::AtLeast(0)),
    key("csv.null.field.indicator", Type::String, "Which empty text cells are null: those without quotes (EMPTY_SEPARATORS), with quotes (EMPTY_QUOTES), BOTH or NEITHER.")
        .default("NEITHER")
        .validator(Validator::OneOfAnyCase(&["EMPTY_SEPARATORS", "EMPTY_QUOTES", "BOTH", "NEITHER"])),
    key("csv.case.sensitive.field.names", Type::Boolean, "Whether column names must match the schema in letter case.").default("false"),
    key("csv.file.charset", Type::String, "The encoding, such as windows-1252; by default UTF-8, or UTF-16 if a file starts with its byte order mark.").null(),
    key("excel.sheet", Type::String, "The sheet to read of a workbook that has data in several.").null(),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Avro,
    Binary,
    Csv,
    Elf,
    Json,
    Lines,
    SchemalessJson,
}

impl Kind {
    pub(super) const fn keys(self) -> &'static [ConfigKey] {
        const WITH_CSV: &[ConfigKey] = joined!(FILES, SCHEMAS, CSV);
        const WITH_SCHEMAS: &[ConfigKey] = joined!(FILES, SCHEMAS, CHARSET);
        const WITH_CHARSET: &[ConfigKey] = joined!(FILES, CHARSET);
        match self {
            Self::Avro | Self::Binary => FILES,
            Self::Csv => WITH_CSV,
            Self::Json => WITH_SCHEMAS,
            Self::Elf | Self::Lines | Self::SchemalessJson => WITH_CHARSET,
        }
    }
}

pub(super) struct Settings {
    pub(super) kind: Kind,
    pub(super) topic: Arc<str>,
    pub(super) batch: usize,
    pub(super) idle: Duration,
    pub(super) halts: bool,
    pub(super) tolerates: bool,
    pub(super) file_time: bool,
    pub(super) encoding: Option<&'static Encoding>,
    pub(super) key_schema: Option<SchemaRef>,
    pub(super) value_schema: Option<SchemaRef>,
    pub(super) timestamp_field: Option<String>,
    /// The date patterns, each with whether it reads a time zone.
    pub(super) date_formats: Vec<(DateFormat, bool)>,
    pub(super) zone: Zone,
    pub(super) config: Config,
}

impl Settings {
    /// Reads the settings. The message of an error begins with the name of the faulty setting.
    pub(super) fn of(kind: Kind, config: &Config) -> Result<Self> {
        // This call only checks the settings of the directories.
        Directory::of(config)?;

        let has_schemas = matches!(kind, Kind::Csv | Kind::Json);
        let schema_setting = |name: &str| if has_schemas { config.string(name) } else { "" };
        let schema = |name: &str| {
            let text = Some(schema_setting(name)).filter(|text| !text.trim().is_empty());
            text.map(parse_schema).transpose().map_err(|why| Error::config(format!("{name}: {why}")))
        };
        let (key_schema, value_schema) = (schema("key.schema")?, schema("value.schema")?);
        if has_schemas && value_schema.is_none() && !config.boolean("schema.generation.enabled") {
            return Err(Error::config("value.schema: set it, or set schema.generation.enabled=true"));
        }

        let mode = config.string("timestamp.mode").to_ascii_uppercase();
        let timestamp_field = (mode == "FIELD").then(|| schema_setting("timestamp.field").to_owned());
        let logical = |name: &String| value_schema.as_ref()?.fields().get(name)?.logical();
        if timestamp_field.as_ref().is_some_and(|name| logical(name) != Some(Logical::Timestamp)) {
            return Err(Error::config(
                "timestamp.mode: FIELD needs timestamp.field to name a Timestamp field of value.schema",
            ));
        }

        let charset = if kind == Kind::Csv { "csv.file.charset" } else { "file.charset" };
        let encoding = |name: &str| {
            Encoding::for_label(name.as_bytes())
                .ok_or_else(|| Error::config(format!("{charset}: {name} is not an encoding")))
        };
        let format = |pattern: &String| {
            // Every second piece is outside quotes, where letters are pattern symbols.
            let has_zone = pattern.split('\'').step_by(2).any(|letters| letters.contains(['X', 'Z', 'z']));
            Ok((DateFormat::parse(pattern)?, has_zone))
        };
        let patterns = if has_schemas { config.list("parser.timestamp.date.formats") } else { &[] };

        Ok(Self {
            kind,
            topic: config.string("topic").into(),
            batch: config.size("batch.size"),
            idle: config.millis("empty.poll.wait.ms"),
            halts: config.boolean("halt.on.error"),
            tolerates: config
                .originals()
                .get("errors.tolerance")
                .is_some_and(|value| value.eq_ignore_ascii_case("all")),
            file_time: mode == "FILE_TIME",
            encoding: if matches!(kind, Kind::Avro | Kind::Binary) {
                None
            } else {
                config.optional(charset).map(encoding).transpose()?
            },
            key_schema,
            value_schema,
            timestamp_field,
            date_formats: patterns
                .iter()
                .map(format)
                .collect::<Result<_>>()
                .map_err(|error| Error::config(format!("parser.timestamp.date.formats: {error}")))?,
            zone: schema_setting("parser.timestamp.timezone")
                .parse()
                .map_err(|why| Error::config(format!("parser.timestamp.timezone: {why}")))?,
            config: config.clone(),
        })
    }
}

fn parse_schema(text: &str) -> std::result::Result<SchemaRef, String> {
    let node: Json = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let fields = node["fieldSchemas"].as_object().into_iter().flatten();
    let fields = fields.map(|(name, field)| {
        Ok((name.as_str(), field_schema(field).map_err(|why| format!("the field {name} {why}"))?))
    });

    if !node["type"].as_str().is_some_and(|kind| kind.eq_ignore_ascii_case("struct")) {
        return Err("its type must be STRUCT".to_owned());
    }
    Ok(with_attributes(Schema::structure(fields.collect::<std::result::Result<Vec<_>, String>>()?), &node)
        .into())
}

fn field_schema(node: &Json) -> std::result::Result<Schema, String> {
    let schema = match &*node["type"].as_str().unwrap_or_default().to_ascii_uppercase() {
        "INT8" => Schema::int8(),
        "INT16" => Schema::int16(),
        "INT32" => Schema::int32(),
        "INT64" => Schema::int64(),
        "FLOAT32" => Schema::float32(),
        "FLOAT64" => Schema::float64(),
        "BOOLEAN" => Schema::boolean(),
        "STRING" => Schema::string(),
        "BYTES" => Schema::bytes(),
        other => {
            return Err(format!(
                "has the type '{other}', which is not supported; a nested JSON value can be read as a STRING"
            ));
        }
    };

    let mut schema = with_attributes(schema, node);
    if let Some(default) = Some(&node["defaultValue"]).filter(|default| !default.is_null()) {
        let text = default.as_str().map_or_else(|| default.to_string(), str::to_owned);
        schema.default = Some(
            super::rows::parse(&text, &schema, &[], Zone::default())
                .map_err(|error| format!("has an invalid default: {error}"))?,
        );
    }
    Ok(schema)
}

/// Adds the optionality, name, version, documentation and parameters of a schema's JSON.
fn with_attributes(schema: Schema, node: &Json) -> Schema {
    let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Schema {
        optional: node["isOptional"] == true,
        name: node["name"].as_str().map(str::to_owned),
        version: node["version"].as_i64().and_then(|version| version.try_into().ok()),
        doc: node["doc"].as_str().map(str::to_owned),
        parameters: node["parameters"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, value)| (name.clone(), text(value)))
            .collect(),
        ..schema
    }
}
