//! OAUTHBEARER (RFC 7628): its message, and where a client gets its token.

use base::time::WallTime;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use serde_json::{Value, json};

use super::jwt;
use crate::jaas::Module;
use crate::{Result, Settings, misconfigured, rejected};

/// The setting that names the token endpoint, or a `file:` with a token.
pub const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// Kafka's setting for the client id.
pub const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
/// Kafka's setting for the client secret.
pub const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
/// Kafka's setting for the requested scope.
pub const SCOPE: &str = "sasl.oauthbearer.scope";
/// A token that the application obtained itself.
pub const TOKEN: &str = "sasl.oauthbearer.token";

/// How a client gets its tokens.
pub struct TokenSource {
    settings: Settings,
    module: Option<Module>,
}

impl TokenSource {
    /// Reads the OAUTHBEARER settings of a client, and its JAAS entry `module` if it has one. A token endpoint needs a
    /// client ID and a secret, unless it is a `file:` URL.
    pub(super) fn new(settings: &Settings, module: Option<Module>) -> Result<Self> {
        super::classes::JWT_RETRIEVER.check(settings)?;
        if let Some(name) =
            settings.properties().keys().find(|name| name.starts_with("sasl.oauthbearer.assertion."))
        {
            return Err(misconfigured(format!(
                "{name}: client assertions are not supported; use {CLIENT_SECRET}"
            )));
        }

        // `provider_settings` keeps only the `sasl.` settings, and takes the TLS settings for the identity provider
        // from the JAAS entry. Each credential can come from Kafka's setting, from librdkafka's, or from the JAAS
        // entry.
        let mut settings = provider_settings(settings, module.as_ref());
        for (name, option, alias) in [
            (CLIENT_ID, "clientId", "sasl.oauthbearer.client.id"),
            (CLIENT_SECRET, "clientSecret", "sasl.oauthbearer.client.secret"),
            (SCOPE, "scope", SCOPE),
        ] {
            let value = settings
                .get(name)
                .or(settings.get(alias))
                .or(module.as_ref().and_then(|module| module.option(option)))
                .unwrap_or_default()
                .to_owned();
            if value.is_empty()
                && name != SCOPE
                && settings.get(TOKEN_URL).is_some_and(|url| !url.starts_with("file:"))
            {
                return Err(misconfigured(format!("{TOKEN_URL} needs {name}")));
            }
            settings.set(name, &value);
        }

        // Without a token endpoint, making a token now shows whether the settings suffice.
        let source = Self { settings, module };
        if source.settings.get(TOKEN_URL).is_none() {
            source.local_token(WallTime(0))?;
        }
        Ok(source)
    }

    /// The settings for requests to the identity provider.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the configured token, or an unsigned one from the `unsecuredLogin…` options.
    pub fn local_token(&self, now: WallTime) -> Result<String> {
        if let Some(token) = self.settings.get(TOKEN) {
            return Ok(token.to_owned());
        }

        // An entry without any string claim does not describe an unsigned token, so the token endpoint is what is
        // missing.
        let module = self
            .module
            .as_ref()
            .filter(|module| module.with_prefix("unsecuredLoginStringClaim_").next().is_some());
        let module = module.ok_or_else(|| misconfigured(format!("OAUTHBEARER needs {TOKEN_URL}")))?;

        let number = |text: &str| {
            text.parse::<f64>()
                .map_err(|_| misconfigured(format!("the JAAS option value {text} is not a number")))
        };
        let issued = (now.0 / 1000) as f64;
        let mut claims = json!({"iat": issued, "exp": issued + number(module.option("unsecuredLoginLifetimeSeconds").unwrap_or("3600"))?});
        for (name, text) in module.with_prefix("unsecuredLoginStringClaim_") {
            claims[name] = text.into();
        }
        for (name, text) in module.with_prefix("unsecuredLoginNumberClaim_") {
            claims[name] = number(text)?.into();
        }
        // The first character of a list is its delimiter.
        for (name, text) in module.with_prefix("unsecuredLoginListClaim_") {
            claims[name] = text.split(|c| text.starts_with(c)).skip(1).collect();
        }

        // An unsigned JWT has an empty signature after its second dot.
        Ok(format!("{}.{}.", BASE64.encode(r#"{"alg":"none"}"#), BASE64.encode(claims.to_string())))
    }

    /// Returns the token in a response of the token endpoint, and when to replace it.
    pub fn read_response(&self, body: &[u8], now: WallTime) -> Result<(String, WallTime)> {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let token = body["access_token"]
            .as_str()
            .or(body["id_token"].as_str())
            .ok_or_else(|| rejected("the token endpoint returned no access_token"))?;

        let lifetime_ms = jwt::expiry(token)
            .map(|at| at.0 as f64 - now.0 as f64)
            .or(body["expires_in"].as_f64().map(|seconds| seconds * 1000.0));
        let factor: f64 = self.settings.parse("sasl.login.refresh.window.factor", 0.8)?;
        Ok((token.to_owned(), now.plus_ms((lifetime_ms.unwrap_or(0.0) * factor) as i64)))
    }

    /// Returns the client's first message, with the token and the configured extensions.
    pub(super) fn message(&self, token: &str) -> String {
        let extensions = self.module.iter().flat_map(|module| {
            module.with_prefix("extension_").chain(module.with_prefix("unsecuredLoginExtension_"))
        });
        let extensions: Vec<_> = extensions.map(|(name, value)| format!("{name}={value}\x01")).collect();
        format!("n,,\x01auth=Bearer {token}\x01{}\x01", extensions.concat())
    }
}

/// Returns the authorization id, which may be empty, and the token of a client's message.
pub(super) fn parse_message(message: &str) -> Option<(&str, &str)> {
    let (requested, pairs) = message.strip_prefix("n,")?.split_once(",\x01")?;
    let (scheme, token) = pairs.split('\x01').find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some((requested.strip_prefix("a=").unwrap_or(requested), token.trim()))
}

/// Returns the settings for requests to the identity provider. As in Kafka, TLS to the provider uses the `ssl.*`
/// options of the JAAS entry, not those of the listener or client.
pub(super) fn provider_settings(settings: &Settings, module: Option<&Module>) -> Settings {
    let mut settings = settings.clone();
    settings.retain(|name| name.starts_with("sasl."));
    for (name, value) in module.iter().flat_map(|module| module.with_prefix("ssl.")) {
        settings.set(&format!("ssl.{name}"), value);
    }
    settings
}
