//! The service's side: checks a ticket and its authenticator against the keytab.

use std::collections::BTreeSet;

use base::sync::Mutex;
use base::time::WallTime;
use picky_asn1::wrapper::Optional;
use picky_krb::constants::types::AP_REP_MSG_TYPE;
use picky_krb::data_types::{
    Authenticator, AuthenticatorInner, EncApRepPart, EncApRepPartInner, EncTicketPart, TicketInner,
};
use picky_krb::messages::{ApRep, ApRepInner, ApReq};
use ring::digest::{SHA256, digest};

use super::asn1::{decode, encode, has_flag, integer, present, read_integer, read_time};
use super::files::{Realms, load_keys};
use super::gss_tokens::{Context, REPLY_TOKEN, REQUEST_TOKEN, unwrap_token, wrap_token};
use super::{Key, Name, Usage, VERSION, decrypt_with_any, malformed};
use crate::jaas::Module;
use crate::principal_mapping::KerberosRules;
use crate::sasl::Login;
use crate::{Environment, Principal, Result, Settings, rejected};

const CLOCK_SKEW_MS: i64 = 300_000;
const MUTUAL_REQUIRED: u8 = 0x20;
const INVALID: u8 = 0x01;

/// The time and hash of each authenticator seen within the clock skew. Listeners may have the same key, so all of them
/// share this cache.
static REPLAY_CACHE: Mutex<BTreeSet<(WallTime, Vec<u8>)>> = Mutex::new(BTreeSet::new());

/// The Kerberos identity of a listener.
pub(crate) struct Acceptor {
    service: Name,
    keys: Vec<Key>,
    rules: KerberosRules,
}

impl Acceptor {
    pub(crate) fn load(settings: &Settings, module: &Module, environment: &dyn Environment) -> Result<Self> {
        let default_realm = Realms::load(environment)?.default;
        let service = Name::parse(module.required("principal")?, &default_realm);
        let rules = KerberosRules::new(
            settings,
            if default_realm.is_empty() { service.realm.clone() } else { default_realm },
        )?;
        Ok(Self { keys: load_keys(module.required("keyTab")?, &service, environment)?, service, rules })
    }

    /// Checks a client's first token. Also returns the service's proof if the client requires one.
    pub(crate) fn accept(&self, token: &[u8], now: WallTime) -> Result<(Context, Login, Option<Vec<u8>>)> {
        let request = decode::<ApReq>(unwrap_token(REQUEST_TOKEN, token).ok_or_else(malformed)?)?.0;
        let (client, session_key) = self.check_ticket(&request.ticket.0.0, now)?;

        // The authenticator proves that the client has the ticket's session key, and that the request is fresh.
        let plain = session_key.decrypt(Usage::Authenticator, &request.authenticator)?;
        let authenticator = decode::<Authenticator>(&plain)?.0;
        if Name::read(&authenticator.crealm, &authenticator.cname).as_ref() != Some(&client) {
            return Err(malformed());
        }
        check_fresh(
            read_time(&authenticator.ctime).ok_or_else(malformed)?,
            &request.authenticator.cipher,
            now,
        )
        .map_err(|error| error.context(&client))?;

        let login = Login::new(Principal::user(self.rules.apply(&client)?));
        let sequence = authenticator.seq_number.as_deref().and_then(read_integer).unwrap_or(0);
        let proof = has_flag(&request.ap_options, MUTUAL_REQUIRED)
            .then(|| ap_reply(&authenticator, sequence, &session_key))
            .transpose()?;
        let key = authenticator.subkey.as_deref().and_then(Key::read).unwrap_or(session_key);
        Ok((Context { key, sequence, is_acceptor: true }, login, proof))
    }

    /// Decrypts a ticket, checks that it is valid now, and returns its client and session key.
    fn check_ticket(&self, ticket: &TicketInner, now: WallTime) -> Result<(Name, Key)> {
        let plain = decrypt_with_any(&self.keys, Usage::Ticket, &ticket.enc_part).map_err(|error| {
            match Name::read(&ticket.realm, &ticket.sname) {
                Some(other) if other != self.service => rejected(format!(
                    "the ticket is for {:?}, not {}; check the client's sasl.kerberos.service.name and host name",
                    other.to_string(),
                    self.service
                )),
                _ => error,
            }
        })?;

        let part = decode::<EncTicketPart>(&plain)?.0;
        let (client, key) =
            Name::read(&part.crealm, &part.cname).zip(Key::read(&part.key)).ok_or_else(malformed)?;

        let start = part.starttime.as_deref().unwrap_or(&part.auth_time);
        let (start, end) = read_time(start).zip(read_time(&part.endtime)).ok_or_else(malformed)?;
        if has_flag(&part.flags, INVALID)
            || !(start.plus_ms(-CLOCK_SKEW_MS)..end.plus_ms(CLOCK_SKEW_MS)).contains(&now)
        {
            return Err(rejected(format!(
                "the ticket of {client} has expired or is not yet valid; run kinit, and compare the clocks"
            )));
        }
        Ok((client, key))
    }
}

/// Rejects an authenticator whose time is outside the clock skew, or that was seen before.
fn check_fresh(time: WallTime, authenticator: &[u8], now: WallTime) -> Result<()> {
    if time.0.abs_diff(now.0) > CLOCK_SKEW_MS.unsigned_abs() {
        return Err(rejected("the client's clock differs by more than 5 minutes; synchronize the clocks"));
    }

    let mut seen = REPLAY_CACHE.lock();
    while seen.first().is_some_and(|(oldest, _)| oldest.plus_ms(CLOCK_SKEW_MS) < now) {
        seen.pop_first();
    }
    if seen.insert((time, digest(&SHA256, authenticator).as_ref().to_vec())) {
        Ok(())
    } else {
        Err(rejected("the Kerberos request is a replay"))
    }
}

/// Returns the AP-REP token, which authenticates the service to the client.
fn ap_reply(authenticator: &AuthenticatorInner, sequence: u32, session_key: &Key) -> Result<Vec<u8>> {
    let part = EncApRepPart::from(EncApRepPartInner {
        ctime: authenticator.ctime.0.clone().into(),
        cusec: authenticator.cusec.0.clone().into(),
        subkey: Optional(None),
        seq_number: present(integer(sequence)),
    });
    let reply = ApRep::from(ApRepInner {
        pvno: integer(VERSION).into(),
        msg_type: integer(AP_REP_MSG_TYPE).into(),
        enc_part: session_key.encrypt(Usage::ApReply, &part)?.into(),
    });
    Ok(wrap_token(REPLY_TOKEN, &encode(&reply)?))
}
