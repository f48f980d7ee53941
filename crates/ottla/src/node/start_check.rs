//! Applies the rules of a node's start to a configuration, for `ottla migrate check`. Nothing is started or written.
//!
//! Invariant: the check refuses every file whose settings would stop a start
//! (`the_check_of_a_file_agrees_with_the_start`).

use std::path::Path;

use base::config::tiered_storage::RemoteSettings;
use base::config::{BROKER, ConfigError, NodeConfig, Properties, unbuilt_security};
use commands::migrate::{NodeReview, Origin};

use super::Settings;
use crate::services::Plan;

/// Returns what would stop the start (`refusals`), and what would be ignored (`differences`). `origin` says whether
/// the settings come from a file, or from a running broker's description of its configs.
pub fn review(given: Properties, origin: Origin) -> NodeReview {
    let mut review = NodeReview::default();
    let config = match validate(given, origin) {
        Ok(config) => config,
        Err(refusal) => {
            review.refusals.push(refusal);
            return review;
        }
    };

    // `unbuilt_security` lists the security settings that Ottla does not implement.
    review.refusals.extend(unbuilt_security(&config));
    review.differences.extend(config.warnings());
    review
        .differences
        .extend(config.set_without_effect().into_iter().filter_map(|name| without_effect(&config, name)));

    // A running broker does not describe its key stores and JAAS entries, so only its plugin classes can be checked.
    match origin {
        Origin::File => match super::security::check_files(&config) {
            Ok(warnings) => review.differences.extend(warnings),
            Err(error) => review.refusals.push(error.to_string()),
        },
        Origin::Described => review.refusals.extend(unsupported_plugins(&config)),
    }
    if origin == Origin::File {
        let is_unformatted = |directory: &&String| !Path::new(directory).join("meta.properties").exists();
        let unformatted = config.log_dirs.iter().filter(is_unformatted);
        review.differences.extend(unformatted.map(|directory| {
            format!(
                "{directory} has no meta.properties here: the file is of another machine, or of a new node"
            )
        }));
    }

    // `review_store` checks the settings of the object store for tiered storage.
    if config.roles.broker && config.broker.remote_log_storage_system_enable {
        review_store(&config, origin, &mut review);
    }
    review
}

fn validate(mut given: Properties, origin: Origin) -> Result<NodeConfig, String> {
    if origin == Origin::File {
        given = ::security::config_providers::resolve_file(&given, net::system::SYSTEM)
            .map_err(|error| error.to_string())?;
    }

    if !given.contains_key("process.roles") {
        return Err("process.roles is not set, so Ottla would start a new cluster of its own".to_owned());
    }
    Plan::take(&mut given, false).map_err(|error| error.to_string())?;
    let settings = Settings::validate(given, false).map_err(|error| error.to_string())?;
    Ok(settings.config)
}

/// Says that a config has no effect. Returns `None` if the config has its default value, or would stop the start.
fn without_effect(config: &NodeConfig, name: &str) -> Option<String> {
    let definition = BROKER.get(name)?;
    let value = definition.parse(&config.layers.static_broker[name]).ok();
    match definition.not_applicable() {
        _ if value == definition.default_value() => None,
        Some(reason) if reason.ends_with("stops the start") => None,
        Some(reason) => Some(format!("{name} has no effect: {reason}")),
        None => Some(format!("{name} has no effect")),
    }
}

/// Checks the TLS and SASL settings that a running broker describes. A broker does not describe its key stores and
/// JAAS entries, so only the plugin classes can be checked.
fn unsupported_plugins(config: &NodeConfig) -> Vec<String> {
    let settings = ::security::Settings::new(config.layers.static_broker.clone());
    let mut refusals = Vec::new();
    for listener in &config.listeners {
        let name = &listener.name;
        let is_between_nodes = super::security::is_between_nodes(config, listener);
        let mut results = Vec::new();
        if listener.security_protocol.has_sasl() {
            results.push(::security::sasl::check_plugins(&settings, name, is_between_nodes));
        }
        if listener.security_protocol.has_tls() {
            results.push(::security::tls::check_plugins(&settings.for_listener(name)));
        }
        let errors = results.into_iter().filter_map(Result::err);
        refusals.extend(errors.map(|error| format!("listener {name}: {error}")));
    }
    refusals
}

fn review_store(config: &NodeConfig, origin: Origin, review: &mut NodeReview) {
    let properties = &config.layers.static_broker;
    let prefix = &config.broker.remote_log_storage_manager_impl_prefix;
    let is_withheld = origin == Origin::Described && properties.keys().any(|name| name.starts_with(prefix));
    match RemoteSettings::parse(&config.broker, properties) {
        Ok(store) => review.differences.extend(store.warnings),
        // Only the classes can be invalid. Any other error may be due to a value that the broker withholds.
        Err(error) if is_withheld && !matches!(error, ConfigError::Invalid { .. }) => {}
        Err(error) => review.refusals.push(error.to_string()),
    }
}
