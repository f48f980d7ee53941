//! Configs and modes. A subject inherits them from its context, and a context from the registry.

use serde_json::Value as Json;

use super::Registry;

use crate::error::{Error, Result};
use crate::subject_context::{qualified, split};
use crate::topic_records::{ConfigValue, Mode};

/// The keys under which settings for a subject may be stored, the weakest first.
fn scopes(subject: Option<&str>) -> [Option<String>; 3] {
    [None, subject.map(|subject| qualified(split(subject).0, "")), subject.map(str::to_owned)]
}

impl Registry {
    pub(crate) fn own_config(&self, subject: Option<&str>) -> Option<&ConfigValue> {
        self.configs.get(&subject.map(str::to_owned))
    }

    pub(crate) fn own_mode(&self, subject: Option<&str>) -> Option<Mode> {
        self.modes.get(&subject.map(str::to_owned)).copied()
    }

    /// The effective config, as a JSON object.
    pub(crate) fn config(&self, subject: Option<&str>) -> Json {
        let mut config = serde_json::json!({ "compatibilityLevel": self.default_level });
        for (name, value) in scopes(subject).iter().filter_map(|scope| self.configs.get(scope)).flatten() {
            if !value.is_null() {
                config[name] = value.clone();
            }
        }
        config
    }

    /// The effective mode.
    pub(crate) fn mode(&self, subject: Option<&str>) -> Mode {
        let modes = scopes(subject).into_iter().filter_map(|scope| self.modes.get(&scope).copied());
        modes
            .reduce(|outer, inner| if outer == Mode::ReadOnlyOverride { outer } else { inner })
            .unwrap_or_default()
    }

    pub(crate) fn check_writable(&self, subject: Option<&str>) -> Result<()> {
        match self.mode(subject) {
            Mode::ReadOnly | Mode::ReadOnlyOverride => {
                Err(Error::new(42205, format!("Subject {} is in read-only mode", subject.unwrap_or("null"))))
            }
            Mode::ReadWrite | Mode::Import => Ok(()),
        }
    }

    /// Whether a subject, a context or the registry has live versions.
    pub(crate) fn has_versions(&self, scope: &Option<String>) -> bool {
        self.everything(false).iter().any(|version| scopes(Some(&version.subject)).contains(scope))
    }

    /// The subject that a name in a request means, after its `alias`.
    pub(crate) fn resolve(&self, name: &str) -> String {
        let subject = if self.subjects.contains_key(name) { name.to_owned() } else { qualified("", name) };
        match self.own_config(Some(&subject)).and_then(|config| config.get("alias")?.as_str()) {
            None | Some("") => subject,
            Some(alias) => qualified(split(&subject).0, alias),
        }
    }
}
