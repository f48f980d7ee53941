//! The `CONNECT_*` variables of Confluent's and Debezium's images, for the worker beside a node.

use base::config::Properties;
use connect::worker::LEGACY_PREFIX;
use kafka_tools::connect::override_presets;

use crate::environment::variables::{is_service_link, key_of};

const CONVERTERS: [&str; 3] = ["key.converter", "value.converter", "header.converter"];
/// Prefixes of the other settings that are read. The node decides the worker's cluster, login, listener, group and topics.
const SETTINGS: [&str; 11] = [
    "config.providers",
    "connector.",
    "consumer.",
    "exactly.once.",
    "offset.flush.",
    "plugin.java.",
    "plugin.replace.",
    "producer.",
    "schema.headers.",
    "task.",
    "topic.",
];

/// Returns the settings that the environment gives, and logs the variables without effect.
pub(super) fn read() -> Properties {
    let mut settings = Properties::new();
    for (name, value) in std::env::vars_os() {
        let (Some(name), Some(value)) = (name.to_str(), value.to_str()) else { continue };
        let Some(key) = name.strip_prefix("CONNECT_").map(key_of) else { continue };
        // The worker reads the plugin path itself.
        if value.trim().is_empty() || key == "plugin.path" || is_service_link(name, value) {
            continue;
        }
        if is_read(&key) {
            settings.insert(key, value.trim().to_owned());
        } else {
            tracing::warn!("{name} has no effect beside a node; a worker setting is ottla.connect.{key}");
        }
    }
    settings
}

fn is_read(key: &str) -> bool {
    let is_connection = key
        .split_once('.')
        .is_some_and(|(_, rest)| rest == "bootstrap.servers" || client::Security::is_setting(rest));
    !is_connection && CONVERTERS.iter().chain(&SETTINGS).any(|prefix| key.starts_with(prefix))
}

/// Returns the worker's settings: `presets`, then `variables`, then `configured`. Releases before 1.1 ignored the variables, so their
/// connectors keep the converters that they had.
pub(super) fn apply(mut presets: Properties, variables: &Properties, configured: &Properties) -> Properties {
    let mut legacy = presets.clone();
    legacy.insert("header.converter".to_owned(), "SimpleHeaderConverter".to_owned());
    override_presets(&mut legacy, configured);
    legacy.retain(|name, _| CONVERTERS.iter().any(|converter| name.starts_with(converter)));
    for converter in CONVERTERS {
        // In the images, JsonConverter has its own default.
        if variables.contains_key(converter) && !configured.contains_key(converter) {
            presets.remove(&format!("{converter}.schemas.enable"));
        }
    }
    override_presets(&mut presets, variables);
    override_presets(&mut presets, configured);
    presets.extend(legacy.into_iter().map(|(name, value)| (format!("{LEGACY_PREFIX}{name}"), value)));
    presets
}
