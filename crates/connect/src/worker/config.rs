//! A worker's own configuration: `connect-standalone.properties` or `connect-distributed.properties`.

use crate::config::{Config, ConfigKey, Importance, Properties, Type, Validator};
use crate::error::{Error, Result};

use Importance::{High, Low, Medium};

pub(super) const SCHEMA_HEADERS: &str = "schema.headers.enable";

const KEYS: &[ConfigKey] = &[
    ConfigKey::new(
        "bootstrap.servers",
        Type::List,
        High,
        "Bootstrap brokers; one reachable broker is enough.",
    )
    .default("localhost:9092"),
    ConfigKey::new(
        "key.converter",
        Type::Class,
        High,
        "Default converter for record keys; a connector can override it.",
    ),
    ConfigKey::new(
        "value.converter",
        Type::Class,
        High,
        "Default converter for record values; a connector can override it.",
    ),
    ConfigKey::new(
        "header.converter",
        Type::Class,
        Low,
        "Default converter for record headers; a connector can override it.",
    )
    .default("org.apache.kafka.connect.storage.SimpleHeaderConverter"),
    ConfigKey::new(
        SCHEMA_HEADERS,
        Type::Boolean,
        Medium,
        "Whether JSON without an envelope names its schema in a header, and sinks without a converter detect formats.",
    )
    .default("false"),
    ConfigKey::new("listeners", Type::List, Low, "Listeners of the REST API.").default("http://:8083"),
    ConfigKey::new(
        "access.control.allow.origin",
        Type::String,
        Low,
        "Origins allowed to make cross-origin (CORS) requests to the REST API.",
    )
    .default(""),
    ConfigKey::new(
        "access.control.allow.methods",
        Type::String,
        Low,
        "Methods allowed in cross-origin requests; by default GET, POST and HEAD.",
    )
    .default(""),
    ConfigKey::new(
        "access.control.allow.headers",
        Type::String,
        Low,
        "Headers allowed in cross-origin requests.",
    )
    .default(""),
    ConfigKey::new(
        "schema.registry.url",
        Type::String,
        Medium,
        "Default schema registry URL for converters.",
    )
    .null(),
    ConfigKey::new("rest.advertised.host.name", Type::String, Low, "Host name advertised to other workers.")
        .null(),
    ConfigKey::new(
        "rest.advertised.listener",
        Type::String,
        Low,
        "Protocol advertised to other workers: http or https.",
    )
    .null(),
    ConfigKey::new("rest.advertised.port", Type::Int, Low, "Port advertised to other workers.").null(),
    ConfigKey::new(
        "task.shutdown.graceful.timeout.ms",
        Type::Long,
        Low,
        "Total time allowed for all tasks to shut down gracefully.",
    )
    .default("5000"),
    ConfigKey::new("offset.flush.interval.ms", Type::Long, Low, "Interval between offset commits.")
        .default("60000")
        .validator(Validator::AtLeast(0)),
    ConfigKey::new("offset.flush.timeout.ms", Type::Long, Low, "Timeout of an offset commit.")
        .default("5000"),
    ConfigKey::new(
        "topic.creation.enable",
        Type::Boolean,
        Low,
        "Whether source connectors can create topics with topic.creation.default.* and related settings.",
    )
    .default("true"),
    ConfigKey::new(
        "topic.tracking.enable",
        Type::Boolean,
        Low,
        "Whether the topics that each connector uses are tracked.",
    )
    .default("true"),
    ConfigKey::new(
        "topic.tracking.allow.reset",
        Type::Boolean,
        Low,
        "Whether a connector's tracked topics can be reset through the REST API.",
    )
    .default("true"),
    ConfigKey::new("plugin.path", Type::List, Low, "Directories that contain plugins.").null(),
    ConfigKey::new(
        "plugin.replace.builtin",
        Type::List,
        Low,
        "Classes for which a plugin is used instead of the built-in connector.",
    )
    .null(),
    ConfigKey::new(
        "plugin.java.classpath",
        Type::List,
        Low,
        "Apache Kafka's JARs, or their directory, for Java plugins.",
    )
    .null(),
    ConfigKey::new("plugin.java.options", Type::String, Low, "Options of the JVMs that run Java plugins.")
        .null(),
    ConfigKey::new(
        "config.providers",
        Type::List,
        Low,
        "Names of the providers that resolve ${name:path:key}.",
    )
    .default(""),
    ConfigKey::new(
        "connector.allowed.paths",
        Type::List,
        Medium,
        "The only files and directories that connectors and their config providers may use; by default all.",
    )
    .default(""),
    ConfigKey::new(
        "connector.denied.paths",
        Type::List,
        Medium,
        "Files and directories that connectors and their config providers may not use.",
    )
    .default(""),
    ConfigKey::new(
        "connector.client.config.override.policy",
        Type::String,
        Medium,
        "Which client settings connectors may override: All, None or Principal.",
    )
    .default("All")
    .validator(Validator::Check(check_policy)),
];

/// A worker's configuration. Settings that it does not know go to its producers, consumers and admin clients.
#[derive(Clone, Debug)]
pub(crate) struct WorkerConfig {
    config: Config,
}

impl WorkerConfig {
    /// Parses a worker configuration.
    ///
    /// # Errors
    /// A missing or invalid setting.
    pub(crate) fn parse(properties: &Properties) -> Result<Self> {
        Ok(Self { config: Config::parse(&[KEYS], properties)? })
    }

    /// Refuses or logs the settings that are neither in the worker's own table nor in `more`.
    pub(crate) fn check_unused(&self, more: &'static [ConfigKey]) -> Result<()> {
        let mut validation = crate::Validation::new(self.originals());
        validation.check(KEYS);
        validation.check(more);
        validation.check_as(format!("{}*", super::LEGACY_PREFIX), &crate::external::OTHER_SETTINGS, None, -1);

        for name in ["key.converter", "value.converter", "header.converter"] {
            let class = self.config.string(name);
            let Some(converter) = crate::converter::ConverterPlugin::find(class) else {
                // The class may belong to a plugin, and plugins are loaded only later.
                tracing::warn!(
                    "{name}={class} is not built in: it must be on plugin.path, or every connector must name another converter"
                );
                validation.check_as(format!("{name}.*"), &crate::external::OTHER_SETTINGS, None, -1);
                continue;
            };
            for key in converter.keys {
                validation.check_as(format!("{name}.{}", key.name), key, None, -1);
            }
        }

        crate::rest::access_settings(self.originals())?;
        crate::unused_settings::check_worker(&validation)
    }

    /// Returns the settings for the worker's own topics and group. As in Kafka, the logins under `producer.`,
    /// `consumer.` and `admin.` are only for connectors.
    pub(crate) fn for_itself(&self) -> Result<Self> {
        let is_for_connectors = |name: &str| {
            name.split_once('.').is_some_and(|(prefix, rest)| {
                ["producer", "consumer", "admin"].contains(&prefix) && client::Security::is_setting(rest)
            })
        };
        Self::parse(
            &self.originals().clone().into_iter().filter(|(name, _)| !is_for_connectors(name)).collect(),
        )
    }

    /// Returns all properties, unparsed.
    pub(crate) fn originals(&self) -> &Properties {
        self.config.originals()
    }

    /// Checks that a connector may write to a topic.
    pub(crate) fn check_not_internal(&self, topic: &str) -> Result<()> {
        let own = ["config.storage.topic", "offset.storage.topic", "status.storage.topic"];
        if own.iter().any(|name| self.originals().get(*name).is_some_and(|own| own.trim() == topic)) {
            return Err(Error::config(format!(
                "The topic {topic} is internal: this worker keeps its state there."
            )));
        }
        service_runtime::topic_log::check_not_internal(topic)
            .map_err(|error| Error::config(error.to_string()))
    }

    /// Returns the parsed values.
    pub(crate) fn values(&self) -> &Config {
        &self.config
    }
}

fn check_policy(class: &str) -> std::result::Result<(), String> {
    match class.rsplit('.').next().unwrap_or_default().trim_end_matches("ConnectorClientConfigOverridePolicy")
    {
        "All" | "None" | "Principal" => Ok(()),
        _ => Err("the supported policies are All, None and Principal".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_restrictions_are_not_ignored() {
        let check = |name: &str, value: &str| {
            let given =
                [("key.converter", "JsonConverter"), ("value.converter", "JsonConverter"), (name, value)];
            WorkerConfig::parse(&given.map(|(name, value)| (name.to_owned(), value.to_owned())).into())?
                .check_unused(&[])
        };
        check("plugin.path", "/opt").unwrap();
        for (name, value) in [
            ("rest.extension.classes", "com.example.SecurityRestExtension"),
            ("connector.client.config.override.policy", "Allowlist"),
        ] {
            assert!(check(name, value).unwrap_err().to_string().contains(name));
        }
    }
}
