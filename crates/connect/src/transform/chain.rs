//! The chain of transforms that a connector's configuration names.

use super::predicate::{PREDICATES, Predicate, PredicatePlugin};
use super::{TRANSFORMS, Transform, TransformPlugin};
use crate::config::{
    Config, ConfigKey, ConfigValue, DefaultValue, Importance, Properties, Type, Validation, Width,
};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;
use crate::warnings::Warnings;

/// A sequence of transforms, each with an optional predicate.
#[derive(Default)]
pub(crate) struct Chain {
    links: Vec<Link>,
}

struct Link {
    transform: Box<dyn Transform>,
    predicate: Option<Predicate>,
    negate: bool,
}

/// A key that every transform and predicate has in addition to its own.
const TYPE: ConfigKey = ConfigKey::new("type", Type::Class, Importance::High, "The class.").wide(Width::Long);

const VERSION: ConfigKey =
    ConfigKey::new("plugin.version", Type::String, Importance::High, "The version of the class.")
        .null()
        .wide(Width::Long);

/// The keys that attach a predicate to a transform.
const APPLIED: &[ConfigKey] = &[
    ConfigKey::new(
        "predicate",
        Type::String,
        Importance::Medium,
        "The predicate that selects the records to transform.",
    )
    .null(),
    ConfigKey::new("negate", Type::Boolean, Importance::Medium, "Negates the predicate.").default("false"),
];

impl Chain {
    /// Builds the chain from a connector's configuration.
    ///
    /// # Errors
    /// An alias without a type, an unknown type, or an invalid value.
    pub(crate) fn parse(properties: &Properties) -> Result<Self> {
        Self::with_warnings(properties, &Warnings::default())
    }

    /// Like [`Self::parse`], with the warnings of a task.
    pub(crate) fn with_warnings(properties: &Properties, warnings: &Warnings) -> Result<Self> {
        let aliases = aliases(properties, "transforms");
        let links = aliases
            .iter()
            .enumerate()
            .map(|(index, alias)| link(properties, alias, aliases.get(index + 1), warnings));
        Ok(Self { links: links.collect::<Result<_>>()? })
    }

    /// Returns whether the chain has no transforms.
    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// Applies all transforms. Returns `None` if one drops the record.
    ///
    /// # Errors
    /// The error of the first transform that fails.
    pub(crate) fn apply(
        &mut self,
        mut record: ConnectRecord,
        offset: Option<i64>,
    ) -> Result<Option<ConnectRecord>> {
        for link in &mut self.links {
            if link.predicate.as_ref().is_some_and(|matches| matches(&record) == link.negate) {
                continue;
            }
            match link.transform.apply(record, offset)? {
                Some(changed) => record = changed,
                None => return Ok(None),
            }
        }
        Ok(Some(record))
    }
}

/// Returns the alias of the first transform for whose class and settings `holds` is true. An unknown transform, or
/// that of a plugin, always matches, because it may do anything.
fn find_transform(properties: &Properties, holds: impl Fn(&str, &Properties) -> bool) -> Option<String> {
    aliases(properties, "transforms").into_iter().find(|alias| {
        let own = below(properties, &format!("transforms.{alias}."));
        let plugin = own.get("type").and_then(|class| TransformPlugin::find(class.trim()));
        let Some(class) = plugin.map(|plugin| plugin.class) else { return true };
        let is_built_in = TRANSFORMS.iter().any(|plugin| plugin.class == class);
        !is_built_in || holds(class, &own)
    })
}

fn has_any(class: &str, words: &[&str]) -> bool {
    words.iter().any(|word| class.contains(word))
}

fn is_router(class: &str, settings: &Properties) -> bool {
    has_any(class, &["Router", "ExtractTopic", "ChangeTopicCase"]) || settings.contains_key("route.by.field")
}

/// Returns whether a connector's transforms may change the topic of a record.
pub(crate) fn may_route(properties: &Properties) -> bool {
    find_transform(properties, is_router).is_some()
}

/// Returns whether a connector's transforms may give two records with different keys the same key, or none.
pub(crate) fn may_change_keys(properties: &Properties) -> bool {
    find_transform(properties, |class, _| class.ends_with("Key")).is_some()
}

/// Returns the alias of a transform after which the keys in a table's topic may no longer match the table's rows. Such
/// a transform routes records, drops some, keeps deleted rows, or gives a row a different key each time.
pub(crate) fn filter_or_router(properties: &Properties) -> Option<String> {
    const FILTERS: [&str; 5] =
        ["Filter", "Drop$", "TombstoneHandler", "DebeziumTransform", "UnwrapFromEnvelope"];
    find_transform(properties, |class, settings| {
        is_router(class, settings)
            || has_any(class, &FILTERS)
            || has_any(class, &["InsertField$Key", "TimestampNowField$Key"])
            || class.ends_with("ExtractNewRecordState")
                && !super::extract_new_record_state::deletes_by_tombstones(settings)
    })
}

/// Returns the names in a list such as `transforms=mask,route`.
fn aliases(properties: &Properties, key: &str) -> Vec<String> {
    let names = properties.get(key).map(String::as_str).unwrap_or_default().split(',');
    names.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Returns the properties with this prefix, with the prefix removed.
fn below(properties: &Properties, prefix: &str) -> Properties {
    let all = properties.iter();
    all.filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
}

/// Qualifies the key names in an error message: `field` becomes `transforms.mask.field`.
fn with_prefix(error: Error, prefix: &str, keys: &[&[ConfigKey]]) -> Error {
    let mut text = error.to_string();
    for key in keys.iter().copied().flatten() {
        text = text.replace(
            &format!("configuration {}:", key.name),
            &format!("configuration {prefix}{}:", key.name),
        );
        text = text.replace(
            &format!("configuration \"{}\"", key.name),
            &format!("configuration \"{prefix}{}\"", key.name),
        );
    }
    Error::new(error.kind(), text)
}

/// Returns the outermost field that a transform reads, if it is `ExtractField$Value`.
fn extracted_field(properties: &Properties, alias: &str) -> Option<String> {
    let own = below(properties, &format!("transforms.{alias}."));
    own.get("type").filter(|class| class.trim().ends_with("ExtractField$Value"))?;
    own.get("field")?.trim().split('.').next().map(str::to_owned)
}

/// Creates the transform with this alias. `next` is the alias of the transform that follows it.
fn link(properties: &Properties, alias: &str, next: Option<&String>, warnings: &Warnings) -> Result<Link> {
    let prefix = format!("transforms.{alias}.");
    let mut own = below(properties, &prefix);
    let common = Config::parse(&[&[TYPE], APPLIED], &own)
        .map_err(|error| with_prefix(error, &prefix, &[&[TYPE], APPLIED]))?;
    let class = common.string("type");
    let plugin = TransformPlugin::find(class).ok_or_else(|| not_found(class, &prefix))?;
    own.insert(TYPE.name.to_owned(), plugin.class.to_owned());

    if let Some(field) = next.and_then(|next| extracted_field(properties, next))
        && !plugin.is_external()
    {
        own.insert(super::extract_new_record_state::NEXT_FIELD.to_owned(), field);
    }
    let transform = plugin
        .make_with_warnings(&own, warnings)
        .map_err(|error| with_prefix(error, &prefix, &[plugin.keys]))?;

    let predicate = match common.string("predicate") {
        "" => None,
        name => Some(predicate(properties, name, &prefix)?),
    };
    Ok(Link { transform, predicate, negate: common.boolean("negate") })
}

fn predicate(properties: &Properties, alias: &str, transform: &str) -> Result<Predicate> {
    if !aliases(properties, "predicates").iter().any(|known| known == alias) {
        return Err(unknown_predicate(alias, transform));
    }
    let prefix = format!("predicates.{alias}.");
    let own = below(properties, &prefix);
    let class = Config::parse(&[&[TYPE]], &own).map_err(|error| with_prefix(error, &prefix, &[&[TYPE]]))?;
    let class = class.string("type");
    let plugin = PredicatePlugin::find(class).ok_or_else(|| not_found(class, &prefix))?;
    let made = Config::parse(&[plugin.keys], &own).and_then(|config| (plugin.make)(&config));
    made.map_err(|error| with_prefix(error, &prefix, &[plugin.keys]))
}

fn unknown_predicate(name: &str, transform: &str) -> Error {
    Error::config(format!(
        "Invalid value {name} for configuration {transform}predicate: 'predicates' has no such name"
    ))
}

fn not_found(class: &str, prefix: &str) -> Error {
    let mut message =
        format!("Invalid value {class} for configuration {prefix}type: Class {class} could not be found.");
    if prefix.starts_with("transforms.") {
        message.push_str(" It is not built in. To run a Java transform as a plugin, put its JARs in a directory of the worker's plugin.path");
        message.push_str(&crate::external::problems());
    }
    Error::config(message)
}

/// Validates the keys of the chain, each under its prefixed name.
pub(crate) fn check_chain(validation: &mut Validation) {
    let properties = validation.properties().clone();
    for alias in aliases(&properties, "transforms") {
        let prefix = format!("transforms.{alias}.");
        let class = properties.get(&format!("{prefix}type"));
        let plugin = class.and_then(|class| TransformPlugin::find(class.trim()));
        let found = plugin.map(|plugin| (plugin.class, plugin.keys));
        let all = TransformPlugin::all().map(|plugin| plugin.class.to_owned()).collect();
        check_link(validation, &prefix, ["Transforms", "Transformation", &alias], APPLIED, found, all);

        let name = properties
            .get(&format!("{prefix}predicate"))
            .map(|name| name.trim().to_owned())
            .filter(|name| !name.is_empty());
        if let Some(name) = name.as_ref().filter(|name| !aliases(&properties, "predicates").contains(name)) {
            validation.error(&format!("{prefix}predicate"), unknown_predicate(name, &prefix).to_string());
        }

        // Creating the transform checks its values together. A plugin's transform is checked only when the task starts
        // its process.
        let plugin = plugin.filter(|plugin| !plugin.is_external());
        if let Some(error) = plugin.and_then(|plugin| plugin.make(&below(&properties, &prefix)).err()) {
            add_transform_error(validation, &prefix, &error, plugin.map_or(&[], |plugin| plugin.keys));
        }
    }

    for alias in aliases(&properties, "predicates") {
        let prefix = format!("predicates.{alias}.");
        let class = properties.get(&format!("{prefix}type"));
        let plugin = class.and_then(|class| PredicatePlugin::find(class.trim()));
        let found = plugin.map(|plugin| (plugin.class, plugin.keys));
        let all = PREDICATES.iter().map(|plugin| plugin.class.to_owned()).collect();
        check_link(validation, &prefix, ["Predicates", "Predicate", &alias], &[], found, all);
    }
}

/// Attaches a transform's own error to its `type` key, unless one of its keys already has an error.
fn add_transform_error(validation: &mut Validation, prefix: &str, error: &Error, keys: &[ConfigKey]) {
    let has_error =
        validation.configs.iter().any(|info| info.name.starts_with(prefix) && !info.errors.is_empty());
    if !has_error {
        let error = with_prefix(error.clone(), prefix, &[keys]);
        validation.error(&format!("{prefix}type"), error.to_string());
    }
}

/// Validates one transform or predicate: its type, its version, then the other keys by importance and name.
///
/// `group` and `what` are the words for its kind in group names and display names. `applied` has the keys that attach
/// a predicate to a transform. `found` has the class and keys of the configured type, if that type exists. `all` has
/// the classes to recommend.
fn check_link(
    validation: &mut Validation,
    prefix: &str,
    [group, what, alias]: [&str; 3],
    applied: &'static [ConfigKey],
    found: Option<(&'static str, &'static [ConfigKey])>,
    all: Vec<String>,
) {
    let group = format!("{group}: {alias}");
    let mut keys: Vec<_> = applied.iter().chain(found.map_or(&[][..], |(_, keys)| keys)).collect();
    keys.sort_by_key(|key| (key.default != DefaultValue::Required, key.importance, key.name));
    for (key, order) in [&TYPE, &VERSION].into_iter().chain(keys).zip(0..) {
        validation.check_as(format!("{prefix}{}", key.name), key, Some(group.clone()), order);
    }
    validation.recommend(&format!("{prefix}type"), all);

    let name = |key: &str| format!("{prefix}{key}");
    for info in &mut validation.configs {
        if info.name == name("type") {
            info.display_name = Some(format!("{what} type for {alias}"));
            match (found, &info.given) {
                (Some((class, _)), _) => info.value = Some(ConfigValue::String(class.to_owned())),
                (None, Some(class)) => info.errors.push(not_found(class, prefix).to_string()),

                // A missing type has already been reported by the check of the key.
                (None, None) => {}
            }
        } else if info.name == name("plugin.version") {
            let version = env!("CARGO_PKG_VERSION").to_owned();
            info.display_name = Some(format!("{what} version for {alias}"));
            info.recommended = vec![version.clone()];
            info.default = Some(version.clone());
            if info.given.is_none() {
                info.value = Some(ConfigValue::String(version));
            }
        }
    }
}
