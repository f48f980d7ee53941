//! Java's JKS key store: a list of entries, followed by a SHA-1 checksum that is keyed with the password.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::PrivateKeyDer;

use super::keystore::{Store, WRONG_KEY_PASSWORD, WRONG_PASSWORD};
use crate::binary::Cursor;
use crate::der::Der;
use crate::{Result, misconfigured, secrets_match};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const HASH: usize = 20;
const KEY_ENTRY: u32 = 1;

/// Parses a JKS file. Without a password the checksum is not verified. Without a key password the file is read as a
/// trust store.
pub(super) fn parse(file: &[u8], password: Option<&str>, key_password: Option<&str>) -> Result<Store> {
    let truncated = || misconfigured("the JKS file is truncated or corrupt");
    let (body, checksum) = file.split_last_chunk::<HASH>().ok_or_else(truncated)?;
    let mut store = Store::default();
    let keys = read_entries(Cursor(body), key_password.is_some(), &mut store).ok_or_else(truncated)?;

    if password.is_some_and(|password| {
        !secrets_match(&hash(password, &[b"Mighty Aphrodite", body].concat()), checksum)
    }) {
        return Err(misconfigured(WRONG_PASSWORD));
    }

    if let Some(password) = key_password {
        for key in keys {
            store.keys.push(PrivateKeyDer::Pkcs8(
                decrypt(key, password).ok_or_else(|| misconfigured(WRONG_KEY_PASSWORD))?.into(),
            ));
        }
    }
    Ok(store)
}

/// Adds the certificates to `store` and returns the encrypted keys.
fn read_entries<'a>(mut file: Cursor<'a>, with_chains: bool, store: &mut Store) -> Option<Vec<&'a [u8]>> {
    let (_magic, version, mut keys) = (file.u32()?, file.u32()?, Vec::new());
    for _ in 0..file.u32()? {
        let (kind, _alias, _date) = (file.u32()?, file.bytes16()?, file.take(8)?);
        let mut count = 1;
        if kind == KEY_ENTRY {
            keys.push(file.bytes32()?);
            count = file.u32()?;
        }

        for index in 0..count {
            if version > 1 {
                let _certificate_type = file.bytes16()?;
            }
            let certificate = file.bytes32()?;
            // Java trusts the first certificate of a key entry, but not its issuers.
            if with_chains || index == 0 {
                store.certificates.push(certificate.to_vec().into());
            }
        }
    }
    Some(keys)
}

/// Decrypts a private key. JKS masks it with a chain of SHA-1 hashes that starts from the password and a salt.
fn decrypt(key: &[u8], password: &str) -> Option<Vec<u8>> {
    let (salt, rest) = Der::parse(key)?.children().nth(1)?.content.split_first_chunk::<HASH>()?;
    let (encrypted, checksum) = rest.split_last_chunk::<HASH>()?;
    let stream =
        std::iter::successors(Some(hash(password, salt)), |block| Some(hash(password, block))).flatten();
    let plain: Vec<u8> = encrypted.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect();
    secrets_match(&hash(password, &plain), checksum).then_some(plain)
}

/// Returns the SHA-1 hash of the password in UTF-16, followed by `data`.
fn hash(password: &str, data: &[u8]) -> Vec<u8> {
    let input: Vec<u8> =
        password.encode_utf16().flat_map(u16::to_be_bytes).chain(data.iter().copied()).collect();
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &input).as_ref().to_vec()
}
