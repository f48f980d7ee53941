//! PKCS12 stores and encrypted PKCS8 keys.

use p12_keystore::Pkcs12Archive;
use rustls::pki_types::PrivateKeyDer;

use super::keystore::{Store, WRONG_KEY_PASSWORD, WRONG_PASSWORD};
use crate::der::{CONTEXT, OCTETS, OID, encode, integer, sequence};
use crate::{Result, misconfigured};

/// Parses a PKCS12 file. `with_chains` keeps the issuers of a key's certificate, which a trust store omits.
pub(super) fn parse(file: &[u8], password: &str, with_chains: bool) -> Result<Store> {
    let archive = Pkcs12Archive::from_pkcs12(file, password).map_err(|error| match error {
        p12_keystore::error::Error::MacError(_) => misconfigured(WRONG_PASSWORD),
        error => misconfigured(format!(
            "cannot read the PKCS12 file ({error}); its key must have the store's password"
        )),
    })?;

    // Java trusts the certificate of a key entry, but not its issuers.
    let certificates = archive
        .certs
        .iter()
        .filter(|bag| with_chains || archive.keys.is_empty() || bag.trusted || bag.local_key_id.is_some());
    Ok(Store {
        certificates: certificates.map(|bag| bag.cert.as_der().to_vec().into()).collect(),
        keys: archive.keys.iter().map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())).collect(),
    })
}

/// Decrypts an encrypted PKCS8 key. The key is wrapped in a PKCS12 container, whose reader knows both PBES2 and the
/// older schemes that Java uses.
pub(super) fn decrypt_key(key: &[u8], password: &str) -> Result<PrivateKeyDer<'static>> {
    const DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
    const SHROUDED_KEY_BAG: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
    let typed = |oid, value: &[u8]| sequence(&[encode(OID, oid), encode(CONTEXT, value)]);
    let data = |item| typed(DATA, &encode(OCTETS, &sequence(&[item])));
    let container = sequence(&[integer(3), data(data(typed(SHROUDED_KEY_BAG, key)))]);

    let bag =
        Pkcs12Archive::from_pkcs12(&container, password).ok().and_then(|mut archive| archive.keys.pop());
    bag.map(|bag| PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into()))
        .ok_or_else(|| misconfigured(WRONG_KEY_PASSWORD))
}
