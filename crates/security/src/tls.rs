//! rustls configurations from Kafka's `ssl.*` settings.

mod certificate;
mod jks;
mod pem;
mod store;
mod verifier;

use std::sync::Arc;

use base::time::WallTime;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, ServerConfig, SupportedProtocolVersion};

pub use certificate::Certificate;
pub use store::Store;
use verifier::Verifier;

use crate::mapping::SubjectRules;
use crate::{Environment, Principal, Result, Settings, misconfigured};

/// The settings that name files. The last three are librdkafka's.
pub const FILE_SETTINGS: [&str; 5] = [
    "ssl.keystore.location",
    "ssl.truststore.location",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
];

/// The TLS side of a listener.
#[derive(Debug)]
#[non_exhaustive]
pub struct ServerTls {
    /// For handshakes.
    pub config: Arc<ServerConfig>,
    /// The listener's own certificate.
    pub certificate: Certificate,
    chain: Vec<CertificateDer<'static>>,
    rules: SubjectRules,
}

impl ServerTls {
    /// Loads the stores that the settings name.
    pub fn load(settings: &Settings, environment: &dyn Environment) -> Result<Self> {
        let provider = provider(settings)?;
        let key = own_key(settings, environment, &provider)?.ok_or_else(|| misconfigured("TLS needs a certificate: set ssl.keystore.location, or create one with `ottla security init`"))?;
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&versions(settings)?)
            .map_err(no_common_suite)?;
        let verifier = Verifier::load(settings, environment, &provider)?;
        let builder = match settings.get("ssl.client.auth").unwrap_or("none").to_lowercase().as_str() {
            "none" => builder.with_no_client_auth(),
            mode @ ("required" | "requested") => builder
                .with_client_cert_verifier(Arc::new(verifier.requiring_certificate(mode == "required"))),
            other => {
                return Err(misconfigured(format!(
                    "ssl.client.auth is {other}; use required, requested or none"
                )));
            }
        };
        let chain = key.cert.clone();
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.send_tls13_tickets = 1;
        Ok(Self {
            config: Arc::new(config),
            certificate: Certificate::parse(&chain[0])?,
            chain,
            rules: SubjectRules::new(settings)?,
        })
    }

    /// Returns the principal of a client with this verified certificate.
    pub fn principal(&self, certificate: &[u8]) -> Result<Principal> {
        self.rules.apply(&Certificate::parse(certificate)?.subject).map(Principal::user)
    }

    /// Checks that `next` has the same identity, unless the settings allow a change.
    pub fn check_successor(&self, next: &Self, settings: &Settings) -> Result<()> {
        let (old, new) = (&self.certificate, &next.certificate);
        if old.subject != new.subject && !settings.parse("ssl.allow.dn.changes", false)? {
            return Err(misconfigured(format!(
                "the subject changes from {} to {}; restart, or set ssl.allow.dn.changes",
                old.subject, new.subject
            )));
        }
        match old.alternative_names().find(|name| !new.alternative_names().any(|other| other == *name)) {
            Some(name) if !settings.parse("ssl.allow.san.changes", false)? => Err(misconfigured(format!(
                "the new certificate lacks the name {name}; restart, or set ssl.allow.san.changes"
            ))),
            _ => Ok(()),
        }
    }

    /// Checks that a node with the same settings would trust this listener.
    pub fn check_trusted(
        &self,
        settings: &Settings,
        environment: &dyn Environment,
        now: WallTime,
    ) -> Result<()> {
        let verifier = Verifier::load(settings, environment, self.config.crypto_provider())?;
        verifier.verify_server_chain(&self.chain, now).map_err(|error| {
            misconfigured(format!("other nodes would reject this key store: {}", explain(&error)))
        })
    }
}

/// Loads the stores of a client.
pub fn client_config(settings: &Settings, environment: &dyn Environment) -> Result<ClientConfig> {
    let provider = provider(settings)?;
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions(settings)?)
        .map_err(no_common_suite)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier::load(
        settings,
        environment,
        &provider,
    )?));
    Ok(match own_key(settings, environment, &provider)? {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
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

fn provider(settings: &Settings) -> Result<Arc<CryptoProvider>> {
    settings.class(
        "ssl.engine.factory.class",
        &["DefaultSslEngineFactory", "CommonNameLoggingSslEngineFactory"],
    )?;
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
    let enabled = all
        .into_iter()
        .filter(|(name, _)| wanted.is_empty() || wanted.iter().any(|one| one.eq_ignore_ascii_case(name)));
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
