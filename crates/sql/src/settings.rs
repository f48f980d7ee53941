//! The properties of a session or server, and those of a WITH clause.

pub(crate) mod limits;
pub(crate) mod property_validation;
pub(crate) mod session_limits;

use std::collections::BTreeMap;

use crate::budget::Budget;
use crate::error::{Error, Result, did_you_mean};
use crate::ksql::catalog::{TimestampColumn, Windowing};
use crate::record_formats::{Encoding, Format, Nulls};
use crate::syntax::expression::Unit;
use crate::syntax::statement::Setting;

/// Properties by their names, such as `auto.offset.reset`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Properties(pub(crate) BTreeMap<String, String>);

impl Properties {
    /// Returns a property, whether it is spelled with the prefix `ksql.streams.` or without.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.get(name).or_else(|| self.0.get(&format!("ksql.streams.{name}")));
        found.or_else(|| self.0.get(name.strip_prefix("ksql.streams.")?)).map(String::as_str)
    }

    /// Overrides properties, whether they are spelled with `ksql.streams.` or without.
    pub(crate) fn overlay(&mut self, others: impl IntoIterator<Item = (String, String)>) {
        for (name, value) in others {
            self.0.retain(|known, _| property_validation::bare(known) != property_validation::bare(&name));
            self.0.insert(name, value);
        }
    }

    pub(crate) fn starts_at_earliest(&self) -> bool {
        self.get("auto.offset.reset").is_some_and(|value| value.trim().eq_ignore_ascii_case("earliest"))
    }

    pub(crate) fn number(&self, name: &str, default: i64) -> i64 {
        self.get(name).and_then(|text| text.trim().parse().ok()).unwrap_or(default)
    }

    pub(crate) fn limit(&self, (name, default, _): limits::Limit) -> u64 {
        self.get(name).and_then(|text| text.trim().parse().ok()).unwrap_or(default)
    }

    pub(crate) fn row_budget(&self) -> Budget {
        Budget::new(self.limit(limits::ROW_MEMORY) as usize)
    }

    /// Returns a boolean property.
    pub(crate) fn is(&self, name: &str, default: bool) -> bool {
        self.get(name).map_or(default, |text| text.trim().eq_ignore_ascii_case("true"))
    }
}

/// All valid property names of a WITH clause.
const KNOWN: &[&str] = &[
    "KAFKA_TOPIC",
    "FORMAT",
    "KEY_FORMAT",
    "VALUE_FORMAT",
    "PARTITIONS",
    "REPLICAS",
    "RETENTION_MS",
    "CLEANUP_POLICY",
    "TIMESTAMP",
    "TIMESTAMP_FORMAT",
    "WINDOW_TYPE",
    "WINDOW_SIZE",
    "WRAP_SINGLE_VALUE",
    "KEY_DELIMITER",
    "VALUE_DELIMITER",
    "KEY_SCHEMA_ID",
    "VALUE_SCHEMA_ID",
    "KEY_SCHEMA_FULL_NAME",
    "VALUE_SCHEMA_FULL_NAME",
    "VALUE_AVRO_SCHEMA_FULL_NAME",
    "KEY_PROTOBUF_NULLABLE_REPRESENTATION",
    "VALUE_PROTOBUF_NULLABLE_REPRESENTATION",
    "QUERY_ID",
    "SOURCED_BY_CONNECTOR",
];

/// A parsed WITH clause.
#[derive(Clone, Debug, Default)]
pub(crate) struct With(BTreeMap<&'static str, Setting>);

impl With {
    pub(crate) fn read(settings: &[(String, Setting)]) -> Result<Self> {
        let mut read = BTreeMap::new();
        for (name, value) in settings {
            let Some(known) = KNOWN.iter().find(|known| known.eq_ignore_ascii_case(name)) else {
                let near = did_you_mean(name, KNOWN.iter().copied());
                return Err(Error::statement(format!(
                    "Invalid config variable(s) in the WITH clause: {name}.{near}"
                )));
            };
            read.insert(*known, value.clone());
        }
        Ok(Self(read))
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        self.0.get(name).map(Setting::to_string)
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        let number = value.to_string().trim().parse::<i64>();
        number.map(Some).map_err(|_| {
            Error::statement(format!("Configuration {name} is invalid: '{value}' is not a number"))
        })
    }

    fn truth(&self, name: &str) -> Result<Option<bool>> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        match value.to_string().to_lowercase().as_str() {
            "true" => Ok(Some(true)),
            "false" => Ok(Some(false)),
            _ => Err(Error::statement(format!(
                "Configuration {name} is invalid: '{value}' is neither true nor false"
            ))),
        }
    }

    /// The format that the clause names for keys or values.
    pub(crate) fn format(&self, is_key: bool) -> Result<Option<Format>> {
        let name = if is_key { "KEY_FORMAT" } else { "VALUE_FORMAT" };
        if self.0.contains_key(name) && self.0.contains_key("FORMAT") {
            return Err(Error::statement(format!("Cannot supply both '{name}' and 'FORMAT' properties")));
        }
        self.text(name).or_else(|| self.text("FORMAT")).map(|name| Format::of(&name)).transpose()
    }

    /// Returns the format of keys or values, with its options. `otherwise` supplies the format if the clause names
    /// none, and the default options if its format is the same.
    pub(crate) fn encoding(
        &self,
        is_key: bool,
        otherwise: impl FnOnce() -> Result<Encoding>,
    ) -> Result<Encoding> {
        let mut encoding = match self.format(is_key)? {
            Some(format) => {
                let other = otherwise().ok().filter(|other| other.format == format);
                other.unwrap_or_else(|| Encoding::new(format))
            }
            None => otherwise()?,
        };

        let name = if is_key { "KEY_DELIMITER" } else { "VALUE_DELIMITER" };
        if let Some(text) = self.text(name) {
            encoding.delimiter = delimiter(name, &text)?;
        }
        if !is_key {
            encoding.wrap = self.truth("WRAP_SINGLE_VALUE")?.or(encoding.wrap);
        }
        self.schema(is_key, &mut encoding)?;
        Ok(encoding)
    }

    /// Applies the clause's options for a registered schema to the encoding of the keys (`is_key`) or values.
    fn schema(&self, is_key: bool, encoding: &mut Encoding) -> Result<()> {
        let part = if is_key { "KEY" } else { "VALUE" };
        let format = encoding.format;

        let name = format!("{part}_SCHEMA_ID");
        if let Some(id) = self.number(&name)? {
            if format.registers().is_none() {
                return Err(Error::statement(format!(
                    "{part}_FORMAT should support schema inference when {name} is provided. Current format is {}.",
                    format.name()
                )));
            }
            encoding.schema_id = Some(id as i32);
        }

        let avro_name = if is_key { None } else { self.text("VALUE_AVRO_SCHEMA_FULL_NAME") };
        if let Some(name) = self.text(&format!("{part}_SCHEMA_FULL_NAME")).or(avro_name) {
            if name.trim().is_empty() {
                return Err(Error::statement("The full name of a schema cannot be empty."));
            }
            if format.registers().is_none_or(|kind| kind == registry::Kind::Json) {
                return Err(Error::statement(format!(
                    "{} does not support the full name of a schema",
                    format.name()
                )));
            }
            encoding.full_name = Some(name);
        }

        let name = format!("{part}_PROTOBUF_NULLABLE_REPRESENTATION");
        if let Some(text) = self.text(&name) {
            if !matches!(format, Format::Protobuf | Format::ProtobufNosr) {
                return Err(Error::statement(format!("{} does not support {name}", format.name())));
            }
            encoding.nulls = match text.to_uppercase().as_str() {
                "OPTIONAL" => Nulls::Optional,
                "WRAPPER" => Nulls::Wrapped,
                _ => return Err(Error::statement(format!("{name} is OPTIONAL or WRAPPER, not '{text}'"))),
            };
        }
        Ok(())
    }

    pub(crate) fn topic_configs(&self) -> Vec<(&'static str, String)> {
        let names = [("RETENTION_MS", "retention.ms"), ("CLEANUP_POLICY", "cleanup.policy")];
        names
            .into_iter()
            .filter_map(|(name, config)| Some((config, self.text(name)?.to_lowercase().replace(' ', ""))))
            .collect()
    }

    pub(crate) fn windowing(&self) -> Result<Option<Windowing>> {
        let size = self.text("WINDOW_SIZE").map(|text| duration(&text)).transpose()?;
        let Some(kind) = self.text("WINDOW_TYPE") else { return Ok(None) };
        let size_of = |size: Option<i64>| {
            size.ok_or_else(|| {
                Error::statement(format!(
                    "{kind} windows require 'WINDOW_SIZE' to be provided in the WITH clause."
                ))
            })
        };

        match kind.to_uppercase().as_str() {
            "SESSION" if size.is_some() => {
                Err(Error::syntax(0, "'WINDOW_SIZE' should not be set for SESSION windows."))
            }
            "SESSION" => Ok(Some(Windowing::Session)),
            "TUMBLING" => Ok(Some(Windowing::Time { size: size_of(size)?, hops: false })),
            "HOPPING" => Ok(Some(Windowing::Time { size: size_of(size)?, hops: true })),
            _ => Err(Error::statement(format!(
                "Configuration WINDOW_TYPE is invalid: '{kind}' is not SESSION, TUMBLING or HOPPING"
            ))),
        }
    }

    pub(crate) fn timestamp(&self) -> Option<TimestampColumn> {
        let name = self.text("TIMESTAMP")?;
        let column = match name.strip_prefix('`').and_then(|name| name.strip_suffix('`')) {
            Some(quoted) => quoted.to_owned(),
            None => name.to_uppercase(),
        };
        Some(TimestampColumn { column, format: self.text("TIMESTAMP_FORMAT") })
    }
}

fn delimiter(name: &str, text: &str) -> Result<char> {
    let invalid = |why: &str| Err(Error::statement(format!("Configuration {name} is invalid: {why}")));
    match text {
        "TAB" => return Ok('\t'),
        "SPACE" => return Ok(' '),
        text if text.trim().is_empty() => {
            return invalid("a delimiter cannot be empty; use TAB or SPACE for whitespace");
        }
        _ => {}
    }

    let mut chars = text.chars();
    match (chars.next(), chars.next()) {
        (Some(c), None) => Ok(c),
        _ => invalid(&format!("'{text}' is not a single character, TAB or SPACE")),
    }
}

/// Parses a duration such as `30 SECONDS`, and returns it in milliseconds.
fn duration(text: &str) -> Result<i64> {
    let invalid = |why: &str| {
        Error::syntax(0, format!("Configuration WINDOW_SIZE is invalid: Invalid duration: '{text}'. {why}"))
    };
    let (number, unit) =
        text.trim().split_once(char::is_whitespace).ok_or_else(|| invalid("Use the form '30 SECONDS'."))?;
    let number: i64 = number.parse().map_err(|_| invalid("It must begin with a number."))?;
    let unit = Unit::of(unit.trim()).and_then(Unit::millis).ok_or_else(|| invalid("Unknown time unit."))?;
    number.checked_mul(unit).ok_or_else(|| invalid("It is too long."))
}
