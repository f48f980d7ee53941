//! A worker's own configuration: `connect-standalone.properties` or `connect-distributed.properties`.

use crate::config::{Config, ConfigKey, Importance, Properties, Type, Validator};
use crate::error::Result;

use Importance::{High, Low, Medium};

const KEYS: &[ConfigKey] = &[
    ConfigKey::new(
        "bootstrap.servers",
        Type::List,
        High,
        "Brokers of the cluster; one that answers is enough.",
    )
    .default("localhost:9092"),
    ConfigKey::new(
        "key.converter",
        Type::Class,
        High,
        "How keys are written, unless a connector says otherwise.",
    ),
    ConfigKey::new(
        "value.converter",
        Type::Class,
        High,
        "How values are written, unless a connector says otherwise.",
    ),
    ConfigKey::new(
        "header.converter",
        Type::Class,
        Low,
        "How headers are written, unless a connector says otherwise.",
    )
    .default("org.apache.kafka.connect.storage.SimpleHeaderConverter"),
    ConfigKey::new("listeners", Type::List, Low, "Where the REST API listens.").default("http://:8083"),
    ConfigKey::new(
        "access.control.allow.origin",
        Type::String,
        Low,
        "The origins whose web pages may call the REST API.",
    )
    .default(""),
    ConfigKey::new(
        "access.control.allow.methods",
        Type::String,
        Low,
        "The methods that they may use; by default GET, POST and HEAD.",
    )
    .default(""),
    ConfigKey::new("access.control.allow.headers", Type::String, Low, "The headers that they may send.")
        .default(""),
    ConfigKey::new(
        "schema.registry.url",
        Type::String,
        Medium,
        "The schema registry of converters that name none.",
    )
    .null(),
    ConfigKey::new(
        "rest.advertised.host.name",
        Type::String,
        Low,
        "The name by which other workers reach this one.",
    )
    .null(),
    ConfigKey::new(
        "rest.advertised.listener",
        Type::String,
        Low,
        "The protocol by which other workers reach this one: http or https.",
    )
    .null(),
    ConfigKey::new("rest.advertised.port", Type::Int, Low, "The port by which other workers reach this one.")
        .null(),
    ConfigKey::new(
        "task.shutdown.graceful.timeout.ms",
        Type::Long,
        Low,
        "How long tasks have, all together, to end well.",
    )
    .default("5000"),
    ConfigKey::new("offset.flush.interval.ms", Type::Long, Low, "How often offsets are stored.")
        .default("60000")
        .validator(Validator::AtLeast(0)),
    ConfigKey::new("offset.flush.timeout.ms", Type::Long, Low, "How long storing offsets may take.")
        .default("5000"),
    ConfigKey::new(
        "topic.creation.enable",
        Type::Boolean,
        Low,
        "Whether topics are made as sources ask for by topic.creation.default.* and the like.",
    )
    .default("true"),
    ConfigKey::new(
        "topic.tracking.enable",
        Type::Boolean,
        Low,
        "Whether it is kept which topics a connector used.",
    )
    .default("true"),
    ConfigKey::new(
        "topic.tracking.allow.reset",
        Type::Boolean,
        Low,
        "Whether that can be forgotten over REST.",
    )
    .default("true"),
    ConfigKey::new(
        "config.providers",
        Type::List,
        Low,
        "Names of the providers that resolve ${name:path:key}.",
    )
    .default(""),
    ConfigKey::new(
        "connector.client.config.override.policy",
        Type::String,
        Medium,
        "Which client settings connectors may change: All, None or Principal.",
    )
    .default("All")
    .validator(Validator::Check(check_policy)),
];

/// A worker's configuration. Settings that it does not know go to its producers, consumers and admin clients.
#[derive(Clone, Debug)]
pub struct WorkerConfig {
    config: Config,
}

impl WorkerConfig {
    /// Reads it.
    ///
    /// # Errors
    /// What is missing or wrong.
    pub fn parse(properties: &Properties) -> Result<Self> {
        Ok(Self { config: Config::parse(&[KEYS], properties)? })
    }

    /// Refuses or logs the settings that neither its own table nor `more` contains.
    pub(crate) fn check_unused(&self, more: &'static [ConfigKey]) -> Result<()> {
        let mut validation = crate::Validation::new(self.originals());
        validation.check(KEYS);
        validation.check(more);
        for name in ["key.converter", "value.converter", "header.converter"] {
            let class = self.config.string(name);
            let Some(converter) = crate::converter::ConverterPlugin::find(class) else {
                tracing::warn!(
                    "{name}={class} is not available: every connector must name another converter"
                );
                continue;
            };
            for key in converter.keys {
                validation.check_as(format!("{name}.{}", key.name), key, None, -1);
            }
        }
        crate::rest::access_settings(self.originals())?;
        crate::unused::check_worker(&validation)
    }

    /// All that was given.
    pub fn originals(&self) -> &Properties {
        self.config.originals()
    }

    /// The values of the table.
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
