//! `kafka-configs`: configs of topics, brokers, loggers, client metrics subscriptions and groups, shown and altered.

mod changes;
mod entity;
mod quotas;

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use client::Admin;
use client::admin::{ConfigChange, ConfigEntry, ConfigSource, ResourceType};

use super::Tool;
use super::exceptions::java_exception;
use crate::bootstrap_check::connect_to_brokers_or_controllers;
use crate::configuration::{BOOTSTRAP, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flags, switch, value};
use crate::hints::with_config;
use entity::{Entity, plural, singular};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-configs",
    about: "Shows and alters configs of topics, brokers and groups, and quotas and SCRAM credentials.",
    flags: Flags::of(&[
        BOOTSTRAP,
        BOOTSTRAP_CONTROLLER,
        COMMAND_CONFIG,
        switch("alter", "Alter the configs of an entity."),
        switch("describe", "Show the configs of an entity."),
        switch("all", "With --describe: all configs, not only dynamic ones."),
        value(
            "entity-type",
            "String: type",
            "The entity type: topics, brokers, broker-loggers, client-metrics, groups, users, clients or ips.",
        ),
        value("entity-name", "String: name", "The entity name: a topic name, a broker id, …"),
        switch("entity-default", "The default for all brokers, users, clients or addresses."),
        value("user", "String: name", "This user."),
        switch("user-defaults", "The default for each user."),
        value("client", "String: id", "This client id."),
        switch("client-defaults", "The default for each client id."),
        value("ip", "String: address", "This IP address."),
        switch("ip-defaults", "The default for each IP address."),
        value("topic", "String: topic", "This topic."),
        value("broker", "String: id", "This broker."),
        switch("broker-defaults", "The cluster-wide default for brokers."),
        value("broker-logger", "String: id", "The loggers of this broker."),
        value("client-metrics", "String: name", "This client metrics subscription."),
        value("group", "String: id", "This group."),
        value(
            "add-config",
            "String: k1=v1,k2=[v1,v2]",
            "Comma-separated configs to set; put a value that contains commas in brackets.",
        ),
        value("add-config-file", "String: file", "A properties file with configs to set."),
        value("delete-config", "String: k1,k2", "Comma-separated configs to remove."),
    ]),
    run,
};

/// Describes or alters the configs of an entity, or the quotas and credentials of users, clients and IP addresses.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    if arguments.has("alter") == arguments.has("describe") {
        return usage("Command must include exactly one action: --describe, --alter");
    }
    arguments.exclude("describe", &["add-config", "delete-config"])?;

    if let Some(selection) = quotas::Selection::of(arguments)? {
        let (changes, options) = (changes::of(arguments)?, client_options(arguments, console)?);
        return block_on(async {
            let admin = connect_to_brokers_or_controllers(arguments, options, console).await?;
            if arguments.has("describe") {
                selection.describe(&admin, console).await
            } else {
                selection.alter(&admin, &changes, console).await
            }
        });
    }

    let entity = check(arguments)?;
    let changes = changes::of(arguments)?;
    let options = client_options(arguments, console)?;
    block_on(async {
        let admin = connect_to_brokers_or_controllers(arguments, options, console).await?;
        if arguments.has("describe") {
            describe(&admin, &entity, arguments.has("all"), console).await
        } else {
            // The error message repeats the command line, unless that may hold a secret.
            let has_secret = changes.iter().any(|(name, _)| name.contains("ssl.") || name.contains("sasl."));
            let error_prefix = format!(
                "Error while executing config command with args '{}'\n",
                if has_secret { "[hidden]" } else { &arguments.line }
            );
            alter(&admin, &entity, &changes, &error_prefix, console).await
        }
    })
}

/// Returns the entity that the flags name, and refuses flags that do not suit the action.
fn check(arguments: &Arguments) -> Result<Entity> {
    let entity = Entity::of(arguments)?;
    if arguments.has("describe") {
        if entity.kind == ResourceType::BrokerLogger && entity.has_no_name() {
            return failed(format!(
                "an entity name must be specified with --describe of {}",
                plural(entity.kind)
            ));
        }
        return Ok(entity);
    }

    // An empty name means the default entity, which only brokers have here. `has_no_name` is true for that too.
    if entity.kind == ResourceType::Broker && entity.name.is_none() {
        return failed(
            "An entity-name or default entity must be specified with --alter of users, clients, brokers or ips",
        );
    }
    if entity.kind != ResourceType::Broker && entity.has_no_name() {
        return failed(format!("An entity name must be specified with --alter of {}", plural(entity.kind)));
    }
    if arguments.has("add-config") && arguments.has("add-config-file") {
        return failed("Only one of --add-config or --add-config-file must be specified");
    }
    if !["add-config", "add-config-file", "delete-config"].iter().any(|flag| arguments.has(flag)) {
        return failed(
            "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter",
        );
    }
    Ok(entity)
}

async fn describe(admin: &Admin, entity: &Entity, all: bool, console: &mut Console) -> Result<()> {
    // Every group has all group configs, at least as defaults.
    if !(all && entity.kind == ResourceType::Group)
        && let Some(name) = missing(admin, entity).await?
    {
        let kind = singular(entity.kind);
        console.line(format_args!("The {kind} '{name}' doesn't exist and doesn't have dynamic config."));
        return Ok(());
    }

    for name in names(admin, entity).await? {
        let plural = plural(entity.kind);
        if name.is_empty() {
            console.line(format_args!("Default configs for {plural} in the cluster are:"));
        } else {
            let which = if all { "All" } else { "Dynamic" };
            console.line(format_args!("{which} configs for {} {name} are:", singular(entity.kind)));
        }
        for entry in configs(admin, entity.kind, &name, all, true).await? {
            console.line(format_args!("{}", line(&entry)));
        }
    }
    Ok(())
}

fn line(entry: &ConfigEntry) -> String {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let synonyms: Vec<String> = entry
        .synonyms
        .iter()
        .map(|synonym| format!("{}:{}={}", synonym.source.name(), synonym.name, text(&synonym.value)))
        .collect();
    format!(
        "  {}={} sensitive={} synonyms={{{}}}",
        entry.name,
        text(&entry.value),
        entry.sensitive,
        synonyms.join(", ")
    )
}

/// Returns the entity's name if it names a topic, a broker or a group that does not exist.
async fn missing<'a>(admin: &Admin, entity: &'a Entity) -> Result<Option<&'a str>> {
    let Some(name) = entity.name.as_deref().filter(|name| !name.is_empty()) else { return Ok(None) };
    let exists = match entity.kind {
        ResourceType::Topic => admin.list_topics(true).await?.iter().any(|topic| topic.as_ref() == name),
        ResourceType::Broker | ResourceType::BrokerLogger => {
            admin.describe_cluster().await?.brokers.iter().any(|broker| broker.id.to_string() == name)
        }
        ResourceType::Group => match configured_groups(admin).await? {
            Some(configured) => configured.iter().chain(&groups(admin).await?).any(|group| group == name),
            None => true,
        },
        ResourceType::ClientMetrics => true,
    };
    Ok((!exists).then_some(name))
}

/// Returns the entity's name, or without one the names of all entities of its type. An empty name is the default of
/// all brokers.
async fn names(admin: &Admin, entity: &Entity) -> Result<Vec<String>> {
    if let Some(name) = &entity.name {
        return Ok(vec![name.clone()]);
    }
    match entity.kind {
        ResourceType::Topic => {
            Ok(admin.list_topics(true).await?.iter().map(|name| name.to_string()).collect())
        }
        ResourceType::Broker | ResourceType::BrokerLogger => {
            let brokers = admin.describe_cluster().await?.brokers;
            let ids = brokers.iter().map(|broker| broker.id.to_string());
            Ok(ids.chain(std::iter::once(String::new())).collect())
        }
        ResourceType::ClientMetrics => Ok(admin.list_config_resources(entity.kind).await?),
        ResourceType::Group => {
            let all =
                groups(admin).await?.into_iter().chain(configured_groups(admin).await?.into_iter().flatten());
            Ok(all.collect::<BTreeSet<_>>().into_iter().collect())
        }
    }
}

async fn groups(admin: &Admin) -> Result<Vec<String>> {
    Ok(admin.list_groups(&[], &[]).await?.into_iter().map(|group| group.group_id).collect())
}

/// The groups that have dynamic configs; `None` if the broker cannot list them, or not for this principal.
async fn configured_groups(admin: &Admin) -> Result<Option<Vec<String>>> {
    match admin.list_config_resources(ResourceType::Group).await {
        Err(client::Error::Unsupported(_)) => Ok(None),
        Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Ok(None),
        listed => Ok(Some(listed?)),
    }
}

/// Returns the configs of one entity, sorted by name. Without `all`, only the configs that were set on this entity
/// itself.
async fn configs(
    admin: &Admin,
    kind: ResourceType,
    name: &str,
    all: bool,
    synonyms: bool,
) -> Result<Vec<ConfigEntry>> {
    let described = admin.describe_config(kind, name, synonyms).await;
    let mut entries = described.map_err(|error| Failure::Error(java_exception(&error)))?;

    let own = match kind {
        ResourceType::Topic => Some(ConfigSource::DynamicTopic),
        ResourceType::Broker if name.is_empty() => Some(ConfigSource::DynamicDefaultBroker),
        ResourceType::Broker => Some(ConfigSource::DynamicBroker),
        ResourceType::BrokerLogger => None,
        ResourceType::ClientMetrics => Some(ConfigSource::DynamicClientMetrics),
        ResourceType::Group => Some(ConfigSource::DynamicGroup),
    };
    entries.retain(|entry| all || own.is_none_or(|own| entry.source == own));
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

/// Applies the changes to an entity's configs. `error_prefix` goes before the message if the broker refuses them.
async fn alter(
    admin: &Admin,
    entity: &Entity,
    changes: &[(String, ConfigChange)],
    error_prefix: &str,
    console: &mut Console,
) -> Result<()> {
    let name = entity.name.as_deref().unwrap_or_default();
    if entity.kind == ResourceType::BrokerLogger {
        // The two flags ask for only the entity's own configs, and for no synonyms.
        let known = configs(admin, entity.kind, name, false, false).await?;
        let is_known = |name: &str| known.iter().any(|entry| entry.name == name);
        let names = changes.iter().map(|(name, _)| name.as_str());
        let invalid: Vec<&str> = names.filter(|name| !is_known(name)).collect();
        if !invalid.is_empty() {
            return failed(format!("Invalid broker logger(s): {}", invalid.join(",")));
        }
    }

    let altered = admin.alter_config(entity.kind, name, changes).await;

    // `with_config` adds a suggestion if the error is about an unknown config name.
    let failure =
        |error| with_config(format!("java.util.concurrent.ExecutionException: {}", java_exception(&error)));
    altered.map_err(|error| Failure::Error(failure(error)).within(error_prefix))?;
    if name.is_empty() {
        let plural = plural(entity.kind);
        console.line(format_args!("Completed updating default config for {plural} in the cluster."));
    } else {
        console.line(format_args!("Completed updating config for {} {name}.", singular(entity.kind)));
    }
    Ok(())
}
