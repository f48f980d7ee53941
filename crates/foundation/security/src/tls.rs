//! rustls configurations from Kafka's `ssl.*` settings.

mod certificate;
mod jks;
mod keystore;
mod pem;
#[cfg(feature = "pkcs12")]
mod pkcs12;
#[cfg(feature = "server")]
mod server;
mod verifier;

#[cfg(not(feature = "pkcs12"))]
mod pkcs12 {
    use crate::{Error, Result};

    pub(super) fn parse(_: &[u8], _: &str, _: bool) -> Result<super::Store> {
        Err(Error::missing_feature("a PKCS12 file", "pkcs12"))
    }

    pub(super) fn decrypt_key(_: &[u8], _: &str) -> Result<rustls::pki_types::PrivateKeyDer<'static>> {
        Err(Error::missing_feature("an encrypted PEM key", "pkcs12"))
    }
}

use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, SupportedProtocolVersion};

pub use certificate::Certificate;
pub use keystore::Store;
#[cfg(feature = "server")]
pub use server::ServerTls;
use verifier::Verifier;

use crate::{Environment, Result, Settings, misconfigured};

/// The settings that name files. The last three are librdkafka's.
pub const FILE_SETTINGS: [&str; 5] = [
    "ssl.keystore.location",
    "ssl.truststore.location",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
];

/// Loads the stores of a client.
pub fn client_config(settings: &Settings, environment: &dyn Environment) -> Result<ClientConfig> {
    let ClientStores { verifier, key } = ClientStores::load(settings, environment)?;
    client_config_with(settings, verifier, key.map(|key| Arc::new(SingleCertAndKey::from(key)) as _))
}

/// What a client takes from its stores.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientStores {
    /// Checks servers against the trust store.
    pub verifier: Arc<dyn ServerCertVerifier>,
    /// The client's own certificate and key.
    pub key: Option<Arc<CertifiedKey>>,
}

impl ClientStores {
    /// Loads the stores that the settings name.
    pub fn load(settings: &Settings, environment: &dyn Environment) -> Result<Self> {
        let provider = provider(settings)?;
        Ok(Self {
            verifier: Arc::new(Verifier::load(settings, environment, &provider)?),
            key: own_key(settings, environment, &provider)?.map(Arc::new),
        })
    }
}

/// Returns a client's configuration with this verifier and key, instead of those from its stores.
pub fn client_config_with(
    settings: &Settings,
    verifier: Arc<dyn ServerCertVerifier>,
    key: Option<Arc<dyn ResolvesClientCert>>,
) -> Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider(settings)?)
        .with_protocol_versions(&versions(settings)?)
        .map_err(no_common_suite)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    Ok(match key {
        Some(key) => builder.with_client_cert_resolver(key),
        None => builder.with_no_client_auth(),
    })
}

/// Describes a failed handshake with its likely fix.
pub fn explain(error: &rustls::Error) -> String {
    use AlertDescription as Alert;
    use rustls::Error::*;
    match error {
        InvalidMessage(_) => "the peer does not speak TLS; use the same security.protocol (SSL or SASL_SSL) on both sides".to_owned(),
        NoCertificatesPresented | AlertReceived(Alert::CertificateRequired) => "the listener requires a client certificate from a CA that it trusts; set ssl.keystore.location in the client".to_owned(),
        InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
        AlertReceived(Alert::CertificateExpired) => "the peer says that our certificate has expired; renew it".to_owned(),
        AlertReceived(alert @ (Alert::UnknownCA | Alert::BadCertificate | Alert::CertificateUnknown)) => format!("the peer rejected our certificate ({alert:?}); its trust store must have our CA, and the certificate must be unexpired and name the host"),
        PeerIncompatible(_) | AlertReceived(Alert::ProtocolVersion | Alert::HandshakeFailure) => format!("{error}; compare ssl.enabled.protocols and ssl.cipher.suites on both sides"),
        _ => error.to_string(),
    }
}

fn own_key(
    settings: &Settings,
    environment: &dyn Environment,
    provider: &CryptoProvider,
) -> Result<Option<CertifiedKey>> {
    Store::keys(settings, environment)?.map(|store| store.certified_key(provider)).transpose()
}

/// Checks that the settings need no Java class or security provider. No file is read.
#[doc(hidden)]
pub fn check_plugins(settings: &Settings) -> Result<()> {
    provider(settings).map(drop)
}

/// Returns the cryptography provider, limited to `ssl.cipher.suites`. Fails on settings that need Java's providers.
fn provider(settings: &Settings) -> Result<Arc<CryptoProvider>> {
    // This fails unless the setting is absent or names one of Kafka's own factories.
    settings.class(
        "ssl.engine.factory.class",
        &["DefaultSslEngineFactory", "CommonNameLoggingSslEngineFactory"],
    )?;

    // Each setting is listed with the values that select Java's standard behaviour. Only those are accepted.
    let standard: [(&str, &[&str]); 4] = [
        ("security.providers", &[]),
        ("ssl.provider", &["SunJSSE"]),
        ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
        ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509"]),
    ];
    for (name, values) in standard {
        if let Some(value) =
            settings.get(name).filter(|value| !values.iter().any(|known| known.eq_ignore_ascii_case(value)))
        {
            return Err(misconfigured(format!(
                "{name}={value} needs a Java security provider, which cannot run here"
            )));
        }
    }

    #[expect(deprecated, reason = "the other provider costs five times its build")]
    let (mut provider, wanted) =
        (rustls::crypto::ring::default_provider(), settings.list("ssl.cipher.suites"));

    // rustls names the TLS 1.3 suites `TLS13_…`, and Java `TLS_…`.
    provider.cipher_suites.retain(|suite| {
        wanted.is_empty()
            || suite
                .suite()
                .as_str()
                .is_some_and(|name| wanted.contains(&name.replace("TLS13_", "TLS_").as_str()))
    });
    Ok(Arc::new(provider))
}

fn versions(settings: &Settings) -> Result<Vec<&'static SupportedProtocolVersion>> {
    let wanted = settings.list("ssl.enabled.protocols");
    let all = [("TLSv1.3", &rustls::version::TLS13), ("TLSv1.2", &rustls::version::TLS12)];
    let enabled = all.into_iter().filter(|(name, _)| {
        wanted.is_empty() || wanted.iter().any(|protocol| protocol.eq_ignore_ascii_case(name))
    });
    let enabled: Vec<_> = enabled.map(|(_, version)| version).collect();
    if enabled.is_empty() {
        return Err(misconfigured("ssl.enabled.protocols must include TLSv1.2 or TLSv1.3"));
    }
    Ok(enabled)
}

fn no_common_suite(_: rustls::Error) -> crate::Error {
    misconfigured(
        "ssl.cipher.suites has no supported suite for ssl.enabled.protocols; use TLS 1.3 suites, or ECDHE with AES-GCM or ChaCha20",
    )
}
