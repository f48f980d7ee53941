//! Config providers (KIP-297) for secrets: `${file:/run/secrets/db.properties:password}`,
//! `${dir:/run/secrets:password}`, `${env:PASSWORD}`.
//!
//! The worker stores and shows the `${…}` references. They are resolved only for connectors and tasks, when
//! those start. As in Kafka Connect, only the providers in `config.providers` are available.

use std::collections::BTreeSet;

use net::system::SYSTEM;

use crate::config::Properties;
use crate::error::{Error, Result};
use crate::path_policy::Restricted;

/// A worker's config providers, by name.
#[derive(Clone, Debug, Default)]
pub struct Providers {
    declared: security::config_providers::Providers,
}

impl Providers {
    /// Parses `config.providers`. The names file, dir and env need no class.
    ///
    /// # Errors
    /// A provider whose class is missing or unknown.
    pub fn parse(worker: &Properties) -> Result<Self> {
        security::config_providers::Providers::parse(worker)
            .map(|declared| Self { declared })
            .map_err(config_error)
    }

    /// Returns all three providers, named file, dir and env.
    pub fn all() -> Self {
        let names = Properties::from([("config.providers".to_owned(), "file,dir,env".to_owned())]);
        Self::parse(&names).expect("these providers are built in")
    }

    /// Resolves the `${…}` references in the properties. A reference to an undeclared provider is left
    /// unchanged.
    ///
    /// # Errors
    /// A missing secret. The message contains its name, never a value.
    pub fn resolve(&self, properties: &Properties) -> Result<Properties> {
        self.declared.resolve(properties, &Restricted).map_err(config_error)
    }

    /// Resolves the worker's own settings, to which the limits for connectors do not apply.
    pub(crate) fn resolve_trusted(&self, properties: &Properties) -> Result<Properties> {
        self.declared.resolve(properties, SYSTEM).map_err(config_error)
    }

    /// Returns the resolved values of the properties that contain references. They must not be shown.
    pub fn secrets(&self, properties: &Properties) -> BTreeSet<String> {
        let values = properties.values().filter(|value| value.contains("${"));
        values.filter_map(|value| self.text(value).ok().filter(|resolved| resolved != value)).collect()
    }

    /// Returns a function that replaces each secret of a configuration by its `${…}` reference.
    pub(crate) fn redactor(&self, properties: &Properties) -> impl Fn(&str) -> String + use<> {
        let mut secrets = Vec::new();
        let references = properties
            .values()
            .flat_map(|value| value.split("${").skip(1))
            .filter_map(|rest| rest.split_once('}'));
        for (name, _) in references {
            let reference = format!("${{{name}}}");

            // A reference that cannot be resolved, or that resolves to itself, has no secret to hide.
            let Some(secret) = self.text(&reference).ok().filter(|secret| *secret != reference) else {
                continue;
            };
            // A message may quote a single item of a list, so each item counts as a secret.
            let items = secret.split(',').map(str::trim).filter(|item| !item.is_empty());
            secrets.extend(items.map(|item| (item.to_owned(), reference.clone())));
        }

        // The longest secrets come first, so that a secret which begins with another is replaced as a whole.
        secrets.sort_by_key(|(secret, _)| std::cmp::Reverse(secret.len()));

        move |text| {
            let (mut redacted, mut rest) = (String::new(), text);
            while let Some(next) = rest.chars().next() {
                // A secret of up to five bytes, such as `1`, counts only as a whole word.
                let found = secrets.iter().find(|(secret, _)| {
                    rest.strip_prefix(secret).is_some_and(|after| {
                        secret.len() > 5
                            || !(redacted.ends_with(char::is_alphanumeric)
                                || after.starts_with(char::is_alphanumeric))
                    })
                });
                let length = found.map_or(next.len_utf8(), |(secret, _)| secret.len());
                redacted.push_str(found.map_or(&rest[..length], |(_, reference)| reference));
                rest = &rest[length..];
            }
            redacted
        }
    }

    /// Resolves the references in one value.
    fn text(&self, value: &str) -> Result<String> {
        self.declared.expand(value, &Restricted).map_err(config_error)
    }
}

fn config_error(error: security::Error) -> Error {
    Error::config(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_found_or_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().display().to_string();
        std::fs::write(folder.path().join("db.properties"), "user=ann\r\npassword = s3:cret\r\n").unwrap();
        std::fs::write(folder.path().join("token"), "t0ken").unwrap();
        let check = |providers: &Providers, text: &str, expect: &str| {
            let properties = Properties::from([("k".to_owned(), text.replace("DIR", &path))]);
            let found = providers.resolve(&properties).map(|resolved| resolved["k"].clone());
            let found = found.unwrap_or_else(|error| error.to_string()).replace(&path, "DIR");
            assert_eq!(found, expect, "{text}");
        };
        let all = Providers::all();
        check(&all, "x${file:DIR/db.properties:user}-${dir:DIR:token}y", "xann-t0keny");
        check(&all, "${file:DIR/db.properties:password}", "s3:cret");
        check(&all, "${other:a:b} ${topic} ${", "${other:a:b} ${topic} ${");
        check(
            &all,
            "${file:DIR/db.properties:pass}",
            "configuration k: ${file:DIR/db.properties:pass}: DIR/db.properties has no key pass",
        );
        check(
            &all,
            "${dir:DIR:../token}",
            "configuration k: ${dir:DIR:../token}: ../token is no name of a file",
        );
        check(
            &all,
            "${env:OTTLA_NO_SUCH}",
            "configuration k: ${env:OTTLA_NO_SUCH}: the environment has no variable OTTLA_NO_SUCH",
        );
        check(&Providers::default(), "${dir:DIR:token}", "${dir:DIR:token}");

        let worker = [
            ("config.providers", "f"),
            ("config.providers.f.class", "org.apache.kafka.common.config.provider.FileConfigProvider"),
            ("config.providers.f.param.allowed.paths", "/usr"),
        ];
        let worker = worker.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        check(
            &Providers::parse(&worker).unwrap(),
            "${f:DIR/token:a}",
            "configuration k: ${f:DIR/token:a}: DIR/token is not below allowed.paths",
        );
        assert!(Providers::parse(&[("config.providers".to_owned(), "vault".to_owned())].into()).is_err());
    }
}
