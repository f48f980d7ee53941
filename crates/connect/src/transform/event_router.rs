//! `EventRouter`, for the outbox pattern: turns each row that is inserted into an outbox table into the event that it holds.

mod expand;

use super::regex_router::Rename;
use super::{Part, Transform, is_envelope};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Schema, SchemaAndValue, SchemaRef, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    text("table.field.event.id", "The column that becomes the header id.").default("id"),
    text("table.field.event.key", "The column that becomes the key.").default("aggregateid"),
    text("table.field.event.payload", "The column that becomes the value.").default("payload"),
    text("table.field.event.timestamp", "The column that becomes the timestamp; by default it is the time of the change event."),
    text("table.field.event.schema.version", "The column with the version of the value's schema, if the value is an envelope."),
    text("table.field.event.type", "Accepted for existing configurations: add the column to table.fields.additional.placement.").default("type"),
    ConfigKey::new("table.fields.additional.placement", Type::List, Importance::Medium, "More columns, each as COLUMN:PLACE or COLUMN:PLACE:NAME. The place is header, envelope or partition.").null(),
    flag("table.fields.additional.error.on.missing", "Whether it is an error if the table lacks one of these.").default("true"),
    flag("table.expand.json.payload", "Whether a payload that is a JSON object or array becomes a structured value."),
    text("table.json.payload.null.behavior", "Whether its null fields are left out (ignore) or kept (optional_bytes).")
        .default("ignore")
        .validator(Validator::OneOf(&["ignore", "optional_bytes"])),
    text("table.op.invalid.behavior", "For an updated row: skip it with a log line (warn, error), or fail (fatal).")
        .default("warn")
        .validator(Validator::OneOfAnyCase(&["warn", "error", "fatal"])),
    text("route.by.field", "The column that decides the topic.").default("aggregatetype"),
    text("route.topic.regex", "Regular expression for that column's value.").default("(?<routedByValue>.*)"),
    text("route.topic.replacement", "The topic name, with the groups of route.topic.regex.").default("outbox.event.${routedByValue}"),
    flag("route.tombstone.on.empty.payload", "Whether a null or blank payload becomes a tombstone."),
];

const fn text(name: &'static str, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, Type::String, Importance::Medium, doc).null()
}

const fn flag(name: &'static str, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, Type::Boolean, Importance::Medium, doc).default("false")
}

#[derive(Clone, Copy, PartialEq)]
enum Place {
    Header,
    Envelope,
    Partition,
}

struct Additional {
    column: String,
    place: Place,
    name: String,
}

struct EventRouter {
    config: Config,
    topic: Rename,
    additional: Vec<Additional>,
}

pub(super) fn make(config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    const PLACEMENT: &str = "table.fields.additional.placement";
    let additional = config.list(PLACEMENT).iter().map(|entry| {
        let parts: Vec<_> = entry.split(':').map(str::trim).collect();
        let place = match parts.get(1).filter(|_| parts.len() <= 3).map(|place| place.to_lowercase()).as_deref() {
            Some("header") => Place::Header,
            Some("envelope") => Place::Envelope,
            Some("partition") => Place::Partition,
            _ => return Err(Error::config(format!("Invalid value {entry} for configuration {PLACEMENT}: write COLUMN:header, COLUMN:envelope or COLUMN:partition"))),
        };
        Ok(Additional { column: parts[0].to_owned(), place, name: (*parts.get(2).unwrap_or(&parts[0])).to_owned() })
    });
    Ok(Box::new(EventRouter {
        additional: additional.collect::<Result<_>>()?,
        topic: Rename::new(config, "route.topic.regex", "route.topic.replacement")?,
        config: config.clone(),
    }))
}

fn column(row: &Struct, name: &str) -> Result<SchemaAndValue> {
    let found = row.schema().fields().get(name).zip(row.get(name));
    found
        .map(|(schema, value)| SchemaAndValue::new(schema.clone(), value.clone()))
        .ok_or_else(|| Error::data(format!("the outbox table has no column {name}")))
}

fn int32(data: &SchemaAndValue, name: &str) -> Result<Option<i32>> {
    let number = data.value.as_i64().and_then(|number| number.try_into().ok()).filter(|number| *number >= 0);
    if number.is_some() || data.value.is_null() {
        Ok(number)
    } else {
        Err(Error::data(format!("the column {name} has {}, not a partition or version", data.value)))
    }
}

fn millis(data: &SchemaAndValue, name: &str) -> Result<Option<i64>> {
    let unit =
        data.schema.as_ref().and_then(|schema| schema.name.as_deref()?.strip_prefix("io.debezium.time."));
    Ok(Some(match (&data.value, unit) {
        (Value::Null, _) => return Ok(None),
        (Value::Timestamp(ms), _) | (Value::Int64(ms), Some("Timestamp")) => *ms,
        (Value::Int64(micros), Some("MicroTimestamp")) => micros / 1000,
        (Value::Int64(nanos), Some("NanoTimestamp")) => nanos / 1_000_000,
        (Value::String(text), Some("ZonedTimestamp"))
            if let Some(ms) = formats::data::calendar::parse_with_offset(text) =>
        {
            ms
        }
        _ => return Err(Error::data(format!("the column {name} is not a timestamp"))),
    }))
}

impl EventRouter {
    fn payload(&self, row: &Struct) -> Result<SchemaAndValue> {
        let name = self.config.string("table.field.event.payload");
        let payload = column(row, name)?;
        let text = payload
            .value
            .as_str()
            .filter(|text| self.config.boolean("table.expand.json.payload") && !text.trim().is_empty());
        let keeps_nulls = self.config.string("table.json.payload.null.behavior") == "optional_bytes";
        let expanded = text.and_then(|text| {
            expand::expand(text, name, keeps_nulls)
                .inspect_err(|error| tracing::warn!(%error, "an outbox payload stays text"))
                .ok()
        });
        Ok(expanded.unwrap_or(payload))
    }

    /// Returns a struct of the payload and the additional columns.
    fn envelope(
        &self,
        row: &Struct,
        route: &str,
        fields: Vec<(&str, SchemaAndValue)>,
    ) -> Result<SchemaAndValue> {
        let name = match row.schema().name.as_deref().map(|name| name.rsplit_once('.').ok_or(name)) {
            Some(Ok((namespace, last))) => format!("{namespace}.{route}.{last}"),
            Some(Err(name)) => format!("{route}.{name}"),
            None => route.to_owned(),
        };

        let (schemas, values): (Vec<(&str, Option<SchemaRef>)>, _) =
            fields.into_iter().map(|(name, data)| ((name, data.schema), data.value)).unzip();
        let mut schema =
            Schema::structure(schemas.into_iter().filter_map(|(name, schema)| Some((name, schema?))))
                .named(name);
        if let Some(name) = self.config.optional("table.field.event.schema.version") {
            schema.version = int32(&column(row, name)?, name)?;
        }
        Ok(Struct::of(schema.into(), values)?.into())
    }

    /// Turns a record into the event that this outbox row holds. `changed_at` is the change event's `ts_ms`, which
    /// becomes the timestamp if the row gives none.
    fn event(
        &self,
        mut record: ConnectRecord,
        row: &Struct,
        changed_at: Option<i64>,
    ) -> Result<ConnectRecord> {
        let config = &self.config;
        let route = column(row, config.string("route.by.field"))?;
        let route = route.value.as_str().ok_or_else(|| {
            Error::data(format!("the column {} has no text", config.string("route.by.field")))
        })?;
        record.topic = self.topic.of(route)?.as_deref().unwrap_or(route).into();
        record.key = column(row, config.string("table.field.event.key"))?;

        let event_time =
            config.optional("table.field.event.timestamp").map(|name| millis(&column(row, name)?, name));
        record.timestamp = event_time.transpose()?.flatten().or(changed_at);

        // The partition of the change event does not apply to the new topic and key. An additional column may set one
        // below.
        record.partition = None;
        record.headers.add("id", column(row, config.string("table.field.event.id"))?);

        // `fields` has the name and data of each field of the envelope. The payload is always the first.
        let mut fields = vec![("payload", self.payload(row)?)];
        let is_strict = config.boolean("table.fields.additional.error.on.missing");
        for additional in
            self.additional.iter().filter(|additional| is_strict || row.get(&additional.column).is_some())
        {
            let data = column(row, &additional.column)?;
            match additional.place {
                Place::Header => record.headers.add(&additional.name, data),
                Place::Envelope => fields.push((&additional.name, data)),
                Place::Partition => record.partition = int32(&data, &additional.column)?,
            }
        }

        let payload = &fields[0].1.value;
        let is_blank = payload.is_null() || payload.as_str().is_some_and(|text| text.trim().is_empty());
        record.value = if is_blank && config.boolean("route.tombstone.on.empty.payload") {
            SchemaAndValue::NULL
        } else if self.additional.iter().any(|additional| additional.place == Place::Envelope) {
            self.envelope(row, route, fields)?
        } else {
            fields.swap_remove(0).1
        };
        Ok(record)
    }
}

impl Transform for EventRouter {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        if !is_envelope(&record.value) {
            return Ok(Some(record).filter(|record| !record.value.value.is_null()));
        }

        let change = std::mem::take(&mut record.value).value;
        match (change.field("op").and_then(Value::as_str), change.field("after")) {
            (Some("u"), _) => {
                let message = format!(
                    "the outbox row {} was updated, but only inserted rows are events",
                    record.key.value
                );
                match &*self.config.string("table.op.invalid.behavior").to_lowercase() {
                    "fatal" => return Err(Error::data(message)),
                    "error" => tracing::error!("{message}"),
                    _ => tracing::warn!("{message}"),
                }
                Ok(None)
            }
            (_, Some(Value::Struct(row))) => {
                self.event(record, row, change.field("ts_ms").and_then(Value::as_i64)).map(Some)
            }
            // Deleting or truncating is how an outbox is cleaned up.
            _ => Ok(None),
        }
    }
}
