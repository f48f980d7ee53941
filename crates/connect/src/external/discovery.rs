//! Finds the plugins on `plugin.path`, and asks each for its connectors.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;

use super::connector::ExternalConnector;
use super::process::{CALL_TIMEOUT, Command, Process};
use super::sink::ExternalSink;
use super::source::ExternalSource;
use super::{External, Settings, Stage, java};
use crate::config::{ConfigKey, Importance, Type};
use crate::connector_config;
use crate::converter::ConverterPlugin;
use crate::error::{Error, Result};
use crate::plugin::{Plugin, Tasks};
use crate::transform::TransformPlugin;

pub(super) const MANIFEST: &str = "ottla-plugin.properties";
const PROTOCOL: u32 = 1;
/// How many levels below a plugin's directory are searched for JARs. The limit also ends a cycle of symbolic links.
const DEPTH_MAX: usize = 6;

#[derive(Deserialize)]
struct Description {
    protocol: u32,
    connectors: Vec<Described>,
    #[serde(default)]
    transforms: Vec<DescribedStage>,
    #[serde(default)]
    converters: Vec<DescribedStage>,
    #[serde(default)]
    problems: Vec<String>,
}

#[derive(Deserialize)]
struct DescribedStage {
    class: String,
    #[serde(default)]
    settings: Vec<Setting>,
}

#[derive(Default)]
pub(super) struct Found {
    pub(super) connectors: Vec<External>,
    pub(super) transforms: Vec<Stage<TransformPlugin>>,
    pub(super) converters: Vec<Stage<ConverterPlugin>>,
    /// What is wrong with the plugins that could not be loaded.
    pub(super) problems: Vec<String>,
}

#[derive(Deserialize)]
struct Described {
    class: String,
    #[serde(rename = "type")]
    direction: Direction,
    version: Option<String>,
    #[serde(default)]
    settings: Vec<Setting>,
    #[serde(default)]
    undeclared_settings: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Direction {
    Source,
    Sink,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Setting {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    required: bool,
    default: Option<String>,
    importance: String,
    doc: Option<String>,
}

/// Searches `plugin.path`, and starts each plugin once to ask for its classes.
pub(super) async fn search(settings: &Settings) -> Found {
    let Found { mut connectors, mut transforms, mut converters, mut problems } = Found::default();
    for root in settings.path.iter().map(|root| std::path::absolute(root).unwrap_or_else(|_| root.into())) {
        let entries = match entries(&root) {
            // A root with a manifest is itself one plugin, so its entries are not searched.
            Ok(_) if root.join(MANIFEST).is_file() => Vec::new(),
            Ok(entries) => entries,
            Err(error) => {
                problems.push(format!("{}: {error}", root.display()));
                continue;
            }
        };

        // Each subdirectory is one plugin, and the JARs directly in the root together form another.
        let (directories, files): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.is_dir());
        let loose = (root, files.into_iter().filter(|file| is_jar(file)).collect());
        let locations =
            directories.into_iter().map(|directory| (directory.clone(), jars(&directory, DEPTH_MAX)));

        for (location, jars) in locations.chain([loose]) {
            let mut report =
                |problem: &dyn std::fmt::Display| problems.push(format!("{}: {problem}", location.display()));
            let command = match jars {
                _ if location.join(MANIFEST).is_file() => read_manifest(&location),
                jars if jars.is_empty() => continue,
                jars => java::Launch::new(jars, settings).map(Command::Java),
            };

            match describe(command).await {
                Ok((command, description)) => {
                    description.problems.iter().for_each(|problem| report(problem));
                    connectors.extend(
                        description.connectors.into_iter().map(|described| external(described, &command)),
                    );
                    transforms.extend(
                        description
                            .transforms
                            .into_iter()
                            .map(|described| stage(described, &command, TransformPlugin::external)),
                    );
                    converters.extend(
                        description
                            .converters
                            .into_iter()
                            .map(|described| stage(described, &command, ConverterPlugin::external)),
                    );
                }
                Err(error) => report(&error),
            }
        }
    }
    Found { connectors, transforms, converters, problems }
}

fn entries(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut entries =
        std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    entries.sort();
    Ok(entries)
}

fn is_jar(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("jar"))
}

/// Returns the file itself if it is a JAR, or the JARs up to `depth` levels below a directory.
pub(super) fn jars(path: &Path, depth: usize) -> Vec<PathBuf> {
    match entries(path) {
        Ok(entries) if depth > 0 => entries.iter().flat_map(|entry| jars(entry, depth - 1)).collect(),
        _ => Vec::from_iter((is_jar(path) && path.is_file()).then(|| path.to_owned())),
    }
}

/// Reads the command of a plugin's manifest. The process runs in the worker's directory, so words that name a file of
/// the plugin are made absolute.
fn read_manifest(directory: &Path) -> Result<Command> {
    let mut manifest = crate::files::read_properties(&directory.join(MANIFEST))?;
    let command = manifest.remove("command").unwrap_or_default();
    if command.trim().is_empty() || !manifest.is_empty() {
        return Err(Error::config(format!("{MANIFEST} must have the setting command, and no other")));
    }

    let resolve = |word| {
        Some(directory.join(word))
            .filter(|file| file.is_file())
            .map_or_else(|| OsString::from(word), Into::into)
    };
    Ok(Command::Manifest(command.split_whitespace().map(resolve).collect()))
}

async fn describe(command: Result<Command>) -> Result<(Arc<Command>, Description)> {
    let command = Arc::new(command?);
    let mut process = Process::start(&command, "discovery", CALL_TIMEOUT).await?;
    let description: Description = process.call("describe", json!({"protocol": PROTOCOL})).await?;
    if description.protocol != PROTOCOL {
        return Err(Error::config(format!(
            "the plugin has protocol {}, but the worker has {PROTOCOL}",
            description.protocol
        )));
    }
    Ok((command, description))
}

fn external(described: Described, command: &Arc<Command>) -> External {
    let (tasks, common) = match described.direction {
        Direction::Source => (Tasks::Source(|| Box::<ExternalSource>::default()), connector_config::SOURCE),
        Direction::Sink => (Tasks::Sink(|| Box::<ExternalSink>::default()), connector_config::SINK),
    };

    // A plugin cannot redefine the worker's settings, because the worker reads those with its own types.
    let tables =
        [connector_config::CONNECTOR, connector_config::OTTLA, connector_config::SOURCE_DEAD_LETTERS, common];
    let is_own = |setting: &Setting| tables.iter().copied().flatten().all(|key| key.name != setting.name);

    let plugin = Plugin {
        class: described.class.leak(),
        aliases: &[],
        version: described.version.map_or("unknown", |version| version.leak()),
        keys: described.settings.into_iter().filter(is_own).map(key).collect::<Vec<_>>().leak(),
        connector: || Box::<ExternalConnector>::default(),
        tasks,
    };
    External { plugin, command: command.clone(), has_undeclared_settings: described.undeclared_settings }
}

/// The wildcard key of a plugin's transform or converter, which may read settings that it does not declare.
pub(crate) const OTHER_SETTINGS: ConfigKey =
    ConfigKey::new("*", Type::Password, Importance::Low, "Other settings are passed on.").null();

fn stage<P>(
    described: DescribedStage,
    command: &Arc<Command>,
    plugin: fn(&'static str, &'static [ConfigKey]) -> P,
) -> Stage<P> {
    let own = described
        .settings
        .into_iter()
        .filter(|setting| !["type", "predicate", "negate"].contains(&&*setting.name));
    let class = &*described.class.leak();
    let keys = own.map(key).chain([OTHER_SETTINGS]).collect::<Vec<_>>().leak();
    Stage { class, plugin: Box::leak(Box::new(plugin(class, keys))), command: command.clone() }
}

fn key(setting: Setting) -> ConfigKey {
    let kind = match &*setting.kind {
        "boolean" => Type::Boolean,
        "short" => Type::Short,
        "int" => Type::Int,
        "long" => Type::Long,
        "double" => Type::Double,
        "list" => Type::List,
        "class" => Type::Class,
        "password" => Type::Password,
        _ => Type::String,
    };
    let importance = match &*setting.importance {
        "medium" => Importance::Medium,
        "low" => Importance::Low,
        _ => Importance::High,
    };

    let key = ConfigKey::new(setting.name.leak(), kind, importance, setting.doc.unwrap_or_default().leak());
    match setting.default {
        _ if setting.required => key,
        Some(default) => key.default(default.leak()),
        None => key.null(),
    }
}
