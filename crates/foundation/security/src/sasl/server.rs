//! The server side of a SASL exchange.
//!
//! Invariant: the principal is the authenticated identity, never a requested authorization id.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::time::WallTime;

use super::jwt::Validator;
use super::{CredentialStore, Login, Mechanism, oauth, scram};
use crate::kerberos::{Acceptor, Context};
use crate::{Environment, Error, Principal, Result, Settings, rejected, secrets_match};

const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;
/// The longest PLAIN or SCRAM message. Parts of it are kept during the exchange and appear in logs.
const PASSWORD_MESSAGE_MAX: usize = 2048;

/// The SASL side of a listener.
#[non_exhaustive]
pub struct Server {
    /// `connections.max.reauth.ms`, for each enabled mechanism.
    pub mechanisms: Vec<(Mechanism, i64)>,
    /// `sasl.server.max.receive.size`.
    pub frame_max: usize,
    /// Present if OAUTHBEARER is enabled.
    pub validator: Option<Arc<Validator>>,
    acceptor: Option<Acceptor>,
    passwords: BTreeMap<String, String>,
}

/// One login in progress.
pub struct ServerExchange {
    mechanism: Mechanism,
    state: State,
}

/// What the server expects from the client next.
enum State {
    Start,
    ScramProof(Box<scram::Challenge>),
    /// The acknowledgement of a bad token. Such a token is reported in a challenge, and the login fails only
    /// afterwards.
    BadToken(Error),
    /// The empty message with which the client acknowledges the server's proof.
    GssAcknowledgement(Context, Login),
    /// The client's choice of a GSSAPI security layer.
    GssLayer(Context, Login),
    Finished,
}

impl Server {
    /// Reads the settings of one listener of a node.
    pub fn load(node: &Settings, listener: &str, environment: &dyn Environment) -> Result<Self> {
        let own = node.for_listener(listener);
        let frame_max = own.parse("sasl.server.max.receive.size", 512 * 1024)?;
        let mut server = Self {
            mechanisms: Vec::new(),
            frame_max,
            validator: None,
            acceptor: None,
            passwords: BTreeMap::new(),
        };

        for mechanism in Mechanism::enabled(&own)? {
            // `module` is an error if the mechanism has no JAAS entry, which only PLAIN and GSSAPI need.
            let (settings, module) = mechanism.on_listener(node, listener, environment)?;

            // This fails if the callback handler is a Java class whose behaviour is not built in.
            super::classes::SERVER_HANDLER.check(&settings)?;
            match mechanism {
                Mechanism::Plain => {
                    server.passwords = module?
                        .with_prefix("user_")
                        .map(|(user, password)| (user.to_owned(), password.to_owned()))
                        .collect()
                }

                // SCRAM's credentials come from the credential store at each login.
                Mechanism::Scram(_) => {}
                Mechanism::OAuthBearer => {
                    server.validator = Some(Arc::new(Validator::new(&settings, module.ok().as_ref())?))
                }
                Mechanism::Gssapi => {
                    server.acceptor = Some(Acceptor::load(&settings, &module?, environment)?)
                }
            }
            server.mechanisms.push((mechanism, settings.parse("connections.max.reauth.ms", 0)?));
        }
        Ok(server)
    }

    /// Starts a login, if the mechanism is enabled.
    pub fn start(&self, name: &str) -> Option<ServerExchange> {
        self.mechanisms
            .iter()
            .find(|(mechanism, _)| mechanism.name() == name)
            .map(|&(mechanism, _)| ServerExchange { mechanism, state: State::Start })
    }

    /// Checks a password against the PLAIN and SCRAM users of this listener, for HTTP Basic authentication.
    pub fn accepts_password(&self, user: &str, password: &str, store: &dyn CredentialStore) -> bool {
        self.mechanisms.iter().any(|(mechanism, _)| match *mechanism {
            Mechanism::Plain => self.check_plain(user, password).is_ok(),
            Mechanism::Scram(hash) => store
                .scram(user, hash)
                .unwrap_or_else(|| scram::Credential::decoy(hash, user))
                .accepts(hash, password),
            _ => false,
        })
    }

    fn check_plain(&self, user: &str, password: &str) -> Result<Login> {
        let expected = self.passwords.get(user);
        // The comparison also runs for an unknown user, so that both failures take the same time.
        let is_right = secrets_match(expected.map_or(&[], String::as_bytes), password.as_bytes())
            && !password.is_empty();
        match (is_right, expected) {
            (true, Some(_)) => Ok(Login::new(Principal::user(user))),
            (false, Some(_)) => Err(rejected(format!(
                "wrong password for user {user:?}; compare it with the user_ option of the listener's JAAS entry"
            ))),
            (_, None) => Err(rejected(format!(
                "unknown user {user:?} for PLAIN; a SCRAM user needs that sasl.mechanism, or else add a user_ option to the listener's JAAS entry"
            ))),
        }
    }
}

impl ServerExchange {
    /// The mechanism that the client chose.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Returns the error message for a client whose login failed. The cause goes only to the server's log.
    pub fn failure_message(&self) -> String {
        match self.mechanism {
            Mechanism::Plain => "Authentication failed: Invalid username or password".to_owned(),
            Mechanism::OAuthBearer => INVALID_TOKEN.to_owned(),
            other => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
                other.name()
            ),
        }
    }

    /// Takes a client's message and returns the response, with the login once it is complete.
    pub fn step(
        &mut self,
        server: &Server,
        message: &[u8],
        store: &dyn CredentialStore,
        now: WallTime,
    ) -> Result<(Vec<u8>, Option<Login>)> {
        let mechanism = self.mechanism;
        let malformed = || rejected(format!("malformed or oversized {} message", mechanism.name()));
        let text =
            |limit| str::from_utf8(message).ok().filter(|text| text.len() <= limit).ok_or_else(malformed);

        // `requested` is the authorization id that the client asks for. An arm that ends the exchange returns, and
        // leaves the state `Finished`.
        let (response, next) = match (std::mem::replace(&mut self.state, State::Finished), mechanism) {
            (State::Start, Mechanism::Plain) => {
                let [requested, user, password] =
                    text(PASSWORD_MESSAGE_MAX)?.split('\0').collect::<Vec<_>>()[..]
                else {
                    return Err(malformed());
                };
                return Ok((
                    Vec::new(),
                    Some(check_authorization_id(requested, server.check_plain(user, password)?)?),
                ));
            }
            (State::Start, Mechanism::Scram(hash)) => {
                let (challenge, response) =
                    scram::Challenge::new(hash, text(PASSWORD_MESSAGE_MAX)?, store, now)?;
                (response.into_bytes(), State::ScramProof(Box::new(challenge)))
            }
            (State::ScramProof(challenge), _) => {
                return challenge
                    .verify(text(PASSWORD_MESSAGE_MAX)?)
                    .map(|(login, response)| (response.into_bytes(), Some(login)));
            }
            (State::Start, Mechanism::OAuthBearer) => {
                // A token can be long, so only the frame limit, `sasl.server.max.receive.size`, bounds this message.
                let ((requested, token), validator) = oauth::parse_message(text(usize::MAX)?)
                    .zip(server.validator.as_ref())
                    .ok_or_else(malformed)?;
                match validator
                    .validate(token, now)
                    .and_then(|login| check_authorization_id(requested, login))
                {
                    Ok(login) => return Ok((Vec::new(), Some(login))),

                    // A bad token is first reported in a challenge. The login fails once the client has acknowledged
                    // that.
                    Err(cause) => (INVALID_TOKEN.into(), State::BadToken(cause)),
                }
            }
            (State::BadToken(cause), _) => return Err(cause),
            (State::Start, Mechanism::Gssapi) => {
                // The third value is the server's proof of identity, if the client demands one. After it, the server
                // offers to go on without a GSSAPI security layer, and the client must agree.
                match server.acceptor.as_ref().ok_or_else(malformed)?.accept(message, now)? {
                    (context, login, Some(proof)) => (proof, State::GssAcknowledgement(context, login)),
                    (context, login, None) => (context.offer_no_layer()?, State::GssLayer(context, login)),
                }
            }
            (State::GssAcknowledgement(context, login), _) => {
                (context.offer_no_layer()?, State::GssLayer(context, login))
            }
            (State::GssLayer(context, login), _) => {
                return context.check_no_layer(message).map(|()| (Vec::new(), Some(login)));
            }
            (State::Finished, _) => return Err(malformed()),
        };

        self.state = next;
        Ok((response, None))
    }
}

/// Passes a login through, unless the client has requested an authorization id other than its own name.
fn check_authorization_id(requested: &str, login: Login) -> Result<Login> {
    if requested.is_empty() || requested == login.principal.name {
        return Ok(login);
    }
    Err(rejected(format!(
        "user {:?} requested another authorization id; leave it empty",
        login.principal.name
    )))
}
