//! The SASL state of a connection.
//!
//! ```text
//!  [ApiVersions] ─► SaslHandshake ─► SaslAuthenticate … ─► other requests ─► SaslHandshake (KIP-368) …
//! ```
//! Invariant: on a SASL listener, a request other than ApiVersions, SaslHandshake and SaslAuthenticate starts
//! only if the connection is authenticated and its SASL session has not expired. Otherwise the connection is
//! closed. Expiry is checked only when a request starts, so a request in progress still completes.
//!
//! Checked by the `ottla` tests `no_api_discloses_or_changes_anything_without_a_login_or_rights` and
//! `a_login_expires_unless_the_same_user_renews_it`.

use std::sync::Arc;

use base::time::{MonoTime, Now, WallTime};
use metadata::controller::delegation_tokens::secret_key;
use net::transport::LOGIN_TIMEOUT_MS;
use protocol::api::ApiKey;
use protocol::request::RequestHeader;
use security::Principal;
use security::sasl::scram::{Credential, Hash};
use security::sasl::{CredentialStore, Login, Mechanism, Server, ServerExchange, token_hmac};

use crate::broker::Broker;

/// The minimum interval between two re-authentications.
const REAUTHENTICATION_INTERVAL_MS: i64 = 1000;

/// Returns the current SASL settings of a listener.
pub type SaslListener = Arc<dyn Fn() -> Arc<Server> + Send + Sync>;

/// How far a connection on a SASL listener has come with its authentication.
pub(crate) struct LoginState {
    listener: SaslListener,
    /// Whether the one supported ApiVersions request that may precede the login has been received.
    has_sent_api_versions: bool,
    exchange: Option<ServerExchange>,
    /// After SaslHandshake version 0, the messages of the exchange have no Kafka header.
    is_raw: bool,
    /// The connection closes at this time if authentication is still in progress.
    pub(crate) deadline: Option<MonoTime>,
    /// The mechanism and the result of the last successful authentication.
    established: Option<(Mechanism, Login)>,
    /// When the session ends unless the client re-authenticates, or `None` if it has no lifetime.
    expires: Option<MonoTime>,
    reauthenticate_from: MonoTime,
}

/// The outcome of one SASL message.
pub(crate) struct SaslStep {
    pub(crate) response: Vec<u8>,
    pub(crate) login: Option<Login>,
    pub(crate) lifetime_ms: i64,
}

impl LoginState {
    pub(crate) fn new(listener: SaslListener, now: Now) -> Self {
        Self {
            listener,
            has_sent_api_versions: false,
            exchange: None,
            is_raw: false,
            deadline: Some(now.mono.plus_ms(LOGIN_TIMEOUT_MS)),
            established: None,
            expires: None,
            reauthenticate_from: now.mono,
        }
    }

    pub(crate) fn is_established(&self) -> bool {
        self.established.is_some()
    }

    pub(crate) fn is_raw(&self) -> bool {
        self.is_raw && self.exchange.is_some()
    }

    pub(crate) fn exchange(&self) -> Option<&ServerExchange> {
        self.exchange.as_ref()
    }

    pub(crate) fn server(&self) -> Arc<Server> {
        (self.listener)()
    }

    /// Checks that a request may be dispatched now.
    pub(crate) fn admit(&mut self, header: &RequestHeader, now: Now) -> Result<(), String> {
        match (header.api_key, self.exchange.is_some(), self.is_established()) {
            // The handler of ApiVersions responds with an error, and closes the connection.
            (ApiKey::SASL_AUTHENTICATE | ApiKey::API_VERSIONS, true, _) => Ok(()),
            (key, true, _) => Err(format!("unexpected {key} request during the SASL exchange")),
            (ApiKey::SASL_HANDSHAKE, ..) => Ok(()),
            (_, _, true) if self.expires.is_some_and(|at| at <= now.mono) => {
                Err("the login has expired and the client did not re-authenticate".to_owned())
            }
            (_, _, true) => Ok(()),
            (key @ ApiKey::API_VERSIONS, ..) if !self.has_sent_api_versions => {
                self.has_sent_api_versions = key.api().is_some_and(|api| api.serves(header.api_version));
                Ok(())
            }
            (key, ..) => Err(format!(
                "unexpected {key} request before the login; set security.protocol to SASL_SSL or SASL_PLAINTEXT in the client"
            )),
        }
    }

    /// Returns whether a SaslHandshake is allowed now: the first one, or re-authentication of a session that
    /// has a lifetime.
    pub(crate) fn expects_handshake(&self, now: Now) -> bool {
        !self.is_established() || (self.expires.is_some() && self.reauthenticate_from <= now.mono)
    }

    pub(crate) fn begin(&mut self, exchange: ServerExchange, is_raw: bool, now: Now) {
        self.exchange = Some(exchange);
        self.is_raw = is_raw;
        if self.is_established() {
            self.deadline = Some(now.mono.plus_ms(LOGIN_TIMEOUT_MS));
            self.reauthenticate_from = now.mono.plus_ms(REAUTHENTICATION_INTERVAL_MS);
        }
    }

    /// Processes one SASL message. The step has a `login` only once the exchange is complete, and its `lifetime_ms` is
    /// 0 until then, or if the session never expires. The error is the cause, for the server log.
    pub(crate) fn step(&mut self, message: &[u8], broker: &Broker, now: Now) -> Result<SaslStep, String> {
        let server = self.server();
        let exchange = self.exchange.as_mut().ok_or("no SASL exchange is in progress")?;
        let (response, login) =
            exchange.step(&server, message, broker, now.wall).map_err(|error| error.to_string())?;
        let Some(login) = login else { return Ok(SaslStep { response, login: None, lifetime_ms: 0 }) };

        let mechanism = exchange.mechanism();
        if self
            .established
            .as_ref()
            .is_some_and(|(before, earlier)| *before != mechanism || earlier.principal != login.principal)
        {
            return Err("re-authentication cannot change the principal or the mechanism".to_owned());
        }

        // The session ends after the mechanism's configured lifetime or when the credential expires, whichever is
        // first. A credential that has already expired gives 1 ms, because 0 would mean no limit.
        let configured_ms = server
            .mechanisms
            .iter()
            .filter(|(configured, ms)| *configured == mechanism && *ms > 0)
            .map(|(_, ms)| *ms);
        let lifetime_ms =
            configured_ms.chain(login.expires.map(|at| at.0.saturating_sub(now.wall.0).max(1))).min();
        self.expires = lifetime_ms.map(|ms| now.mono.plus_ms(ms));

        self.exchange = None;
        self.deadline = None;
        self.established = Some((mechanism, login.clone()));
        Ok(SaslStep { response, login: Some(login), lifetime_ms: lifetime_ms.unwrap_or(0) })
    }
}

impl CredentialStore for Broker {
    fn scram(&self, user: &str, hash: Hash) -> Option<Credential> {
        let image = self.image();
        let record = image.scram_credential(user, hash as i8)?;

        let mut credential = Credential::default();
        credential.salt = record.salt.to_vec();
        credential.iterations = record.iterations;
        credential.stored_key = record.stored_key.to_vec();
        credential.server_key = record.server_key.to_vec();
        Some(credential)
    }

    fn delegation_token(&self, id: &str) -> Option<(Login, Vec<u8>)> {
        let image = self.image();
        let token = image.delegation_token(id)?;
        Some((
            Login::delegated(Principal::parse(&token.owner)?, WallTime(token.expiration_timestamp)),
            token_hmac(secret_key(&self.config())?, id),
        ))
    }
}
