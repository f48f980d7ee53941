//! A mirror's TLS and SASL settings. They are resolved for each connection, so that renewed files and keys take effect.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use base::config::{Layers, Properties, SecurityProtocol};
use client::Security;
use net::outgoing_handshake::Connector;
use net::system::SYSTEM;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use security::config_providers::{Providers, SETTING};
use security::sasl::ClientCredentials;
use security::{Error, Result, Settings};
use service_runtime::object_stores::S3Options;

use super::msk_token;

const REGION: &str = "sasl.aws.region";
/// How often the keys are requested. The provider renews temporary keys five minutes before they expire.
const RENEWAL: Duration = Duration::from_secs(30);
const KEYS_TIMEOUT: Duration = Duration::from_secs(10);

type Keys = std::result::Result<Arc<AwsCredential>, String>;

pub(super) struct Login {
    address: String,
    settings: Properties,
    node: Arc<Layers>,
    /// The source of AWS keys, if the mirror logs in to Amazon MSK with IAM.
    aws: Option<std::result::Result<AwsCredentialProvider, String>>,
}

impl Login {
    pub(super) fn new(address: &str, settings: Properties, node: Arc<Layers>) -> Self {
        let has = |name, value| settings.get(name).is_some_and(|own: &String| own.trim().ends_with(value));
        let is_iam = has("sasl.mechanism", "AWS_MSK_IAM")
            || has("sasl.login.callback.handler.class", "IAMOAuthBearerLoginCallbackHandler");

        // Only the S3 client's chain of credentials is used: variables, profiles and roles.
        let provider = || -> std::result::Result<_, Box<dyn std::error::Error>> {
            Ok(S3Options::new("unused").builder()?.build()?.credentials().clone())
        };
        Self {
            address: address.to_owned(),
            aws: is_iam.then(|| provider().map_err(|error| error.to_string())),
            settings,
            node,
        }
    }

    pub(super) async fn aws_keys(&self) -> Option<Keys> {
        let provider = self.aws.clone()?;
        let load = async { provider?.get_credential().await.map_err(|error| error.to_string()) };
        Some(tokio::time::timeout(KEYS_TIMEOUT, load).await.unwrap_or_else(|_| Err("timed out".to_owned())))
    }

    pub(super) async fn renew_aws_keys(&self, keys: &RefCell<Option<Keys>>) {
        while self.aws.is_some() {
            tokio::time::sleep(RENEWAL).await;
            keys.replace(self.aws_keys().await);
        }
    }

    pub(super) fn connector(&self, aws_keys: Option<&Keys>) -> Result<Connector> {
        let node = &self.node.static_broker;
        let properties = match node.contains_key(SETTING) {
            true => Providers::parse(node)?.resolve(&self.settings, SYSTEM)?,
            false => self.settings.clone(),
        };

        let provided = properties
            .iter()
            .filter(|(name, value)| !value.trim().is_empty() && self.settings.get(*name) != Some(value));
        let names = Vec::from_iter(provided.map(|(name, _)| name.as_str())).join(", ");
        // The error's message is hidden if a config provider has supplied a value, because it could quote a part of
        // that secret.
        self.build(properties, aws_keys).map_err(|error| match names.is_empty() {
            true => error,
            false => Error::Config(format!(
                "the login is invalid; the reason is hidden because a config provider supplies {names}"
            )),
        })
    }

    /// Builds a connector from a mirror's `security.`, `ssl.` and `sasl.` settings. With `aws_keys`, the login is
    /// signed with those keys first. A setting that the security protocol would ignore is an error.
    fn build(&self, mut properties: Properties, aws_keys: Option<&Keys>) -> Result<Connector> {
        if let Some(keys) = aws_keys {
            self.sign(&mut properties, keys)?;
        }

        let protocol = properties
            .get("security.protocol")
            .map_or(Some(SecurityProtocol::Plaintext), |name| SecurityProtocol::by_name(name.trim()));
        let protocol = protocol.ok_or_else(|| {
            Error::Config("security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".to_owned())
        })?;

        for (name, value) in &properties {
            // A mirror's settings arrive through the API, so they may not select a config provider, or a token URL
            // that the operator has not allowed.
            Security::check_untrusted(name, value).map_err(|error| Error::Config(error.to_string()))?;
            if !Security::is_setting(name) {
                return Err(Error::Config(format!("{name} is not a setting of a mirror")));
            }
            if name.starts_with("sasl.") && !protocol.has_sasl()
                || name.starts_with("ssl.") && protocol == SecurityProtocol::Plaintext
            {
                return Err(Error::Config(format!(
                    "{name} has no effect with security.protocol={}",
                    protocol.name()
                )));
            }
        }

        let settings = Settings::new(properties);
        Connector::new(protocol, &settings, SYSTEM, || ClientCredentials::load(&settings, SYSTEM))
    }

    /// Replaces the settings of AWS's Java library with a token, which MSK also accepts over OAUTHBEARER.
    fn sign(&self, properties: &mut Properties, keys: &Keys) -> Result<()> {
        let keys = keys
            .as_ref()
            .map_err(|error| Error::Config(format!("the broker has no AWS credentials: {error}")))?;
        if properties.remove("sasl.jaas.config").is_some_and(|jaas| jaas.contains('=')) {
            return Err(Error::Config("options in sasl.jaas.config are not supported for IAM; give the brokers that role or AWS_PROFILE".to_owned()));
        }

        let region = properties.remove(REGION).or_else(|| msk_token::region_of(&self.address));
        let region =
            region.ok_or_else(|| Error::Config(format!("the address names no AWS region; set {REGION}")))?;

        properties.retain(|name, _| !name.ends_with(".callback.handler.class"));
        properties.insert("sasl.mechanism".to_owned(), "OAUTHBEARER".to_owned());
        properties.insert(
            security::sasl::oauth::TOKEN.to_owned(),
            msk_token::token(keys, region.trim(), jiff::Timestamp::now()),
        );
        Ok(())
    }
}
