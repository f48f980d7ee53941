//! Connectors, transforms and converters that run in child processes: plugins with a manifest, and Java plugins in
//! their JARs. `docs/reference/plugins.md` has the protocol.
//!
//! Invariant: a command comes only from the worker's `plugin.path`. A connector's configuration selects a plugin by its class.

mod blocking;
mod connector;
mod converter;
mod discovery;
mod java;
mod process;
mod project_template;
mod record_encoding;
mod sink;
mod source;
mod transform;

use std::sync::Arc;

use base::sync::{Mutex, MutexGuard};

pub(crate) use converter::start as start_converter;
pub(crate) use discovery::OTHER_SETTINGS;
pub use project_template::{generate, generate_rust};
pub(crate) use transform::start as start_transform;

use self::process::Command;
use crate::config::Properties;
use crate::converter::{CONVERTERS, ConverterPlugin};
use crate::error::{Error, Result};
use crate::plugin::{Plugin, find_plugin};
use crate::transform::{TRANSFORMS, TransformPlugin};

/// Confluent's images set `plugin.path` with this variable.
const PATH_VARIABLE: &str = "CONNECT_PLUGIN_PATH";

/// The setting with which a connector chooses between a built-in class and a plugin of the same name.
pub(crate) const IMPLEMENTATION: &str = "ottla.implementation";

/// The worker's settings that decide which plugins it has.
#[derive(Clone, Debug, PartialEq)]
struct Settings {
    path: Vec<String>,
    replaced: Vec<String>,
    java_classpath: Vec<String>,
    java_options: Vec<String>,
}

impl Settings {
    fn of(worker: &Properties) -> Self {
        let list = |name: &str, separators: &[char], otherwise: Option<String>| {
            let text = worker.get(name).cloned().or(otherwise).unwrap_or_default();
            text.split(separators).map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
        };
        let libraries = std::env::var("KAFKA_HOME").ok().map(|home| format!("{home}/libs"));
        Self {
            path: list("plugin.path", &[','], std::env::var(PATH_VARIABLE).ok()),
            replaced: list("plugin.replace.builtin", &[','], None),
            java_classpath: list("plugin.java.classpath", &[',', ':'], libraries),
            java_options: list("plugin.java.options", &[' '], None),
        }
    }
}

/// A connector of a plugin.
#[derive(Clone)]
struct External {
    plugin: Plugin,
    command: Arc<Command>,
    /// Whether the connector may read settings that it does not declare.
    has_undeclared_settings: bool,
}

/// A transform or a converter of a plugin.
struct Stage<P: 'static> {
    class: &'static str,
    plugin: &'static P,
    command: Arc<Command>,
}

/// The result of one search of `plugin.path`.
struct Loaded {
    settings: Settings,
    /// The built-in connectors, then the external ones.
    all: &'static [Plugin],
    /// All built-in connectors, including those that plugins replace.
    builtin: Vec<Plugin>,
    /// All connectors of plugins, including those that built-in connectors hide.
    external: Vec<External>,
    transforms: Vec<Stage<TransformPlugin>>,
    converters: Vec<Stage<ConverterPlugin>>,
    problems: Vec<String>,
}

/// Locks the results of all searches so far. A [`Plugin`] has static tables and constructors without arguments, so the
/// results are kept for the life of the process.
fn loaded() -> MutexGuard<'static, Vec<Loaded>> {
    static LOADED: Mutex<Vec<Loaded>> = Mutex::new(Vec::new());
    LOADED.lock()
}

/// Returns the built-in connectors and those on the worker's `plugin.path`, or `None` if it has no path.
/// A plugin that cannot be loaded is logged, and named when a class is not found.
pub(crate) async fn load(builtin: &[Plugin], worker: &Properties) -> Option<&'static [Plugin]> {
    let settings = Some(Settings::of(worker)).filter(|settings| !settings.path.is_empty())?;
    if let Some(known) = loaded().iter().find(|known| known.settings == settings) {
        return Some(known.all);
    }

    let discovery::Found { connectors: found, mut transforms, mut converters, problems } =
        discovery::search(&settings).await;

    // A transform or converter with the class of a built-in one is used only if `plugin.replace.builtin` names it.
    let builtin_stages =
        || TRANSFORMS.iter().map(|stage| stage.class).chain(CONVERTERS.iter().map(|stage| stage.class));
    let is_used = |class: &str| {
        builtin_stages().all(|other| other != class) || settings.replaced.iter().any(|name| name == class)
    };
    transforms.retain(|stage| is_used(stage.class));
    converters.retain(|stage| is_used(stage.class));
    problems.iter().for_each(|problem| tracing::warn!("{problem}"));

    // `all` has the connectors that a class name selects by default. `external` has every connector on the path,
    // including those that a built-in one takes precedence over.
    let (mut all, mut external) = (builtin.to_vec(), Vec::<External>::new());
    for connector in found {
        let class = connector.plugin.class;
        let is_same = |other: &Plugin| other.class == class || other.aliases.contains(&class);
        if external.iter().any(|known| known.plugin.class == class) {
            tracing::warn!("{class} is on plugin.path twice; the first is used");
        } else if all.iter().any(is_same) && !settings.replaced.iter().any(|name| name == class) {
            tracing::info!(
                "{class} is built in; a connector with {IMPLEMENTATION}=plugin uses the plugin instead"
            );
            external.push(connector);
        } else {
            tracing::info!(version = connector.plugin.version, "loaded the plugin {class}");
            all.retain(|other| other.class != class);
            all.push(connector.plugin);
            external.push(connector);
        }
    }

    let classes = || {
        external
            .iter()
            .map(|connector| connector.plugin.class)
            .chain(transforms.iter().map(|stage| stage.class))
            .chain(converters.iter().map(|stage| stage.class))
    };
    for class in settings.replaced.iter().filter(|class| classes().all(|found| found != *class)) {
        // The built-in connector must not run in place of the one that was asked for.
        tracing::warn!("{class} is in plugin.replace.builtin, but not on plugin.path");
        all.retain(|other| other.class != class);
    }

    let all = &*all.leak();
    loaded().push(Loaded {
        settings,
        all,
        builtin: builtin.to_vec(),
        external,
        transforms,
        converters,
        problems,
    });
    Some(all)
}

/// Returns the connector of this class among a worker's `plugins`, or the one of the same name that its configuration asks for.
pub(crate) fn choose(plugins: &[Plugin], class: &str, config: &Properties) -> Result<Option<Plugin>> {
    let loaded = loaded();
    let own = loaded.iter().find(|loaded| std::ptr::eq(loaded.all, plugins));
    let (candidates, place) = match config.get(IMPLEMENTATION).map(|choice| choice.trim()) {
        Some("builtin") => (own.map_or(plugins, |own| &own.builtin).to_vec(), "built in"),
        Some("plugin") => (
            own.iter().flat_map(|own| &own.external).map(|external| external.plugin).collect(),
            "on plugin.path",
        ),
        _ => return Ok(find_plugin(plugins, class).copied()),
    };
    let missing = || Error::config(format!("{class} is not {place}, as {IMPLEMENTATION} requires"));
    find_plugin(&candidates, class).map(|found| Some(*found)).ok_or_else(missing)
}

/// Returns the plugin that a connector's configuration names.
fn find(config: &Properties) -> Result<External> {
    let class = config.get("connector.class").map_or("", |class| class.trim());
    let within = |loaded: &Loaded| {
        let listed = find_plugin(loaded.all, class);
        let exact = loaded
            .external
            .iter()
            .find(|external| listed.is_some_and(|listed| listed.class == external.plugin.class));
        exact.or_else(|| loaded.external.iter().find(|external| external.plugin.answers_to(class))).cloned()
    };
    loaded().iter().rev().find_map(within).ok_or_else(|| Error::config(format!("there is no plugin {class}")))
}

/// Returns the external connector behind a plugin definition, if there is one. The key tables are compared by address,
/// because a built-in connector may have the same class as a plugin.
fn as_external(plugin: &Plugin) -> Option<External> {
    let is_same = |external: &&External| {
        external.plugin.class == plugin.class && std::ptr::eq(external.plugin.keys, plugin.keys)
    };
    loaded().iter().flat_map(|loaded| &loaded.external).find(is_same).cloned()
}

pub(crate) fn is_external(plugin: &Plugin) -> bool {
    as_external(plugin).is_some()
}

/// Returns the transforms or converters of all plugins, sorted by class. If several plugins have the same class, the
/// first is used.
fn stages<P>(kind: fn(&Loaded) -> &[Stage<P>]) -> Vec<&'static P> {
    let loaded = loaded();
    let mut all: Vec<_> = loaded.iter().rev().flat_map(kind).collect();
    all.sort_by_key(|stage| stage.class);
    all.dedup_by_key(|stage| stage.class);
    all.iter().map(|stage| stage.plugin).collect()
}

/// The transforms on `plugin.path`.
pub(crate) fn transforms() -> Vec<&'static TransformPlugin> {
    stages(|loaded| &loaded.transforms)
}

/// The converters on `plugin.path`.
pub(crate) fn converters() -> Vec<&'static ConverterPlugin> {
    stages(|loaded| &loaded.converters)
}

fn command_of<P>(kind: fn(&Loaded) -> &[Stage<P>], class: &str) -> Result<Arc<Command>> {
    let found = loaded()
        .iter()
        .rev()
        .flat_map(kind)
        .find(|stage| stage.class == class)
        .map(|stage| stage.command.clone());
    found.ok_or_else(|| Error::config(format!("there is no plugin {class}")))
}

/// Whether a connector is external and may read settings that it does not declare.
pub(crate) fn has_undeclared_settings(plugin: &Plugin) -> bool {
    as_external(plugin).is_some_and(|external| external.has_undeclared_settings)
}

/// Returns why plugins could not be loaded, as sentences to append to a message.
pub(crate) fn problems() -> String {
    loaded()
        .iter()
        .flat_map(|loaded| &loaded.problems)
        .map(|problem| format!(". Not loaded: {problem}"))
        .collect()
}
