//! Validation that runs before a config change is forwarded to the controller.

use std::collections::BTreeSet;

use base::config::definition::Kind;
use base::config::dynamic::{self, Scope};
use base::config::{BROKER, ConfigError, Properties, balancer_records};
use base::error_code::ErrorCode;
use base::refusal::Refusal;
use metadata::image::{Resource, ResourceType};

use super::Outcome;
use crate::broker::Broker;
use crate::handler_context::Call;
use crate::loggers::LevelChange;

/// The `AlterConfigOp.OpType` values.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// One config entry of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConfigChange<'a> {
    pub(super) name: &'a str,
    pub(super) operation: i8,
    pub(super) value: Option<&'a str>,
}

impl<'a> ConfigChange<'a> {
    pub(super) fn set(name: &'a str, value: Option<&'a str>) -> Self {
        Self { name, operation: SET, value }
    }
}

/// One resource of a request, with its changes.
#[derive(Debug)]
pub(super) struct ResourceChanges<'a> {
    pub(super) kind: i8,
    pub(super) name: &'a str,
    pub(super) changes: Vec<ConfigChange<'a>>,
}

/// Checks that no key is repeated and that only DELETE has a null value.
pub(super) fn check_keys(changes: &[ConfigChange<'_>]) -> Outcome {
    let mut seen = BTreeSet::new();
    if !changes.iter().all(|change| seen.insert(change.name)) {
        return Err(invalid("Error due to duplicate config keys"));
    }

    let without_value = changes.iter().filter(|change| change.operation != DELETE && change.value.is_none());
    let without_value: Vec<_> = without_value.map(|change| change.name).collect();
    if without_value.is_empty() {
        return Ok(());
    }
    Err(invalid(format!("Null value not supported for : {}", without_value.join(", "))))
}

/// Checks the topic configs that depend on how this broker was started.
pub(super) fn check_topic(call: &Call<'_>, resource: &ResourceChanges<'_>) -> Outcome {
    let mut set = resource.changes.iter().filter(|change| change.operation == SET);
    set.try_for_each(|change| {
        call.broker.schema_checks().check_config(&call.context, change.name, change.value)
    })
}

/// Checks an incremental change of broker configs. A broker accepts changes for itself or for the cluster
/// default, a controller for any node. The resulting configuration must be valid.
pub(super) fn check_broker(call: &Call<'_>, resource: &ResourceChanges<'_>) -> Outcome {
    let (broker, scope) = (call.broker, scope(call, resource.name)?);
    let overrides =
        broker.image().visible_config(&Resource { kind: ResourceType::Broker, name: resource.name.into() });
    let mut proposed: Properties =
        overrides.iter().map(|(name, text)| (name.to_string(), text.to_string())).collect();

    if let Some(unknown) =
        resource.changes.iter().find(|change| !(SET..=SUBTRACT).contains(&change.operation))
    {
        return Err(invalid(format!("Unknown operations type {}", unknown.operation)));
    }
    for change in resource.changes.iter().filter(|change| !change.name.starts_with(reports::mirrors::PREFIX))
    {
        apply(&mut proposed, change)?;
    }
    check_proposed(broker, resource.name, &proposed, scope)
}

/// Like [`check_broker`], for AlterConfigs, which replaces all dynamic configs of the resource.
pub(super) fn check_broker_replacement(call: &Call<'_>, resource: &ResourceChanges<'_>) -> Outcome {
    let (broker, scope) = (call.broker, scope(call, resource.name)?);
    let given = resource.changes.iter().filter_map(|change| Some((change.name, change.value?)));
    let proposed = given.map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
    check_proposed(broker, resource.name, &proposed, scope)
}

/// Checks the dynamic configs that the broker resource `name` would have after the change. This node can check them
/// against its own static configs only if they apply to it. For another node, it checks the values alone.
fn check_proposed(broker: &Broker, name: &str, proposed: &Properties, scope: Scope) -> Outcome {
    warn_of_unknown_added(broker, name, proposed);
    let checked = if scope == Scope::AllBrokers || name.parse() == Ok(broker.node().0) {
        dynamic::check(&broker.layers(), proposed, scope).and_then(|()| {
            broker
                .access()
                .validate(&dynamic::with_proposed(&broker.layers(), proposed, scope))
                .map_err(|error| ConfigError::Rule(error.to_string()))
        })
    } else {
        check_cordoned_not_added(broker, name, proposed)?;
        dynamic::check_values(proposed, scope)
    };
    checked.map_err(|error: ConfigError| invalid(error.to_string()))
}

/// Logs each new config that starts with `ottla.` and is unknown. Unknown configs are accepted, because Kafka stores
/// them for its plugins, but no plugin reads these.
fn warn_of_unknown_added(broker: &Broker, name: &str, proposed: &Properties) {
    let current = broker.image().config(&Resource::broker(name));
    let unknown = proposed.keys().filter(|key| {
        key.starts_with("ottla.")
            && BROKER.get(key).is_none()
            && !balancer_records::is_record(key)
            && current.get(key.as_str()).is_none()
    });
    for key in unknown {
        tracing::warn!("the dynamic broker config {key} is unknown, and has no effect");
    }
}

/// Refuses to add entries to `cordoned.log.dirs`. A controller does not know another broker's directories, so it can
/// only uncordon them.
fn check_cordoned_not_added(broker: &Broker, name: &str, proposed: &Properties) -> Outcome {
    const CORDONED: &str = "cordoned.log.dirs";
    let current = broker.image().config(&Resource::broker(name));
    let current: Vec<&str> =
        current.get(CORDONED).into_iter().flat_map(|dirs| dirs.split(',')).map(str::trim).collect();
    let mut wanted = proposed.get(CORDONED).into_iter().flat_map(|dirs| dirs.split(',')).map(str::trim);
    if wanted.all(|dir| dir.is_empty() || current.contains(&dir)) {
        return Ok(());
    }
    let message =
        format!("A controller can only remove entries from {CORDONED}; add them through broker {name}.");
    Err(Refusal::new(ErrorCode::INVALID_CONFIG, message))
}

fn scope(call: &Call<'_>, name: &str) -> Result<Scope, Refusal> {
    let own = call.broker.node();
    match name.parse::<i32>() {
        _ if name.is_empty() => Ok(Scope::AllBrokers),
        Ok(id) if id == own.0 || call.context.connection.listener.is_controller => Ok(Scope::OneBroker),
        Ok(id) => Err(invalid(format!("Unexpected broker id, expected {own}, but received {id}"))),
        Err(_) => Err(invalid(format!("Node id must be an integer, but it is: {name}"))),
    }
}

/// Applies one SET, DELETE, APPEND or SUBTRACT operation to the proposed configs.
fn apply(proposed: &mut Properties, change: &ConfigChange<'_>) -> Outcome {
    let value = change.value.unwrap_or_default();
    match change.operation {
        SET => drop(proposed.insert(change.name.to_owned(), value.to_owned())),
        DELETE => drop(proposed.remove(change.name)),
        operation => {
            let refuse = |message: String| Err(Refusal::new(ErrorCode::INVALID_CONFIG, message));
            let Some(definition) = BROKER.get(change.name) else {
                return refuse(format!("Unknown config name: {}", change.name));
            };
            if definition.kind != Kind::List {
                let word = if operation == APPEND { "append" } else { "subtract" };
                return refuse(format!("Config value {word} is not allowed for config key: {}", change.name));
            }

            let default = || definition.default_value().map(|value| value.to_string());
            let old = proposed.get(change.name).cloned().or_else(default).unwrap_or_default();
            let mut entries: Vec<&str> = old.split(',').filter(|entry| !entry.is_empty()).collect();
            for entry in value.split(',') {
                match (operation, entries.iter().position(|old| *old == entry)) {
                    (APPEND, None) => entries.push(entry),
                    (SUBTRACT, Some(position)) => drop(entries.remove(position)),

                    // Appending an entry that is present, or subtracting one that is absent, changes nothing.
                    _ => {}
                }
            }
            proposed.insert(change.name.to_owned(), entries.join(","));
        }
    }
    Ok(())
}

/// Checks all changes to loggers, then makes them.
pub(super) fn alter_loggers(broker: &Broker, resource: &ResourceChanges<'_>, validate_only: bool) -> Outcome {
    check_own_loggers(broker, resource.name)?;
    let loggers = broker.loggers();
    let mut changes = Vec::new();
    for change in &resource.changes {
        let name = change.name;
        if [SET, DELETE].contains(&change.operation) && !loggers.has(name) {
            return Err(Refusal::new(ErrorCode::INVALID_CONFIG, format!("Logger {name} does not exist!")));
        }
        match change.operation {
            SET => {
                let level = change.value.unwrap_or_default();
                changes.push(LevelChange::set(name, level).ok_or_else(|| {
                    let message = format!(
                        "Cannot set the log level of {name} to {level} as it is not a supported log level. Valid log \
                         levels are DEBUG, ERROR, FATAL, INFO, TRACE, WARN"
                    );
                    Refusal::new(ErrorCode::INVALID_CONFIG, message)
                })?);
            }
            DELETE if name == "root" => {
                return Err(invalid("Removing the log level of the root logger is not allowed"));
            }
            DELETE => changes.push(LevelChange::unset(name)),
            APPEND => return Err(invalid("APPEND operation is not allowed for the BROKER_LOGGER resource")),
            SUBTRACT => {
                return Err(invalid("SUBTRACT operation is not allowed for the BROKER_LOGGER resource"));
            }
            number => {
                return Err(invalid(format!(
                    "Unknown operation type {number} is not allowed for the BROKER_LOGGER resource"
                )));
            }
        }
    }

    if !validate_only {
        loggers.apply(changes);
    }
    Ok(())
}

fn check_own_loggers(broker: &Broker, name: &str) -> Outcome {
    let own = broker.node();
    match name.parse::<i32>() {
        Ok(id) if id == own.0 => Ok(()),
        Ok(id) => Err(invalid(format!("Unexpected node id. Expected {own}, but received {id}"))),
        Err(_) => Err(invalid(format!("Node id must be an integer, but it is: {name}"))),
    }
}

pub(super) fn invalid(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::INVALID_REQUEST, message)
}
