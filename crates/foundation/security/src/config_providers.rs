//! Config providers: `${file:/run/secrets/db.properties:password}`, `${dir:/run/secrets:password}`, `${env:PASSWORD}`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base::text::{self, InvalidText};

use base::config::Properties;
use fancy_regex::Regex;

use crate::patterns::whole;
use crate::{Environment, Result, Settings, misconfigured};

/// The setting that lists the providers, and the prefix of their own settings.
pub const SETTING: &str = "config.providers";

/// The providers that a configuration declares, by name.
#[derive(Clone, Debug, Default)]
pub struct Providers(BTreeMap<String, Provider>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    File,
    Directory,
    Environment,
}

#[derive(Clone, Debug)]
struct Provider {
    source: Source,
    /// The directories that the provider may read. An empty list allows all paths.
    allowed_paths: Vec<PathBuf>,
    /// The names of the environment variables that the provider may read. `None` allows all.
    allowed_variables: Option<Regex>,
}

/// Resolves the references in a configuration that declares its own providers. A reference to a built-in provider that
/// is not declared is an error.
pub fn resolve_file(properties: &Properties, environment: &dyn Environment) -> Result<Properties> {
    let providers = Providers::parse(properties)?;
    for name in ["env", "file", "dir"].into_iter().filter(|name| !providers.0.contains_key(*name)) {
        if let Some((key, _)) = properties.iter().find(|(_, value)| value.contains(&format!("${{{name}:"))) {
            return Err(misconfigured(format!("{key} refers to the provider {name}; add it to {SETTING}")));
        }
    }
    providers.resolve(properties, environment)
}

impl Providers {
    /// Reads `config.providers`. The names `file`, `dir` and `env` need no class.
    pub fn parse(properties: &Properties) -> Result<Self> {
        let (settings, mut providers) = (Settings::new(properties.clone()), BTreeMap::new());
        for name in settings.list(SETTING) {
            let key = |key: &str| format!("{SETTING}.{name}.{key}");
            let class = settings.get(&key("class")).unwrap_or(name);
            let source = match class.rsplit('.').next().unwrap_or_default() {
                "FileConfigProvider" | "file" => Source::File,
                "DirectoryConfigProvider" | "dir" | "directory" => Source::Directory,
                "EnvVarConfigProvider" | "env" => Source::Environment,
                _ => {
                    return Err(misconfigured(format!(
                        "Invalid value {class} for configuration {}: there are FileConfigProvider, DirectoryConfigProvider and EnvVarConfigProvider",
                        key("class")
                    )));
                }
            };

            let pattern = key("param.allowlist.pattern");
            let allowed_variables = properties
                .get(&pattern)
                .map(|text| whole(text.trim()))
                .transpose()
                .map_err(|error| error.context(pattern))?;
            let allowed_paths =
                settings.list(&key("param.allowed.paths")).into_iter().map(PathBuf::from).collect();
            providers.insert(name.to_owned(), Provider { source, allowed_paths, allowed_variables });
        }
        Ok(Self(providers))
    }

    /// Resolves the references in all values.
    pub fn resolve(&self, properties: &Properties, environment: &dyn Environment) -> Result<Properties> {
        let resolve = |(key, value): (&String, &String)| {
            let value = self
                .expand(value, environment)
                .map_err(|error| error.context(format_args!("configuration {key}")))?;
            Ok((key.clone(), value))
        };
        properties.iter().map(resolve).collect()
    }

    /// Resolves the references in one value. A reference to an undeclared provider stays as it is.
    pub fn expand(&self, mut rest: &str, environment: &dyn Environment) -> Result<String> {
        let mut text = String::new();
        while let Some(begin) = rest.find("${") {
            let Some(length) = rest[begin..].find('}') else { break };
            let reference = &rest[begin..=begin + length];
            text += &rest[..begin];

            let provider_and_argument =
                reference[2..length].split_once(':').and_then(|(name, what)| Some((self.0.get(name)?, what)));
            match provider_and_argument {
                Some((provider, what)) => {
                    text += &provider.get(what, environment).map_err(|error| error.context(reference))?
                }
                None => text += reference,
            }
            rest = &rest[begin + length + 1..];
        }
        Ok(text + rest)
    }
}

impl Provider {
    /// Returns the value for the part of a reference after the provider's name: `PATH:KEY`, or only `KEY` for a
    /// variable.
    fn get(&self, what: &str, environment: &dyn Environment) -> Result<String> {
        let (path, key) = what.rsplit_once(':').unwrap_or(("", what));
        if self.source == Source::Environment {
            let is_allowed =
                self.allowed_variables.as_ref().is_none_or(|names| names.is_match(key).unwrap_or(false));

            // A variable that is not allowed gets the same error as a missing one.
            return environment
                .variable(key)
                .filter(|_| is_allowed)
                .ok_or_else(|| misconfigured(format!("the environment has no variable {key}")));
        }

        let read = |file: &str, decode: fn(&[u8]) -> std::result::Result<String, InvalidText>| {
            environment
                .read(file)
                .and_then(|bytes| Ok(decode(&bytes)?))
                .map_err(|error| misconfigured(format!("{file} cannot be read: {error}")))
        };

        // An empty `allowed.paths` allows every path.
        if !self.allowed_paths.is_empty()
            && !self.allowed_paths.iter().any(|allowed| environment.is_below(Path::new(path), allowed))
        {
            return Err(misconfigured(format!("{path} is not below allowed.paths")));
        }

        match self.source {
            // A key with a slash could name a file outside the directory, which alone was checked against
            // `allowed.paths`.
            Source::Directory if key.contains('/') => {
                Err(misconfigured(format!("{key} is no name of a file")))
            }
            Source::Directory => read(&format!("{path}/{key}"), text::decode),

            // The file provider: `path` is a properties file, and `key` one of its keys.
            _ => {
                let mut values = base::config::properties::parse(&read(path, text::decode_or_latin1)?)
                    .map_err(|error| misconfigured(format!("{path}: {error}")))?;
                values.remove(key).ok_or_else(|| misconfigured(format!("{path} has no key {key}")))
            }
        }
    }
}
