//! `ExtractNewRecordState`: unwraps Debezium's envelope to the `after` row, so that sinks see plain rows.

use std::sync::Arc;

use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Map, Schema, SchemaAndValue, SchemaRef, Struct, Value};
use crate::error::Result;
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    key("delete.tombstone.handling.mode", "Output for a deleted row: one tombstone (tombstone), the old row with __deleted=true (rewrite), both \
     (rewrite-with-tombstone), the delete event with a null value (delete-to-tombstone), or nothing (drop).")
        .validator(Validator::OneOf(&["drop", "tombstone", "rewrite", "rewrite-with-tombstone", "delete-to-tombstone"])),
    key("drop.tombstones", "Older setting for whether tombstones are dropped: true or false."),
    key("delete.handling.mode", "Older setting for the output of a delete: nothing (drop), the old row with __deleted=true (rewrite) or a \
     record with a null value (none).")
        .validator(Validator::OneOf(&["drop", "rewrite", "none"])),
    key("add.fields", "Fields of the envelope or its source to add to the row: op,source.ts_ms,table:name."),
    key("add.fields.prefix", "Prefix of the added names.").default("__"),
    key("add.headers", "Like add.fields, but adds headers."),
    key("add.headers.prefix", "Prefix of the added names.").default("__"),
    key("add.source.fields", "Older setting for fields of the source to add to the row. With it, deletes are dropped by default."),
    ConfigKey::new("operation.header", Type::Boolean, Importance::Low, "Older setting that adds the header __debezium-operation. With it, deletes are dropped by default.").null(),
    ConfigKey::new("drop.deletes", Type::Boolean, Importance::Low, "Older setting for delete.handling.mode: drop (true) or none (false).").default("true"),
    key("route.by.field", "The field of the row that names the topic."),
];

/// The settings of the versions that drop deletes and tombstones by default.
const OLDER_KEYS: [&str; 5] =
    ["drop.tombstones", "delete.handling.mode", "add.source.fields", "operation.header", "drop.deletes"];

/// The setting in which the chain passes the field that the next transform extracts from the value.
pub(super) const NEXT_FIELD: &str = "ottla.next.field";

const fn key(name: &'static str, doc: &'static str) -> ConfigKey {
    let kind = match name.as_bytes() {
        b"add.fields" | b"add.source.fields" | b"add.headers" => Type::List,
        _ => Type::String,
    };
    ConfigKey::new(name, kind, Importance::Medium, doc).null()
}

/// How a delete event is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deleted {
    Drop,
    Rewrite,
    Tombstone,
}

/// Envelope fields to add: the path of each, and its new name.
type Added = Vec<(Vec<String>, String)>;

struct ExtractNewRecordState {
    /// Whether a missing field of `add.fields` has been logged.
    has_warned: bool,
    deleted: Deleted,
    /// Whether the source's own tombstones are passed on.
    tombstones: bool,
    /// Whether the source's own tombstone is dropped after a delete that became one.
    deduplicates: bool,
    /// The topic and key of the previous record, if it was a delete that became a tombstone.
    last_delete: Option<(Arc<str>, Value)>,
    fields: Added,
    headers: Added,
    route: Option<String>,
    next_field: Option<String>,
    /// Caches the last envelope schema with the resulting row schema.
    last: Option<(SchemaRef, SchemaRef)>,
}

/// Creates `UnwrapFromEnvelope`, the transform's name before Debezium 1.0, which drops deletes and tombstones by
/// default.
pub(super) fn make_older(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    let mut settings = config.originals().clone();
    settings.entry("drop.tombstones".to_owned()).or_insert("true".to_owned());
    make(&Config::parse(&[KEYS], &settings)?, part)
}

/// Returns whether a tombstone, and nothing else, is left of a delete.
pub(super) fn deletes_by_tombstones(settings: &crate::Properties) -> bool {
    Config::parse(&[KEYS], settings).is_ok_and(|config| {
        matches!(delete_handling(&config), (Deleted::Tombstone, _) | (Deleted::Drop, true))
    })
}

/// Returns what becomes of a delete event, and whether the source's tombstones pass.
fn delete_handling(config: &Config) -> (Deleted, bool) {
    match config.string("delete.tombstone.handling.mode") {
        "drop" => (Deleted::Drop, false),
        "rewrite" => (Deleted::Rewrite, false),
        "rewrite-with-tombstone" => (Deleted::Rewrite, true),
        "delete-to-tombstone" => (Deleted::Tombstone, false),
        "" if OLDER_KEYS.iter().any(|key| config.originals().contains_key(*key)) => {
            let deleted = match config.string("delete.handling.mode") {
                "rewrite" => Deleted::Rewrite,
                "none" => Deleted::Tombstone,
                "" if !config.boolean("drop.deletes") => Deleted::Tombstone,
                _ => Deleted::Drop,
            };
            (deleted, config.string("drop.tombstones").trim().eq_ignore_ascii_case("false"))
        }
        _ => (Deleted::Tombstone, true),
    }
}

/// Creates the transform. It always applies to the value.
pub(super) fn make(config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    let (deleted, tombstones) = delete_handling(config);

    // An entry is `path` or `path:name`. It yields the path into the envelope, and the name of the added field or
    // header.
    let added = |key: &str| -> Added {
        let prefix = config.string(&format!("{key}.prefix"));
        let parse_entry = |text: &String| {
            let (path, name) = text.split_once(':').unwrap_or((text, text));
            (path.split('.').map(str::to_owned).collect(), format!("{prefix}{}", name.replace('.', "_")))
        };
        config.list(key).iter().map(parse_entry).collect()
    };

    let (mut fields, mut headers) = (added("add.fields"), added("add.headers"));
    fields.extend(
        config
            .list("add.source.fields")
            .iter()
            .map(|name| (vec!["source".to_owned(), name.clone()], format!("__{name}"))),
    );
    if config.boolean("operation.header") {
        headers.push((vec!["op".to_owned()], "__debezium-operation".to_owned()));
    }

    // `next_field` is the field that the chain's next transform extracts. With `deduplicates`, the source's own
    // tombstone is dropped after a delete that became one. That is the default, but not if the older settings ask for
    // both: with `delete.handling.mode`, or with `drop.deletes=false`.
    Ok(Box::new(ExtractNewRecordState {
        next_field: config.originals().get(NEXT_FIELD).cloned(),
        deduplicates: deleted == Deleted::Tombstone
            && config.optional("delete.handling.mode").is_none()
            && config.boolean("drop.deletes"),
        last_delete: None,
        has_warned: false,
        deleted,
        tombstones,
        fields,
        headers,
        route: config.optional("route.by.field").filter(|name| !name.is_empty()).map(str::to_owned),
        last: None,
    }))
}

const DELETED: &str = "__deleted";

/// Looks a field up in the envelope, and then in its `source`.
fn find(envelope: &SchemaAndValue, path: &[String]) -> Option<SchemaAndValue> {
    let walk = |path: &mut dyn Iterator<Item = &str>| {
        let (mut schema, mut value) = (envelope.schema.as_ref(), &envelope.value);
        for name in path {
            let inner = schema.and_then(|schema| schema.fields().get(name));
            if !value.is_null() || inner.is_some() != schema.is_some() {
                value = value.field(name)?;
            }
            schema = inner;
        }
        Some(SchemaAndValue { schema: schema.cloned(), value: value.clone() })
    };
    let own = walk(&mut path.iter().map(String::as_str));
    own.or_else(|| walk(&mut std::iter::once("source").chain(path.iter().map(String::as_str))))
}

impl Transform for ExtractNewRecordState {
    /// Replaces a change event with its row, or returns `None` to drop the record. In `op`, `d` is a delete, `t` a
    /// truncation and `m` a logical decoding message.
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let last_delete = self.last_delete.take();
        if record.value.value.is_null() {
            // The source's tombstone is a repetition if the previous record was a delete of the same key that became a
            // tombstone.
            let is_repeated =
                last_delete.is_some_and(|(topic, key)| topic == record.topic && key == record.key.value);
            return Ok((self.tombstones && !is_repeated).then_some(record));
        }

        let envelope = &record.value;
        let (Some(operation), Some(_)) = (
            envelope.value.field("op").and_then(Value::as_str).filter(|operation| *operation != "m"),
            envelope.value.field("source"),
        ) else {
            // The record is not a change event, but for example a heartbeat or a logical decoding message.
            return Ok(Some(record));
        };
        let is_delete = operation == "d";
        let row = envelope.value.field(if is_delete { "before" } else { "after" }).unwrap_or(&Value::Null);

        // Debezium's transform does not unwrap a schemaless event, so a chain that was written for Debezium extracts
        // the row in its next transform. Such an event must pass unchanged. The sign is that the field which the next
        // transform extracts is in the envelope, but not in the row.
        if let (None, Some(name)) = (&envelope.schema, &self.next_field)
            && envelope.value.field(name).is_some()
            && row.field(name).is_none()
        {
            return Ok(Some(record));
        }

        if operation == "t" || is_delete && self.deleted == Deleted::Drop {
            return Ok(None);
        }
        if is_delete && self.deduplicates {
            self.last_delete = Some((record.topic.clone(), record.key.value.clone()));
        }

        for (path, name) in &self.headers {
            record.headers.add(name.clone(), find(envelope, path).unwrap_or(SchemaAndValue::NULL));
        }

        if let Some(topic) = self.route.as_deref().and_then(|field| row.field(field)).and_then(Value::as_str)
        {
            record.topic = Arc::from(topic);
        }
        record.value = if is_delete && self.deleted == Deleted::Tombstone || row.is_null() {
            SchemaAndValue::NULL
        } else {
            self.row(&record.value, row.clone(), is_delete)?
        };
        Ok(Some(record))
    }
}

impl ExtractNewRecordState {
    /// Returns the row with the configured envelope fields added.
    fn row(&mut self, envelope: &SchemaAndValue, row: Value, is_delete: bool) -> Result<SchemaAndValue> {
        let mut added: Vec<_> = self
            .fields
            .iter()
            .filter_map(|(path, name)| Some((name.clone(), find(envelope, path)?)))
            .collect();
        if added.len() < self.fields.len() && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!("add.fields names a field that the change events do not have; it is left out");
        }
        if self.deleted == Deleted::Rewrite {
            let text = if is_delete { "true" } else { "false" };
            added.push((DELETED.to_owned(), SchemaAndValue::new(Schema::string().optional(), text)));
        }

        match row {
            Value::Struct(row) => {
                // `last` caches the previous envelope schema with the row schema that was made for it.
                let known = envelope.schema.as_ref().zip(self.last.as_ref());
                let schema = match known {
                    Some((schema, (last, made))) if Arc::ptr_eq(schema, last) => made.clone(),
                    _ => {
                        let fields =
                            row.schema().fields().iter().map(|(name, schema)| (name.clone(), schema.clone()));
                        let text = || SchemaRef::from(Schema::string().optional());
                        let more = added.iter().map(|(name, data)| {
                            let schema =
                                data.schema.as_ref().map(|schema| (**schema).clone().optional().into());
                            (name.as_str().into(), schema.unwrap_or_else(text))
                        });
                        let made = Schema { optional: false, ..row.schema().as_ref().clone() };
                        let made: SchemaRef =
                            Schema { kind: Schema::structure(fields.chain(more)).kind, ..made }.into();
                        self.last = envelope.schema.clone().map(|schema| (schema, made.clone()));
                        made
                    }
                };

                let mut values = row.into_values();
                values.extend(added.into_iter().map(|(_, data)| data.value));
                Ok(Struct::of(schema, values)?.into())
            }
            Value::Map(mut row) => {
                let entries = added.into_iter().map(|(name, data)| (Value::String(name), data.value));
                Map::extend(&mut row, entries);
                Ok(SchemaAndValue::schemaless(Value::Map(row)))
            }
            other => Ok(SchemaAndValue::schemaless(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(settings: &[(&str, &str)], value: Value, expect: Option<&str>) {
        let properties =
            settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let mut transform = make(&Config::parse(&[KEYS], &properties).unwrap(), Part::Record).unwrap();
        let record = ConnectRecord::new("shop.public.orders", SchemaAndValue::schemaless(value));
        let shown = transform
            .apply(record, None)
            .unwrap()
            .map(|record| format!("{} {}", record.topic, record.value.value));
        assert_eq!(shown.as_deref(), expect, "{settings:?}");
    }

    fn change(operation: &str, before: Value, after: Value) -> Value {
        let source = Value::map([("table", Value::from("orders")), ("lsn", Value::Int64(7))]);
        Value::map([("op", Value::from(operation)), ("before", before), ("after", after), ("source", source)])
    }

    #[test]
    fn a_logical_decoding_message_is_kept() {
        let message = change("m", Value::Null, Value::Null);
        check(&[], message.clone(), Some(&format!("shop.public.orders {message}")));
    }

    #[test]
    fn settings_of_debezium_1_have_its_defaults() {
        let event = |operation| change(operation, Value::map([("id", 1)]), Value::map([("id", 2)]));
        check(&[("add.source.fields", "lsn")], event("u"), Some("shop.public.orders {id=2, __lsn=7}"));
        check(&[("add.source.fields", "lsn")], event("d"), None);
        check(&[("drop.deletes", "false")], event("d"), Some("shop.public.orders null"));
        let config =
            Config::parse(&[KEYS], &[("operation.header".to_owned(), "true".to_owned())].into()).unwrap();
        let record = ConnectRecord::new("t", SchemaAndValue::schemaless(event("u")));
        let record = make(&config, Part::Record).unwrap().apply(record, None).unwrap().unwrap();
        assert!(
            record
                .headers
                .iter()
                .any(|header| header.key == "__debezium-operation" && header.value.value == "u".into())
        );
    }

    #[test]
    fn a_schemaless_event_is_left_to_a_transform_that_extracts_its_row() {
        for (field, expected) in [("after", "{id=1, source=2}"), ("id", "1"), ("source", "2")] {
            let settings = [
                ("", "a,b"),
                (".a.type", "ExtractNewRecordState"),
                (".b.type", "ExtractField$Value"),
                (".b.field", field),
            ];
            let mut chain = crate::transform::Chain::parse(
                &settings.map(|(name, value)| (format!("transforms{name}"), value.to_owned())).into(),
            )
            .unwrap();
            let event =
                SchemaAndValue::schemaless(change("c", Value::Null, Value::map([("id", 1), ("source", 2)])));
            assert_eq!(
                chain.apply(ConnectRecord::new("t", event), None).unwrap().unwrap().value.value.to_string(),
                expected
            );
        }
    }

    #[test]
    fn the_new_row_is_left_of_a_change() {
        let row = || Value::map([("id", 1), ("city", 2)]);
        let is_delete = || change("d", row(), Value::Null);
        check(&[], change("c", Value::Null, row()), Some("shop.public.orders {id=1, city=2}"));
        check(&[], is_delete(), Some("shop.public.orders null"));
        check(&[], Value::Null, Some("shop.public.orders null"));
        check(&[("delete.tombstone.handling.mode", "drop")], Value::Null, None);
        check(
            &[("delete.tombstone.handling.mode", "delete-to-tombstone")],
            is_delete(),
            Some("shop.public.orders null"),
        );
        check(
            &[("delete.handling.mode", "rewrite")],
            is_delete(),
            Some("shop.public.orders {id=1, city=2, __deleted=true}"),
        );
        check(
            &[("drop.tombstones", "false"), ("delete.handling.mode", "none")],
            is_delete(),
            Some("shop.public.orders null"),
        );
        check(&[("drop.tombstones", "true")], Value::Null, None);
        check(
            &[("add.fields", "op,lsn,absent,source.table:name,before.id")],
            change("u", Value::Null, row()),
            Some("shop.public.orders {id=1, city=2, __op=u, __lsn=7, __name=orders, __before_id=null}"),
        );
        check(&[], Value::map([("ts_ms", 1)]), Some("shop.public.orders {ts_ms=1}"));
    }
}
