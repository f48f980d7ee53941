//! TLS for connectors: translates their various certificate verification settings to rustls.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect::{Config, Error, Properties, Result};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};

/// How a server's certificate is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// The certificate is not verified. The connection is encrypted, but open to a man in the middle.
    Anybody,
    /// The certificate must be issued for the server's name, by a CA in this PEM file. Without a file, the CA must be
    /// a public one or one that the system trusts.
    Signed(Option<String>),
    /// Like `Signed`, but the certificate may be issued for any name.
    SignedAnyName(Option<String>),
}

/// Returns a client configuration without a client certificate.
///
/// # Errors
/// When the file cannot be read or has no certificates.
pub(crate) fn client(trust: &Trust) -> Result<ClientConfig> {
    Ok(verifying(trust)?.with_no_client_auth())
}

/// A connection with or without TLS.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// Returns a client configuration from Kafka's `ssl.*` settings. The key and trust stores may be PEM, PKCS #12 or JKS.
pub(crate) fn with_stores(settings: Properties) -> Result<ClientConfig> {
    if settings.is_empty() {
        return client(&Trust::Signed(None));
    }
    connect::path_policy::check_key_files(&settings)?;
    security::tls::client_config(&security::Settings::new(settings), net::system::SYSTEM)
        .map_err(|error| Error::config(error.to_string()))
}

/// Changes a configuration to accept any server certificate.
pub(crate) fn unverified(mut config: ClientConfig) -> ClientConfig {
    let verifier = Arc::new(AnyServer(config.crypto_provider().clone(), None));
    config.dangerous().set_certificate_verifier(verifier);
    config
}

/// Translates a connector's settings to Kafka's names. Each pair in `names` has Kafka's name and then the connector's.
pub(crate) fn renamed(config: &Config, names: &[(&str, &str)]) -> Properties {
    let given = |name: &str| config.optional(name).filter(|value| !value.is_empty()).map(str::to_owned);
    names.iter().filter_map(|(kafka, own)| Some(((*kafka).to_owned(), given(own)?))).collect()
}

/// Performs the client's side of a TLS handshake.
pub(crate) async fn handshake(
    socket: Box<dyn Socket>,
    host: &str,
    config: ClientConfig,
) -> Result<Box<dyn Socket>> {
    let name =
        ServerName::try_from(host.to_owned()).map_err(|error| Error::config(format!("{host}: {error}")))?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    match connector.connect(name, socket).await {
        Ok(socket) => Ok(Box::new(socket)),
        Err(error) => Err(Error::retriable(format!("the TLS handshake with {host} failed: {error}"))),
    }
}

/// Returns the client configuration that PostgreSQL's `sslmode`, `sslrootcert`, `sslcert` and `sslkey` describe.
pub(crate) fn postgres(mode: &str, parameters: &BTreeMap<String, String>) -> Result<ClientConfig> {
    let parameter = |name: &str| parameters.get(name).filter(|value| !value.is_empty()).cloned();
    let builder = verifying(&match (mode, parameter("sslrootcert")) {
        ("verify-full", roots) => Trust::Signed(roots),
        ("verify-ca", roots) | ("require", roots @ Some(_)) => Trust::SignedAnyName(roots),
        _ => Trust::Anybody,
    })?;

    let (chain, key) = match (parameter("sslcert"), parameter("sslkey")) {
        (Some(chain), Some(key)) => (chain, key),
        (None, None) => return Ok(builder.with_no_client_auth()),
        _ => return Err(Error::config("sslcert and sslkey must be set together")),
    };

    connect::path_policy::check(&key)?;
    let invalid = |error: &dyn std::fmt::Display| {
        Error::config(format!(
            "cannot use the certificate {chain} with the unencrypted PEM or DER key {key}: {error}"
        ))
    };
    let certificates =
        CertificateDer::pem_file_iter(&chain).and_then(Iterator::collect).map_err(|error| invalid(&error))?;
    let bytes = std::fs::read(&key).map_err(|error| invalid(&error))?;
    let private = PrivateKeyDer::from_pem_slice(&bytes)
        .or_else(|_| PrivateKeyDer::try_from(bytes))
        .map_err(|error| invalid(&error))?;
    builder.with_client_auth_cert(certificates, private).map_err(|error| invalid(&error))
}

fn verifying(trust: &Trust) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>> {
    #[expect(deprecated, reason = "the other provider costs five times its build")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::fatal(format!("TLS: {error}")))?;

    let roots = match trust {
        Trust::Signed(file) => return Ok(builder.with_root_certificates(roots(file.as_deref())?)),
        Trust::SignedAnyName(file) => Some(roots(file.as_deref())?),
        Trust::Anybody => None,
    };
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyServer(provider, roots))))
}

fn roots(file: Option<&str>) -> Result<RootCertStore> {
    let mut store = RootCertStore::empty();
    let Some(file) = file else {
        return Ok(http_server::system_roots());
    };
    let wrong = |error: &dyn std::fmt::Display| Error::config(format!("the certificates in {file}: {error}"));
    for certificate in CertificateDer::pem_file_iter(file).map_err(|error| wrong(&error))? {
        store.add(certificate.map_err(|error| wrong(&error))?).map_err(|error| wrong(&error))?;
    }
    if store.is_empty() { Err(wrong(&"there are none")) } else { Ok(store) }
}

/// A verifier that accepts any host name. It verifies the certificate chain only if it is given root certificates.
#[derive(Debug)]
struct AnyServer(Arc<CryptoProvider>, Option<RootCertStore>);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        if let Some(roots) = &self.1 {
            let algorithms = self.0.signature_verification_algorithms.all;
            rustls::client::verify_server_cert_signed_by_trust_anchor(
                &end_entity.try_into()?,
                roots,
                intermediates,
                now,
                algorithms,
            )?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        let known = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        let known = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
