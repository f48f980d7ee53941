//! Kerberos 5 (RFC 4120) for SASL/GSSAPI, with the AES encryption types of RFC 3962 and RFC 8009.

#[cfg(feature = "server")]
mod acceptor;
mod aes_sha2;
mod asn1;
mod files;
mod gss_tokens;
mod initiator;

use std::fmt;

use picky_asn1::wrapper::{Asn1SequenceOf, Optional};
use picky_krb::constants::types::{NT_PRINCIPAL, NT_SRV_INST};
use picky_krb::crypto::{Cipher, CipherSuite};
use picky_krb::data_types::{EncryptedData, EncryptionKey, PrincipalName, Realm};
use serde::Serialize;

#[cfg(feature = "server")]
pub(crate) use acceptor::Acceptor;
pub(crate) use gss_tokens::Context;
pub use initiator::{Initiator, Kdc, Ticket};

use self::aes_sha2::{AES128_SHA256, AES256_SHA384, AesSha2};
use self::asn1::{integer, octets, read_integer, read_string, string};
use crate::{Error, Result, rejected};

const VERSION: u32 = 5;
const AES128: u32 = 17;
const AES256: u32 = 18;
/// The supported encryption types, in order of preference.
const ENCRYPTIONS: [u32; 4] = [AES256, AES128, AES256_SHA384, AES128_SHA256];

/// Key usage numbers, which keep a ciphertext from being used in another place.
#[derive(Clone, Copy)]
enum Usage {
    Timestamp = 1,
    Ticket = 2,
    AsReply = 3,
    TgsChecksum = 6,
    TgsAuthenticator = 7,
    TgsReply = 8,
    Authenticator = 11,
    ApReply = 12,
    AcceptorWrap = 22,
    InitiatorWrap = 24,
}

/// A principal such as `kafka/host@REALM`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) components: Vec<String>,
    pub(crate) realm: String,
}

impl Name {
    pub(crate) fn parse(text: &str, default_realm: &str) -> Self {
        let (name, realm) = text.rsplit_once('@').unwrap_or((text, default_realm));
        Self { components: name.split('/').map(str::to_owned).collect(), realm: realm.to_owned() }
    }

    fn read(realm: &Realm, name: &PrincipalName) -> Option<Self> {
        Some(Self {
            components: name.name_string.iter().map(read_string).collect::<Option<_>>()?,
            realm: read_string(realm)?,
        })
    }

    /// Returns the name without its realm.
    fn principal_name(&self) -> PrincipalName {
        let name_type = if self.components[0] == "krbtgt" { NT_SRV_INST } else { NT_PRINCIPAL };
        PrincipalName {
            name_type: integer(name_type).into(),
            name_string: Asn1SequenceOf(self.components.iter().map(|part| string(part)).collect()).into(),
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.components.join("/"), self.realm)
    }
}

/// A key with the number of its encryption type.
#[derive(Clone)]
struct Key {
    encryption: u32,
    bytes: Vec<u8>,
}

impl Key {
    fn read(key: &EncryptionKey) -> Option<Self> {
        Some(Self { encryption: read_integer(&key.key_type)?, bytes: key.key_value.to_vec() })
    }

    fn encryption_key(&self) -> EncryptionKey {
        EncryptionKey { key_type: integer(self.encryption).into(), key_value: octets(&*self.bytes).into() }
    }

    fn is_supported(&self) -> bool {
        self.sha2().is_some() || self.sha1().is_ok()
    }

    /// Returns the cipher if the key is of one of RFC 8009's types.
    fn sha2(&self) -> Option<AesSha2<'_>> {
        AesSha2::new(self.encryption, &self.bytes)
    }

    /// Returns the cipher if the key is of one of RFC 3962's types, and otherwise an error.
    fn sha1(&self) -> Result<Box<dyn Cipher>> {
        match (self.encryption, self.bytes.len()) {
            (AES128, 16) => Ok(CipherSuite::Aes128CtsHmacSha196.cipher()),
            (AES256, 32) => Ok(CipherSuite::Aes256CtsHmacSha196.cipher()),
            (other, _) => Err(unsupported_encryption(other)),
        }
    }

    fn encrypt(&self, usage: Usage, message: &impl Serialize) -> Result<EncryptedData> {
        let plain = asn1::encode(message)?;
        let encrypted = match self.sha2() {
            Some(cipher) => cipher.encrypt(usage as u32, crate::random_bytes(), &plain),
            None => self.sha1()?.encrypt(&self.bytes, usage as i32, &plain).map_err(|_| malformed())?,
        };
        Ok(EncryptedData {
            etype: integer(self.encryption).into(),
            kvno: Optional(None),
            cipher: octets(encrypted).into(),
        })
    }

    fn decrypt(&self, usage: Usage, data: &EncryptedData) -> Result<Vec<u8>> {
        const CONFOUNDER_AND_CHECKSUM: usize = 16 + 12;
        let altered = || rejected("a Kerberos message failed its integrity check");
        if let Some(cipher) = self.sha2() {
            return cipher.decrypt(usage as u32, &data.cipher).ok_or_else(altered);
        }

        let cipher = self.sha1()?;
        if data.cipher.len() <= CONFOUNDER_AND_CHECKSUM {
            return Err(malformed());
        }

        // The checksum is compared here instead of in the library's `decrypt`, in constant time.
        let parts =
            cipher.decrypt_no_checksum(&self.bytes, usage as i32, &data.cipher).map_err(|_| malformed())?;
        let expected = cipher
            .encryption_checksum(
                &self.bytes,
                usage as i32,
                &[&parts.confounder[..], &parts.plaintext].concat(),
            )
            .map_err(|_| malformed())?;
        crate::secrets_match(&expected, &parts.checksum).then_some(parts.plaintext).ok_or_else(altered)
    }

    /// The number and the length of the checksum type that belongs to the encryption type.
    fn checksum_type(&self) -> (u32, usize) {
        match self.encryption {
            AES128 => (15, 12),
            AES128_SHA256 => (19, 16),
            AES256_SHA384 => (20, 24),
            _ => (16, 12),
        }
    }

    fn checksum(&self, usage: Usage, data: &[u8]) -> Result<Vec<u8>> {
        if let Some(cipher) = self.sha2() {
            return Ok(cipher.checksum(usage as u32, data));
        }
        self.sha1()?
            .checksum_type()
            .hasher()
            .checksum(&self.bytes, usage as i32, data)
            .map_err(|_| malformed())
    }
}

/// Decrypts with whichever of a principal's keys fits; a keytab may have several versions.
fn decrypt_with_any(keys: &[Key], usage: Usage, data: &EncryptedData) -> Result<Vec<u8>> {
    let encryption = read_integer(&data.etype).ok_or_else(malformed)?;
    if !ENCRYPTIONS.contains(&encryption) {
        return Err(unsupported_encryption(encryption));
    }
    let plain =
        keys.iter().filter(|key| key.encryption == encryption).find_map(|key| key.decrypt(usage, data).ok());
    plain.ok_or_else(|| rejected("no key in the keytab matches the KDC's; export the keytab again"))
}

fn malformed() -> Error {
    rejected("malformed Kerberos message")
}

fn unsupported_encryption(encryption: u32) -> Error {
    rejected(format!(
        "the Kerberos encryption type {encryption} is not supported; use aes256-cts-hmac-sha1-96"
    ))
}
