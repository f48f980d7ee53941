//! Debezium's adjustment of field and schema names to those that Avro allows.

use connect::config::{Config, ConfigKey, Type, Validator};

use crate::common::config_keys::key;

const MODES: Validator = Validator::OneOfAnyCase(&["none", "avro", "avro_unicode"]);

pub(crate) const FIELDS: ConfigKey = key(
    "field.name.adjustment.mode",
    Type::String,
    "Replaces the characters of column names that Avro forbids: avro with _, avro_unicode with _uxxxx.",
)
.default("none")
.validator(MODES);
pub(crate) const SANITIZE: ConfigKey =
    key("sanitize.field.names", Type::Boolean, "The older name of field.name.adjustment.mode=avro.")
        .default("false");
pub(crate) const SCHEMAS: ConfigKey =
    key("schema.name.adjustment.mode", Type::String, "The same for the names of schemas.")
        .default("none")
        .validator(MODES);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Adjustment {
    None,
    Underscore,
    Unicode,
}

impl Adjustment {
    /// Returns the adjustments for field names and for schema names.
    pub(crate) fn of(config: &Config) -> (Self, Self) {
        let mode = |key: ConfigKey| match &*config.string(key.name).to_ascii_lowercase() {
            "avro" => Self::Underscore,
            "avro_unicode" => Self::Unicode,
            _ if key.name == FIELDS.name && config.boolean(SANITIZE.name) => Self::Underscore,
            _ => Self::None,
        };
        (mode(FIELDS), mode(SCHEMAS))
    }

    pub(crate) fn field(self, name: &str) -> String {
        if self == Self::None {
            return name.to_owned();
        }
        let mut adjusted = String::new();
        for unit in name.encode_utf16() {
            match u8::try_from(unit).ok().filter(u8::is_ascii_alphanumeric) {
                Some(digit @ b'0'..=b'9') if adjusted.is_empty() => adjusted.extend(['_', digit.into()]),
                Some(valid) => adjusted.push(valid.into()),
                None if self == Self::Unicode => adjusted += &format!("_u{unit:04x}"),
                None => adjusted.push('_'),
            }
        }
        adjusted
    }

    /// Dots separate the parts of a schema's name.
    pub(crate) fn schema(self, name: &str) -> String {
        name.split('.').map(|part| self.field(part)).collect::<Vec<_>>().join(".")
    }
}
