//! The security settings of one listener or client, and access to the files and variables that they name.

use std::fmt;
use std::io;
use std::path::Path;
use std::str::FromStr;

use base::config::Properties;

use crate::{Result, misconfigured};

/// Files and environment variables.
pub trait Environment: Sync {
    /// Reads a whole file.
    fn read(&self, path: &str) -> io::Result<Vec<u8>>;

    /// Returns an environment variable.
    fn variable(&self, name: &str) -> Option<String>;

    /// Whether `path` exists and lies in or below `directory`, after resolving links and `..`.
    fn is_below(&self, _path: &Path, _directory: &Path) -> bool {
        false
    }

    /// Returns the names of the files in a directory.
    fn list(&self, _directory: &str) -> io::Result<Vec<String>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether [`Self::read`] is the host's, so that a client may read its stores again when they are renewed.
    fn is_host(&self) -> bool {
        false
    }

    /// Returns the certificates that the system trusts, in DER.
    fn root_certificates(&self) -> Vec<Vec<u8>> {
        Vec::new()
    }

    /// Reads the file that `setting` names.
    fn load(&self, setting: &str, path: &str) -> Result<Vec<u8>> {
        self.read(path).map_err(|error| misconfigured(format!("{setting}: cannot read {path}: {error}")))
    }

    /// Returns a `-Dname=value` option from the variables that Kafka's start scripts pass to Java.
    fn java_property(&self, name: &str) -> Option<String> {
        const VARIABLES: [&str; 10] = [
            "_JAVA_OPTIONS",
            "KAFKA_OPTS",
            "SCHEMA_REGISTRY_OPTS",
            "KSQL_OPTS",
            "EXTRA_ARGS",
            "KAFKA_JMX_OPTS",
            "KAFKA_JVM_PERFORMANCE_OPTS",
            "KAFKA_HEAP_OPTS",
            "JDK_JAVA_OPTIONS",
            "JAVA_TOOL_OPTIONS",
        ];
        let prefix = format!("-D{name}=");
        VARIABLES.into_iter().filter_map(|variable| self.variable(variable)).find_map(|options| {
            let value = options
                .split_whitespace()
                .rev()
                .find_map(|option| option.trim_matches(['"', '\'']).strip_prefix(&prefix))?;
            Some(value.trim_start_matches(['=', '"', '\'']).to_owned())
        })
    }
}

/// Settings by Kafka's names. `Debug` shows no values.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Settings(Properties);

impl Settings {
    /// Wraps properties.
    pub fn new(properties: Properties) -> Self {
        Self(properties)
    }

    /// Sets a value.
    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.to_owned());
    }

    /// Keeps the settings whose names `keep` accepts.
    pub fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| keep(name));
    }

    /// All names and values.
    pub fn properties(&self) -> &Properties {
        &self.0
    }

    /// Returns these settings, overridden by those that start with `prefix` in any letter case.
    #[must_use]
    pub fn overridden_by(&self, prefix: &str) -> Self {
        let mut settings = self.clone();
        for (name, value) in &self.0 {
            if let Some((_, rest)) =
                name.split_at_checked(prefix.len()).filter(|(start, _)| start.eq_ignore_ascii_case(prefix))
            {
                settings.set(rest, value);
            }
        }
        settings
    }

    /// Returns the settings of one listener of a node.
    #[must_use]
    pub fn for_listener(&self, listener: &str) -> Self {
        self.overridden_by(&format!("listener.name.{listener}."))
    }

    /// Returns a trimmed value, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// Returns the entries of a comma-separated value.
    pub fn list(&self, name: &str) -> Vec<&str> {
        self.get(name)
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .collect()
    }

    /// Parses a number or boolean.
    pub fn parse<T: FromStr>(&self, name: &str, default: T) -> Result<T> {
        let Some(text) = self.get(name) else { return Ok(default) };
        text.to_lowercase()
            .parse()
            .map_err(|_| misconfigured(format!("Invalid value {text} for configuration {name}")))
    }

    /// Returns the simple name of a configured class, which must be one of Kafka's own in `built_in`.
    pub fn class(&self, name: &str, built_in: &[&str]) -> Result<Option<&str>> {
        let Some(class) = self.get(name) else { return Ok(None) };
        match class.rsplit_once('.') {
            Some((package, simple))
                if package.starts_with("org.apache.kafka.") && built_in.contains(&simple) =>
            {
                Ok(Some(simple))
            }
            _ => Err(misconfigured(format!("{name} is {class}, a Java class, which cannot run here"))),
        }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
