//! Per-key validation results: the response of `PUT /connector-plugins/{plugin}/config/validate`.

use super::{ConfigKey, ConfigValue, Properties, Validator, parsed::read};
use crate::unused_settings;

/// The definition, value and validation errors of one key.
#[derive(Clone, Debug)]
pub struct ConfigInfo {
    /// The full name, including a prefix such as `transforms.mask.`.
    pub name: String,
    /// The key's definition.
    pub key: ConfigKey,
    /// The group in which a UI shows the key.
    pub group: Option<String>,
    /// The key's position in its group.
    pub order: i32,
    /// The display name, if it overrides that of the definition.
    pub display_name: Option<String>,
    /// The default value.
    pub default: Option<String>,
    /// The parsed value. It is also set if it has the right type but fails the validator.
    pub value: Option<ConfigValue>,
    /// The unparsed value.
    pub given: Option<String>,
    /// Recommended values.
    pub recommended: Vec<String>,
    /// Validation errors, as complete messages.
    pub errors: Vec<String>,
    /// Whether the key is relevant, given the other values.
    pub visible: bool,
}

/// The validation results of a configuration.
#[derive(Clone, Debug, Default)]
pub struct Validation {
    /// One entry per key, in definition order.
    pub configs: Vec<ConfigInfo>,
    properties: Properties,
    /// Whether the connector may read keys that its table lacks. Then only the worker's keys can be unknown.
    pub(crate) has_undeclared_keys: bool,
}

impl Validation {
    /// Creates an empty result for these properties. No key is checked yet.
    pub fn new(properties: &Properties) -> Self {
        Self { properties: properties.clone(), ..Self::default() }
    }

    /// Validates the keys of a table.
    pub fn check(&mut self, keys: &'static [ConfigKey]) {
        for key in keys {
            self.check_as(key.name.to_owned(), key, key.group.map(str::to_owned), key.order);
        }
    }

    /// Adds a property that the worker sets itself.
    pub(crate) fn assume(&mut self, name: String, value: &str) {
        self.properties.insert(name, value.to_owned());
    }

    /// Validates one key under a different name and group.
    pub fn check_as(&mut self, name: String, key: &ConfigKey, group: Option<String>, order: i32) {
        let given = self.properties.get(&name).cloned();
        let parsed = read(&name, key, given.as_deref());
        let errors = match &parsed {
            Ok(_) => Vec::new(),
            Err(error) => errors(&name, key, given.as_deref(), error),
        };

        let info = ConfigInfo {
            key: *key,
            group,
            order,
            display_name: None,
            default: key.default.text().map(str::to_owned),
            recommended: key.recommended.iter().map(|&value| value.to_owned()).collect(),
            errors,
            value: parsed.ok().or_else(|| ConfigValue::of_type(key.kind, given.as_deref()?).ok()),
            given,
            visible: true,
            name,
        };

        // A key that is checked again keeps its position in the list.
        match self.configs.iter_mut().find(|known| known.name == info.name) {
            Some(known) => *known = info,
            None => self.configs.push(info),
        }
    }

    /// Returns all given properties, including undefined ones.
    pub fn properties(&self) -> &Properties {
        &self.properties
    }

    /// Returns the effective value of a key as text, or `None` if it is null or invalid.
    pub fn value(&self, name: &str) -> Option<String> {
        let info = self.configs.iter().find(|info| info.name == name && info.errors.is_empty())?;
        match info.value.as_ref()? {
            ConfigValue::Password(text) => Some(text.clone()),
            value => value.shown(),
        }
    }

    /// Adds an error message to a key.
    pub fn error(&mut self, name: &str, sentence: impl Into<String>) {
        if let Some(info) = self.configs.iter_mut().find(|info| info.name == name) {
            info.errors.push(sentence.into());
        }
    }

    /// Sets the recommended values of a key.
    pub fn recommend(&mut self, name: &str, values: Vec<String>) {
        if let Some(info) = self.configs.iter_mut().find(|info| info.name == name) {
            info.recommended = values;
        }
    }

    /// Marks a key as irrelevant, given the other values.
    pub fn hide(&mut self, name: &str) {
        if let Some(info) = self.configs.iter_mut().find(|info| info.name == name) {
            info.visible = false;
        }
    }

    /// Returns the undefined keys, each with the most similar defined name.
    pub fn unknown(&self) -> Vec<(String, Option<String>)> {
        // A key with one of these prefixes is known if a Kafka client reads the rest of its name.
        const CLIENTS: [&str; 6] = [
            "producer.override.",
            "consumer.override.",
            "admin.override.",
            "source.cluster.",
            "target.cluster.",
            "source.consumer.",
        ];
        let known = |name: &str| {
            let patterns = self.configs.iter().map(|info| info.name.as_str());
            patterns
                .chain(["topic.creation.*", "*.converter.logical.format"])
                .any(|pattern| unused_settings::matches(pattern, name))
                || unused_settings::is_client_key(&CLIENTS, name, &self.properties[name])
        };

        // The worker reads these keys itself, so they are checked even if the connector may have undeclared keys.
        const WORKER: [&str; 6] = [
            "transforms.*",
            "predicates.*",
            "key.converter.*",
            "value.converter.*",
            "header.converter.*",
            "*.override.*",
        ];
        let is_checked = |name: &str| {
            !self.has_undeclared_keys || WORKER.iter().any(|pattern| unused_settings::matches(pattern, name))
        };

        let unknown = self.properties.keys().filter(|name| is_checked(name) && !known(name));
        let names = || self.configs.iter().map(|info| info.name.as_str());
        let nearest = |name: &str| base::text::nearest(name, names()).map(str::to_owned);
        unknown.map(|name| (name.clone(), nearest(name))).collect()
    }

    /// Returns a warning for each given key that has no effect: unknown ones, and those accepted only for
    /// compatibility.
    pub fn warnings(&self) -> Vec<String> {
        let unknown = self.unknown().into_iter().map(|(name, nearest)| {
            let hint = nearest.map(|nearest| format!("; did you mean {nearest}?")).unwrap_or_default();
            format!("{name} is unknown and has no effect{hint}")
        });

        let changed = self.configs.iter().filter(|info| info.given.is_some() && info.given != info.default);
        let inert = changed.filter_map(|info| {
            Some(format!(
                "{} has no effect{}",
                info.name,
                info.key.doc.strip_prefix("Accepted for existing configurations")?
            ))
        });

        unknown.chain(inert).collect()
    }

    /// Returns the number of keys with errors.
    pub fn error_count(&self) -> usize {
        self.configs.iter().filter(|info| !info.errors.is_empty()).count()
    }
}

/// Returns the errors of an invalid value. Like Kafka, it treats an unparsable value as null and also runs
/// the range validator on that.
fn errors(name: &str, key: &ConfigKey, given: Option<&str>, error: &str) -> Vec<String> {
    let has_range = matches!(key.validator, Validator::AtLeast(_) | Validator::Between(..));
    let is_not_a_number = given.is_some() && error.contains(": Not a number");
    let more = (has_range && is_not_a_number)
        .then(|| format!("Invalid value null for configuration {name}: Value must be non-null"));
    std::iter::once(error.to_owned()).chain(more).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Importance, Type};

    #[test]
    fn a_slip_of_the_finger_has_a_nearest_name() {
        const KEYS: &[ConfigKey] = &[
            ConfigKey::new("connection.url", Type::String, Importance::High, "").null(),
            ConfigKey::new("connection.user", Type::String, Importance::High, "").null(),
        ];
        let names =
            ["conection.url", "connection.usr", "colour", "producer.override.acks", "connection.user"];
        let mut validation = Validation::new(&names.map(|name| (name.to_owned(), String::new())).into());
        validation.check(KEYS);
        let found = validation.unknown();
        let found: Vec<_> = found.iter().map(|(name, nearest)| (name.as_str(), nearest.as_deref())).collect();
        let expect = [
            ("colour", None),
            ("conection.url", Some("connection.url")),
            ("connection.usr", Some("connection.user")),
        ];
        assert_eq!(found, expect);
    }
}
