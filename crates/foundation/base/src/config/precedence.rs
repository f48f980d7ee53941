//! Config precedence: resolves each config's effective value and its source.
//!
//! ```text
//!   a topic's override → dynamic, this broker → dynamic, all brokers → server.properties → default
//! ```
//!
//! Within a layer, synonyms take precedence in chain order: `log.retention.ms`, then `log.retention.minutes`,
//! then `log.retention.hours`. Invariant: [`Layers::topic_config`] and DescribeConfigs agree.

use super::definition::{Default, Definition, Kind, Table, Values};
use super::error::ConfigError;
use super::properties::Properties;
use super::tables::{BROKER, BrokerConfig, CLIENT_METRICS, GROUP, GroupConfig, TOPIC, TopicConfig};
use super::value::{Value, trim};

#[cfg(test)]
mod tests;

/// Where a value came from, with the number that DescribeConfigs and CreateTopics send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    /// A topic override.
    Topic = 1,
    /// Set at run time for this broker.
    DynamicBroker = 2,
    /// Set at run time for all brokers.
    DynamicDefaultBroker = 3,
    /// From `server.properties` or a command-line override.
    StaticBroker = 4,
    /// The default value.
    Default = 5,
    /// A logger's level.
    DynamicBrokerLogger = 6,
    /// A client metrics subscription's config.
    ClientMetrics = 7,
    /// A group override.
    Group = 8,
}

/// A broker's static and dynamic configs, unparsed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layers {
    /// `server.properties` and the overrides of the command line.
    pub static_broker: Properties,
    /// Set at run time for all brokers.
    pub dynamic_default: Properties,
    /// Set at run time for this broker.
    pub dynamic_broker: Properties,
}

/// A config of a topic as CreateTopics (version 5 and later) returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedConfig {
    /// The config.
    pub name: &'static str,
    /// The unparsed value; `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
    /// Whether the value is sensitive.
    pub sensitive: bool,
}

/// A config as DescribeConfigs returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConfig {
    /// The config.
    pub name: String,
    /// The normalized value; `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// Whether the config cannot be updated dynamically.
    pub read_only: bool,
    /// Where the value came from.
    pub source: ConfigSource,
    /// Whether the value is sensitive.
    pub sensitive: bool,
    /// The config's value in each layer, in order of precedence.
    pub synonyms: Vec<Synonym>,
    /// The config's type; `None` for an unknown config.
    pub kind: Option<Kind>,
    /// The config's documentation.
    pub documentation: Option<&'static str>,
}

/// One layer's value of a described config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The name set in that layer, which may be a synonym.
    pub name: String,
    /// The unparsed value; `None` if it is sensitive.
    pub value: Option<String>,
    /// The layer.
    pub source: ConfigSource,
}

impl Layers {
    /// The layers of a broker that was started with these properties.
    pub fn of_static(static_broker: Properties) -> Self {
        Self { static_broker, ..Self::default() }
    }

    /// Returns whether the config is set in the static configuration.
    pub fn is_in_file(&self, name: &str) -> bool {
        self.static_broker.contains_key(name)
    }

    /// Returns the effective broker config.
    ///
    /// # Errors
    /// If a value is invalid.
    pub fn broker_config(&self) -> Result<BrokerConfig, ConfigError> {
        Ok(BrokerConfig::of(&BROKER.parse(&self.effective())?))
    }

    /// Returns the effective config of a topic with these overrides.
    ///
    /// # Errors
    /// If a value is invalid.
    pub fn topic_config(&self, overrides: &Properties) -> Result<TopicConfig, ConfigError> {
        Ok(TopicConfig::of(&self.topic_values(overrides)?))
    }

    /// Returns the effective config of a group with these overrides.
    ///
    /// # Errors
    /// If a value is invalid.
    pub fn group_config(&self, overrides: &Properties) -> Result<GroupConfig, ConfigError> {
        Ok(GroupConfig::of(&self.inheriting(&GROUP, overrides)?))
    }

    pub(crate) fn topic_values(&self, overrides: &Properties) -> Result<Values, ConfigError> {
        self.inheriting(&TOPIC, overrides)
    }

    /// Parses a table's configs from `overrides`, and takes the others from the broker's layers or their defaults.
    fn inheriting(&self, table: &'static Table, overrides: &Properties) -> Result<Values, ConfigError> {
        table.parse_with(|definition| match overrides.get(definition.name) {
            Some(text) => Some(text.clone()),
            None => self.inherited(definition).map(|(_, text)| normalize_retention(definition, text)),
        })
    }

    /// The configs of a topic with these overrides, as CreateTopics returns them; sorted by name.
    pub fn created_topic(&self, overrides: &Properties) -> Vec<CreatedConfig> {
        let entry = |definition: &'static Definition| {
            let (source, value) = match overrides.get(definition.name) {
                Some(text) => (ConfigSource::Topic, Some(text.clone())),
                None => match self.inherited(definition) {
                    Some((source, text)) => (source, Some(text)),
                    None => (ConfigSource::Default, default_text(definition)),
                },
            };
            let sensitive = definition.sensitive();
            CreatedConfig { name: definition.name, value: value.filter(|_| !sensitive), source, sensitive }
        };

        by_name(&TOPIC)
            .filter(|definition| !definition.internal || overrides.contains_key(definition.name))
            .map(entry)
            .collect()
    }

    /// The description of a topic with these overrides; sorted by name.
    pub fn describe_topic(&self, overrides: &Properties) -> Vec<DescribedConfig> {
        self.describe_resource(&TOPIC, overrides, ConfigSource::Topic)
    }

    /// The description of a group with these overrides; sorted by name.
    pub fn describe_group(&self, overrides: &Properties) -> Vec<DescribedConfig> {
        self.describe_resource(&GROUP, overrides, ConfigSource::Group)
    }

    /// The description of a client metrics subscription with these overrides; sorted by name.
    pub fn describe_client_metrics(&self, overrides: &Properties) -> Vec<DescribedConfig> {
        self.describe_resource(&CLIENT_METRICS, overrides, ConfigSource::ClientMetrics)
    }

    /// Describes a resource whose configs `table` defines. Its overrides take precedence over values inherited from
    /// the broker, and are reported as coming from `source`.
    fn describe_resource(
        &self,
        table: &'static Table,
        overrides: &Properties,
        source: ConfigSource,
    ) -> Vec<DescribedConfig> {
        let describe = |definition: &'static Definition| {
            let own = overrides.get(definition.name);
            let text = own.cloned().or_else(|| self.inherited(definition).map(|(_, text)| text));

            let mut synonyms = Vec::new();
            if let Some(text) = own {
                let value = shown(Some(definition), Some(text));
                synonyms.push(Synonym { name: definition.name.to_owned(), value, source });
            }
            match (definition.inherits.first(), definition.default) {
                (Some(first), _) => synonyms.extend(self.synonyms(first.name)),
                // If a config has no broker synonym, Kafka lists its default as a synonym only for groups.
                (None, Default::Text(default)) if source == ConfigSource::Group => {
                    let (name, value) = (definition.name.to_owned(), Some(default.to_owned()));
                    synonyms.push(Synonym { name, value, source: ConfigSource::Default });
                }
                (None, _) => {}
            }

            // `false` means that the config is not read-only.
            described(definition.name, Some(definition), text.as_ref(), false, synonyms)
        };

        // An internal config is listed only if the resource overrides it.
        by_name(table)
            .filter(|definition| !definition.internal || overrides.contains_key(definition.name))
            .map(describe)
            .collect()
    }

    /// The description of this broker: every config of the table, and whatever else was set; sorted by name.
    pub fn describe_broker(&self) -> Vec<DescribedConfig> {
        let effective = self.effective();
        let mut names: Vec<&str> = effective.keys().map(String::as_str).collect();
        names.extend(
            by_name(&BROKER).filter(|definition| !definition.internal).map(|definition| definition.name),
        );
        names.sort_unstable();
        names.dedup();

        names
            .into_iter()
            .map(|name| described_broker(name, effective.get(name), self.synonyms(name)))
            .collect()
    }

    /// The description of what was set for all brokers at run time; sorted by name.
    pub fn describe_broker_default(&self) -> Vec<DescribedConfig> {
        let describe = |(name, text): (&String, &String)| {
            let own = |synonym: &Synonym| synonym.source == ConfigSource::DynamicDefaultBroker;
            described_broker(name, Some(text), self.synonyms(name).into_iter().filter(own).collect())
        };
        self.dynamic_default.iter().map(describe).collect()
    }

    /// Returns the source and value that a topic config inherits from the broker, converted to the topic
    /// config's unit.
    pub(crate) fn inherited(&self, definition: &Definition) -> Option<(ConfigSource, String)> {
        for (layer, source) in self.layers() {
            for inherited in definition.inherits {
                if let Some(text) = layer.get(inherited.name) {
                    return Some((source, inherited.convert(text)));
                }
            }
        }
        None
    }

    /// Returns the layers in order of precedence.
    fn layers(&self) -> [(&Properties, ConfigSource); 3] {
        [
            (&self.dynamic_broker, ConfigSource::DynamicBroker),
            (&self.dynamic_default, ConfigSource::DynamicDefaultBroker),
            (&self.static_broker, ConfigSource::StaticBroker),
        ]
    }

    /// Returns the values of a broker config and its synonyms in all layers. The list starts at the first
    /// entry for the config itself; synonyms before it are omitted.
    fn synonyms(&self, name: &str) -> Vec<Synonym> {
        let synonym_names = synonym_names(name);
        let mut synonyms = Vec::new();
        for (layer, source) in self.layers() {
            for member in &synonym_names {
                if let Some(text) = layer.get(*member) {
                    let value = shown_raw(definition_ignoring_listener(member), text);
                    synonyms.push(Synonym { name: (*member).to_owned(), value, source });
                }
            }
        }

        // The defaults come last.
        for member in &synonym_names {
            if let Some(Default::Text(text)) = BROKER.get(member).map(|definition| definition.default) {
                let value = shown_raw(BROKER.get(member), text);
                synonyms.push(Synonym { name: (*member).to_owned(), value, source: ConfigSource::Default });
            }
        }

        let first = synonyms.iter().position(|synonym| synonym.name == name);
        synonyms.drain(..first.unwrap_or(synonyms.len()));
        synonyms
    }

    /// Returns the per-listener overrides (`listener.name.NAME.…`) of a numeric config, by upper-case
    /// listener name.
    pub fn of_listeners(&self, config: &str) -> Vec<(String, i64)> {
        let effective = self.effective();
        let set = effective.iter().filter(|(name, _)| strip_listener_prefix(name) == Some(config));
        set.filter_map(|(name, text)| {
            let listener = name.strip_prefix("listener.name.")?.split('.').next()?;
            Some((listener.to_uppercase(), BROKER.get(config)?.parse(text).ok()?.integer()?))
        })
        .collect()
    }

    /// Merges the three layers. As in Kafka, a config in a higher layer removes all its synonyms from lower
    /// layers: `log.retention.hours` reverts to its default once `log.retention.ms` is set dynamically.
    pub fn effective(&self) -> Properties {
        let mut effective = self.static_broker.clone();
        for layer in [&self.dynamic_default, &self.dynamic_broker] {
            for (name, text) in layer {
                if let Some(definition) = BROKER.get(name) {
                    for synonym in definition.chain {
                        effective.remove(*synonym);
                    }
                }
                effective.insert(name.clone(), text.clone());
            }
        }
        effective
    }
}

/// Normalizes an inherited retention: any negative broker value means unlimited, but a topic's must be -1.
fn normalize_retention(definition: &Definition, inherited: String) -> String {
    let negative = trim(&inherited).parse::<i64>().is_ok_and(|number| number < 0);
    if definition.name == "retention.ms" && negative { "-1".to_owned() } else { inherited }
}

fn by_name(table: &'static Table) -> impl Iterator<Item = &'static Definition> {
    table.by_name.iter().map(|&index| &table.definitions[index])
}

/// Returns a config's synonyms: its chain, or for `listener.name.NAME.x` that name and `x`.
fn synonym_names(name: &str) -> Vec<&str> {
    match BROKER.get(name) {
        Some(definition) => definition.chain.to_vec(),
        None => std::iter::once(name).chain(strip_listener_prefix(name)).collect(),
    }
}

/// Strips the `listener.name.NAME.` prefix, or returns `None` if there is none.
fn strip_listener_prefix(name: &str) -> Option<&str> {
    let (_, config) = name.strip_prefix("listener.name.")?.split_once('.')?;
    Some(config)
}

/// Returns the definition of a broker config, with or without a listener prefix.
fn definition_ignoring_listener(name: &str) -> Option<&'static Definition> {
    BROKER.get(name).or_else(|| BROKER.get(strip_listener_prefix(name)?))
}

fn described_broker(name: &str, text: Option<&String>, synonyms: Vec<Synonym>) -> DescribedConfig {
    let exact = BROKER.get(name);
    let read_only = exact.is_none_or(|definition| definition.mode == super::definition::Mode::Static);
    DescribedConfig {
        documentation: exact.map(|definition| definition.doc),
        ..described(name, definition_ignoring_listener(name), text, read_only, synonyms)
    }
}

fn described(
    name: &str,
    definition: Option<&'static Definition>,
    text: Option<&String>,
    read_only: bool,
    synonyms: Vec<Synonym>,
) -> DescribedConfig {
    DescribedConfig {
        name: name.to_owned(),
        value: shown(definition, text),
        read_only,
        source: synonyms.first().map_or(ConfigSource::Default, |synonym| synonym.source),
        // An unknown config could be a secret.
        sensitive: definition.is_none_or(Definition::sensitive),
        synonyms,
        kind: definition.map(|definition| definition.kind),
        documentation: definition.map(|definition| definition.doc),
    }
}

/// Returns the normalized value or the default; `None` for a sensitive or unknown config.
fn shown(definition: Option<&'static Definition>, text: Option<&String>) -> Option<String> {
    let definition = definition.filter(|definition| !definition.sensitive())?;
    match text.map(|text| definition.parse(text)) {
        None => default_text(definition),
        Some(Ok(Value::Null)) => None,
        Some(Ok(value)) => Some(value.to_string()),
        Some(Err(_)) => text.cloned(),
    }
}

/// Returns the unparsed value; `None` for a sensitive or unknown config.
fn shown_raw(definition: Option<&'static Definition>, text: &str) -> Option<String> {
    definition.filter(|definition| !definition.sensitive()).map(|_| text.to_owned())
}

fn default_text(definition: &Definition) -> Option<String> {
    match definition.default {
        Default::Text(text) => Some(text.to_owned()),
        Default::Required | Default::Null => None,
    }
}

impl Kind {
    /// The number that DescribeConfigs sends for the type; 0 is for names that are not a config of Kafka.
    pub fn id(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Short => 4,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
            Self::Class => 8,
            Self::Password => 9,
        }
    }
}
