//! SASL mechanisms, for both sides of a connection.

mod classes;
mod client;
pub mod jwt;
pub mod oauth;
pub mod scram;
#[cfg(feature = "server")]
mod server;

use base::time::WallTime;

pub use client::{ClientCredentials, ClientExchange};
#[cfg(feature = "server")]
pub use server::{Server, ServerExchange};

use crate::jaas::{self, Module};
use crate::{Environment, Principal, Result, Settings, misconfigured};

const JAAS_CONFIG: &str = "sasl.jaas.config";

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mechanism {
    /// RFC 4616.
    Plain,
    /// RFC 5802.
    Scram(scram::Hash),
    /// RFC 7628.
    OAuthBearer,
    /// Kerberos, RFC 4752.
    Gssapi,
}

impl Mechanism {
    const ALL: [Self; 5] = [
        Self::Plain,
        Self::Scram(scram::Hash::Sha256),
        Self::Scram(scram::Hash::Sha512),
        Self::OAuthBearer,
        Self::Gssapi,
    ];

    /// Returns the mechanism's name in SaslHandshake.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(hash) => hash.name(),
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    /// Parses a name in any letter case.
    pub fn parse(name: &str) -> Result<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            misconfigured(format!(
                "the SASL mechanism {name} is not supported; use {}",
                Self::ALL.map(Self::name).join(", ")
            ))
        })
    }

    /// Returns the class name of this mechanism's JAAS entries.
    pub fn login_module(self) -> &'static str {
        match self {
            Self::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            Self::Scram(_) => "org.apache.kafka.common.security.scram.ScramLoginModule",
            Self::OAuthBearer => "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
            Self::Gssapi => "com.sun.security.auth.module.Krb5LoginModule",
        }
    }

    /// Returns this mechanism's entry from `sasl.jaas.config`, or else from one of `sections` of the JAAS file.
    fn module(
        self,
        settings: &Settings,
        sections: &[&str],
        environment: &dyn Environment,
    ) -> Result<Option<Module>> {
        // This fails if `sasl.login.class` names a Java class whose behaviour is not built in.
        classes::LOGIN.check(settings)?;
        let modules = match settings.get(JAAS_CONFIG) {
            Some(text) => vec![jaas::parse_module(text).map_err(|error| error.context(JAAS_CONFIG))?],
            None => jaas::section(sections, environment)?,
        };

        if let Some(unknown) =
            modules.iter().find(|module| !Self::ALL.iter().any(|known| known.login_module() == module.class))
        {
            return Err(misconfigured(format!(
                "the JAAS login module {} is not supported; {} needs {}",
                unknown.class,
                self.name(),
                self.login_module()
            )));
        }

        // In Java, the PLAIN and SCRAM modules supply a name and password to either mechanism.
        let has_password = |module: &&Module| {
            matches!(self, Self::Plain | Self::Scram(_)) && module.option("username").is_some()
        };
        Ok(modules
            .iter()
            .find(|module| module.class == self.login_module())
            .or_else(|| modules.iter().find(has_password))
            .cloned())
    }

    /// Returns the mechanisms that a listener accepts. The default is GSSAPI.
    fn enabled(listener: &Settings) -> Result<Vec<Self>> {
        match listener.list("sasl.enabled.mechanisms")[..] {
            [] => Ok(vec![Self::Gssapi]),
            ref names => names.iter().map(|name| Self::parse(name)).collect(),
        }
    }

    /// Returns the prefix of this mechanism's settings on a listener.
    fn prefix_on(self, listener: &str) -> String {
        format!("listener.name.{listener}.{}.", self.name()).to_lowercase()
    }

    /// Returns the settings of this mechanism on a listener. A node ignores a `sasl.jaas.config` without prefix.
    fn settings_on(self, node: &Settings, listener: &str) -> Settings {
        let mut settings = node.for_listener(listener);
        settings.retain(|name| name != JAAS_CONFIG);
        settings.overridden_by(&format!("{}.", self.name())).overridden_by(&self.prefix_on(listener))
    }

    /// Returns the settings and the JAAS entry of this mechanism on a listener. A missing entry is an inner error,
    /// because some mechanisms need no entry.
    fn on_listener(
        self,
        node: &Settings,
        listener: &str,
        environment: &dyn Environment,
    ) -> Result<(Settings, Result<Module>)> {
        let prefix = self.prefix_on(listener);
        let settings = self.settings_on(node, listener);
        let module = self.module(
            &settings,
            &[&format!("{}.KafkaServer", listener.to_lowercase()), "KafkaServer"],
            environment,
        )?;
        let missing = || {
            misconfigured(format!(
                "{} has no JAAS entry: set {prefix}{JAAS_CONFIG}, or add a KafkaServer section to the file in KAFKA_OPTS=-D{}=FILE",
                self.name(),
                jaas::FILE_PROPERTY
            ))
        };
        Ok((settings, module.ok_or_else(missing)))
    }
}

/// A successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Login {
    /// The authenticated principal.
    pub principal: Principal,
    /// The expiry of the token that was used to authenticate, if any.
    pub expires: Option<WallTime>,
    /// Whether the client authenticated with a delegation token.
    pub by_delegation_token: bool,
}

impl Login {
    /// A login without expiry.
    pub fn new(principal: Principal) -> Self {
        Self { principal, expires: None, by_delegation_token: false }
    }

    /// A login with a delegation token of `owner`.
    pub fn delegated(owner: Principal, expires: WallTime) -> Self {
        Self { principal: owner, expires: Some(expires), by_delegation_token: true }
    }
}

/// The credentials in the cluster's metadata.
pub trait CredentialStore {
    /// Returns a user's SCRAM credential.
    fn scram(&self, user: &str, hash: scram::Hash) -> Option<scram::Credential>;

    /// Returns the login that a delegation token grants, and its HMAC.
    fn delegation_token(&self, id: &str) -> Option<(Login, Vec<u8>)>;
}

/// Computes the secret of a delegation token, which is not stored anywhere.
pub fn token_hmac(secret_key: &str, id: &str) -> Vec<u8> {
    scram::Hash::Sha512.hmac(secret_key.as_bytes(), id.as_bytes())
}

/// Checks a listener's mechanisms and Java classes, which needs no file and no secret. `is_between_nodes` adds the
/// classes with which a node logs in there.
#[doc(hidden)]
pub fn check_plugins(node: &Settings, listener: &str, is_between_nodes: bool) -> Result<()> {
    for mechanism in Mechanism::enabled(&node.for_listener(listener))? {
        let mut used = vec![classes::LOGIN, classes::SERVER_HANDLER];
        let has_tokens = mechanism == Mechanism::OAuthBearer;
        used.extend(has_tokens.then_some(classes::JWT_VALIDATOR));
        if is_between_nodes {
            used.extend([classes::CLIENT_HANDLER, classes::LOGIN_HANDLER]);
            used.extend(has_tokens.then_some(classes::JWT_RETRIEVER));
        }
        let settings = mechanism.settings_on(node, listener);
        used.iter().try_for_each(|setting| setting.check(&settings))?;
    }
    Ok(())
}
