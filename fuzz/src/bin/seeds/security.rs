//! Seeds of the Kerberos, key store and JWT targets.

use std::process::Command;
use std::{fs, io};

use fuzz::kerberos::{self, CLIENT, GRANTING, KEY, NONCE, SERVICE, fields, integer, name, string, value};
use security::tls::Store;

use crate::{directory, save};

pub fn write() -> io::Result<()> {
    write_kerberos()?;
    let claims = br#"{"sub":"a","iat":1,"nbf":1,"exp":2e9,"aud":["kafka"],"iss":"i","scope":"x y"}"#;
    let keys = br#"{"keys":[{"kty":"RSA","kid":"k","n":"AQAB","e":"AQAB"},{"kty":"EC","x":"AA","y":"AA"}]}"#;
    save("jwt", "unsigned", &fuzz::join(&[br#"{"alg":"none"}"#, claims, b"", keys]))?;
    save("jwt", "signed", &fuzz::join(&[br#"{"alg":"RS256","kid":"k"}"#, claims, b"signature", keys]))?;

    let stores = directory("stores")?;
    let script = include_str!("../../../../crates/foundation/security/tests/it/stores.sh");
    let output = Command::new("bash").args(["-c", script]).current_dir(&stores).output()?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for (target, file) in
        [("jks", "node.jks"), ("pkcs12", "p12.jks"), ("pkcs12", "legacy.p12"), ("pkcs12", "plain.p12")]
    {
        let store = fs::read(stores.join(file))?;
        Store::parse(&store, Some("hunter2"), Some("hunter2")).expect(file);
        save(target, file, &store)?;
    }
    fs::remove_dir_all(stores)
}

fn write_kerberos() -> io::Result<()> {
    let (start, end) = (value(0x18, b"20010909014640Z"), value(0x18, b"20010910014640Z"));
    let (key, flags) = (fields(&[(0, &integer(17)), (1, &value(4, &KEY))]), value(3, &[0; 5]));
    let (realm, client) = (string("TEST"), name(CLIENT));
    let transited = fields(&[(0, &integer(1)), (1, &value(4, &[]))]);
    let ticket =
        fields(&[(0, &flags), (1, &key), (2, &realm), (3, &client), (4, &transited), (5, &start), (7, &end)]);
    let authenticator = fields(&[
        (0, &integer(5)),
        (1, &realm),
        (2, &client),
        (4, &integer(1)),
        (5, &start),
        (6, &key),
        (7, &integer(0xff)),
    ]);
    let (ticket, authenticator) = (value(0x63, &ticket), value(0x62, &authenticator));
    let token = kerberos::ap_request(&ticket, &authenticator);
    kerberos::accept(&token).expect("a valid AP-REQ");
    save("kerberos_ap_req", "token", &token)?;
    save("kerberos_ap_req", "plain", &fuzz::join(&[&ticket, &authenticator]))?;

    let part = |tag, service| {
        let part = fields(&[
            (0, &key),
            (1, &value(0x30, &[])),
            (2, &NONCE),
            (4, &flags),
            (5, &start),
            (7, &end),
            (9, &realm),
            (10, &name(service)),
        ]);
        value(tag, &part)
    };
    let (first, second) = (part(0x79, GRANTING), part(0x7a, SERVICE));
    let respond = |request: &[u8]| kerberos::kdc_reply(request, [&first, &second]);
    // Several attempts, because `kdc_reply` cannot echo a short nonce.
    assert!(
        (0..8).any(|_| kerberos::log_in_with_keytab(&kerberos::keytab(), respond).is_ok()),
        "the replies are rejected"
    );
    save("kerberos_kdc_reply", "plain", &fuzz::join(&[&first, &second]))?;
    save("kerberos_kdc_reply", "reply", &kerberos::kdc_reply(&[0x6a], [&first, &second]))?;
    let error = fields(&[(0, &integer(5)), (1, &integer(30)), (3, &integer(1)), (6, &integer(25))]);
    save("kerberos_kdc_reply", "error", &value(0x7e, &error))?;

    save("kerberos_keytab", "keytab", &kerberos::keytab())?;

    let long = |bytes: &[u8]| [&[0, 0][..], &fuzz::prefixed(bytes)].concat();
    let principal = |parts: &[&str]| {
        let strings = ["TEST"].iter().chain(parts).flat_map(|part| long(part.as_bytes()));
        [0, 0, 0, 1, 0, 0, 0, parts.len() as u8].into_iter().chain(strings).collect::<Vec<_>>()
    };
    let cache = [
        &[5, 4, 0, 0][..],
        &principal(CLIENT),
        &principal(CLIENT),
        &principal(GRANTING),
        &[0, 17],
        &long(&KEY),
        &[0; 8],
        &u32::MAX.to_be_bytes(),
        &[0; 9 + 8],
        &long(&kerberos::ticket(b"opaque")),
        &long(&[]),
    ]
    .concat();
    assert!((0..8).any(|_| kerberos::log_in_with_cache(&cache, respond).is_ok()), "the cache is rejected");
    save("kerberos_ticket_cache", "cache", &cache)
}
