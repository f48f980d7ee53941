//! The service's side: checks a ticket and its authenticator against the keytab.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use base::time::WallTime;
use ring::digest::{SHA256, digest};

use super::context::{Context, REPLY_TOKEN, REQUEST_TOKEN, unwrap_token, wrap_token};
use super::files::{Realms, load_keys};
use super::{Key, Name, Usage, VERSION, decrypt_with_any, malformed, message, open, read_time, tag};
use crate::der::{self, Der};
use crate::jaas::Module;
use crate::mapping::KerberosRules;
use crate::sasl::Login;
use crate::{Environment, Principal, Result, Settings, rejected};

const CLOCK_SKEW_MS: i64 = 300_000;
const MUTUAL_REQUIRED: u8 = 0x20;
const INVALID: u8 = 0x01;

/// The authenticators seen within the clock skew. Listeners may have the same key, so they share it.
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
        let request = unwrap_token(REQUEST_TOKEN, token)
            .and_then(|request| open(request, tag::AP_REQ))
            .ok_or_else(malformed)?;
        let (client, session_key) = self.check_ticket(field(request, 3)?, now)?;
        let encrypted = field(request, 4)?;
        let plain = session_key.decrypt(Usage::Authenticator, encrypted)?;
        let authenticator = open(&plain, tag::AUTHENTICATOR)
            .filter(|fields| Name::read(*fields, 1).as_ref() == Some(&client))
            .ok_or_else(malformed)?;
        let (microseconds, time) = (field(authenticator, 4)?, field(authenticator, 5)?);
        check_fresh(read_time(time).ok_or_else(malformed)?, field(encrypted, 2)?.content, now)
            .map_err(|error| error.context(&client))?;
        let login = Login::new(Principal::user(self.rules.apply(&client)?));
        let sequence = authenticator.field(7).and_then(Der::integer).unwrap_or(0) as u32;
        let mut proof = None;
        if has_flag(field(request, 2)?, MUTUAL_REQUIRED) {
            let part = message(
                tag::AP_REP_PART,
                &[
                    (0, time.encoded.to_vec()),
                    (1, microseconds.encoded.to_vec()),
                    (3, der::integer(sequence)),
                ],
            );
            let fields = [
                (0, der::integer(VERSION)),
                (1, der::integer(tag::AP_REP.into())),
                (2, session_key.encrypt(Usage::ApReply, &part)?),
            ];
            proof = Some(wrap_token(REPLY_TOKEN, &message(tag::AP_REP, &fields)));
        }
        let key = authenticator.field(6).and_then(Key::read).unwrap_or(session_key);
        Ok((Context { key, sequence, is_acceptor: true }, login, proof))
    }

    /// Returns the client and the session key.
    fn check_ticket(&self, ticket: Der<'_>, now: WallTime) -> Result<(Name, Key)> {
        let ticket = open(ticket.encoded, tag::TICKET).ok_or_else(malformed)?;
        let plain = decrypt_with_any(&self.keys, Usage::Ticket, field(ticket, 3)?).map_err(|error| match Name::read(ticket, 1) {
            Some(other) if other != self.service => rejected(format!("the ticket is for {:?}, not {}; check the client's sasl.kerberos.service.name and host name", other.to_string(), self.service)),
            _ => error,
        })?;
        let part = open(&plain, tag::TICKET_PART).ok_or_else(malformed)?;
        let (client, key) =
            Name::read(part, 2).zip(part.field(1).and_then(Key::read)).ok_or_else(malformed)?;
        let (start, end) = part
            .field(6)
            .or(part.field(5))
            .and_then(read_time)
            .zip(part.field(7).and_then(read_time))
            .ok_or_else(malformed)?;
        if has_flag(field(part, 0)?, INVALID)
            || !(start.plus_ms(-CLOCK_SKEW_MS)..end.plus_ms(CLOCK_SKEW_MS)).contains(&now)
        {
            return Err(rejected(format!(
                "the ticket of {client} has expired or is not yet valid; run kinit, and compare the clocks"
            )));
        }
        Ok((client, key))
    }
}

fn check_fresh(time: WallTime, authenticator: &[u8], now: WallTime) -> Result<()> {
    if time.0.abs_diff(now.0) > CLOCK_SKEW_MS.unsigned_abs() {
        return Err(rejected("the client's clock differs by more than 5 minutes; synchronize the clocks"));
    }
    let mut seen = REPLAY_CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    while seen.first().is_some_and(|(oldest, _)| oldest.plus_ms(CLOCK_SKEW_MS) < now) {
        seen.pop_first();
    }
    if seen.insert((time, digest(&SHA256, authenticator).as_ref().to_vec())) {
        Ok(())
    } else {
        Err(rejected("the Kerberos request is a replay"))
    }
}

fn field(fields: Der<'_>, number: u8) -> Result<Der<'_>> {
    fields.field(number).ok_or_else(malformed)
}

fn has_flag(flags: Der<'_>, mask: u8) -> bool {
    flags.content.get(1).is_some_and(|first| first & mask != 0)
}
