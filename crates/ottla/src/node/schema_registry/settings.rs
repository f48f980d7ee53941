//! `confluent.schema.registry.url`, and the login and TLS settings that go with it.

use std::sync::Arc;

use base::config::Properties;
use http_server::Client;

use super::endpoint::{Endpoint, Failure, Login};

const URL: &str = "confluent.schema.registry.url";
/// The prefixes of the settings. A setting with the second prefix has priority.
const PREFIXES: [&str; 2] = ["confluent.", "confluent.schema.registry."];
const CREDENTIAL_SOURCES: [&str; 2] = ["basic.auth.credentials.source", "bearer.auth.credentials.source"];
const OTHER_NAMES: [&str; 4] = ["basic.auth.user.info", "bearer.auth.token", "proxy.host", "proxy.port"];

/// Which schema registry a broker asks, and how.
#[derive(Default)]
pub struct RegistrySettings {
    /// Whether this node or its parent process will start a registry.
    pub expects_default: bool,
    urls: Vec<String>,
    /// The login, TLS and proxy settings, without their prefix.
    properties: Properties,
}

impl RegistrySettings {
    /// Removes the registry's settings from those of a node. The URLs stay, but without their logins, because clients
    /// can describe a broker's configs.
    pub fn take(node: &mut Properties) -> Self {
        let mut settings = Self::default();
        let Some(list) = node.get_mut(URL).filter(|list| !list.trim().is_empty()) else { return settings };
        settings.urls =
            list.split(',').map(str::trim).filter(|url| !url.is_empty()).map(str::to_owned).collect();
        *list = settings.urls.iter().map(|url| without_login(url)).collect::<Vec<_>>().join(",");

        for prefix in PREFIXES {
            for (name, value) in
                node.extract_if(.., |name, _| name.strip_prefix(prefix).is_some_and(is_setting))
            {
                settings.properties.insert(name[prefix.len()..].to_owned(), value);
            }
        }
        settings
    }

    pub(super) fn has_urls(&self) -> bool {
        !self.urls.is_empty()
    }

    pub(super) fn endpoints(&self) -> Result<Vec<Arc<Endpoint>>, Failure> {
        let login = self.login()?;
        let client = self.client()?;
        self.urls.iter().map(|url| Endpoint::new(url, login.clone(), client.clone()).map(Arc::new)).collect()
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn login(&self) -> Result<Option<Login>, Failure> {
        for name in CREDENTIAL_SOURCES {
            if let Some(source) = self.get(name)
                && !["URL", "USER_INFO", "STATIC_TOKEN"].contains(&source)
            {
                return Err(Failure::InvalidSetting(format!("confluent.{name}={source} is not supported")));
            }
        }

        if let Some(info) = self.get("basic.auth.user.info") {
            let (user, password) = info.split_once(':').unwrap_or((info, ""));
            return Ok(Some(Login::Basic { user: user.to_owned(), password: password.to_owned() }));
        }
        Ok(self.get("bearer.auth.token").map(|token| Login::Bearer(token.to_owned())))
    }

    fn client(&self) -> Result<Option<Client>, Failure> {
        let mut tls = http_server::Settings::new(self.properties.clone());
        tls.retain(|name| name.starts_with("ssl."));
        let client = match self.get("proxy.host") {
            Some(host) => {
                let port = self.get("proxy.port").unwrap_or_default();
                http_server::proxied_client_for(&tls, &format!("{host}:{port}"), ("", ""))
            }
            None if tls.properties().is_empty() => return Ok(None),
            None => http_server::client_for(&tls).map_err(|error| error.to_string()),
        };
        client
            .map(Some)
            .map_err(|cause| Failure::InvalidSetting(format!("a setting for {URL} is invalid: {cause}")))
    }
}

fn is_setting(name: &str) -> bool {
    name.starts_with("ssl.") || CREDENTIAL_SOURCES.contains(&name) || OTHER_NAMES.contains(&name)
}

/// Removes the user and the password from a URL, even from one that is invalid.
fn without_login(url: &str) -> String {
    let Some((before, address)) = url.rsplit_once('@') else { return url.to_owned() };
    match before.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://{address}"),
        None => address.to_owned(),
    }
}
