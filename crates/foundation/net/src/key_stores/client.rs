//! A client's TLS configuration that takes the current stores for each handshake.

use std::sync::Arc;

use base::time::WallTime;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use security::Settings;
use security::tls::{Certificate, ClientStores, client_config_with};

use super::{FromStores, Renewing, Side, Stores, check_expiry};

/// Like [`security::tls::client_config`] with the host's files, but new connections follow renewals.
pub fn client_config(settings: &Settings) -> security::Result<ClientConfig> {
    let stores = Arc::new(Renewing::<ClientStores>::load(settings.clone())?);
    let mut config = client_config_with(settings, stores.clone(), Some(stores))?;
    // A resumed TLS session would consult neither the key store nor the trust store.
    config.resumption = Resumption::disabled();
    Ok(config)
}

impl FromStores for ClientStores {
    const SIDE: Side = Side::Client;

    fn load(stores: &Stores) -> security::Result<Self> {
        Self::load(&stores.settings, stores)
    }

    fn check_renewal(
        current: (&Self, &Stores),
        next: (&Self, &Stores),
        now: WallTime,
    ) -> security::Result<()> {
        let certificate = |stores: &Self| Certificate::parse(stores.key.as_ref()?.cert.first()?).ok();
        match (certificate(current.0), certificate(next.0)) {
            (Some(current), Some(next)) => check_expiry(&current, &next, now),
            _ => Ok(()),
        }
    }
}

impl ResolvesClientCert for Renewing<ClientStores> {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.current().key
    }

    fn has_certs(&self) -> bool {
        self.current().key.is_some()
    }
}

impl ServerCertVerifier for Renewing<ClientStores> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.current().verifier.verify_server_cert(leaf, intermediates, host, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.current().verifier.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.current().verifier.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.current().verifier.supported_verify_schemes()
    }
}
