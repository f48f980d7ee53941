//! TLS and SASL settings, and options that carry them.

use std::ops::{Deref, DerefMut};

use base::config::SecurityProtocol;
use net::outgoing_handshake::Connector;
use net::system::SYSTEM;
use security::Settings;
use security::config_providers::{self, resolve_file};
use security::sasl::ClientCredentials;
use wire::compress::Compression;

use crate::error::Result;
use crate::options::invalid;
use crate::producer::parse_compression_level;
use crate::{Admin, ClientOptions, Cluster, Consumer, ConsumerOptions, Producer, ProducerOptions};

const PROTOCOL: &str = "security.protocol";
/// Security settings that are not broker configs. Most come from librdkafka.
const CLIENT_ONLY: [&str; 15] = [
    "ssl.crl.location",
    PROTOCOL,
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.username",
    "sasl.password",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.header.urlencode",
    security::sasl::oauth::TOKEN,
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
];

/// A client's `security.protocol` with its `ssl.*`, `sasl.*` and `config.providers` settings. The default is
/// plaintext. `Debug` shows no values, because they include secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security(Settings);

impl Security {
    /// Sets an option by Kafka's name; returns false if it is not a security setting. Files are read when a
    /// client is built.
    ///
    /// # Errors
    /// If the value of `security.protocol` is unknown.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        if name == PROTOCOL && !value.contains("${") {
            protocol(value)?;
        }
        let is_known = Self::is_setting(name);
        if is_known {
            self.0.set(name, value);
        }
        Ok(is_known)
    }

    /// Returns whether [`Self::set`] accepts this setting.
    pub fn is_setting(name: &str) -> bool {
        let is_shared = ["ssl.", "sasl.", "security.providers"].iter().any(|prefix| name.starts_with(prefix))
            && base::config::BROKER.get(name).is_some();
        is_shared || CLIENT_ONLY.contains(&name) || name.starts_with(config_providers::SETTING)
    }

    /// Checks a setting that arrived through an API, such as a connector's override.
    ///
    /// # Errors
    /// If the setting selects a config provider, or a token URL that the operator has not allowed.
    pub fn check_untrusted(name: &str, value: &str) -> Result<()> {
        const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
        let is_allowed = || {
            let allowed = security::Environment::java_property(SYSTEM, ALLOWED_URLS).unwrap_or_default();
            allowed.split(',').any(|url| url == value.trim())
        };

        if name.starts_with(config_providers::SETTING) {
            return Err(crate::Error::Invalid(format!("{name} can be set only in the server's own file")));
        }
        if name.starts_with("sasl.") && name.ends_with(".url") && !is_allowed() {
            return Err(crate::Error::Invalid(format!(
                "{name} must be listed in KAFKA_OPTS=-D{ALLOWED_URLS}=URL"
            )));
        }
        Ok(())
    }

    /// Returns all settings, including secrets.
    pub fn properties(&self) -> &base::config::Properties {
        self.0.properties()
    }

    /// Attaches these settings to the options of any client.
    pub fn attach<T>(&self, options: T) -> Secured<T> {
        Secured { security: self.clone(), ..options.into() }
    }

    /// Resolves config provider references, loads the keys and credentials, and returns what secures a connection.
    pub(crate) fn connector(&self) -> Result<Connector> {
        // Without providers the values may be resolved already, and a secret may look like a reference.
        let settings = match self.0.get(config_providers::SETTING) {
            Some(_) => Settings::new(resolve_file(self.0.properties(), SYSTEM)?),
            None => self.0.clone(),
        };

        let protocol = protocol(settings.get(PROTOCOL).unwrap_or("PLAINTEXT"))?;
        Ok(Connector::new(protocol, &settings, SYSTEM, || ClientCredentials::load(&settings, SYSTEM))?)
    }
}

fn protocol(name: &str) -> Result<SecurityProtocol> {
    SecurityProtocol::by_name(name.trim()).ok_or_else(|| invalid(PROTOCOL, name))
}

/// The options of a client together with its [`Security`]. Dereferences to the options.
///
/// ```no_run
/// # async fn example() -> Result<(), client::Error> {
/// let mut options = client::Secured::from(client::Producer::builder("kafka.example:9093"));
/// options.set("security.protocol", "SASL_SSL")?;
/// options.set("sasl.mechanism", "SCRAM-SHA-512")?;
/// options.set("sasl.username", "alice")?;
/// options.set("sasl.password", "secret")?;
/// options.build().await?.close().await
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Secured<T = ClientOptions> {
    /// The options other than the security settings.
    pub options: T,
    /// How connections are secured.
    pub security: Security,
    /// A producer's `compression.*.level` settings, which apply once their codec is selected.
    pub(crate) compression_levels: Vec<Compression>,
}

impl<T> From<T> for Secured<T> {
    fn from(options: T) -> Self {
        Self { options, security: Security::default(), compression_levels: Vec::new() }
    }
}

impl<T> Deref for Secured<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.options
    }
}

impl<T> DerefMut for Secured<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.options
    }
}

impl<T> Secured<T> {
    /// Converts the options and keeps the security settings.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Secured<U> {
        let Self { options, security, compression_levels } = self;
        Secured { options: convert(options), security, compression_levels }
    }
}

impl Secured<ClientOptions> {
    /// Like [`ClientOptions::set`], but also accepts security settings.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        Ok(self.security.set(name, value)? || self.options.set(name, value)?)
    }

    /// Like [`Cluster::connect`].
    pub async fn connect(self) -> Result<Cluster> {
        Cluster::open(self, crate::cluster::EndpointType::Broker).await
    }

    /// Like [`Cluster::connect_to_controllers`].
    pub async fn connect_to_controllers(self) -> Result<Cluster> {
        Cluster::open(self, crate::cluster::EndpointType::Controller).await
    }

    /// Like [`Admin::connect`].
    pub async fn admin(self) -> Result<Admin> {
        self.connect().await.map(Admin::of)
    }

    /// Returns the default options of a producer for the same cluster.
    pub fn producer(&self) -> Secured<ProducerOptions> {
        self.clone().map(|client| ProducerOptions { client, ..ProducerOptions::new("") })
    }

    /// Returns the default options of a consumer for the same cluster.
    pub fn consumer(&self) -> Secured<ConsumerOptions> {
        self.clone().map(|client| ConsumerOptions { client, ..ConsumerOptions::new("") })
    }
}

impl Secured<ProducerOptions> {
    /// Like [`ProducerOptions::set`], but also accepts security settings. A compression level never selects a codec.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        let level = parse_compression_level(name, value)?;
        self.compression_levels.extend(level);
        let is_known = level.is_some() || self.security.set(name, value)? || self.options.set(name, value)?;
        self.apply_compression_level();
        Ok(is_known)
    }

    /// Applies the last level that was set for the selected codec.
    pub(crate) fn apply_compression_level(&mut self) {
        let codec = self.options.compression.compression_type();
        if let Some(level) = self.compression_levels.iter().rfind(|level| level.compression_type() == codec) {
            self.options.compression = *level;
        }
    }

    /// Like [`ProducerOptions::build`].
    pub async fn build(self) -> Result<Producer> {
        Producer::start(self, None).await
    }
}

impl Secured<ConsumerOptions> {
    /// Like [`ConsumerOptions::set`], but also accepts security settings.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        Ok(self.security.set(name, value)? || self.options.set(name, value)?)
    }

    /// Like [`ConsumerOptions::build`].
    pub async fn build(self) -> Result<Consumer> {
        Consumer::start(self).await
    }
}
