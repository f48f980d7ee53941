//! Configuration from the environment variables of the Apache, Confluent and Bitnami images, for `ottla server` without a file.
//!
//! ```text
//! mounted server.properties < KAFKA_* < KAFKA_CFG_* < --override ─► defaults ─► TLS and SASL shortcuts ─► format
//! ```
//! Invariant: if the environment configures nothing, no default changes.

mod bitnami;
mod confluent;
mod defaults;
mod error;
mod listeners;
pub mod storage;
#[cfg(test)]
mod tests;
mod topics;
pub mod variables;
pub mod zookeeper;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use base::config::{NodeConfig, Properties, properties};
use base::ids::NodeId;
use base::text::decode;

use crate::node::logging;
pub use error::{EnvironmentError, FormatError};
use variables::Variables;

/// Set by Ottla's image: listen on all interfaces unless listeners are configured.
const CONTAINER: &str = "OTTLA_CONTAINER";
const LOG_LEVEL: &str = "KAFKA_LOG4J_ROOT_LOGLEVEL";
const CLUSTER_IDS: [&str; 3] = ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];
const APACHE_CONFIG_FILE: &str = "/mnt/shared/config/server.properties";
/// The log target of the line that test frameworks wait for.
const STARTUP: &str = "startup";

/// Read access to mounted files.
trait Files {
    fn read(&self, path: &str) -> io::Result<Vec<u8>>;
    fn exists(&self, path: &str) -> bool;

    /// Reads a text file without its final line break. `variable` is named in the error.
    fn text(&self, variable: &str, path: &str) -> Result<String, EnvironmentError> {
        let text = self.read(path).and_then(|bytes| Ok(decode(&bytes)?)).map_err(|source| {
            EnvironmentError::UnreadableFile { variable: variable.to_owned(), path: path.to_owned(), source }
        })?;
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    }
}

struct SystemFiles;

impl Files for SystemFiles {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }

    fn exists(&self, path: &str) -> bool {
        Path::new(path).exists()
    }
}

/// A node's configuration as the environment describes it.
#[derive(Default)]
pub struct Deployment {
    /// The equivalent `server.properties`.
    pub properties: Properties,
    /// The keys that the user set, as opposed to defaults.
    pub explicit: BTreeSet<String>,
    /// `None` if the environment configures nothing.
    format: Option<storage::FormatOptions>,
    warnings: Vec<String>,
}

impl Deployment {
    /// Wraps a configuration to which the environment adds nothing.
    pub fn without_environment(properties: Properties) -> Self {
        Self { explicit: properties.keys().cloned().collect(), properties, ..Self::default() }
    }

    /// Reads the process's environment and logs what it ignores. `overrides` take precedence.
    ///
    /// # Errors
    /// Names the variable or file that cannot be used.
    pub fn load(overrides: Properties) -> Result<Self, EnvironmentError> {
        let mut variables = Variables::of_this_process()?;
        if let Ok(host_name) = whoami::hostname() {
            variables.set("HOSTNAME", host_name);
        }
        set_log_level(&variables);
        let deployment = Self::resolve(variables, overrides, &SystemFiles)?;
        deployment.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(deployment)
    }

    /// Formats the log directories if they are new, and checks the cluster id if they are not.
    ///
    /// # Errors
    /// A directory is not writable, holds other data, or belongs to another cluster. Nothing has been changed then.
    pub fn prepare_storage(&self, config: &NodeConfig) -> Result<(), FormatError> {
        self.format.as_ref().map_or(Ok(()), |options| storage::prepare(options, config))
    }

    /// Builds the deployment from variables and mounted files, in the order of the module's diagram.
    fn resolve(
        mut variables: Variables,
        overrides: Properties,
        files: &dyn Files,
    ) -> Result<Self, EnvironmentError> {
        // Bitnami's convention lets a variable that ends in `_FILE` name a file that has the value.
        bitnami::read_file_variables(&mut variables, files)?;
        let bitnami_file = bitnami::mounted_file(&variables, "server.properties", files);
        let is_bitnami = bitnami_file.is_some() || bitnami::is_used(&variables);
        let file =
            bitnami_file.or_else(|| files.exists(APACHE_CONFIG_FILE).then(|| APACHE_CONFIG_FILE.into()));
        let mut given = file.map_or_else(|| Ok(Properties::new()), |path| read_properties(&path, files))?;

        let mut warnings = Vec::new();
        variables.apply(&mut given, &mut warnings)?;

        // The topics are validated now, and created only once the node runs.
        variables.get(topics::VARIABLE).map(topics::parse).transpose()?;
        let cluster_id = cluster_id(&variables)?;

        // Overrides alone do not count as a configuration from the environment.
        let in_container = variables.get(CONTAINER) == Some("true");
        let is_configured = !given.is_empty() || cluster_id.is_some() || is_bitnami || in_container;
        given.extend(overrides);

        // `explicit` names the configs that the user has set, as opposed to the defaults that are added below.
        let explicit = given.keys().cloned().collect();
        if variables.get("KAFKA_OPTS").is_some_and(|options| options.contains("-javaagent")) {
            warnings.push(
                "-javaagent in KAFKA_OPTS has no effect. For Prometheus, set ottla.http.address and ottla.http.metrics.compatibility"
                    .to_owned(),
            );
        }

        // Without a configuration from the environment, no default is added and no directory is formatted here.
        if !is_configured {
            return Ok(Self { properties: given, explicit, format: None, warnings });
        }

        // `without_effect` warns of the variables that configure a JVM.
        warnings.extend(variables.without_effect());
        zookeeper::convert(&mut given, &mut warnings)?;
        let initial_controllers = variables.get(bitnami::INITIAL_CONTROLLERS);
        let initial_controllers = initial_controllers.map(storage::parse_controllers).transpose()?;
        let initial_controllers = initial_controllers.unwrap_or_default();

        defaults::add_listeners(&mut given, in_container, is_bitnami);
        if let Some(host_name) = variables.get("HOSTNAME") {
            defaults::add_tls_host(&mut given, host_name);
        }
        defaults::add_quorum(&mut given, &initial_controllers);
        defaults::add_replication(&mut given, is_bitnami);
        defaults::add_log_dir(&mut given, is_bitnami, files);

        confluent::add_tls(&variables, &mut given, files)?;
        let mut scram_users = Vec::new();
        if is_bitnami {
            bitnami::add_tls(&variables, &mut given, files)?;
            scram_users = bitnami::add_sasl(&variables, &mut given, files, &mut warnings)?;
        }

        let has_roles = given.contains_key("process.roles");
        let format = storage::FormatOptions { cluster_id, has_roles, initial_controllers, scram_users };
        Ok(Self { properties: given, explicit, format: Some(format), warnings })
    }
}

/// Creates the topics of `KAFKA_CREATE_TOPICS`, which [`Deployment::load`] has validated, on a node that has started.
pub fn create_topics(address: &str) {
    if let Ok(Ok(list)) = std::env::var(topics::VARIABLE).map(|text| topics::parse(&text)) {
        topics::create(list, address);
    }
}

/// Logs the phrases of Kafka's log that Testcontainers and start scripts wait for.
pub fn log_started(node_id: NodeId) {
    tracing::info!(
        target: STARTUP,
        "Transitioning from RECOVERY to RUNNING. Kafka Server started. [KafkaServer id={node_id}] started"
    );
}

fn set_log_level(variables: &Variables) {
    const LEVELS: [&str; 7] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL", "OFF"];
    let Some(wanted) = variables.get(LOG_LEVEL) else { return };
    match LEVELS.into_iter().find(|level| level.eq_ignore_ascii_case(wanted.trim())) {
        _ if variables.get("OTTLA_LOG").is_some() => tracing::warn!("OTTLA_LOG overrides {LOG_LEVEL}"),
        Some(level) => logging::follow(&BTreeMap::from([(broker::loggers::ROOT, level), (STARTUP, "INFO")])),
        None => tracing::warn!("{LOG_LEVEL}={wanted} is ignored: expected one of {}", LEVELS.join(", ")),
    }
}

fn read_properties(path: &str, files: &dyn Files) -> Result<Properties, EnvironmentError> {
    let bytes = files
        .read(path)
        .map_err(|source| EnvironmentError::UnreadableProperties { path: path.to_owned(), source })?;
    properties::read(&bytes)
        .map_err(|source| EnvironmentError::InvalidProperties { path: path.to_owned(), source })
}

/// Returns the variable that sets the cluster id, and its value.
fn cluster_id(variables: &Variables) -> Result<Option<(&'static str, String)>, EnvironmentError> {
    let mut set = CLUSTER_IDS.into_iter().filter_map(|name| Some((name, variables.get(name)?.trim())));
    let Some((name, id)) = set.next() else { return Ok(None) };
    match set.find(|(_, other)| *other != id) {
        Some((other_name, other_id)) => Err(EnvironmentError::TwoClusterIds {
            name,
            id: id.to_owned(),
            other_name,
            other_id: other_id.to_owned(),
        }),
        None => Ok(Some((name, id.to_owned()))),
    }
}

/// Sets a config unless the user has set it.
fn set_default(given: &mut Properties, key: &str, value: &str) {
    given.entry(key.to_owned()).or_insert_with(|| value.to_owned());
}

/// Returns the entries of a comma-separated config.
fn list<'a>(given: &'a Properties, key: &str) -> Vec<&'a str> {
    let entries = given.get(key).into_iter().flat_map(|value| value.split(','));
    entries.map(str::trim).filter(|entry| !entry.is_empty()).collect()
}
