//! Kerberos 5 (RFC 4120) for SASL/GSSAPI, with the encryption types aes128- and aes256-cts-hmac-sha1-96.

#[cfg(feature = "server")]
mod acceptor;
mod context;
mod files;
mod initiator;

use std::fmt;

use base::time::WallTime;
use picky_krb::crypto::{Cipher, CipherSuite};

#[cfg(feature = "server")]
pub(crate) use acceptor::Acceptor;
pub(crate) use context::Context;
pub use initiator::{Initiator, Kdc, Ticket};

use crate::der::{self, APPLICATION, Der, OCTETS};
use crate::{Error, Result, rejected};

const VERSION: u32 = 5;
const AES128: u32 = 17;
const AES256: u32 = 18;
const TIME_FORMAT: &str = "%Y%m%d%H%M%SZ";

/// The application tags of RFC 4120, which are also the message types.
mod tag {
    pub(super) const TICKET: u8 = 1;
    pub(super) const AUTHENTICATOR: u8 = 2;
    pub(super) const TICKET_PART: u8 = 3;
    pub(super) const AS_REQ: u8 = 10;
    pub(super) const TGS_REQ: u8 = 12;
    pub(super) const AP_REQ: u8 = 14;
    pub(super) const AP_REP: u8 = 15;
    pub(super) const AP_REP_PART: u8 = 27;
    pub(super) const ERROR: u8 = 30;
}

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

    /// Reads the realm in field `number` and the name in the next one.
    fn read(message: Der<'_>, number: u8) -> Option<Self> {
        let components =
            message.field(number + 1)?.field(1)?.children().map(|part| part.text().map(str::to_owned));
        Some(Self {
            components: components.collect::<Option<_>>()?,
            realm: message.field(number)?.text()?.to_owned(),
        })
    }

    fn encode(&self) -> Vec<u8> {
        let name_type = if self.components[0] == "krbtgt" { 2 } else { 1 };
        der::fields(&[
            (0, der::integer(name_type)),
            (1, der::sequence(&self.components.iter().map(|part| string(part)).collect::<Vec<_>>())),
        ])
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.components.join("/"), self.realm)
    }
}

#[derive(Clone)]
struct Key {
    encryption: u32,
    bytes: Vec<u8>,
}

impl Key {
    fn read(key: Der<'_>) -> Option<Self> {
        Some(Self { encryption: key.field(0)?.integer()? as u32, bytes: key.field(1)?.content.to_vec() })
    }

    fn cipher(&self) -> Result<Box<dyn Cipher>> {
        match (self.encryption, self.bytes.len()) {
            (AES128, 16) => Ok(CipherSuite::Aes128CtsHmacSha196.cipher()),
            (AES256, 32) => Ok(CipherSuite::Aes256CtsHmacSha196.cipher()),
            (other, _) => Err(unsupported_encryption(other)),
        }
    }

    /// Returns an `EncryptedData`.
    fn encrypt(&self, usage: Usage, plain: &[u8]) -> Result<Vec<u8>> {
        let encrypted = self.cipher()?.encrypt(&self.bytes, usage as i32, plain).map_err(|_| malformed())?;
        Ok(der::fields(&[(0, der::integer(self.encryption)), (2, der::encode(OCTETS, &encrypted))]))
    }

    /// Decrypts an `EncryptedData`, which has at least a confounder, one byte and a checksum.
    fn decrypt(&self, usage: Usage, data: Der<'_>) -> Result<Vec<u8>> {
        let (cipher, encrypted) =
            (self.cipher()?, data.field(2).filter(|field| field.content.len() > 28).ok_or_else(malformed)?);
        let parts = cipher
            .decrypt_no_checksum(&self.bytes, usage as i32, encrypted.content)
            .map_err(|_| malformed())?;
        let expected = cipher
            .encryption_checksum(
                &self.bytes,
                usage as i32,
                &[&parts.confounder[..], &parts.plaintext].concat(),
            )
            .map_err(|_| malformed())?;
        crate::secrets_match(&expected, &parts.checksum)
            .then_some(parts.plaintext)
            .ok_or_else(|| rejected("a Kerberos message failed its integrity check"))
    }

    fn checksum(&self, usage: Usage, data: &[u8]) -> Result<Vec<u8>> {
        self.cipher()?
            .checksum_type()
            .hasher()
            .checksum(&self.bytes, usage as i32, data)
            .map_err(|_| malformed())
    }
}

/// Decrypts with whichever of a principal's keys fits; a keytab may have several versions.
fn decrypt_with_any(keys: &[Key], usage: Usage, data: Der<'_>) -> Result<Vec<u8>> {
    let encryption = data.field(0).and_then(Der::integer).ok_or_else(malformed)? as u32;
    if ![AES128, AES256].contains(&encryption) {
        return Err(unsupported_encryption(encryption));
    }
    let plain =
        keys.iter().filter(|key| key.encryption == encryption).find_map(|key| key.decrypt(usage, data).ok());
    plain.ok_or_else(|| rejected("no key in the keytab matches the KDC's; export the keytab again"))
}

fn open(bytes: &[u8], tag: u8) -> Option<Der<'_>> {
    Der::parse(bytes)?.inside(APPLICATION | tag)
}

fn message(tag: u8, fields: &[(u8, Vec<u8>)]) -> Vec<u8> {
    der::encode(APPLICATION | tag, &der::fields(fields))
}

/// A number and bytes: the shape of keys and checksums.
fn typed_bytes(kind: u32, bytes: &[u8]) -> Vec<u8> {
    der::fields(&[(0, der::integer(kind)), (1, der::encode(OCTETS, bytes))])
}

fn string(text: &str) -> Vec<u8> {
    der::encode(0x1b, text.as_bytes())
}

fn no_flags() -> Vec<u8> {
    der::encode(0x03, &[0; 5])
}

fn encode_time(time: WallTime) -> Vec<u8> {
    der::encode(
        0x18,
        jiff::Timestamp::from_millisecond(time.0)
            .unwrap_or_default()
            .strftime(TIME_FORMAT)
            .to_string()
            .as_bytes(),
    )
}

fn read_time(time: Der<'_>) -> Option<WallTime> {
    let time = jiff::civil::DateTime::strptime(TIME_FORMAT, time.content).ok()?;
    Some(WallTime(jiff::tz::Offset::UTC.to_timestamp(time).ok()?.as_millisecond()))
}

fn malformed() -> Error {
    rejected("malformed Kerberos message")
}

fn unsupported_encryption(encryption: u32) -> Error {
    rejected(format!(
        "the Kerberos encryption type {encryption} is not supported; use aes256-cts-hmac-sha1-96"
    ))
}
