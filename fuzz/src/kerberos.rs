//! An in-memory Kerberos realm in which every principal and session has the same key, so that a target can
//! encrypt its input and reach the decoders behind the integrity check.

use std::io;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use base::time::{MonoTime, Now, WallTime};
use picky_krb::crypto::CipherSuite;
use security::kerberos::Kdc;
use security::sasl::scram::{Credential, Hash};
use security::sasl::{ClientCredentials, ClientExchange, CredentialStore, Login, Mechanism, Server};
use security::{Environment, Result, Settings};

use crate::prefixed;

/// The AES-128 key.
pub const KEY: [u8; 16] = [7; 16];
/// The client's principal.
pub const CLIENT: &[&str] = &["alice"];
/// The broker's principal.
pub const SERVICE: &[&str] = &["kafka", "host"];
/// The principal of the ticket-granting service.
pub const GRANTING: &[&str] = &["krbtgt", "TEST"];
/// The integer that [`kdc_reply`] replaces with the nonce of the request.
pub const NONCE: [u8; 6] = *b"\x02\x04NONC";
/// 2001-09-09T01:46:40Z.
const NOW: Now = Now { wall: WallTime(1_000_000_000_000), mono: MonoTime(0) };

/// Encodes a DER value.
pub fn value(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits = &length[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        short @ 0..0x80 => [&[tag, short as u8], content].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8], digits, content].concat(),
    }
}

/// Encodes a sequence of explicitly tagged fields.
pub fn fields(fields: &[(u8, &[u8])]) -> Vec<u8> {
    value(0x30, &fields.iter().flat_map(|(number, field)| value(0xa0 | number, field)).collect::<Vec<_>>())
}

/// Encodes an integer of one byte.
pub fn integer(number: u8) -> Vec<u8> {
    value(2, &[number])
}

/// Encodes a `KerberosString`.
pub fn string(text: &str) -> Vec<u8> {
    value(0x1b, text.as_bytes())
}

/// Encodes a `PrincipalName`.
pub fn name(parts: &[&str]) -> Vec<u8> {
    fields(&[
        (0, &integer(1)),
        (1, &value(0x30, &parts.iter().flat_map(|part| string(part)).collect::<Vec<_>>())),
    ])
}

fn encrypt(usage: i32, plain: &[u8]) -> Vec<u8> {
    let cipher = CipherSuite::Aes128CtsHmacSha196.cipher().encrypt(&KEY, usage, plain).unwrap_or_default();
    fields(&[(0, &integer(17)), (2, &value(4, &cipher))])
}

/// Returns a ticket with this `EncTicketPart`.
pub fn ticket(part: &[u8]) -> Vec<u8> {
    value(
        0x61,
        &fields(&[(0, &integer(5)), (1, &string("TEST")), (2, &name(SERVICE)), (3, &encrypt(2, part))]),
    )
}

/// Returns the GSS-API token of an AP-REQ that requires mutual authentication.
pub fn ap_request(ticket_part: &[u8], authenticator: &[u8]) -> Vec<u8> {
    let request = fields(&[
        (0, &integer(5)),
        (1, &integer(14)),
        (2, &value(3, &[0, 0x20, 0, 0, 0])),
        (3, &ticket(ticket_part)),
        (4, &encrypt(11, authenticator)),
    ]);
    value(
        0x60,
        &[&b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00"[..], &value(0x6e, &request)].concat(),
    )
}

/// Returns the AS-REP or TGS-REP for `request`, with the first or the second `EncKDCRepPart`.
pub fn kdc_reply(request: &[u8], parts: [&[u8]; 2]) -> Vec<u8> {
    let (kind, usage, part) = if request[0] == 0x6a { (11, 3, parts[0]) } else { (13, 8, parts[1]) };
    let mut part = part.to_vec();
    // One nonce in 256 is shorter than the placeholder. The client then rejects the reply.
    let nonce = request.windows(8).rfind(|field| field.starts_with(b"\xa7\x06\x02\x04"));
    if let Some((nonce, at)) = nonce.zip(part.windows(6).position(|bytes| bytes == NONCE)) {
        part[at..at + 6].copy_from_slice(&nonce[2..]);
    }
    let reply = fields(&[
        (0, &integer(5)),
        (1, &integer(kind)),
        (3, &string("TEST")),
        (4, &name(CLIENT)),
        (5, &ticket(b"opaque")),
        (6, &encrypt(usage, &part)),
    ]);
    value(0x60 | kind, &reply)
}

/// Returns a keytab for the client and the broker.
pub fn keytab() -> Vec<u8> {
    let entry = |parts: &[&str]| {
        let strings: Vec<_> =
            ["TEST"].iter().chain(parts).flat_map(|part| prefixed(part.as_bytes())).collect();
        let entry = [&[0, parts.len() as u8][..], &strings, &[0; 9], &[0, 17], &prefixed(&KEY)].concat();
        [vec![0, 0], prefixed(&entry)].concat()
    };
    [vec![5, 2], entry(CLIENT), entry(SERVICE)].concat()
}

/// `krb5.conf`, one keytab or ticket cache, and the KDC's response to a request.
struct Realm<'a> {
    file: &'a [u8],
    respond: &'a (dyn Fn(&[u8]) -> Vec<u8> + Sync),
}

impl Environment for Realm<'_> {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let config = b"[libdefaults]\ndefault_realm = TEST\n[realms]\nTEST = {\nkdc = unused\n}";
        Ok(if path == "file" { self.file } else { config }.to_vec())
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

impl Kdc for Realm<'_> {
    async fn exchange(&self, _: &[String], request: Vec<u8>) -> Result<Vec<u8>> {
        Ok((self.respond)(&request))
    }

    fn default_cache(&self) -> String {
        "file".to_owned()
    }
}

struct NoUsers;

impl CredentialStore for NoUsers {
    fn scram(&self, _: &str, _: Hash) -> Option<Credential> {
        None
    }

    fn delegation_token(&self, _: &str) -> Option<(Login, Vec<u8>)> {
        None
    }
}

fn jaas(setting: &str, options: &str) -> Settings {
    let mut settings = Settings::default();
    settings.set(setting, &format!("{} required {options};", Mechanism::Gssapi.login_module()));
    settings
}

fn server() -> Server {
    let settings = jaas("listener.name.l.gssapi.sasl.jaas.config", "keyTab=file principal=\"kafka/host\"");
    Server::load(&settings, "L", &Realm { file: &keytab(), respond: &|_| Vec::new() })
        .expect("valid settings")
}

/// Passes a client's first token to the broker. The first call loads the listener.
pub fn accept(token: &[u8]) -> Result<()> {
    static SERVER: LazyLock<Server> = LazyLock::new(server);
    SERVER.start("GSSAPI").expect("GSSAPI is enabled").step(&SERVER, token, &NoUsers, NOW.wall).map(drop)
}

/// Gets a service ticket through the AS and TGS exchanges, and builds the first token.
pub fn log_in_with_keytab(keytab: &[u8], respond: impl Fn(&[u8]) -> Vec<u8> + Sync) -> Result<()> {
    log_in("keyTab=file principal=alice", &Realm { file: keytab, respond: &respond })
}

/// Gets a service ticket with the ticket-granting ticket in `cache`, and builds the first token.
pub fn log_in_with_cache(cache: &[u8], respond: impl Fn(&[u8]) -> Vec<u8> + Sync) -> Result<()> {
    log_in("useTicketCache=true", &Realm { file: cache, respond: &respond })
}

fn log_in(options: &str, realm: &Realm<'_>) -> Result<()> {
    let settings = jaas("sasl.jaas.config", &format!("serviceName=kafka {options}"));
    let ClientCredentials::Gssapi(initiator) = ClientCredentials::load(&settings, realm)? else {
        unreachable!("GSSAPI is the default mechanism")
    };
    let ticket = std::pin::pin!(initiator.ticket("host", realm, NOW));
    let Poll::Ready(ticket) = ticket.poll(&mut Context::from_waker(Waker::noop())) else {
        unreachable!("the KDC responds immediately")
    };
    ClientExchange::kerberos(&ticket?, NOW).map(drop)
}
