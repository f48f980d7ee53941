//! A node's effective configs: its static file, overridden by the cluster-wide and per-broker dynamic
//! configs.
//!
//! The values and the layers that they come from are replaced together, under one lock.

use std::sync::Arc;

use base::config::{BROKER, BrokerConfig, Layers, Properties};
use base::ids::NodeId;
use base::sync::{Mutex, RwLock};
use metadata::delta::Delta;
use metadata::image::{ConfigOverrides, Image, Resource};

/// A listener for dynamic config changes.
pub(crate) type ConfigListener = Box<dyn Fn(&BrokerConfig, &Layers) + Send + Sync>;

/// A node's current configs and their change listeners.
pub(crate) struct Configs {
    current: RwLock<(Arc<BrokerConfig>, Arc<Layers>)>,
    listeners: Mutex<Vec<ConfigListener>>,
}

impl Configs {
    pub(crate) fn new(config: Arc<BrokerConfig>, layers: Arc<Layers>) -> Self {
        Self { current: RwLock::new((config, layers)), listeners: Mutex::default() }
    }

    pub(crate) fn values(&self) -> Arc<BrokerConfig> {
        self.current.read().0.clone()
    }

    pub(crate) fn layers(&self) -> Arc<Layers> {
        self.current.read().1.clone()
    }

    pub(crate) fn both(&self) -> (Arc<BrokerConfig>, Arc<Layers>) {
        self.current.read().clone()
    }

    pub(crate) fn on_change(&self, listener: ConfigListener) {
        self.listeners.lock().push(listener);
    }

    /// Applies the dynamic configs of this node and of the cluster default. Returns whether `delta` changed
    /// any and they were applied.
    pub(crate) fn on_metadata_update(&self, node: NodeId, image: &Image, delta: &Delta) -> bool {
        let (own, all) = (Resource::broker(node.to_string()), Resource::broker(""));
        if !delta.configs_changed.contains(&own) && !delta.configs_changed.contains(&all) {
            return false;
        }

        let layers = Arc::new(Layers {
            static_broker: self.layers().static_broker.clone(),
            dynamic_default: to_properties(&image.config(&all)),
            dynamic_broker: to_properties(&image.config(&own)),
        });
        let config = match layers.broker_config() {
            Ok(config) => Arc::new(config),
            // The configs were validated before they were committed, but possibly by a node with different static
            // configs.
            Err(error) => {
                tracing::error!(%error, "ignoring invalid dynamic broker configs");
                return false;
            }
        };

        warn_of_ineffective_configs(node, &self.layers(), &layers);
        *self.current.write() = (config.clone(), layers.clone());
        for listener in self.listeners.lock().iter() {
            listener(&config, &layers);
        }
        true
    }
}

/// Logs new dynamic configs that have no effect, or that override another value in the node's file.
fn warn_of_ineffective_configs(node: NodeId, before: &Layers, after: &Layers) {
    let scopes = [
        ("--entity-default".to_owned(), &before.dynamic_default, &after.dynamic_default),
        (format!("--entity-name {node}"), &before.dynamic_broker, &after.dynamic_broker),
    ];
    for (entity, before, dynamic) in scopes {
        for (name, value) in dynamic.iter().filter(|(name, value)| before.get(*name) != Some(value)) {
            let Some(definition) = BROKER.get(name).filter(|definition| !definition.sensitive()) else {
                continue;
            };
            let in_file = after.static_broker.get(name).filter(|in_file| in_file.trim() != value.trim());
            if let Some(reason) = definition.not_applicable() {
                tracing::warn!("the dynamic config {name} is stored, but has no effect: {reason}");
            } else if !definition.built {
                tracing::warn!("the dynamic config {name} is stored, but has no effect yet");
            } else if definition.at_start {
                tracing::warn!(
                    "the dynamic config {name} is stored, but not applied: set it in the file and restart"
                );
            } else if let Some(in_file) = in_file {
                tracing::warn!(
                    "{name}={in_file} in this node's file is overridden by the dynamic value {value}; to change that: \
                     kafka-configs --alter --entity-type brokers {entity} --add-config {name}={in_file}"
                );
            }
        }
    }
}

/// Converts config overrides from the metadata to properties, without the hidden ones of mirroring.
pub(crate) fn to_properties(overrides: &ConfigOverrides) -> Properties {
    overrides
        .iter()
        .filter(|(name, _)| !name.starts_with(reports::mirrors::PREFIX))
        .map(|(name, value)| (name.to_string(), value.to_string()))
        .collect()
}
