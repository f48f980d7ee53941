//! Chooses the class and the settings of a task's converters, from those of its connector and its worker.

use bytes::Bytes;

use super::config::{SCHEMA_HEADERS, WorkerConfig};
use crate::Release;
use crate::config::{Config, Properties};
use crate::converter::declared::{self, Types};
use crate::converter::json::{Encoding, JsonConverter};
use crate::converter::{self, Converter, ConverterPlugin};
use crate::data::{SchemaAndValue, Value};
use crate::error::{Error, Result};
use crate::plugin::Plugin;

/// The prefix of a worker's converter settings that apply to connectors from before 1.1, in place of those without it.
pub const LEGACY_PREFIX: &str = "legacy.";

/// The class and the settings of one converter.
pub(super) struct ConverterChoice {
    class: String,
    pub(super) settings: Properties,
    /// Whether the connector names the class.
    pub(super) is_named: bool,
}

/// Whether a source adds schema headers, and a sink detects formats.
pub(super) fn has_schema_headers(worker: &WorkerConfig, connector: &Config) -> bool {
    worker.values().boolean(SCHEMA_HEADERS) && connector.created_by() >= Release::V1_1
}

/// Returns the types that a connector gets from registered schemas. An external plugin expects Confluent's.
pub(super) fn types_for(plugin: &Plugin, connector: &Config) -> Types {
    if plugin.is_source() || connector.created_by() < Release::V1_2 || crate::external::is_external(plugin) {
        return Types::Connect;
    }
    let converts_times = connector.originals().iter().any(|(name, class)| {
        name.starts_with("transforms.")
            && name.ends_with(".type")
            && (class.contains("Timestamp") || class.contains("Cast"))
    });
    if converts_times { Types::DeclaredExceptTimes } else { Types::Declared }
}

impl ConverterChoice {
    pub(super) fn with_types(mut self, types: Types) -> Self {
        if types != Types::Connect && ["Avro", "Protobuf", "JsonSchema"].iter().any(|name| self.is(name)) {
            self.settings.insert(declared::SETTING.to_owned(), types.name().to_owned());
        }
        self
    }

    /// Returns the converter that a connector uses for `part`, which is `key`, `value` or `header`.
    pub(super) fn of_connector(worker: &WorkerConfig, connector: &Config, part: &str) -> Self {
        let key = format!("{part}.converter");
        let own = connector.with_prefix(&format!("{key}."));
        if let Some(class) = connector.originals().get(&key) {
            return Self::new(worker, part, class, own);
        }
        let mut choice = Self::of_worker(worker, connector.created_by(), part);
        if choice.takes_overrides(worker, connector) {
            choice.settings.extend(own);
        }
        choice
    }

    pub(super) fn of_worker(worker: &WorkerConfig, release: Release, part: &str) -> Self {
        let key = format!("{part}.converter");
        let legacy_key = format!("{LEGACY_PREFIX}{key}");
        let (key, class) = match worker.originals().get(&legacy_key) {
            Some(class) if release < Release::V1_1 => (&legacy_key, class.as_str()),
            _ => (&key, worker.values().string(&key)),
        };
        let settings = worker.values().with_prefix(&format!("{key}."));
        Self { is_named: false, ..Self::new(worker, part, class, settings) }
    }

    pub(super) fn new(worker: &WorkerConfig, part: &str, class: &str, mut settings: Properties) -> Self {
        settings.insert("converter.type".to_owned(), part.to_owned());
        if let Some(url) = worker.values().optional("schema.registry.url") {
            settings.entry("schema.registry.url".to_owned()).or_insert_with(|| url.to_owned());
        }
        Self { class: class.trim().to_owned(), settings, is_named: true }
    }

    /// Returns whether the connector's converter settings apply although the class is the worker's. Apache Kafka
    /// ignores such settings. Here they apply only to `JsonConverter`, because another class could send the worker's
    /// login to an address that the connector chose.
    fn takes_overrides(&self, worker: &WorkerConfig, connector: &Config) -> bool {
        has_schema_headers(worker, connector) && self.is("JsonConverter")
    }

    pub(super) fn is(&self, name: &str) -> bool {
        let class = |name| ConverterPlugin::find(name).map(|plugin| plugin.class);
        class(&self.class) == class(name)
    }

    /// Returns the encoding of payloads if this is the built-in converter for JSON without an envelope, and otherwise
    /// `None`.
    pub(super) fn schemaless_encoding(&self) -> Option<Encoding> {
        let is_replaced = crate::external::converters().iter().any(|plugin| plugin.class == self.class);
        if !self.is("JsonConverter") || is_replaced {
            return None;
        }
        JsonConverter::parse(&self.settings).ok()?.schemaless_encoding()
    }

    pub(super) fn make(&self) -> Result<Box<dyn Converter>> {
        converter::make(&self.class, &self.settings)
    }
}

/// Creates a task's converter for keys, values or headers.
pub(crate) fn converter(
    worker: &WorkerConfig,
    plugin: &Plugin,
    connector: &Config,
    part: &str,
) -> Result<Box<dyn Converter>> {
    let key = format!("{part}.converter");
    let choice =
        ConverterChoice::of_connector(worker, connector, part).with_types(types_for(plugin, connector));
    let converter = choice.make().map_err(|error| Error::config(format!("{key}: {error}")))?;
    if choice.is_named {
        return Ok(converter);
    }

    for (name, value) in connector.with_prefix(&format!("{key}.")) {
        if choice.settings.get(&name) != Some(&value) && name != "plugin.version" {
            let message = format_args!("it has no effect, unless the connector also sets {key}");
            connector.warnings().warn(&format!("{key}.{name}"), message);
        }
    }

    // A mirror copies bytes unchanged. The exception is a mirror from before 1.1 on a worker without schema headers,
    // whose consumers may rely on the converters that the worker's file names.
    let copies_bytes = connector.created_by() >= Release::V1_1 || worker.values().boolean(SCHEMA_HEADERS);
    if copies_bytes && plugin.class.starts_with("org.apache.kafka.connect.mirror.") {
        return Ok(Box::new(RawBytes(converter)));
    }
    Ok(converter)
}

/// A converter that writes bytes unchanged. A value that a transform has turned into another type goes through the
/// inner converter.
struct RawBytes(Box<dyn Converter>);

impl Converter for RawBytes {
    fn write(&self, topic: &str, data: &SchemaAndValue) -> Result<Option<Bytes>> {
        match &data.value {
            Value::Null => Ok(None),
            Value::Bytes(bytes) => Ok(Some(bytes.clone())),
            _ => self.0.write(topic, data),
        }
    }

    fn read(&self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        self.0.read(topic, bytes)
    }
}
