//! Validation of dynamic broker config updates.
//!
//! The order of the checks and their messages match Kafka. Invariant: a broker with the given layers can
//! apply any update that passes, so no invalid config is stored.

use super::definition::{Kind, Mode};
use super::error::ConfigError;
use super::node::NodeConfig;
use super::precedence::Layers;
use super::properties::Properties;
use super::tables::BROKER;
use super::value::{Value, trim};

#[cfg(test)]
mod tests;

/// The scope of a dynamic update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The cluster-wide default.
    AllBrokers,
    /// A single broker.
    OneBroker,
}

/// TLS store and key configs, which can be updated only with a listener prefix.
const RELOADED_PER_LISTENER: [&str; 10] = [
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// The listener configs that can be set as a cluster-wide default.
const CLUSTER_PER_LISTENER: [&str; 3] =
    ["max.connection.creation.rate", "max.connections", "num.network.threads"];

/// The per-address connection limits.
const OVERRIDES: &str = "max.connections.per.ip.overrides";

/// Thread pool sizes, which one update may at most double or halve.
const POOLS: [&str; 5] = [
    "background.threads",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
];

/// Validates `proposed`, the complete set of dynamic configs for `scope`, on a broker with these layers.
///
/// # Errors
/// The first error.
pub fn check(layers: &Layers, proposed: &Properties, scope: Scope) -> Result<(), ConfigError> {
    check_values(proposed, scope)?;
    check_together(layers, &with_proposed(layers, proposed, scope))
}

/// Returns the layers as they would be after the change.
pub fn with_proposed(layers: &Layers, proposed: &Properties, scope: Scope) -> Layers {
    let mut next = layers.clone();
    match scope {
        Scope::AllBrokers => next.dynamic_default.clone_from(proposed),
        Scope::OneBroker => next.dynamic_broker.clone_from(proposed),
    }
    next
}

/// The part of [`check`] that does not depend on the broker's other configs.
///
/// # Errors
/// The first error.
pub fn check_values(proposed: &Properties, scope: Scope) -> Result<(), ConfigError> {
    let is_static = |name: &str| BROKER.get(name).is_some_and(|definition| definition.mode == Mode::Static);
    refuse(proposed, is_static, "Cannot update these configs dynamically")?;
    refuse(
        proposed,
        |name| RELOADED_PER_LISTENER.contains(&name),
        "These security configs can be dynamically updated only per-listener using the listener prefix",
    )?;

    proposed.iter().try_for_each(|(name, text)| check_value(name, text))?;
    if scope == Scope::AllBrokers {
        let sentence = "Cannot update these configs at default cluster level, broker id must be specified";
        refuse(proposed, is_per_broker, sentence)?;
    }
    Ok(())
}

/// Fails with `sentence` and the offending names if any proposed config `is_refused`.
fn refuse(
    proposed: &Properties,
    is_refused: impl Fn(&str) -> bool,
    sentence: &str,
) -> Result<(), ConfigError> {
    let names: Vec<&str> = proposed.keys().map(String::as_str).filter(|name| is_refused(name)).collect();
    if names.is_empty() {
        return Ok(());
    }
    Err(ConfigError::Rule(format!("{sentence}: [{}]", names.join(", "))))
}

/// Strips a `listener.name.NAME.` prefix, if there is one.
fn base_name(name: &str) -> &str {
    let behind = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
    behind.map_or(name, |(_, base)| base)
}

/// Returns whether a config can be set only for a single broker, and not as a cluster-wide default.
fn is_per_broker(name: &str) -> bool {
    match BROKER.get(name) {
        Some(definition) => definition.mode == Mode::PerBroker,
        None => base_name(name) != name && !CLUSTER_PER_LISTENER.contains(&base_name(name)),
    }
}

/// Validates one value. Unknown names pass, and a class other than the default is refused because none can be loaded.
fn check_value(name: &str, text: &str) -> Result<(), ConfigError> {
    let Some(definition) = BROKER.get(base_name(name)) else { return Ok(()) };
    let value = definition.parse(text)?;
    let is_default = definition.default_value().is_some_and(|default| default == value);
    match value {
        Value::Text(class) if definition.kind == Kind::Class && !is_default => {
            Err(ConfigError::invalid(definition.name, &class, format!("Class {class} could not be found.")))
        }
        _ => Ok(()),
    }
}

/// Validates the configs in combination, and applies the checks of Kafka's reconfigurable components. `now` has the
/// broker's configs before the update, and `next` those after it.
fn check_together(now: &Layers, next: &Layers) -> Result<(), ConfigError> {
    check_overrides(proposed(next, OVERRIDES))?;

    let current = NodeConfig::parse(now.effective())?;
    let wanted = NodeConfig::parse(next.effective()).map_err(|error| match error {
        // As in Kafka, only errors that involve several configs get the prefix "requirement failed". A sentence that
        // starts with "Error " reports a single value that cannot be parsed, such as `listeners`.
        ConfigError::Rule(sentence) if !sentence.starts_with("Error ") => {
            ConfigError::Rule(format!("requirement failed: {sentence}"))
        }
        error => error,
    })?;

    let (before, after) = (now.effective(), next.effective());
    POOLS.iter().try_for_each(|name| check_pool(name, &before, &after))?;
    check_cleaner_threads(&before, &after)?;
    check_connections(&before, &after)?;
    check_local_retention(&after)?;

    // Metric reporters are Java classes, which cannot be loaded here, so an update that names new ones fails.
    if after.get("metric.reporters").is_some_and(|classes| !classes.trim().is_empty())
        && after.get("metric.reporters") != before.get("metric.reporters")
    {
        return Err(reconfiguration_error(
            "Validation of dynamic config update of Set(metric.reporters) failed with class class \
             kafka.server.DynamicMetricsReporters",
        ));
    }

    if current.listeners != wanted.listeners {
        let sentence = "listeners: a running broker cannot open or close listeners yet; set them in its \
                        server.properties and start it again";
        return Err(ConfigError::Rule(sentence.into()));
    }
    Ok(())
}

/// Returns the dynamic value of a config, or the empty string if it has none.
fn proposed<'a>(layers: &'a Layers, name: &str) -> &'a str {
    let set = [&layers.dynamic_broker, &layers.dynamic_default];
    set.into_iter().find_map(|layer| layer.get(name)).map_or("", String::as_str)
}

/// Validates connection limit overrides with Java's parse errors. The messages at startup are more detailed.
fn check_overrides(text: &str) -> Result<(), ConfigError> {
    let rule = |sentence: String| Err(ConfigError::Rule(sentence));
    let text = text.trim_end_matches(',');
    for entry in text.split(',').map(trim).filter(|_| !text.is_empty()) {
        let Some((host, limit)) = entry.rsplit_once(':') else {
            return rule(format!(
                "Error parsing configuration property '{OVERRIDES}': begin 0, end -1, length {}",
                entry.chars().count()
            ));
        };
        let limit = trim(limit);
        if limit.parse::<i32>().is_err() {
            return rule(format!("For input string: \"{limit}\""));
        }
        if host.contains(' ') {
            return rule(format!("{OVERRIDES} contains invalid addresses : {host}"));
        }
    }
    Ok(())
}

/// Formats an error as Kafka does, including the exception's class name.
fn reconfiguration_error(sentence: &str) -> ConfigError {
    ConfigError::Rule(format!(
        "Invalid value org.apache.kafka.common.config.ConfigException: {sentence} for configuration Invalid dynamic \
         configuration"
    ))
}

/// Returns the value of an integer broker config in `properties`, or its default.
fn number(name: &str, properties: &Properties) -> Option<i64> {
    let definition = BROKER.get(name)?;
    match properties.get(name) {
        Some(text) => definition.parse(text).ok()?.integer(),
        None => definition.default_value()?.integer(),
    }
}

/// Checks that an update at most doubles or halves a thread pool.
fn check_pool(name: &str, before: &Properties, after: &Properties) -> Result<(), ConfigError> {
    let (Some(current), Some(wanted)) = (number(name, before), number(name, after)) else { return Ok(()) };
    let complaint = match wanted {
        wanted if wanted < current / 2 => "value should be at least half the current value",
        wanted if wanted > current * 2 => "value should not be greater than double the current value",
        _ => return Ok(()),
    };
    Err(reconfiguration_error(&format!(
        "Dynamic thread count update validation failed for {name}={wanted}, {complaint} {current}"
    )))
}

/// Checks that each cleaner thread has enough deduplication buffer, and that the threads at most double or halve.
fn check_cleaner_threads(before: &Properties, after: &Properties) -> Result<(), ConfigError> {
    let name = "log.cleaner.threads";
    let threads = number(name, after).unwrap_or(1);
    if let Some(buffer) = number("log.cleaner.dedupe.buffer.size", after)
        && buffer / threads.max(1) <= 1 << 20
    {
        let sentence =
            "requirement failed: log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.";
        return Err(ConfigError::Rule(sentence.into()));
    }

    match number(name, before).unwrap_or(1) {
        current if threads < current / 2 => Err(reconfiguration_error(&format!(
            "Log cleaner threads cannot be reduced below half the current value {current}"
        ))),
        current if threads > current * 2 => Err(reconfiguration_error(&format!(
            "Log cleaner threads cannot be increased to more than double the current value {current}"
        ))),
        _ => Ok(()),
    }
}

/// Checks that each changed connection limit is positive.
fn check_connections(before: &Properties, after: &Properties) -> Result<(), ConfigError> {
    for (name, text) in after {
        let base = base_name(name);
        if ["max.connections", "max.connection.creation.rate"].contains(&base)
            && before.get(name) != Some(text)
        {
            let wanted = BROKER.get(base).and_then(|definition| definition.parse(text).ok()?.integer());
            if let Some(wanted) = wanted.filter(|wanted| *wanted <= 0) {
                return Err(reconfiguration_error(&format!("Invalid {base} {wanted}")));
            }
        }
    }
    Ok(())
}

/// Checks that local retention does not exceed total retention.
fn check_local_retention(after: &Properties) -> Result<(), ConfigError> {
    const SAME_AS_TOTAL: i64 = -2;
    let minutes = || number("log.retention.minutes", after).map(|minutes| minutes * 60_000);
    let hours = || number("log.retention.hours", after).map(|hours| hours * 3_600_000);
    let total_ms = number("log.retention.ms", after).or_else(minutes).or_else(hours);

    let pairs = [
        ("log.local.retention.ms", "log.retention.ms", total_ms),
        ("log.local.retention.bytes", "log.retention.bytes", number("log.retention.bytes", after)),
    ];
    for (name, total_name, total) in pairs {
        let (Some(local), Some(total)) = (number(name, after), total.filter(|total| *total >= 0)) else {
            continue;
        };
        let why = match local {
            SAME_AS_TOTAL => continue,
            -1 => format!("Value must not be -1 as {total_name} value is set as {total}."),
            local if local > total => {
                format!("Value must not be more than {total_name} property value: {total}")
            }
            _ => continue,
        };
        return Err(reconfiguration_error(&format!("Invalid value {local} for configuration {name}: {why}")));
    }
    Ok(())
}
