//! Single message transforms (SMTs): per-record changes, applied in a configured chain.
//!
//! ```text
//! transforms=mask,route
//! transforms.mask.type=org.apache.kafka.connect.transforms.MaskField$Value
//! transforms.mask.fields=card_no
//! transforms.mask.predicate=paid        predicates=paid, predicates.paid.type=…
//! ```
//! `TRANSFORMS` lists the built-in ones. Most have a key and a value variant, which differ only in their
//! `Part`.

mod add_field;
mod by_logical_table_router;
mod cast;
mod chain;
mod change_case;
mod date_format;
mod debezium_transform;
mod drop_headers;
mod drop_part;
mod event_router;
mod extract_field;
mod extract_new_record_state;
mod extract_topic;
mod field_path;
mod filter;
mod filter_by_condition;
mod flatten;
mod gzip_decompress;
mod header_from;
mod hoist_field;
mod insert_field;
mod insert_header;
mod json_path;
mod mask_field;
mod message_timestamp_router;
mod predicate;
mod regex_router;
mod replace_field;
mod schema_cache;
mod set_schema_metadata;
mod set_timestamp;
#[cfg(test)]
mod tests;
mod timestamp_converter;
mod timestamp_router;
mod tombstone_handler;
mod value_to_key;

pub(crate) use chain::{Chain, check_chain};
pub(crate) use chain::{filter_or_router, may_change_keys, may_route};
pub use date_format::DateFormat;
pub(crate) use predicate::{PREDICATES, PredicatePlugin};

use crate::config::{Config, ConfigKey, Properties};
use crate::data::{SchemaAndValue, Struct, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;
use crate::warnings::Warnings;

/// Transforms one record at a time.
pub(crate) trait Transform: Send {
    /// Returns the transformed record, or `None` to drop it. `offset` is the Kafka offset of a sink record.
    ///
    /// # Errors
    /// A record that the transform cannot be applied to.
    fn apply(&mut self, record: ConnectRecord, offset: Option<i64>) -> Result<Option<ConnectRecord>>;
}

/// The part of a record that a transform operates on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The record's key. The class name ends in `$Key`.
    Key,
    /// The record's value. The class name ends in `$Value`.
    Value,
    /// The whole record. The transform has no key or value variant.
    Record,
}

/// The definition of a transform class.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransformPlugin {
    /// The transform's fully qualified Java class name.
    pub(crate) class: &'static str,
    /// The transform's config keys, without the prefix.
    pub(crate) keys: &'static [ConfigKey],
    part: Part,
    make: fn(&Config, Part) -> Result<Box<dyn Transform>>,
}

/// Defines the transform class `OWNER.connect.transforms.NAME`, for the key, the value or the whole record. The
/// default owner is Apache Kafka.
macro_rules! plugin {
    ($name:literal, $module:ident, $part:ident) => {
        plugin!("org.apache.kafka", $name, $module, $part)
    };
    ($owner:literal, $name:literal, $module:ident, $part:ident) => {
        TransformPlugin {
            class: concat!($owner, ".connect.transforms.", $name),
            keys: $module::KEYS,
            part: Part::$part,
            make: $module::make,
        }
    };
}

/// Defines a transform class of kafka-connect-transform-common.
macro_rules! common {
    ($name:literal, $keys:expr, $make:path, $part:ident) => {
        TransformPlugin {
            class: concat!("com.github.jcustenborder.kafka.connect.transform.common.", $name),
            keys: $keys,
            part: Part::$part,
            make: $make,
        }
    };
}

/// The built-in transforms, in the order of `/connector-plugins`.
pub(crate) const TRANSFORMS: &[TransformPlugin] = &[
    plugin!("Cast$Key", cast, Key),
    plugin!("Cast$Value", cast, Value),
    plugin!("DropHeaders", drop_headers, Record),
    plugin!("ExtractField$Key", extract_field, Key),
    plugin!("ExtractField$Value", extract_field, Value),
    plugin!("Filter", filter, Record),
    plugin!("Flatten$Key", flatten, Key),
    plugin!("Flatten$Value", flatten, Value),
    plugin!("HeaderFrom$Key", header_from, Key),
    plugin!("HeaderFrom$Value", header_from, Value),
    plugin!("HoistField$Key", hoist_field, Key),
    plugin!("HoistField$Value", hoist_field, Value),
    plugin!("InsertField$Key", insert_field, Key),
    plugin!("InsertField$Value", insert_field, Value),
    plugin!("InsertHeader", insert_header, Record),
    plugin!("MaskField$Key", mask_field, Key),
    plugin!("MaskField$Value", mask_field, Value),
    plugin!("RegexRouter", regex_router, Record),
    plugin!("ReplaceField$Key", replace_field, Key),
    plugin!("ReplaceField$Value", replace_field, Value),
    plugin!("SetSchemaMetadata$Key", set_schema_metadata, Key),
    plugin!("SetSchemaMetadata$Value", set_schema_metadata, Value),
    plugin!("TimestampConverter$Key", timestamp_converter, Key),
    plugin!("TimestampConverter$Value", timestamp_converter, Value),
    plugin!("TimestampRouter", timestamp_router, Record),
    plugin!("ValueToKey", value_to_key, Record),
    TransformPlugin {
        class: "io.debezium.transforms.ExtractNewRecordState",
        keys: extract_new_record_state::KEYS,
        part: Part::Record,
        make: extract_new_record_state::make,
    },
    TransformPlugin {
        class: "io.debezium.transforms.UnwrapFromEnvelope",
        keys: extract_new_record_state::KEYS,
        part: Part::Record,
        make: extract_new_record_state::make_older,
    },
    TransformPlugin {
        class: "io.debezium.transforms.ByLogicalTableRouter",
        keys: by_logical_table_router::KEYS,
        part: Part::Record,
        make: by_logical_table_router::make,
    },
    TransformPlugin {
        class: "io.debezium.transforms.outbox.EventRouter",
        keys: event_router::KEYS,
        part: Part::Record,
        make: event_router::make,
    },
    plugin!("org.apache.iceberg", "DebeziumTransform", debezium_transform, Record),
    plugin!("io.tabular.iceberg", "DebeziumTransform", debezium_transform, Record),
    plugin!("io.confluent", "Drop$Key", drop_part, Key),
    plugin!("io.confluent", "Drop$Value", drop_part, Value),
    plugin!("io.confluent", "ExtractTopic$Key", extract_topic, Key),
    plugin!("io.confluent", "ExtractTopic$Value", extract_topic, Value),
    plugin!("io.confluent", "Filter$Key", filter_by_condition, Key),
    plugin!("io.confluent", "Filter$Value", filter_by_condition, Value),
    plugin!("io.confluent", "Flatten$Key", flatten, Key),
    plugin!("io.confluent", "Flatten$Value", flatten, Value),
    plugin!("io.confluent", "GzipDecompress$Key", gzip_decompress, Key),
    plugin!("io.confluent", "GzipDecompress$Value", gzip_decompress, Value),
    plugin!("io.confluent", "ReplaceField$Key", replace_field, Key),
    plugin!("io.confluent", "ReplaceField$Value", replace_field, Value),
    plugin!("io.confluent", "ExtractTopic$Header", extract_topic, Record),
    plugin!("io.confluent", "MessageTimestampRouter", message_timestamp_router, Record),
    plugin!("io.confluent", "TombstoneHandler", tombstone_handler, Record),
    common!("ChangeCase$Key", change_case::KEYS, change_case::make, Key),
    common!("ChangeCase$Value", change_case::KEYS, change_case::make, Value),
    common!("ExtractNestedField$Key", add_field::NESTED_KEYS, add_field::make_nested, Key),
    common!("ExtractNestedField$Value", add_field::NESTED_KEYS, add_field::make_nested, Value),
    common!("ExtractTimestamp$Key", set_timestamp::KEYS, set_timestamp::make, Key),
    common!("ExtractTimestamp$Value", set_timestamp::KEYS, set_timestamp::make, Value),
    common!("TimestampNowField$Key", add_field::NOW_KEYS, add_field::make_now, Key),
    common!("TimestampNowField$Value", add_field::NOW_KEYS, add_field::make_now, Value),
    common!("TopicNameToField$Key", add_field::TOPIC_KEYS, add_field::make_topic, Key),
    common!("TopicNameToField$Value", add_field::TOPIC_KEYS, add_field::make_topic, Value),
    common!("ChangeTopicCase", change_case::KEYS, change_case::make, Record),
    common!("TimestampNow", &[], set_timestamp::make_now, Record),
];

impl TransformPlugin {
    /// Finds a transform by its fully qualified or simple class name.
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        let external = crate::external::transforms();
        // A plugin's transform with the class of a built-in one was loaded only because it replaces that one.
        let replacing = external.iter().copied().find(|plugin| plugin.class == name);
        let is_named = |plugin: &&Self| name == plugin.class || plugin.class.rsplit('.').next() == Some(name);
        replacing.or_else(|| TRANSFORMS.iter().chain(external).find(is_named))
    }

    /// Returns the built-in transforms, followed by those of plugins.
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        TRANSFORMS.iter().chain(crate::external::transforms())
    }

    /// Defines a transform that a plugin provides. The class to start is taken from the setting `type`.
    pub(crate) fn external(class: &'static str, keys: &'static [ConfigKey]) -> Self {
        Self { class, keys, part: Part::Record, make: |config, _| crate::external::start_transform(config) }
    }

    fn is_external(&self) -> bool {
        crate::external::transforms().iter().any(|plugin| plugin.class == self.class)
    }

    /// Creates and configures the transform.
    ///
    /// # Errors
    /// The first missing or invalid config value.
    pub(crate) fn make(&self, properties: &Properties) -> Result<Box<dyn Transform>> {
        (self.make)(&Config::parse(&[self.keys], properties)?, self.part)
    }

    fn make_with_warnings(&self, properties: &Properties, warnings: &Warnings) -> Result<Box<dyn Transform>> {
        (self.make)(&Config::parse(&[self.keys], properties)?.with_warnings(warnings.clone()), self.part)
    }
}

impl Part {
    /// Returns this part of a record.
    fn of(self, record: &mut ConnectRecord) -> &mut SchemaAndValue {
        match self {
            Self::Key => &mut record.key,
            Self::Value | Self::Record => &mut record.value,
        }
    }
}

/// Returns whether a value is a change event of Debezium, and not a heartbeat or a schema change.
fn is_envelope(value: &SchemaAndValue) -> bool {
    let Value::Struct(fields) = &value.value else { return false };
    fields.schema().name.as_deref().is_some_and(|name| name.ends_with(".Envelope"))
}

/// Returns the value as a struct, as a transform requires of data with a schema.
fn require_struct(value: Value, purpose: &str) -> Result<Struct> {
    match value {
        Value::Struct(value) => Ok(value),
        other => Err(Error::data(format!(
            "Only Struct objects supported for [{purpose}], found: {}",
            other.kind()
        ))),
    }
}

/// Returns the value as a map, as a transform requires of schemaless data.
fn require_map(value: Value, purpose: &str) -> Result<Box<crate::data::Map>> {
    match value {
        Value::Map(value) => Ok(value),
        other => Err(Error::data(format!(
            "Only Map objects supported in absence of schema for [{purpose}], found: {}",
            other.kind()
        ))),
    }
}
