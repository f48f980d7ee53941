//! PEM as it appears in properties files, where spaces or nothing replace the line breaks.

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::PrivateKeyDer;

use super::keystore::Store;
use super::pkcs12::decrypt_key;
use crate::{Result, misconfigured};

pub(super) const BEGIN: &str = "-----BEGIN ";

/// Parses the certificates and keys in PEM text. Without a key password, keys are skipped.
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
            ("ENCRYPTED PRIVATE KEY", Some(password)) => store.keys.push(decrypt_key(&decode()?, password)?),
            _ => {}
        }
    }
    Ok(store)
}
