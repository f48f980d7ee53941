//! Converts the items of one file to records.

use std::collections::HashMap;

use base64::Engine;
use connect::data::{Decimal, Kind as SchemaKind, Logical};
use connect::transform::DateFormat;
use connect::{ConnectRecord, Error, Result, Schema, SchemaAndValue, SchemaRef, Struct, Value};
use formats::codec::json::members;
use indexmap::IndexSet;

use super::config::{Kind, Settings};
use super::file_readers::{Content, Item};
use crate::common::sql_datetime::{self, Zone};

/// More fields than this mean that the keys of a file's objects are data.
const FIELDS_MAX: usize = 10_000;
pub(super) const DAY_MS: i64 = 86_400_000;

pub(super) struct Rows {
    /// The columns of a table, or the members of JSON objects.
    columns: IndexSet<String>,
    /// For the key and the value: the schema, and the column of each of its fields.
    parts: Option<[(SchemaRef, Vec<Option<usize>>); 2]>,
    /// The schema of records that are not structs.
    plain: SchemaRef,
}

impl Rows {
    pub(super) fn new(columns: &[String], settings: &Settings) -> Result<Self> {
        let plain = if settings.kind == Kind::Binary { Schema::bytes() } else { Schema::string() };
        let mut rows = Self { columns: columns.iter().cloned().collect(), parts: None, plain: plain.into() };
        if settings.kind == Kind::Json
            && let Some(value) = &settings.value_schema
        {
            rows.columns.extend(
                settings
                    .key_schema
                    .iter()
                    .chain([value])
                    .flat_map(|schema| schema.fields().iter().map(|(name, _)| name.to_string())),
            );
        }
        rows.finish_check(settings)?;
        Ok(rows)
    }

    /// Checks an item in the first pass. Without a schema, this collects the members of JSON objects instead.
    pub(super) fn check(&mut self, item: &Item, settings: &Settings) -> Result<()> {
        match &item.content {
            Content::Text(json) if settings.kind == Kind::Json && settings.value_schema.is_none() => {
                for (name, _) in members(json).map_err(Error::data)? {
                    if self.columns.len() == FIELDS_MAX {
                        return Err(Error::data(format!("the objects have {FIELDS_MAX} different members")));
                    }
                    self.columns.insert(name.into_owned());
                }
                Ok(())
            }
            _ => self.record(item, settings).map(drop),
        }
    }

    /// Derives the schemas from the columns that are known.
    pub(super) fn finish_check(&mut self, settings: &Settings) -> Result<()> {
        if self.columns.is_empty() {
            return Ok(());
        }

        let config = &settings.config;
        let ignores_case = settings.kind == Kind::Csv && !config.boolean("csv.case.sensitive.field.names");
        let folded: HashMap<_, _> = self
            .columns
            .iter()
            .enumerate()
            .filter(|_| ignores_case)
            .map(|(index, name)| (name.to_lowercase(), index))
            .collect();

        // `part` returns the schema of the key or the value (`.0`), and the column of each of its fields (`.1`).
        // Without a `given` schema it generates one with the fields `names`, named by `setting`.
        let part = |given: &Option<SchemaRef>, names: &mut dyn Iterator<Item = &String>, setting: &str| {
            let generated = || {
                Schema::structure(names.map(|name| (name.as_str(), Schema::string().optional())))
                    .named(config.string(setting))
                    .into()
            };
            let schema: SchemaRef = given.clone().unwrap_or_else(generated);
            let column = |name: &str| {
                self.columns.get_index_of(name).or_else(|| folded.get(&name.to_lowercase()).copied())
            };
            let columns: Vec<_> = schema.fields().iter().map(|(name, _)| column(name)).collect();
            (schema, columns)
        };

        let key = part(
            &settings.key_schema,
            &mut config.list("schema.generation.key.fields").iter(),
            "schema.generation.key.name",
        );
        let value = part(&settings.value_schema, &mut self.columns.iter(), "schema.generation.value.name");

        // Every field of the key needs a column, and so does at least one field of the value.
        let absent = key.0.fields().iter().zip(&key.1).find(|(_, column)| column.is_none());
        let unmatched = value.0.fields().iter().next().filter(|_| value.1.iter().all(Option::is_none));
        if let Some((name, _)) = absent.map(|(field, _)| field).or(unmatched) {
            let columns = self.columns.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
            return Err(Error::data(format!("the file has no column '{name}', only {columns:.500}")));
        }
        self.parts = Some([key, value]);
        Ok(())
    }

    /// Converts an item to a record. Rows and JSON objects become structs.
    pub(super) fn record(&self, item: &Item, settings: &Settings) -> Result<ConnectRecord> {
        let plain = |value: Value| {
            Ok(ConnectRecord::new(settings.topic.clone(), SchemaAndValue::new(self.plain.clone(), value)))
        };
        match &item.content {
            Content::Value(value) => Ok(ConnectRecord::new(settings.topic.clone(), value.clone())),
            Content::Invalid(_, error) => Err(error.clone()),
            Content::Bytes(bytes) => plain(bytes.clone().into()),
            Content::Text(text) if settings.kind != Kind::Json => plain(text.as_str().into()),
            Content::Text(json) => {
                let mut cells = vec![None; self.columns.len()];
                for (name, value) in members(json).map_err(Error::data)? {
                    if let Some(index) = self.columns.get_index_of(&*name) {
                        // A JSON string or null is decoded. Any other value keeps its JSON text.
                        cells[index] = serde_json::from_str(value.get())
                            .unwrap_or_else(|_| Some(value.get().to_owned()));
                    }
                }
                self.structs(&cells, settings)
            }

            // A row needs a cell for each column, and any further cells must be blank.
            Content::Cells(cells) => match cells.get(self.columns.len()..) {
                Some(extra) if extra.iter().flatten().all(|cell| cell.trim().is_empty()) => {
                    self.structs(cells, settings)
                }
                _ => Err(Error::data(format!(
                    "the row has {} cells, but the file has {} columns",
                    cells.len(),
                    self.columns.len()
                ))),
            },
        }
    }

    /// Builds a record's key and value from `cells`, which has a cell for each column. A blank cell counts as missing,
    /// unless its field is a string.
    fn structs(&self, cells: &[Option<String>], settings: &Settings) -> Result<ConnectRecord> {
        let [key, value] = self.parts.as_ref().ok_or_else(|| Error::data("the file has no fields"))?;
        let build = |(schema, columns): &(SchemaRef, Vec<Option<usize>>)| {
            let values = schema.fields().iter().zip(columns).map(|((name, field), column)| {
                let text = column
                    .and_then(|index| cells[index].as_deref())
                    .filter(|text| field.kind == SchemaKind::String || !text.trim().is_empty());
                let value = match text {
                    Some(text) => parse(text, field, &settings.date_formats, settings.zone),
                    None if field.optional => Ok(Value::Null),
                    None => field
                        .default
                        .clone()
                        .ok_or_else(|| Error::data("it has no value, but is not optional")),
                };
                value.map_err(|error| error.within(format!("the field {name}")))
            });
            Struct::of(schema.clone(), values.collect::<Result<_>>()?)
        };

        let (key, value) = (build(key)?, build(value)?);
        let timestamp = match settings.timestamp_field.as_ref().and_then(|name| value.get(name)) {
            Some(Value::Timestamp(time @ 0..)) => Some(*time),
            Some(other) => {
                return Err(Error::data(format!(
                    "timestamp.field is {other}, which cannot be a record's timestamp"
                )));
            }
            None => None,
        };
        Ok(ConnectRecord {
            key: key.into(),
            timestamp,
            ..ConnectRecord::new(settings.topic.clone(), value.into())
        })
    }
}

/// Parses a cell as a value of this schema. `formats` and `zone` apply to dates and times. Each format comes with
/// whether it has a zone of its own, in which case `zone` is not used.
pub(super) fn parse(
    text: &str,
    schema: &Schema,
    formats: &[(DateFormat, bool)],
    zone: Zone,
) -> Result<Value> {
    let trimmed = text.trim();

    // `formatted` returns milliseconds, whereas `to_epoch`, `read_timestamp` and `read_time` count microseconds.
    let formatted = |zone: Zone| {
        let read = |(format, has_zone): &(DateFormat, bool)| {
            format.read_whole(trimmed).map(|time| {
                if *has_zone { time } else { zone.to_epoch(time.saturating_mul(1000)).div_euclid(1000) }
            })
        };
        // Only a year of four digits counts as ISO 8601. With two digits, the order of day, month and year may differ.
        let is_iso = trimmed.as_bytes().get(4) == Some(&b'-');
        formats.iter().find_map(read).or_else(|| {
            sql_datetime::read_timestamp(trimmed, zone).filter(|_| is_iso).map(sql_datetime::to_ms)
        })
    };

    let value = match (schema.logical(), &schema.kind) {
        (Some(Logical::Decimal(scale)), _) => {
            trimmed.parse::<Decimal>().ok().and_then(|number| number.rescaled(scale)).map(Value::from)
        }
        (Some(Logical::Timestamp), _) => formatted(zone).map(Value::Timestamp),

        // A date or a time of day is no instant, so it is read in UTC, where no offset shifts it.
        (Some(Logical::Date), _) => {
            formatted(Zone::default()).map(|time| Value::Date(time.div_euclid(DAY_MS) as i32))
        }
        (Some(Logical::Time), _) => {
            // `read_time` ignores a zone, so text that may have one is refused instead of being misread.
            let plain = || {
                sql_datetime::read_time(trimmed)
                    .filter(|time| !trimmed.contains([' ', '+', '-']) && *time < 1000 * DAY_MS)
                    .map(|time| time / 1000)
            };
            formatted(Zone::default()).or_else(plain).map(|time| Value::Time(time.rem_euclid(DAY_MS) as i32))
        }
        (_, SchemaKind::Int8) => trimmed.parse().ok().map(Value::Int8),
        (_, SchemaKind::Int16) => trimmed.parse().ok().map(Value::Int16),
        (_, SchemaKind::Int32) => trimmed.parse().ok().map(Value::Int32),
        (_, SchemaKind::Int64) => trimmed.parse().ok().map(Value::Int64),
        (_, SchemaKind::Float32) => trimmed.parse().ok().map(Value::Float32),
        (_, SchemaKind::Float64) => trimmed.parse().ok().map(Value::Float64),
        (_, SchemaKind::Boolean) => trimmed.to_ascii_lowercase().parse().ok().map(Value::Boolean),
        (_, SchemaKind::Bytes) => {
            base64::engine::general_purpose::STANDARD.decode(trimmed).ok().map(Value::from)
        }
        _ => Some(text.into()),
    };

    value.ok_or_else(|| {
        Error::data(format!(
            "'{trimmed:.60}' is not a valid {}",
            schema.logical().map_or_else(|| schema.kind.to_string(), |logical| format!("{logical:?}"))
        ))
    })
}
