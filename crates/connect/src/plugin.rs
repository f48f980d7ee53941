//! Connector plugins: maps `connector.class` values to implementations.

use crate::config::ConfigKey;
use crate::connector::{Connector, SinkTask, SourceTask};

/// The definition of a connector class.
#[derive(Clone, Copy, Debug)]
pub struct Plugin {
    /// The fully qualified Java class name, as in `connector.class`.
    pub class: &'static str,
    /// Other fully qualified names of the class. The short forms (`FileStreamSource`, `FileStreamSourceConnector`)
    /// need no entry.
    pub aliases: &'static [&'static str],
    /// The connector's version, for `/connector-plugins`.
    pub version: &'static str,
    /// The connector's own config keys. The worker adds the keys that all connectors have.
    pub keys: &'static [ConfigKey],
    /// Creates the connector.
    pub connector: fn() -> Box<dyn Connector>,
    /// Creates the connector's tasks, and determines whether it is a source or a sink.
    pub tasks: Tasks,
}

/// The constructor of a connector's tasks.
#[derive(Clone, Copy, Debug)]
pub enum Tasks {
    /// A source task, which produces to Kafka.
    Source(fn() -> Box<dyn SourceTask>),
    /// A sink task, which consumes from Kafka.
    Sink(fn() -> Box<dyn SinkTask>),
}

impl Plugin {
    /// Returns whether this is a source connector.
    pub fn is_source(&self) -> bool {
        matches!(self.tasks, Tasks::Source(_))
    }

    /// Returns whether a `connector.class` matches: by full name, by simple name, or by that without
    /// `Connector`.
    pub fn answers_to(&self, name: &str) -> bool {
        let short = |class: &str| class.rsplit('.').next().unwrap_or_default().to_owned();
        std::iter::once(&self.class).chain(self.aliases).any(|class| {
            let short = short(class);
            name == *class || name == short || short.strip_suffix("Connector") == Some(name)
        })
    }
}

/// Finds the plugin for a `connector.class`. A full name takes precedence over the short forms.
pub fn find_plugin<'a>(plugins: &'a [Plugin], name: &str) -> Option<&'a Plugin> {
    let name = name.trim();
    let exact = plugins.iter().find(|plugin| plugin.class == name);
    exact.or_else(|| plugins.iter().find(|plugin| plugin.answers_to(name)))
}
