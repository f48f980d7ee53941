//! Which environment variables are configs, and the key that each one sets.

use std::collections::BTreeMap;

use base::config::{NodeConfig, Properties};

use super::{CLUSTER_IDS, EnvironmentError, LOG_LEVEL, bitnami, confluent, listeners, topics};

/// Variables that are read elsewhere or only describe the installation.
const NOT_CONFIGS: [&str; 4] = ["KAFKA_OPTS", "KAFKA_HOME", "KAFKA_VERSION", "KAFKA_TOOLS_LOG4J_LOGLEVEL"];
/// Prefixes of the variables that configure a JVM, Log4j or JMX.
const JVM: [&str; 7] = [
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_",
    "KAFKA_LOG4J_",
    "KAFKA_DEBUG",
    "JMX_PORT",
];
/// Keys for which an empty value means "not set", as after `${UNSET}` in a compose file.
const UNSET_IF_EMPTY: [&str; 9] = [
    "advertised.host.name",
    "advertised.listeners",
    "broker.id",
    "controller.quorum.voters",
    "listeners",
    "log.dirs",
    "node.id",
    "process.roles",
    "zookeeper.connect",
];
/// Keys from before Kafka 4.0 that are converted later.
const CONVERTED: [&str; 4] = ["port", "host.name", "advertised.port", "advertised.host.name"];

/// A process's environment.
pub struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Drops the byte-order mark and carriage returns that an env file saved on Windows leaves behind.
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let clean = |(name, value): (String, String)| {
            (name.trim_start_matches('\u{feff}').to_owned(), value.trim_end_matches('\r').to_owned())
        };
        Self(variables.into_iter().map(clean).collect())
    }

    /// Reads the environment of this process.
    ///
    /// # Errors
    /// A variable of Kafka's is not UTF-8. Other programs' variables may have any bytes.
    pub(super) fn of_this_process() -> Result<Self, EnvironmentError> {
        let mut variables = Vec::new();
        for (name, value) in std::env::vars_os() {
            let name = name.to_string_lossy().into_owned();
            match value.into_string() {
                Ok(value) => variables.push((name, value)),
                Err(_) if name.contains("KAFKA_") => return Err(EnvironmentError::NotUnicode(name)),
                Err(_) => {}
            }
        }
        Ok(Self::new(variables))
    }

    /// Returns a variable that is set and not blank.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.trim().is_empty())
    }

    pub(super) fn set(&mut self, name: &str, value: String) {
        self.0.insert(name.to_owned(), value);
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Writes the configs that the variables set into `given`, and adds a warning for each unknown one.
    ///
    /// # Errors
    /// A variable asks for a command to be run.
    pub fn apply(&self, given: &mut Properties, warnings: &mut Vec<String>) -> Result<(), EnvironmentError> {
        let configs = self.configs(warnings);

        // The listeners are set first, because their names are needed to restore the keys of other variables.
        for key in ["listeners", "advertised.listeners", "listener.security.protocol.map"] {
            if let Some((_, value)) = configs.get(key) {
                given.insert(key.to_owned(), (*value).to_owned());
            }
        }
        let listener_names = listeners::names(given);
        let has_zookeeper = configs.contains_key("zookeeper.connect");

        // A default configuration is given one key at a time, to learn whether the node knows that key.
        let mut probe = NodeConfig::parse(NodeConfig::complete(Properties::new()).0)?;

        // `key` is the config's name, and `name` that of the variable which sets it.
        for (key, (name, value)) in configs {
            let key = restore_listener_name(key, &listener_names);

            // The images run such a command in a shell to get the config's value. That is refused here, and the error
            // names the variable to set instead.
            if ["node.id.command", "broker.id.command", "controller.quorum.voters.command"].contains(&&*key) {
                let variable = name.trim_end_matches("_COMMAND");
                return Err(EnvironmentError::Command {
                    name: name.to_owned(),
                    variable: variable.to_owned(),
                });
            }

            // Applications use KAFKA_PORT for their own purposes. It counts as the old `port` config only in a
            // ZooKeeper-era configuration.
            if key == "port" && !has_zookeeper {
                warnings.push(format!("{name} is ignored; set the port in KAFKA_LISTENERS"));
                continue;
            }

            // The probe would call `ottla.` keys and ZooKeeper-era keys unknown, although later steps use or convert
            // them.
            probe.layers.static_broker = Properties::from([(key.clone(), String::new())]);
            let is_checked_later =
                key.starts_with("ottla.") || key.starts_with("zookeeper.") || CONVERTED.contains(&&*key);
            match probe.warnings().pop().filter(|_| !is_checked_later) {
                Some(unknown) => warnings.push(match nearest_image_variable(name) {
                    Some(meant) => format!("{name} is ignored; did you mean {meant}?"),
                    None => format!("{name}: {unknown}"),
                }),
                None => drop(given.insert(key, value.to_owned())),
            }
        }
        Ok(())
    }

    /// Returns the variable and the value for each key.
    fn configs(&self, warnings: &mut Vec<String>) -> BTreeMap<String, (&str, &str)> {
        let mut configs = BTreeMap::new();
        for is_bitnami in [false, true] {
            let prefix = if is_bitnami { bitnami::PREFIX } else { "KAFKA_" };
            for (name, value) in &self.0 {
                let Some(key) = name.strip_prefix(prefix).map(key_of) else { continue };
                if name.starts_with(bitnami::PREFIX) != is_bitnami
                    || !is_config(name, value)
                    || value.trim().is_empty() && UNSET_IF_EMPTY.contains(&&*key)
                {
                    continue;
                }
                if let Some((other, old)) = configs.insert(key, (name.as_str(), value.as_str()))
                    && old != value
                {
                    warnings.push(format!("{name} overrides {other}"));
                }
            }
        }
        configs
    }

    /// Returns a warning that lists the JVM variables, if any are set.
    pub(super) fn without_effect(&self) -> Option<String> {
        let names: Vec<_> = self.names().filter(|name| is_jvm(name) && *name != LOG_LEVEL).collect();
        (!names.is_empty())
            .then(|| format!("these variables configure a JVM and have no effect: {}", names.join(", ")))
    }
}

/// Turns a variable's name, without its prefix, into a config key: `_` is a dot, `__` an underscore and `___` a
/// hyphen.
pub fn key_of(suffix: &str) -> String {
    suffix.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

fn nearest_image_variable(name: &str) -> Option<&'static str> {
    let others = [bitnami::INITIAL_CONTROLLERS, topics::VARIABLE];
    base::text::nearest(
        name,
        confluent::variables().chain(bitnami::VARIABLES).chain(CLUSTER_IDS).chain(others),
    )
}

fn is_jvm(name: &str) -> bool {
    JVM.iter().any(|prefix| name.starts_with(prefix))
}

fn is_config(name: &str, value: &str) -> bool {
    !(NOT_CONFIGS.contains(&name)
        || CLUSTER_IDS.contains(&name)
        || name == topics::VARIABLE
        || is_jvm(name)
        || is_service_link(name, value)
        || confluent::variables().any(|variable| variable == name)
        || bitnami::is_variable(name))
}

/// Returns whether a variable is one that Kubernetes sets for every Service, such as one named `kafka`.
pub fn is_service_link(name: &str, value: &str) -> bool {
    let is_port_detail = name.split("_PORT_").skip(1).any(|rest| {
        rest.split_once('_').is_some_and(|(port, protocol)| {
            port.parse::<u16>().is_ok()
                && ["TCP", "UDP", "SCTP"].iter().any(|name| protocol.starts_with(name))
        })
    });
    is_port_detail
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT") && value.contains("://")
}

/// In `listener.name.sasl.ssl.scram.sha.256.…`, restores the listener `sasl_ssl` and the mechanism `scram-sha-256`.
fn restore_listener_name(key: String, names: &[String]) -> String {
    let Some(rest) = key.strip_prefix("listener.name.") else { return key };
    let rest = rest.replace(".scram.sha.", ".scram-sha-");
    let restored = names.iter().filter_map(|name| {
        let name = name.to_lowercase();
        let setting = rest.strip_prefix(&name.replace(['_', '-'], "."))?.strip_prefix('.')?;
        // With the listeners SASL and SASL_SSL, `sasl.ssl.keystore.location` belongs to the first.
        let is_cut = name.ends_with("ssl")
            && ["key", "truststore.", "client."].iter().any(|start| setting.starts_with(start));
        (!is_cut).then_some((name, setting))
    });
    match restored.max_by_key(|(name, _)| name.len()) {
        Some((name, setting)) => format!("listener.name.{name}.{setting}"),
        None => format!("listener.name.{rest}"),
    }
}
