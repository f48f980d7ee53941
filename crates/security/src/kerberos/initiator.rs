//! The client's side: gets service tickets from the KDC, with a keytab or the ticket cache of `kinit`.

use std::sync::{Mutex, PoisonError};

use base::time::{Now, WallTime};

use super::files::{Realms, load_keys, load_tickets};
use super::{
    AES128, AES256, Key, Name, Usage, VERSION, decrypt_with_any, encode_time, malformed, message, no_flags,
    open, read_time, string, tag, typed_bytes,
};
use crate::der::{self, Der, OCTETS};
use crate::jaas::Module;
use crate::{Environment, Result, Settings, misconfigured, random_bytes, rejected};

const LIFETIME_MS: i64 = 24 * 3_600_000;
/// A ticket that expires sooner is replaced.
const MARGIN_MS: i64 = 60_000;
const PREAUTH_FAILED: i64 = 24;
const PREAUTH_REQUIRED: i64 = 25;

/// The connection to key distribution centers.
pub trait Kdc: Environment + Sized {
    /// Sends a request to the first of `addresses` that responds.
    fn exchange(
        &self,
        addresses: &[String],
        request: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>>> + Send;

    /// The ticket cache that `kinit` writes by default.
    fn default_cache(&self) -> String;
}

/// A ticket with its session key.
#[derive(Clone)]
pub struct Ticket {
    pub(super) client: Name,
    pub(super) service: Name,
    pub(super) key: Key,
    pub(super) expires: WallTime,
    pub(super) encoded: Vec<u8>,
}

/// The Kerberos identity of a client.
pub struct Initiator {
    realms: Realms,
    service_name: String,
    principal: Option<Name>,
    keytab: Option<String>,
    cache: Option<String>,
    tickets: Mutex<Vec<Ticket>>,
}

impl Initiator {
    pub(crate) fn load(settings: &Settings, module: &Module, environment: &dyn Environment) -> Result<Self> {
        let realms = Realms::load(environment)?;
        let service_name = module
            .option("serviceName")
            .or(settings.get("sasl.kerberos.service.name"))
            .ok_or_else(|| misconfigured("GSSAPI needs sasl.kerberos.service.name"))?
            .to_owned();
        let keytab = module.option("keyTab").map(str::to_owned);
        match &keytab {
            Some(path) => drop(load_keys(
                path,
                &Name::parse(module.required("principal")?, &realms.default),
                environment,
            )?),
            None if module.is_true("useTicketCache") => {}
            None => {
                return Err(misconfigured(
                    "the Kerberos JAAS entry needs keyTab and principal, or useTicketCache=true",
                ));
            }
        }
        let principal = module.option("principal").map(|name| Name::parse(name, &realms.default));
        Ok(Self {
            realms,
            service_name,
            principal,
            keytab,
            cache: module.option("ticketCache").map(str::to_owned),
            tickets: Mutex::default(),
        })
    }

    /// Returns a ticket for the service on `host`, which may be in a directly trusted realm.
    pub async fn ticket(&self, host: &str, kdc: &impl Kdc, now: Now) -> Result<Ticket> {
        let components = vec![self.service_name.clone(), host.to_lowercase()];
        if let Some(ticket) = self.cached(&components, now) {
            return Ok(ticket);
        }
        let mut granting = self.log_in(kdc, now).await?;
        let home = granting.client.realm.clone();
        let realm = self.realms.of_host(&components[1]).unwrap_or(&home).clone();
        if realm != home {
            granting = self.request_ticket(&granting, granting_service(&realm, &home), kdc, now).await?;
        }
        let ticket = self.request_ticket(&granting, Name { components, realm }, kdc, now).await?;
        self.tickets.lock().unwrap_or_else(PoisonError::into_inner).push(ticket.clone());
        Ok(ticket)
    }

    /// Drops the cached tickets, which a service rejects after its key has changed.
    pub fn forget_tickets(&self) {
        self.tickets.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn cached(&self, components: &[String], now: Now) -> Option<Ticket> {
        let mut tickets = self.tickets.lock().unwrap_or_else(PoisonError::into_inner);
        tickets.retain(|ticket| ticket.expires > now.wall.plus_ms(MARGIN_MS));
        tickets.iter().find(|ticket| ticket.service.components == components).cloned()
    }

    /// Returns a ticket-granting ticket.
    async fn log_in(&self, kdc: &impl Kdc, now: Now) -> Result<Ticket> {
        let Some((path, client)) = self.keytab.as_ref().zip(self.principal.as_ref()) else {
            let path = self.cache.clone().unwrap_or_else(|| kdc.default_cache());
            let granting =
                load_tickets(&path, kdc)?.into_iter().find(|Ticket { client, service, expires, .. }| {
                    *service == granting_service(&client.realm, &client.realm)
                        && *expires > now.wall
                        && self.principal.as_ref().is_none_or(|name| name == client)
                });
            return granting.ok_or_else(|| rejected(format!("{path} has no valid ticket; run kinit")));
        };
        let keys = load_keys(path, client, kdc)?;
        let offered =
            [AES256, AES128].into_iter().filter(|kind| keys.iter().any(|key| key.encryption == *kind));
        let request = Request::new(
            tag::AS_REQ,
            client,
            granting_service(&client.realm, &client.realm),
            &offered.collect::<Vec<_>>(),
            now,
        );
        let mut response = self.send(&request, None, kdc).await?;
        // More attempts could lock the account.
        for key in keys.iter().take(2) {
            if matches!(error_code(&response), Some(PREAUTH_REQUIRED | PREAUTH_FAILED)) {
                let timestamp = key.encrypt(
                    Usage::Timestamp,
                    &der::fields(&[(0, encode_time(now.wall)), (1, microseconds(now))]),
                )?;
                response = self.send(&request, Some((2, timestamp)), kdc).await?;
            }
        }
        request.read_response(&response, &keys, Usage::AsReply)
    }

    async fn request_ticket(
        &self,
        granting: &Ticket,
        service: Name,
        kdc: &impl Kdc,
        now: Now,
    ) -> Result<Ticket> {
        let request = Request::new(tag::TGS_REQ, &granting.client, service, &[AES256, AES128], now);
        let checksum_type = if granting.key.encryption == AES128 { 15 } else { 16 };
        let checksum = typed_bytes(checksum_type, &granting.key.checksum(Usage::TgsChecksum, &request.body)?);
        let proof = granting.present(Usage::TgsAuthenticator, checksum, &[], now)?;
        let response = self.send(&request, Some((1, proof)), kdc).await?;
        request.read_response(&response, std::slice::from_ref(&granting.key), Usage::TgsReply)
    }

    /// `proof` is the type and value of the pre-authentication data.
    async fn send(
        &self,
        request: &Request,
        proof: Option<(u32, Vec<u8>)>,
        kdc: &impl Kdc,
    ) -> Result<Vec<u8>> {
        let realm = &request.service.realm;
        let addresses = self.realms.kdcs.get(realm).ok_or_else(|| {
            misconfigured(format!(
                "krb5.conf names no kdc for the realm {realm}; DNS lookup is not supported"
            ))
        })?;
        let proof = proof.map(|(kind, value)| {
            der::sequence(&[der::fields(&[(1, der::integer(kind)), (2, der::encode(OCTETS, &value))])])
        });
        let fields = [
            (1, der::integer(VERSION)),
            (2, der::integer(request.tag.into())),
            (3, proof.unwrap_or_default()),
            (4, request.body.clone()),
        ];
        kdc.exchange(addresses, message(request.tag, &fields)).await
    }
}

impl Ticket {
    /// Returns an AP-REQ whose authenticator has `checksum` and the `extra` fields.
    pub(super) fn present(
        &self,
        usage: Usage,
        checksum: Vec<u8>,
        extra: &[(u8, Vec<u8>)],
        now: Now,
    ) -> Result<Vec<u8>> {
        let fields = [
            (0, der::integer(VERSION)),
            (1, string(&self.client.realm)),
            (2, self.client.encode()),
            (3, checksum),
            (4, microseconds(now)),
            (5, encode_time(now.wall)),
        ];
        let authenticator =
            self.key.encrypt(usage, &message(tag::AUTHENTICATOR, &[&fields, extra].concat()))?;
        Ok(message(
            tag::AP_REQ,
            &[
                (0, der::integer(VERSION)),
                (1, der::integer(tag::AP_REQ.into())),
                (2, no_flags()),
                (3, self.encoded.clone()),
                (4, authenticator),
            ],
        ))
    }
}

struct Request {
    tag: u8,
    client: Name,
    service: Name,
    nonce: u32,
    body: Vec<u8>,
}

impl Request {
    fn new(tag: u8, client: &Name, service: Name, encryptions: &[u32], now: Now) -> Self {
        let nonce = u32::from_be_bytes(random_bytes()) >> 1;
        let body = der::fields(&[
            (0, no_flags()),
            (1, if tag == tag::AS_REQ { client.encode() } else { Vec::new() }),
            (2, string(&service.realm)),
            (3, service.encode()),
            (5, encode_time(now.wall.plus_ms(LIFETIME_MS))),
            (7, der::integer(nonce)),
            (8, der::sequence(&encryptions.iter().copied().map(der::integer).collect::<Vec<_>>())),
        ]);
        Self { tag, client: client.clone(), service, nonce, body }
    }

    fn read_response(self, response: &[u8], keys: &[Key], usage: Usage) -> Result<Ticket> {
        if let Some(code) = error_code(response) {
            let reason = match code {
                6 => "the client principal is unknown",
                7 => "the service principal is unknown; check sasl.kerberos.service.name and the host name",
                14 => "there is no common encryption type; use aes256-cts-hmac-sha1-96",
                PREAUTH_FAILED => "the keytab is out of date",
                37 => "the clocks differ too much",
                _ => "see its log",
            };
            return Err(rejected(format!(
                "the KDC refused {} a ticket for {} with error {code}: {reason}",
                self.client, self.service
            )));
        }
        let reply = open(response, self.tag + 1).ok_or_else(malformed)?;
        let plain = decrypt_with_any(keys, usage, reply.field(6).ok_or_else(malformed)?)?;
        self.read_ticket(reply, &plain).ok_or_else(malformed)
    }

    fn read_ticket(self, reply: Der<'_>, plain: &[u8]) -> Option<Ticket> {
        let part = Der::parse(plain)?.children().next()?;
        let is_requested = part.field(2)?.integer()? == i64::from(self.nonce)
            && Name::read(part, 9)?.to_string().eq_ignore_ascii_case(&self.service.to_string());
        let client = Name::read(reply, 3).filter(|name| is_requested && !name.components.is_empty())?;
        Some(Ticket {
            client,
            service: self.service,
            key: Key::read(part.field(0)?)?,
            expires: read_time(part.field(7)?)?,
            encoded: reply.field(5)?.encoded.to_vec(),
        })
    }
}

/// The service in `home` that grants tickets for `realm`.
fn granting_service(realm: &str, home: &str) -> Name {
    Name { components: vec!["krbtgt".to_owned(), realm.to_owned()], realm: home.to_owned() }
}

fn error_code(response: &[u8]) -> Option<i64> {
    open(response, tag::ERROR)?.field(6)?.integer()
}

/// Servers take two authenticators with the same time for a replay, so the monotonic clock supplies the last digits.
fn microseconds(now: Now) -> Vec<u8> {
    der::integer(now.wall.0.rem_euclid(1000) as u32 * 1000 + (now.mono.0 / 1000 % 1000) as u32)
}
