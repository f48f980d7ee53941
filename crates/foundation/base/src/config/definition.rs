//! Config definitions, like Kafka's `ConfigDef`, and values validated against them.
//!
//! The crate `codegen` emits the variant names of these enums, so a variant must be renamed there too.

use super::error::ConfigError;
use super::properties::Properties;
use super::value::Value;

#[cfg(test)]
mod tests;
mod validators;

/// A table of configs: those of a broker, a topic, a group or a client metrics subscription.
#[derive(Debug)]
pub struct Table {
    /// `broker`, `topic`, `group` or `client_metrics`.
    pub name: &'static str,
    /// The definitions, in validation order.
    pub definitions: &'static [Definition],
    /// Indexes into `definitions`, sorted by name.
    pub(crate) by_name: &'static [usize],
}

/// The definition of one config.
#[derive(Debug)]
pub struct Definition {
    /// Kafka's name.
    pub name: &'static str,
    /// The config's section in the config reference.
    pub section: &'static str,
    /// The type of the value.
    pub kind: Kind,
    /// The value when the config is not set.
    pub default: Default,
    /// The validator of the value.
    pub check: Check,
    /// The dynamic update mode. Applies only to the broker table.
    pub mode: Mode,
    /// Whether the config can be overridden per listener, with the prefix `listener.name.NAME.`.
    pub listener: bool,
    /// The importance that Kafka documents.
    pub importance: Importance,
    /// Whether the config is internal, and so described only if it is set.
    pub internal: bool,
    /// Whether the config is implemented. If not, its value is validated but has no effect.
    pub built: bool,
    /// Whether only the startup value takes effect. A dynamic update is stored and described, but not
    /// applied.
    pub at_start: bool,
    /// The config's synonyms in the same table, in order of precedence. For most configs, only the config itself.
    pub chain: &'static [&'static str],
    /// The broker configs that supply the default for a topic or group, in order of precedence.
    pub inherits: &'static [Inherited],
    /// The config's documentation.
    pub doc: &'static str,
}

/// Types of configs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// Text.
    String,
    /// 32 bits, signed.
    Int,
    /// 16 bits, signed.
    Short,
    /// 64 bits, signed.
    Long,
    /// A Java double.
    Double,
    /// A comma-separated list.
    List,
    /// The name of a Java class.
    Class,
    /// A sensitive string, which is never displayed.
    Password,
}

/// A config's default value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Default {
    /// No default: the config must be set.
    Required,
    /// The default is null.
    Null,
    /// This text, as Kafka prints it.
    Text(&'static str),
}

/// A config's validator.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Check {
    /// Any value of the type.
    Any,
    /// An integer within inclusive bounds, or one special value.
    Integer {
        /// The minimum.
        least: i64,
        /// The maximum.
        most: Option<i64>,
        /// A value that is also valid outside the bounds.
        or: Option<i64>,
    },
    /// Doubles within bounds, both inclusive.
    Double {
        /// The minimum.
        least: f64,
        /// The maximum.
        most: Option<f64>,
    },
    /// One of these strings.
    OneOf {
        /// The strings, in the order in which Kafka lists them.
        values: &'static [&'static str],
        /// Whether the comparison is case-insensitive.
        any_case: bool,
    },
    /// Not the empty string.
    NotEmpty,
    /// A list without blank entries. Duplicates are removed.
    List {
        /// The valid entries; empty allows any.
        values: &'static [&'static str],
        /// Whether the list may be empty.
        empty: bool,
    },
    /// `ID@HOST:PORT` entries.
    Voters,
    /// `HOST:PORT` entries.
    BootstrapServers,
    /// `*` alone, or `PARTITION:BROKER` entries.
    ThrottledReplicas,
    /// `latest`, `earliest`, or `by_duration:` and an ISO 8601 duration.
    OffsetReset,
}

/// A broker config's dynamic update mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Read-only: an update needs a restart.
    Static,
    /// Cluster-wide: can be updated as a cluster default or per broker.
    Cluster,
    /// Can be updated per broker only.
    PerBroker,
}

/// A config's documented importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Importance {
    /// High importance.
    High,
    /// Medium importance.
    Medium,
    /// Low importance.
    Low,
}

/// A broker config that supplies the default of a topic or group config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inherited {
    /// The broker config.
    pub name: &'static str,
    /// The unit conversion factor, for example from hours to milliseconds.
    pub factor: i64,
}

impl Inherited {
    /// Converts the broker config's value to the unit of the inheriting config.
    pub fn convert(&self, text: &str) -> String {
        match (self.factor, super::value::trim(text).parse::<i64>()) {
            (1, _) | (_, Err(_)) => text.to_owned(),
            (factor, Ok(number)) => number.saturating_mul(factor).to_string(),
        }
    }
}

impl Definition {
    /// Returns why the config does not apply to Ottla, if its documentation ends with such a reason.
    pub fn not_applicable(&self) -> Option<&'static str> {
        self.doc.split_once(" Not applicable to Ottla: ")?.1.strip_suffix('.')
    }

    /// Returns whether the value must never be displayed.
    pub fn sensitive(&self) -> bool {
        self.kind == Kind::Password
    }

    /// Parses and validates a value.
    ///
    /// # Errors
    /// If the value is invalid. The message matches Kafka's.
    pub fn parse(&self, text: &str) -> Result<Value, ConfigError> {
        let shown = if self.sensitive() { "[hidden]" } else { text };
        let mut value =
            Value::parse(self.kind, text).map_err(|why| ConfigError::invalid(self.name, shown, why))?;
        validators::run(self, &mut value)?;
        Ok(value)
    }

    /// Returns the parsed default, or `None` for a required config.
    ///
    /// # Panics
    /// If the table's default is invalid. A test parses every default.
    pub fn default_value(&self) -> Option<Value> {
        match self.default {
            Default::Required => None,
            Default::Null => Some(Value::Null),
            Default::Text(text) => Some(match Value::parse(self.kind, text) {
                Ok(value) => value,
                Err(why) => panic!("the default of {} does not fit: {why}", self.name),
            }),
        }
    }
}

impl Table {
    /// Returns a config's index in `definitions`.
    pub fn index(&self, name: &str) -> Option<usize> {
        let place = self.by_name.binary_search_by_key(&name, |&index| self.definitions[index].name).ok()?;
        Some(self.by_name[place])
    }

    /// The config with this name.
    pub fn get(&self, name: &str) -> Option<&'static Definition> {
        self.index(name).map(|index| &self.definitions[index])
    }

    /// The configs that are accepted and have no effect yet, in the table's order.
    pub fn without_effect(&self) -> impl Iterator<Item = &'static Definition> {
        self.definitions
            .iter()
            .filter(|definition| !definition.built && definition.not_applicable().is_none())
    }

    /// Parses and validates this table's configs in `properties`, with defaults for those not set. Unknown
    /// names are left to the caller.
    ///
    /// # Errors
    /// The first error in table order, with Kafka's message.
    pub fn parse(&self, properties: &Properties) -> Result<Values, ConfigError> {
        self.parse_with(|definition| properties.get(definition.name).cloned())
    }

    /// Like [`Table::parse`], but calls `text` for the value of each config.
    ///
    /// # Errors
    /// The first error in table order, with Kafka's message.
    pub fn parse_with(
        &self,
        mut text: impl FnMut(&'static Definition) -> Option<String>,
    ) -> Result<Values, ConfigError> {
        let missing = |definition: &Definition| ConfigError::Missing { name: definition.name.to_owned() };
        let mut values = Vec::with_capacity(self.definitions.len());
        for definition in self.definitions {
            values.push(match text(definition) {
                Some(text) => definition.parse(&text)?,
                None => definition.default_value().ok_or_else(|| missing(definition))?,
            });
        }
        Ok(Values { table: self.name, values })
    }
}

/// A checked value for every config of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Values {
    table: &'static str,
    values: Vec<Value>,
}

impl Values {
    /// The name of the table.
    pub fn table(&self) -> &'static str {
        self.table
    }

    /// Returns the value at an index of the table's `definitions`.
    pub fn at(&self, index: usize) -> &Value {
        &self.values[index]
    }
}
