//! Converters serialize and deserialize the parts of a record: `key.converter`, `value.converter` and
//! `header.converter`.
//!
//! [`CONVERTERS`] lists the built-in ones.

mod binary_data;
pub(crate) mod json;
mod primitives;
pub(crate) mod schema_header;
mod schema_registry;
mod simple_header;

#[doc(hidden)]
pub use json::iso_8601;
#[doc(hidden)]
pub use schema_registry::declared;
pub use schema_registry::{AvroDecoder, AvroEncoder};
#[doc(hidden)]
pub use simple_header::RAW_HEADER;
pub(crate) use simple_header::parse as parse_literal;

use bytes::Bytes;
use client::{RecordHeader, RecordHeaders};

use crate::config::{Config, ConfigKey, Importance, Properties, Type, Validator};
use crate::data::SchemaAndValue;
use crate::error::{Error, Result};

/// Serializes and deserializes a record's key, value or header value.
pub trait Converter: Send + Sync {
    /// Serializes a value. Returns `None` for null if the format has no encoding for it.
    ///
    /// # Errors
    /// A value that the format cannot hold.
    fn write(&self, topic: &str, data: &SchemaAndValue) -> Result<Option<Bytes>>;

    /// Deserializes a value.
    ///
    /// # Errors
    /// Bytes that are not of this format.
    fn read(&self, topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue>;

    /// Like [`Self::write`], for a converter that reads or changes the record's headers.
    ///
    /// # Errors
    /// A value that the format cannot hold.
    fn write_with_headers(
        &self,
        topic: &str,
        data: &SchemaAndValue,
        _headers: &mut Vec<RecordHeader>,
    ) -> Result<Option<Bytes>> {
        self.write(topic, data)
    }

    /// Like [`Self::read`], for a converter that reads the record's headers.
    ///
    /// # Errors
    /// Bytes that are not of this format.
    fn read_with_headers(
        &self,
        topic: &str,
        bytes: Option<&Bytes>,
        _headers: &RecordHeaders,
    ) -> Result<SchemaAndValue> {
        self.read(topic, bytes)
    }
}

/// The definition of a converter class.
#[derive(Clone, Copy, Debug)]
pub struct ConverterPlugin {
    /// The converter's fully qualified Java class name.
    pub class: &'static str,
    /// The converter's config keys, without the prefix.
    pub keys: &'static [ConfigKey],
    /// Whether the converter can convert headers.
    pub header: bool,
    /// Whether the converter can convert keys and values.
    pub value: bool,
    make: fn(&Config) -> Result<Box<dyn Converter>>,
}

/// The property that tells a plugin's converter its class.
pub(crate) const CLASS: &str = "ottla.converter.class";

pub(crate) const TYPE: ConfigKey = ConfigKey::new(
    "converter.type",
    Type::String,
    Importance::Low,
    "The part of a record that the converter handles.",
)
.validator(Validator::OneOf(&["key", "value", "header"]));

/// The built-in converters, in the order of `/connector-plugins`.
pub const CONVERTERS: &[ConverterPlugin] = &[
    of("org.apache.kafka.connect.converters.BooleanConverter", &[TYPE], primitives::boolean),
    of("org.apache.kafka.connect.converters.ByteArrayConverter", &[TYPE], primitives::bytes),
    of("org.apache.kafka.connect.converters.DoubleConverter", &[TYPE], primitives::double),
    of("org.apache.kafka.connect.converters.FloatConverter", &[TYPE], primitives::float),
    of("org.apache.kafka.connect.converters.IntegerConverter", &[TYPE], primitives::integer),
    of("org.apache.kafka.connect.converters.LongConverter", &[TYPE], primitives::long),
    of("org.apache.kafka.connect.converters.ShortConverter", &[TYPE], primitives::short),
    of("org.apache.kafka.connect.json.JsonConverter", json::KEYS, json::make),
    of("org.apache.kafka.connect.storage.StringConverter", primitives::STRING_KEYS, primitives::string),
    ConverterPlugin {
        header: false,
        ..of("io.confluent.connect.avro.AvroConverter", schema_registry::KEYS, |config| {
            schema_registry::make(formats::Kind::Avro, config)
        })
    },
    ConverterPlugin {
        header: false,
        ..of("io.confluent.connect.json.JsonSchemaConverter", schema_registry::KEYS, |config| {
            schema_registry::make(formats::Kind::Json, config)
        })
    },
    ConverterPlugin {
        header: false,
        ..of("io.confluent.connect.protobuf.ProtobufConverter", schema_registry::KEYS, |config| {
            schema_registry::make(formats::Kind::Protobuf, config)
        })
    },
    ConverterPlugin {
        header: false,
        ..of("io.debezium.converters.BinaryDataConverter", binary_data::KEYS, binary_data::make)
    },
    ConverterPlugin {
        header: false,
        ..of("io.debezium.converters.ByteBufferConverter", binary_data::KEYS, binary_data::make)
    },
    ConverterPlugin {
        value: false,
        ..of("org.apache.kafka.connect.storage.SimpleHeaderConverter", &[], simple_header::make)
    },
];

const fn of(
    class: &'static str,
    keys: &'static [ConfigKey],
    make: fn(&Config) -> Result<Box<dyn Converter>>,
) -> ConverterPlugin {
    ConverterPlugin { class, keys, header: true, value: true, make }
}

impl ConverterPlugin {
    /// Finds a converter by its fully qualified or simple class name.
    pub fn find(name: &str) -> Option<&'static Self> {
        let external = crate::external::converters();
        // A plugin's converter with the class of a built-in one was loaded only because it replaces that one.
        let replacing = external.iter().copied().find(|plugin| plugin.class == name);
        replacing.into_iter().chain(CONVERTERS).chain(external).find(|plugin| {
            let short = plugin.class.rsplit('.').next().unwrap_or_default();
            name == plugin.class || name == short || short.strip_suffix("Converter") == Some(name)
        })
    }

    /// Returns the built-in converters, followed by those of plugins.
    pub(crate) fn all() -> impl Iterator<Item = &'static Self> {
        CONVERTERS.iter().chain(crate::external::converters())
    }

    /// Defines a converter that a plugin provides. It converts keys and values, but not headers.
    pub(crate) fn external(class: &'static str, keys: &'static [ConfigKey]) -> Self {
        Self { header: false, ..of(class, keys, crate::external::start_converter) }
    }
}

/// Creates and configures the converter of this class.
///
/// # Errors
/// An unknown class, or an invalid config value.
pub fn make(class: &str, properties: &Properties) -> Result<Box<dyn Converter>> {
    let plugin = ConverterPlugin::find(class).ok_or_else(|| {
        Error::config(format!("Class {class} could not be found: no converter has this name."))
    })?;

    let mut properties = properties.clone();
    properties.entry(TYPE.name.to_owned()).or_insert_with(|| "value".to_owned());
    properties.insert(CLASS.to_owned(), plugin.class.to_owned());
    (plugin.make)(&Config::parse(&[plugin.keys], &properties)?)
}
