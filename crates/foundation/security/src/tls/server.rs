//! The TLS side of a listener.

use std::sync::Arc;

use base::time::WallTime;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;

use super::verifier::UNSUPPORTED_SIGNATURE;
use super::{Certificate, Verifier, explain, no_common_suite, own_key, provider, versions};
use crate::principal_mapping::SubjectRules;
use crate::{Environment, Principal, Result, Settings, misconfigured};

/// The TLS side of a listener.
#[derive(Debug)]
#[non_exhaustive]
pub struct ServerTls {
    /// The rustls configuration for handshakes.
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

    /// Whether an error of [`Self::check_trusted`] concerns an algorithm, so that no trust store can correct it.
    pub fn is_unsupported(error: &crate::Error) -> bool {
        error.to_string().ends_with(UNSUPPORTED_SIGNATURE)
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
