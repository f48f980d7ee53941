//! `kafka-features`: shows and changes the feature levels of a cluster.

use std::collections::BTreeMap;

use base::ids::NodeId;
use client::admin::{FeatureDescription, UpgradeType};
use metadata::features::{ALL, metadata_version_by_name, metadata_version_name};
use metadata::image::METADATA_VERSION;

use super::Tool;
use super::exceptions::java_exception;
use super::storage::features as known;
use crate::bootstrap_check::connect_to_brokers_or_controllers;
use crate::configuration::{BOOTSTRAP, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Failure, Result, failed};
use crate::flags::commands::Command;
use crate::flags::{Arguments, Flag, Flags, switch, value};

const FEATURE: Flag = value("feature", "FEATURE", "A feature and its level, as NAME=LEVEL; may be repeated.");
const RELEASE: Flag =
    value("release-version", "RELEASE_VERSION", "Set all features to the levels of this release.");
const METADATA: Flag =
    value("metadata", "METADATA", "DEPRECATED: the level of metadata.version, as 3.3-IV3.");
const UNSAFE: Flag = switch("unsafe", "Proceed even if metadata may be lost.");
const DRY_RUN: Flag = switch("dry-run", "Validate the change without applying it.");

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-features",
    about: "Shows the features of a cluster, and changes their levels.",
    flags: Flags::by_command(&[
        Command {
            name: "describe",
            about: "Shows the features that are active.",
            flags: &[
                BOOTSTRAP,
                BOOTSTRAP_CONTROLLER,
                COMMAND_CONFIG,
                value("node-id", "NODE_ID", "The node to query; any node by default."),
            ],
            exclusive: &[],
        },
        Command {
            name: "upgrade",
            about: "Upgrades feature levels.",
            flags: &[BOOTSTRAP, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG, METADATA, RELEASE, FEATURE, DRY_RUN],
            exclusive: &[],
        },
        Command {
            name: "downgrade",
            about: "Downgrades feature levels.",
            flags: &[
                BOOTSTRAP,
                BOOTSTRAP_CONTROLLER,
                COMMAND_CONFIG,
                METADATA,
                RELEASE,
                FEATURE,
                UNSAFE,
                DRY_RUN,
            ],
            exclusive: &[],
        },
        Command {
            name: "disable",
            about: "Disables features (level 0).",
            flags: &[
                BOOTSTRAP,
                BOOTSTRAP_CONTROLLER,
                COMMAND_CONFIG,
                value("feature", "FEATURE", "A feature; may be repeated."),
                UNSAFE,
                DRY_RUN,
            ],
            exclusive: &[],
        },
        Command {
            name: "version-mapping",
            about: "Shows the feature levels of a release.",
            flags: &[RELEASE],
            exclusive: &[],
        },
        Command {
            name: "feature-dependencies",
            about: "Shows the dependencies of feature levels.",
            flags: &[FEATURE],
            exclusive: &[],
        },
    ]),
    run,
};

fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    match arguments.command.as_deref().unwrap_or_default() {
        "version-mapping" => known::version_mapping(arguments.get("release-version"), console),
        "feature-dependencies" => known::dependencies(arguments.each("feature"), console),
        "describe" => describe(arguments, console),
        command => update(command, arguments, console),
    }
}

fn describe(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let node: Option<i32> = arguments.parsed("node-id")?;
    if let Some(node) = node.filter(|node| *node < 0) {
        return failed(format!("Invalid node id {node}: must be non-negative."));
    }
    let options = client_options(arguments, console)?;
    let features = block_on(async {
        Ok(connect_to_brokers_or_controllers(arguments, options, console)
            .await?
            .describe_features(node.map(NodeId))
            .await?)
    })?;
    rows(&features).iter().for_each(|row| console.line(format_args!("{row}")));
    Ok(())
}

fn rows(features: &FeatureDescription) -> Vec<String> {
    let level = |feature: &str, level: i16| match metadata_version_name(level) {
        Some(name) if feature == METADATA_VERSION => name.to_owned(),
        None if feature == METADATA_VERSION => format!("UNKNOWN {level}"),
        _ => level.to_string(),
    };
    let row = |(feature, (min, max)): (&String, &(i16, i16))| {
        let finalized = features.finalized.get(feature).copied().unwrap_or(0);
        format!(
            "Feature: {feature:<40}  SupportedMinVersion: {:<15}  SupportedMaxVersion: {:<15}  \
             FinalizedVersionLevel: {:<15}  Epoch: {}",
            level(feature, *min),
            level(feature, *max),
            level(feature, finalized),
            features.epoch
        )
    };
    features.supported.iter().map(row).collect()
}

/// Runs `upgrade`, `downgrade` or `disable`, and prints a line for each feature. All features succeed or fail
/// together.
fn update(command: &str, arguments: &Arguments, console: &mut Console) -> Result<()> {
    let upgrade_type = match command {
        "upgrade" => UpgradeType::Upgrade,
        _ if arguments.has("unsafe") => UpgradeType::UnsafeDowngrade,
        _ => UpgradeType::SafeDowngrade,
    };
    let mut levels = levels(command, arguments, console)?;
    if levels.is_empty() {
        return failed(format!("You must specify at least one feature to {command}"));
    }

    let is_dry = arguments.has("dry-run");
    let options = client_options(arguments, console)?;

    // The inner result is that of the update, whose error is printed for each feature below.
    let outcome = block_on(async {
        let admin = connect_to_brokers_or_controllers(arguments, options, console).await?;
        let features = admin.describe_features(None).await?;
        if arguments.has("release-version") {
            // A release may define features that this server does not support.
            levels.retain(|name, _| name == METADATA_VERSION || features.supported.contains_key(name));
        }

        // `remove_exceeded` leaves out the features that are at a higher level already.
        if command == "upgrade" {
            remove_exceeded(&mut levels, &features, console);
            if levels.is_empty() {
                return Ok(Ok(()));
            }
        }
        Ok(admin.update_features(&levels, upgrade_type, is_dry).await)
    })?;

    let is_disabled = command == "disable";
    let Err(error) = outcome else {
        let done = if is_dry { "can be" } else { "was" };
        for (feature, level) in &levels {
            let what = if is_disabled { "disabled.".to_owned() } else { format!("{command}d to {level}.") };
            console.line(format_args!("{feature} {done} {what}"));
        }
        return Ok(());
    };

    let cannot = if is_dry { "Can not" } else { "Could not" };
    for (feature, level) in &levels {
        let what = if is_disabled {
            format!("disable {feature}")
        } else {
            format!("{command} {feature} to {level}")
        };
        console.line(format_args!("{cannot} {what}. {}", java_exception(&error)));
    }
    failed(format!("{0} out of {0} operation(s) failed.", levels.len()))
}

/// Leaves the features out of an upgrade that are at a higher level already. Kafka's tool does not. Skipping them
/// keeps a script working when a later release starts new clusters at higher levels.
fn remove_exceeded(levels: &mut BTreeMap<String, i16>, features: &FeatureDescription, console: &mut Console) {
    for (feature, finalized) in &features.finalized {
        if levels.get(feature).is_some_and(|level| (1..*finalized).contains(level)) {
            levels.remove(feature);
            console.error(format_args!(
                "{feature} stays at the higher level {finalized}. Use downgrade to lower it."
            ));
        }
    }
}

/// Returns the level that the flags ask for, for each feature.
fn levels(command: &str, arguments: &Arguments, console: &mut Console) -> Result<BTreeMap<String, i16>> {
    let (release, metadata) = (arguments.get("release-version"), arguments.get("metadata"));
    if release.is_some() && (metadata.is_some() || arguments.has("feature")) {
        return failed("Can not specify `release-version` with other feature flags.");
    }

    let by_name = |name: &str| {
        metadata_version_by_name(name)
            .ok_or_else(|| Failure::Error(format!("Unknown metadata.version '{name}'.")))
    };
    let mut levels = BTreeMap::new();
    if let Some(release) = release {
        let version = by_name(release)?;
        levels.insert(METADATA_VERSION.to_owned(), version);
        let defaults = ALL.iter().map(|feature| (feature.name.to_owned(), feature.default_level(version)));
        // An upgrade leaves out features whose default level is 0.
        levels.extend(defaults.filter(|(_, level)| command != "upgrade" || *level > 0));
    }
    if let Some(name) = metadata {
        console.line(format_args!(" `metadata` flag is deprecated and may be removed in a future release."));
        levels.insert(METADATA_VERSION.to_owned(), by_name(name)?);
    }
    for text in arguments.each("feature") {
        let (feature, level) = if command == "disable" { (text.trim(), 0) } else { pair(text)? };
        if levels.insert(feature.to_owned(), level).is_some() {
            return failed(format!("Feature {feature} was specified more than once."));
        }
    }
    Ok(levels)
}

fn pair(text: &str) -> Result<(&str, i16)> {
    let Some((feature, level)) = text.split_once('=') else {
        return failed(format!("Can't parse feature=level string {text}: equals sign not found."));
    };
    match level.trim().parse() {
        Ok(level) => Ok((feature.trim(), level)),
        Err(_) => {
            failed(format!("Can't parse feature=level string {text}: unable to parse {level} as a short."))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_of_the_metadata_have_names() {
        let features = FeatureDescription {
            supported: [("group.version".to_owned(), (0, 1)), (METADATA_VERSION.to_owned(), (7, 30))].into(),
            finalized: [(METADATA_VERSION.to_owned(), 29)].into(),
            epoch: 12,
        };
        let expect = [
            "Feature: group.version                             SupportedMinVersion: 0                SupportedMaxVersion: 1                \
             FinalizedVersionLevel: 0                Epoch: 12",
            "Feature: metadata.version                          SupportedMinVersion: 3.3-IV3          SupportedMaxVersion: 4.3-IV0          \
             FinalizedVersionLevel: 4.2-IV1          Epoch: 12",
        ];
        assert_eq!(rows(&features), expect);
    }

    #[test]
    fn features_are_named_with_their_levels() {
        assert_eq!(pair("group.version=1"), Ok(("group.version", 1)));
        assert!(pair("group.version").is_err() && pair("group.version=x").is_err());
    }
}
