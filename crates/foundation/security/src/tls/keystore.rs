//! Key stores and trust stores. The format is detected from the bytes, because `keytool` writes PKCS12 even into `x.jks`.

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::{certificate, jks, pem, pkcs12};
use crate::der::{self, Der};
use crate::{Environment, Result, Settings, misconfigured};

pub(super) const WRONG_PASSWORD: &str = "the store password is wrong or missing, or the file is corrupt";
pub(super) const WRONG_KEY_PASSWORD: &str = "cannot decrypt the private key; check ssl.key.password";
const UNSUPPORTED_KEY: &str = "the private key is not supported, or no certificate matches it; use RSA of 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519";
const CHAIN_MAX: usize = 10;

/// The contents of a store.
#[derive(Default)]
pub struct Store {
    pub(super) keys: Vec<PrivateKeyDer<'static>>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
}

impl Store {
    /// Parses JKS, PKCS12, PEM or a DER certificate. Without a key password the file is read as a trust store.
    pub fn parse(file: &[u8], password: Option<&str>, key_password: Option<&str>) -> Result<Self> {
        if file.starts_with(&jks::MAGIC) {
            return jks::parse(file, password, key_password);
        }
        if matches!(file, [der::SEQUENCE, 0x80..=0x84, ..]) {
            return match certificate::parse(file) {
                Ok(_) => Ok(Self { keys: Vec::new(), certificates: vec![file.to_vec().into()] }),
                Err(_) => pkcs12::parse(file, password.unwrap_or_default(), key_password.is_some()),
            };
        }

        let text = base::text::decode_lossy(file);
        if !text.contains(pem::BEGIN) {
            return Err(misconfigured(
                "the file is not JKS, PKCS12 or PEM; convert it with `keytool -importkeystore -deststoretype PKCS12`",
            ));
        }
        pem::parse(&text, key_password)
    }

    /// Loads the key store, if one is configured.
    pub(super) fn keys(settings: &Settings, environment: &dyn Environment) -> Result<Option<Self>> {
        let key_password =
            settings.get("ssl.key.password").or(settings.get("ssl.keystore.password")).or(Some(""));
        let sources = [
            "ssl.keystore.location",
            "ssl.keystore.key",
            "ssl.keystore.certificate.chain",
            "ssl.key.location",
            "ssl.certificate.location",
        ];
        Self::load(settings, environment, "keystore", &sources, key_password)
    }

    /// Loads the trust store, if one is configured.
    pub(super) fn trusted(settings: &Settings, environment: &dyn Environment) -> Result<Option<Self>> {
        const JAVA_DEFAULT: &str = "javax.net.ssl.trustStore";
        let sources = ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location"];
        if let Some(store) = Self::load(settings, environment, "truststore", &sources, None)? {
            return Ok(Some(store));
        }

        let (path, password) = (
            environment.java_property(JAVA_DEFAULT),
            environment.java_property("javax.net.ssl.trustStorePassword"),
        );
        path.map(|path| {
            Self::parse(&environment.load(JAVA_DEFAULT, &path)?, password.as_deref(), None)
                .map_err(|error| error.context(path))
        })
        .transpose()
    }

    /// Loads the `keystore` or `truststore` from those of the settings `sources` that are set. The first of `sources`
    /// is a whole store, and excludes the others, which are parts of one.
    fn load(
        settings: &Settings,
        environment: &dyn Environment,
        store: &str,
        sources: &[&str],
        key_password: Option<&str>,
    ) -> Result<Option<Self>> {
        if let Some(kind) = settings
            .get(&format!("ssl.{store}.type"))
            .filter(|kind| !["JKS", "PKCS12", "PEM"].contains(&kind.to_uppercase().as_str()))
        {
            return Err(misconfigured(format!(
                "ssl.{store}.type={kind} is not supported; use JKS, PKCS12 or PEM"
            )));
        }

        let given: Vec<_> = sources.iter().filter_map(|name| Some((*name, settings.get(name)?))).collect();
        match given[..] {
            [] => return Ok(None),
            [(first, _), (second, _), ..] if first == sources[0] => {
                return Err(misconfigured(format!("set either {first} or {second}, not both")));
            }
            _ => {}
        }

        let (mut all, password) = (Self::default(), settings.get(&format!("ssl.{store}.password")));

        // A `.location` setting names a file. The other settings hold PEM text.
        for (name, value) in &given {
            let part = match name.ends_with(".location") {
                true => Self::parse(&environment.load(name, value)?, password, key_password)
                    .map_err(|error| error.context(format_args!("{name}={value}"))),
                false => pem::parse(value, key_password).map_err(|error| error.context(name)),
            }?;
            all.keys.extend(part.keys);
            all.certificates.extend(part.certificates);
        }

        if all.certificates.is_empty() {
            return Err(misconfigured(format!("{}: the {store} has no certificate", given[0].0)));
        }
        Ok(Some(all))
    }

    /// Returns the first key with its certificate and that certificate's issuers.
    pub(super) fn certified_key(self, provider: &CryptoProvider) -> Result<CertifiedKey> {
        let key = self.keys.into_iter().next().ok_or_else(|| {
            misconfigured(
                "the key store has no private key; a PEM file must contain both key and certificate",
            )
        })?;
        let mut rest = self
            .certificates
            .iter()
            .map(|der| Ok((certificate::parse(der)?, der)))
            .collect::<Result<Vec<_>>>()?;

        // An EC key may lack its public point, so each certificate's point is tried. The provider accepts a completed
        // key only if its halves belong together.
        let completed = rest.iter().filter_map(|(certificate, _)| {
            with_public_key(&key, &certificate.public_key().subject_public_key.data)
        });
        let key = std::iter::once(key.clone_key())
            .chain(completed)
            .find_map(|key| provider.key_provider.load_private_key(key).ok())
            .ok_or_else(|| misconfigured(UNSUPPORTED_KEY))?;

        // A store may keep the self-signed or expired predecessor of a certificate, so those are tried last.
        rest.sort_by_key(|(certificate, _)| {
            (
                certificate.subject() == certificate.issuer(),
                std::cmp::Reverse(certificate.validity().not_after),
            )
        });

        // The chain starts at the key's certificate, and follows the issuers.
        let (mut chain, public_key) = (Vec::new(), key.public_key());
        let mut next = rest
            .iter()
            .position(|(certificate, _)| public_key.as_deref() == Some(certificate.public_key().raw));
        while let Some((last, der)) = next.filter(|_| chain.len() < CHAIN_MAX).map(|index| rest.remove(index))
        {
            chain.push(der.clone());

            // A certificate with the same key is no issuer, so the chain ends at a self-signed certificate, even if
            // the store has it twice.
            next = rest.iter().position(|(issuer, _)| {
                issuer.subject() == last.issuer() && issuer.public_key().raw != last.public_key().raw
            });
        }

        if chain.is_empty() {
            return Err(misconfigured("no certificate in the key store matches its private key"));
        }
        Ok(CertifiedKey::new(chain, key))
    }
}

/// Adds the public point to an EC key that has none (RFC 5915). Java omits it, and the provider requires it.
fn with_public_key(key: &PrivateKeyDer<'_>, point: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let complete = |ec_key: Der<'_>| {
        let bits = der::encode(der::BITS, &[&[0], point].concat());
        let field = ec_key.field(1).is_none().then(|| der::encode(der::CONTEXT | 1, &bits))?;
        Some(der::sequence(&[ec_key.content.to_vec(), field]))
    };
    let outer = Der::parse(key.secret_der())?;
    match key {
        PrivateKeyDer::Sec1(_) => Some(PrivateKeyDer::Sec1(complete(outer)?.into())),
        PrivateKeyDer::Pkcs8(_) => {
            let mut parts = outer.children();
            let (version, algorithm, wrapped) = (parts.next()?, parts.next()?, parts.next()?);
            let wrapped = der::encode(der::OCTETS, &complete(wrapped.inside(der::OCTETS)?)?);
            let parts = [version.encoded.to_vec(), algorithm.encoded.to_vec(), wrapped];
            Some(PrivateKeyDer::Pkcs8(der::sequence(&parts).into()))
        }
        _ => None,
    }
}
