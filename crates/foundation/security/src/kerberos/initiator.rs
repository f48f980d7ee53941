//! The client's side: gets service tickets from the KDC, with a keytab or the ticket cache of `kinit`.

use base::sync::Mutex;
use base::time::{Now, WallTime};
use picky_asn1::wrapper::{Asn1SequenceOf, Optional};
use picky_krb::constants::types::{AP_REQ_MSG_TYPE, AS_REQ_MSG_TYPE, KRB_ERROR_MSG_TYPE, TGS_REQ_MSG_TYPE};
use picky_krb::data_types::{
    self, Authenticator, AuthenticatorInner, Checksum, Microseconds, PaData, PaEncTsEnc,
};
use picky_krb::messages::{
    ApReq, ApReqInner, AsRep, AsReq, EncAsRepPart, EncKdcRepPart, EncTgsRepPart, KdcRep, KdcReq, KdcReqBody,
    TgsRep, TgsReq,
};

use super::asn1::{decode, encode, integer, no_flags, octets, present, read_time, string, time};
use super::files::{Realms, load_keys, load_tickets};
use super::{AES128, AES256, ENCRYPTIONS, Key, Name, Usage, VERSION, decrypt_with_any, malformed};
use crate::der::{self, APPLICATION, Der};
use crate::jaas::Module;
use crate::{Environment, Result, Settings, misconfigured, random_bytes, rejected};

/// The lifetime that is requested for a ticket.
const LIFETIME_MS: i64 = 24 * 3_600_000;
/// A cached ticket that expires within this time is replaced.
const MARGIN_MS: i64 = 60_000;
const PREAUTH_FAILED: i64 = 24;
const PREAUTH_REQUIRED: i64 = 25;
const MODIFIED: i64 = 41;
const PA_TGS_REQ: u32 = 1;
const PA_ENC_TIMESTAMP: u32 = 2;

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
    /// Reads the Kerberos options of the JAAS entry `module`, and `krb5.conf`. Fails unless the entry names a keytab
    /// and a principal, or asks for the ticket cache.
    pub(crate) fn load(settings: &Settings, module: &Module, environment: &dyn Environment) -> Result<Self> {
        let realms = Realms::load(environment)?;
        let service_name = module
            .option("serviceName")
            .or(settings.get("sasl.kerberos.service.name"))
            .ok_or_else(|| misconfigured("GSSAPI needs sasl.kerberos.service.name"))?
            .to_owned();

        let keytab = module.option("keyTab").map(str::to_owned);
        match &keytab {
            // The keys are loaded only to report a faulty keytab now. Each login reads them again.
            Some(path) => {
                let principal = Name::parse(module.required("principal")?, &realms.default);
                load_keys(path, &principal, environment)?;
            }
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

        let mut tgt = self.log_in(kdc, now).await?;
        // A service in another realm needs a ticket-granting ticket for that realm first.
        let home = tgt.client.realm.clone();
        let realm = self.realms.of_host(&components[1]).unwrap_or(&home).clone();
        if realm != home {
            tgt = self.request_ticket(&tgt, granting_service(&realm, &home), kdc, now).await?;
        }

        let ticket = self.request_ticket(&tgt, Name { components, realm }, kdc, now).await?;
        self.tickets.lock().push(ticket.clone());
        Ok(ticket)
    }

    /// Drops the cached tickets, which a service rejects after its key has changed.
    pub fn forget_tickets(&self) {
        self.tickets.lock().clear();
    }

    fn cached(&self, components: &[String], now: Now) -> Option<Ticket> {
        let mut tickets = self.tickets.lock();
        tickets.retain(|ticket| ticket.expires > now.wall.plus_ms(MARGIN_MS));
        tickets.iter().find(|ticket| ticket.service.components == components).cloned()
    }

    /// Returns a ticket-granting ticket: from the KDC if there is a keytab, and otherwise from the ticket cache.
    async fn log_in(&self, kdc: &impl Kdc, now: Now) -> Result<Ticket> {
        let Some((path, client)) = self.keytab.as_ref().zip(self.principal.as_ref()) else {
            let path = self.cache.clone().unwrap_or_else(|| kdc.default_cache());

            // The cache may also hold service tickets. The one wanted is for `krbtgt` in the client's own realm.
            let tgt =
                load_tickets(&path, kdc)?.into_iter().find(|Ticket { client, service, expires, .. }| {
                    *service == granting_service(&client.realm, &client.realm)
                        && *expires > now.wall
                        && self.principal.as_ref().is_none_or(|name| name == client)
                });
            return tgt.ok_or_else(|| rejected(format!("{path} has no valid ticket; run kinit")));
        };

        // The keys come newest first. Only the encryption types that the keytab has a key for are offered, because the
        // response must be decrypted with one.
        let keys = load_keys(path, client, kdc)?;
        let offered = ENCRYPTIONS.into_iter().filter(|kind| keys.iter().any(|key| key.encryption == *kind));
        let request = Request::new(
            Exchange::Authentication,
            client,
            granting_service(&client.realm, &client.realm),
            &offered.collect::<Vec<_>>(),
            now,
        )?;

        // The first request has no pre-authentication data.
        let mut response = self.send(&request, None, kdc).await?;
        // If the KDC asks for pre-authentication, at most two keys are tried, because more attempts could lock the
        // account.
        for key in keys.iter().take(2) {
            if matches!(error_code(&response), Some(PREAUTH_REQUIRED | PREAUTH_FAILED)) {
                let timestamp =
                    PaEncTsEnc { patimestamp: time(now.wall)?.into(), pausec: present(microseconds(now)) };
                let proof = encode(&key.encrypt(Usage::Timestamp, &timestamp)?)?;
                response = self.send(&request, Some((PA_ENC_TIMESTAMP, proof)), kdc).await?;
            }
        }
        request.read_response(&response, &keys)
    }

    /// Requests a ticket for `service` with a ticket-granting ticket.
    async fn request_ticket(&self, tgt: &Ticket, service: Name, kdc: &impl Kdc, now: Now) -> Result<Ticket> {
        let offer = |encryptions: &[u32]| {
            Request::new(Exchange::TicketGranting, &tgt.client, service.clone(), encryptions, now)
        };
        let mut request = offer(&ENCRYPTIONS)?;
        let mut response = self.send_with_ticket(&request, tgt, kdc, now).await?;

        // Apache Directory encodes a request again to check its checksum, which alters the types that it does not know.
        if error_code(&response) == Some(MODIFIED) {
            request = offer(&[AES256, AES128])?;
            // With the same timestamp, the second request would count as a replay.
            let later = Now { wall: now.wall.plus_ms(1), ..now };
            response = self.send_with_ticket(&request, tgt, kdc, later).await?;
        }
        request.read_response(&response, std::slice::from_ref(&tgt.key))
    }

    async fn send_with_ticket(
        &self,
        request: &Request,
        tgt: &Ticket,
        kdc: &impl Kdc,
        now: Now,
    ) -> Result<Vec<u8>> {
        let checksum = Checksum {
            cksumtype: integer(tgt.key.checksum_type().0).into(),
            checksum: octets(tgt.key.checksum(Usage::TgsChecksum, &encode(&request.body)?)?).into(),
        };
        let proof = tgt.ap_request(Usage::TgsAuthenticator, checksum, None, now)?;
        self.send(request, Some((PA_TGS_REQ, proof)), kdc).await
    }

    /// Sends a request to the KDC of the service's realm. `proof` is the type and value of the pre-authentication
    /// data.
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
        kdc.exchange(addresses, request.encode(proof)?).await
    }
}

impl Ticket {
    /// Returns an AP-REQ for this ticket. `subkey` is a key with the initial sequence number.
    pub(super) fn ap_request(
        &self,
        usage: Usage,
        checksum: Checksum,
        subkey: Option<(&Key, u32)>,
        now: Now,
    ) -> Result<Vec<u8>> {
        let authenticator = Authenticator::from(AuthenticatorInner {
            authenticator_vno: integer(VERSION).into(),
            crealm: string(&self.client.realm).into(),
            cname: self.client.principal_name().into(),
            cksum: present(checksum),
            cusec: microseconds(now).into(),
            ctime: time(now.wall)?.into(),
            subkey: Optional(subkey.map(|(key, _)| key.encryption_key().into())),
            seq_number: Optional(subkey.map(|(_, sequence)| integer(sequence).into())),
            authorization_data: Optional(None),
        });
        encode(&ApReq::from(ApReqInner {
            pvno: integer(VERSION).into(),
            msg_type: integer(AP_REQ_MSG_TYPE).into(),
            ap_options: no_flags().into(),
            ticket: decode::<data_types::Ticket>(&self.encoded)?.into(),
            authenticator: self.key.encrypt(usage, &authenticator)?.into(),
        }))
    }
}

/// The two exchanges with a KDC: AS and TGS.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exchange {
    Authentication,
    TicketGranting,
}

struct Request {
    exchange: Exchange,
    client: Name,
    service: Name,
    nonce: u32,
    body: KdcReqBody,
}

impl Request {
    fn new(exchange: Exchange, client: &Name, service: Name, encryptions: &[u32], now: Now) -> Result<Self> {
        let nonce = u32::from_be_bytes(random_bytes()) >> 1;
        let body = KdcReqBody {
            kdc_options: no_flags().into(),
            cname: Optional((exchange == Exchange::Authentication).then(|| client.principal_name().into())),
            realm: string(&service.realm).into(),
            sname: present(service.principal_name()),
            from: Optional(None),
            till: time(now.wall.plus_ms(LIFETIME_MS))?.into(),
            rtime: Optional(None),
            nonce: integer(nonce).into(),
            etype: Asn1SequenceOf(encryptions.iter().copied().map(integer).collect()).into(),
            addresses: Optional(None),
            enc_authorization_data: Optional(None),
            additional_tickets: Optional(None),
        };
        Ok(Self { exchange, client: client.clone(), service, nonce, body })
    }

    fn encode(&self, proof: Option<(u32, Vec<u8>)>) -> Result<Vec<u8>> {
        let padata = proof.map(|(kind, value)| PaData {
            padata_type: integer(kind).into(),
            padata_data: octets(value).into(),
        });
        let request = |message_type: u8| KdcReq {
            pvno: integer(VERSION).into(),
            msg_type: integer(message_type).into(),
            padata: Optional(padata.map(|padata| Asn1SequenceOf(vec![padata]).into())),
            req_body: self.body.clone().into(),
        };
        match self.exchange {
            Exchange::Authentication => encode(&AsReq::from(request(AS_REQ_MSG_TYPE))),
            Exchange::TicketGranting => encode(&TgsReq::from(request(TGS_REQ_MSG_TYPE))),
        }
    }

    /// Decrypts the KDC's reply with one of `keys` and returns its ticket, or explains the KDC's error.
    fn read_response(self, response: &[u8], keys: &[Key]) -> Result<Ticket> {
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

        let (reply, usage) = match self.exchange {
            Exchange::Authentication => (decode::<AsRep>(response)?.0, Usage::AsReply),
            Exchange::TicketGranting => (decode::<TgsRep>(response)?.0, Usage::TgsReply),
        };
        let plain = decrypt_with_any(keys, usage, &reply.enc_part)?;
        // Either tag is valid in either exchange (RFC 4120, 5.4.2). MIT's KDC always uses that of TGS.
        let part = decode::<EncTgsRepPart>(&plain)
            .map(|part| part.0)
            .or_else(|_| decode::<EncAsRepPart>(&plain).map(|part| part.0))?;
        self.read_ticket(&reply, &part).ok_or_else(malformed)
    }

    /// Returns the ticket of a reply, or `None` unless its nonce and service are those of this request.
    fn read_ticket(self, reply: &KdcRep, part: &EncKdcRepPart) -> Option<Ticket> {
        let is_requested = der::read_integer(&part.nonce)? == i64::from(self.nonce)
            && Name::read(&part.srealm, &part.sname)?
                .to_string()
                .eq_ignore_ascii_case(&self.service.to_string());
        let client = Name::read(&reply.crealm, &reply.cname)
            .filter(|name| is_requested && !name.components.is_empty())?;
        Some(Ticket {
            client,
            service: self.service,
            key: Key::read(&part.key)?,
            expires: read_time(&part.end_time)?,
            encoded: encode(&reply.ticket.0).ok()?,
        })
    }
}

/// The service in `home` that grants tickets for `realm`.
fn granting_service(realm: &str, home: &str) -> Name {
    Name { components: vec!["krbtgt".to_owned(), realm.to_owned()], realm: home.to_owned() }
}

/// Returns the code of a KRB-ERROR. `picky_krb::messages::KrbError` declares the integer `cusec` as a time,
/// so it cannot decode an error that has this optional field.
fn error_code(response: &[u8]) -> Option<i64> {
    der::read_integer(Der::parse(response)?.inside(APPLICATION | KRB_ERROR_MSG_TYPE)?.field(6)?.content)
}

/// Returns the microseconds of a timestamp. Servers reject a second authenticator with the same time as a
/// replay, so the monotonic clock supplies the last three digits.
fn microseconds(now: Now) -> Microseconds {
    integer(now.wall.0.rem_euclid(1000) as u32 * 1000 + (now.mono.0 / 1000 % 1000) as u32)
}
