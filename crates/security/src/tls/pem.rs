//! PEM as it appears in properties files, where spaces or nothing replace the line breaks.

use base64::prelude::{BASE64_STANDARD, Engine};
use p12_keystore::Pkcs12Archive;
use rustls::pki_types::PrivateKeyDer;

use super::store::{Store, WRONG_KEY_PASSWORD};
use crate::der::{CONTEXT, OCTETS, OID, encode, integer, sequence};
use crate::{Result, misconfigured};

pub(super) const BEGIN: &str = "-----BEGIN ";

/// Without a key password, keys are skipped.
pub(super) fn parse(text: &str, key_password: Option<&str>) -> Result<Store> {
    let mut store = Store::default();
    for block in text.split(BEGIN).skip(1) {
        let (label, body) = block.split_once("-----END").and_then(|(block, _)| block.split_once("-----")).ok_or_else(|| {
            misconfigured("a PEM block has no END line; in a properties file, end each of its lines with a backslash")
        })?;
        let decode = || {
            BASE64_STANDARD.decode(body.replace("\\n", "").replace(char::is_whitespace, "")).map_err(|_| {
                misconfigured(if body.contains("DEK-Info") {
                    "the key has OpenSSL's legacy encryption; convert it with `openssl pkcs8 -topk8`"
                } else {
                    "a PEM block is not valid base64"
                })
            })
        };
        match (label, key_password) {
            ("CERTIFICATE", _) => store.certificates.push(decode()?.into()),
            ("PRIVATE KEY", Some(_)) => store.keys.push(PrivateKeyDer::Pkcs8(decode()?.into())),
            ("RSA PRIVATE KEY", Some(_)) => store.keys.push(PrivateKeyDer::Pkcs1(decode()?.into())),
            ("EC PRIVATE KEY", Some(_)) => store.keys.push(PrivateKeyDer::Sec1(decode()?.into())),
            ("ENCRYPTED PRIVATE KEY", Some(password)) => store.keys.push(decrypt(&decode()?, password)?),
            _ => {}
        }
    }
    Ok(store)
}

/// Wraps the key in a PKCS12 container, whose reader knows both PBES2 and the older schemes that Java uses.
fn decrypt(key: &[u8], password: &str) -> Result<PrivateKeyDer<'static>> {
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
