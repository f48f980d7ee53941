//! Certificate verification that accepts what Java accepts.
//!
//! webpki verifies chains. Three cases that are common with Kafka are outside its profile and handled here: a certificate that is
//! itself in the trust store, an X.509 version 1 certificate, and a host name in the common name.

use std::sync::Arc;
use std::time::Duration;

use base::time::WallTime;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity};
use x509_parser::prelude::{X509Certificate, X509Version};

use super::certificate::{self, Certificate, rfc2253};
use super::keystore::Store;
use crate::der::Der;
use crate::{Environment, Settings, misconfigured, rejected};

/// Bounds the signature checks for one version 1 certificate.
const INTERMEDIATES_MAX: usize = 6;
pub(super) const UNSUPPORTED_SIGNATURE: &str = "has an unsupported signature; sign it with SHA-256, by a CA whose key is RSA, ECDSA P-256 or P-384 (not P-521), or Ed25519";

#[derive(Debug)]
pub(super) struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_host: bool,
    requires_certificate: bool,
}

impl Verifier {
    /// Builds a verifier that trusts the trust store of `settings`, or the system's root certificates if there is
    /// none.
    pub(super) fn load(
        settings: &Settings,
        environment: &dyn Environment,
        provider: &CryptoProvider,
    ) -> crate::Result<Self> {
        const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";

        // The raw property is read, because `Settings::get` treats an empty value as unset, and here it turns the
        // check off.
        let checks_host =
            match settings.properties().get(HOST_CHECK).map(|value| value.trim().to_lowercase()).as_deref() {
                None | Some("https" | "ldaps") => true,
                Some("" | "none") => false,
                Some(other) => {
                    return Err(misconfigured(format!(
                        "{HOST_CHECK} is {other}; use https, or an empty value without quotes"
                    )));
                }
            };

        if settings.get("ssl.crl.location").is_some()
            || environment
                .java_property("com.sun.net.ssl.checkRevocation")
                .is_some_and(|value| value == "true")
        {
            return Err(misconfigured(
                "certificate revocation checks (ssl.crl.location, checkRevocation) are not supported; deny the principal with an ACL",
            ));
        }

        let trusted = match Store::trusted(settings, environment)? {
            Some(store) => store.certificates,
            None => environment.root_certificates().into_iter().map(CertificateDer::from).collect(),
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        Ok(Self {
            subjects: roots.subjects(),
            trusted,
            roots,
            algorithms: provider.signature_verification_algorithms,
            checks_host,
            requires_certificate: true,
        })
    }

    pub(super) fn requiring_certificate(self, requires_certificate: bool) -> Self {
        Self { requires_certificate, ..self }
    }

    pub(super) fn verify_server_chain(
        &self,
        chain: &[CertificateDer<'_>],
        now: WallTime,
    ) -> Result<(), Error> {
        self.verify_chain(
            &chain[0],
            &chain[1..],
            KeyUsage::server_auth(),
            UnixTime::since_unix_epoch(Duration::from_millis(now.0.unsigned_abs())),
        )
    }

    /// Checks that a certificate is current, and that it is trusted itself or chains to a trusted CA.
    fn verify_chain(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = parse(der)?;
        let reject =
            |reason: String| invalid(format!("the certificate {:?} {reason}", rfc2253(leaf.subject())));
        let untrusted = || {
            reject(format!(
                "is not signed by a trusted CA; add {:?} to ssl.truststore.location",
                rfc2253(leaf.issuer())
            ))
        };

        if !is_current(&leaf, now) {
            let validity = leaf.validity();
            return Err(reject(format!(
                "has expired or is not yet valid ({} to {}); renew it",
                validity.not_before, validity.not_after
            )));
        }

        if self.trusted.iter().any(|trusted| trusted == der) {
            return Ok(());
        }

        // webpki does not read version 1 certificates, so their chain is followed here.
        if leaf.version() == X509Version::V1 {
            if self.trusts_version_1(leaf.clone(), intermediates, now) {
                return Ok(());
            }

            // If a trusted CA has the issuer's name but a key that cannot be verified here, the error says so, instead
            // of asking to trust that CA.
            let mut roots = self.trusted.iter().flat_map(|der| parse(der));
            if roots.any(|root| root.subject() == leaf.issuer() && !self.supports_key_of(&root)) {
                return Err(reject(UNSUPPORTED_SIGNATURE.to_owned()));
            }
            return Err(untrusted());
        }

        // The two `None` arguments leave out revocation checks and a custom check of the path.
        let verified = EndEntityCert::try_from(der).and_then(|leaf| {
            leaf.verify_for_usage(
                self.algorithms.all,
                &self.roots.roots,
                intermediates,
                now,
                usage,
                None,
                None,
            )
            .map(drop)
        });
        verified.map_err(|error| match error {
            webpki::Error::UnknownIssuer
            | webpki::Error::InvalidSignatureForPublicKey
            | webpki::Error::CaUsedAsEndEntity => untrusted(),
            webpki::Error::RequiredEkuNotFoundContext(_) => {
                reject("has the wrong extended key usage; a node needs serverAuth and clientAuth".to_owned())
            }
            webpki::Error::UnsupportedSignatureAlgorithmContext(_)
            | webpki::Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
                reject(UNSUPPORTED_SIGNATURE.to_owned())
            }
            other => reject(format!("is invalid: {other}")),
        })
    }

    /// Returns whether the issuers of a version 1 certificate lead to a trusted certificate. Issuers with constraints
    /// that are not evaluated here do not count.
    fn trusts_version_1<'a>(
        &self,
        mut current: X509Certificate<'a>,
        intermediates: &'a [CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        for depth in 0..=INTERMEDIATES_MAX as u32 {
            if self.trusted.iter().flat_map(|der| parse(der)).any(|root| self.has_issued(&root, &current)) {
                return true;
            }
            let mut candidates = intermediates.iter().take(INTERMEDIATES_MAX).flat_map(|der| parse(der));
            let Some(issuer) = candidates.find(|candidate| {
                is_current(candidate, now)
                    && may_issue(candidate, depth)
                    && self.has_issued(candidate, &current)
            }) else {
                break;
            };
            current = issuer;
        }
        false
    }

    /// Returns whether any supported signature algorithm can use this certificate's public key.
    fn supports_key_of(&self, issuer: &X509Certificate<'_>) -> bool {
        let key_algorithm = Der::parse(issuer.public_key().raw).and_then(|key| key.children().next());
        let key_algorithm = key_algorithm.map(|algorithm| algorithm.content);
        self.algorithms
            .all
            .iter()
            .any(|algorithm| Some(algorithm.public_key_alg_id().as_ref()) == key_algorithm)
    }

    /// Returns whether `issuer` has signed `issued`. An issuer with name constraints does not count.
    fn has_issued(&self, issuer: &X509Certificate<'_>, issued: &X509Certificate<'_>) -> bool {
        if issuer.subject() != issued.issuer() || !matches!(issuer.name_constraints(), Ok(None)) {
            return false;
        }
        let signature_algorithm = Der::parse(issued.as_raw())
            .and_then(|certificate| certificate.children().nth(1))
            .map(|algorithm| algorithm.content);

        let mut algorithms = self
            .algorithms
            .all
            .iter()
            .filter(|algorithm| Some(algorithm.signature_alg_id().as_ref()) == signature_algorithm);
        RawPublicKeyEntity::try_from(&SubjectPublicKeyInfoDer::from(issuer.public_key().raw)).is_ok_and(
            |key| {
                algorithms.any(|algorithm| {
                    key.verify_signature(
                        *algorithm,
                        issued.tbs_certificate.as_ref(),
                        &issued.signature_value.data,
                    )
                    .is_ok()
                })
            },
        )
    }
}

/// Whether a certificate may be a CA with `depth` other CAs below it.
fn may_issue(certificate: &X509Certificate<'_>, depth: u32) -> bool {
    use x509_parser::extensions::ParsedExtension::{BasicConstraints, KeyUsage};
    certificate.is_ca()
        && certificate.extensions().iter().all(|extension| match extension.parsed_extension() {
            BasicConstraints(constraints) => {
                constraints.path_len_constraint.is_none_or(|limit| depth <= limit)
            }
            KeyUsage(usage) => usage.key_cert_sign(),
            _ => !extension.critical,
        })
}

fn is_current(certificate: &X509Certificate<'_>, now: UnixTime) -> bool {
    let validity = certificate.validity();
    (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now.as_secs().cast_signed())
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    certificate::parse(der).map_err(|_| CertificateError::BadEncoding.into())
}

fn invalid(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(rejected(reason)))).into()
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_chain(leaf, intermediates, KeyUsage::server_auth(), now)?;

        let (certificate, host) =
            (Certificate::parse(leaf).map_err(|_| CertificateError::BadEncoding)?, host.to_str());
        if self.checks_host && !certificate.names_host(&host) {
            let names: Vec<_> = certificate.alternative_names().collect();
            return Err(invalid(format!(
                "the certificate {:?} with the alternative names {names:?} does not match the host {host}; add that name to it",
                certificate.subject
            )));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(parse(leaf)?.tbs_certificate.subject_pki.raw);
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let mut algorithms = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| *algorithms);
        match algorithms
            .any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok())
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &parse(leaf)?.public_key().raw.into(),
            signed,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_chain(leaf, intermediates, KeyUsage::client_auth(), now)
            .map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(self, message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
