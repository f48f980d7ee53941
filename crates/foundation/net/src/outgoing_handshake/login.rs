//! A client's SASL login as Kafka requests: SaslHandshake, then SaslAuthenticate until the mechanism is done.

use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::time::WallTime;
use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use protocol::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use protocol::messages::sasl_handshake_response::SaslHandshakeResponse;
use protocol::request::{Request, RequestHeader};
use security::sasl::oauth::{TOKEN_URL, TokenSource};
use security::sasl::{ClientCredentials, ClientExchange};
use security::{Environment, Error, Result};
use tokio::sync::Mutex;
use tokio::time::Instant;
use wire::reader::Reader;

use crate::clock::SystemClock;
#[cfg(feature = "oauth")]
use crate::identity_provider::request_token;
use crate::peer::request_frame;
use crate::system::SYSTEM;

/// The version of both SaslHandshake and SaslAuthenticate. Kafka has supported it since 2.2.
const VERSION: i16 = 1;
/// The fraction of the session lifetime after which the client re-authenticates.
const RENEWAL: f64 = 0.85;

/// A client's credentials, with the token that all its logins share.
pub(super) struct Authenticator {
    credentials: ClientCredentials,
    /// The last token from the identity provider, and when to replace it.
    token: Mutex<(String, WallTime)>,
    clock: SystemClock,
}

/// One login in progress, on a new connection or to re-authenticate.
pub struct Login {
    authenticator: Arc<Authenticator>,
    exchange: ClientExchange,
    /// The mechanism's first message, which is sent once the SaslHandshake has succeeded.
    first_message: Option<Vec<u8>>,
    /// The request to send next.
    request: Option<Request>,
    renew_at: Option<Instant>,
}

impl Authenticator {
    pub(super) fn new(credentials: ClientCredentials) -> Self {
        Self { credentials, token: Mutex::default(), clock: SystemClock::start() }
    }

    #[cfg_attr(not(feature = "kerberos"), expect(unused_variables, reason = "only Kerberos names the host"))]
    pub(super) async fn start(self: &Arc<Self>, host: &str) -> Result<Login> {
        let mechanism = self.credentials.mechanism().name().to_owned();
        let (exchange, message) = match &self.credentials {
            ClientCredentials::Plain(message) => ClientExchange::plain(message),
            ClientCredentials::Scram(password) => ClientExchange::scram(password),
            ClientCredentials::OAuthBearer(source) => {
                ClientExchange::bearer(source, &self.token(source).await?)
            }
            #[cfg(feature = "kerberos")]
            ClientCredentials::Gssapi(initiator) => ClientExchange::kerberos(
                &initiator.ticket(host, SYSTEM, self.clock.now()).await?,
                self.clock.now(),
            )?,
            _ if mechanism == "GSSAPI" => {
                return Err(Error::missing_feature("sasl.mechanism=GSSAPI", "kerberos"));
            }
            _ => return Err(Error::Config(format!("{mechanism} is not supported"))),
        };

        let request = Some(Request::SaslHandshake(SaslHandshakeRequest { mechanism }));
        Ok(Login {
            authenticator: self.clone(),
            exchange,
            first_message: Some(message),
            request,
            renew_at: None,
        })
    }

    /// Returns an OAuth token: one that is made locally, read from a file, or cached from the identity provider.
    async fn token(&self, source: &TokenSource) -> Result<String> {
        let now = self.clock.now().wall;
        let Some(url) = source.settings().get(TOKEN_URL) else { return source.local_token(now) };
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(base::text::decode_lossy(&SYSTEM.load(TOKEN_URL, path)?).trim().to_owned());
        }

        let mut token = self.token.lock().await;
        if token.1 <= now {
            *token = source.read_response(&request_token(source.settings(), url).await?, now)?;
        }
        Ok(token.0.clone())
    }

    /// Discards the cached token and Kerberos tickets, so that the next login obtains fresh ones.
    fn forget(&self) {
        #[cfg(feature = "kerberos")]
        if let ClientCredentials::Gssapi(initiator) = &self.credentials {
            initiator.forget_tickets();
        }
        if let Ok(mut token) = self.token.try_lock() {
            *token = Default::default();
        }
    }
}

impl Login {
    /// Returns the next request as a frame, or `None` when the login is complete.
    pub fn next_request(&mut self) -> Option<(RequestHeader, Bytes)> {
        let request = self.request.take()?;
        let header = RequestHeader {
            api_key: request.api_key(),
            api_version: VERSION,
            correlation_id: i32::MAX,
            client_id: Some("ottla".to_owned()),
        };
        let frame = request_frame(&header, &request).expect("both requests have this version");
        Some((header, Bytes::copy_from_slice(frame.memory())))
    }

    /// Handles the body of the response to the last request.
    pub fn on_response(&mut self, body: Reader) -> Result<()> {
        let message = match self.first_message.take() {
            Some(message) => self.check_handshake(&decode(body)?).map(|()| Some(message))?,
            None => self.step(decode(body)?).inspect_err(|_| self.authenticator.forget())?,
        };
        self.request = message
            .map(|message| Request::SaslAuthenticate(SaslAuthenticateRequest { auth_bytes: message.into() }));
        Ok(())
    }

    /// Returns when a completed login must re-authenticate, if its session expires.
    pub fn renew_at(&self) -> Option<Instant> {
        self.renew_at
    }

    fn check_handshake(&self, response: &SaslHandshakeResponse) -> Result<()> {
        Err(Error::Authentication(match response.error_code {
            ErrorCode::NONE => return Ok(()),
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => format!(
                "Client SASL mechanism '{}' not enabled in the server, enabled mechanisms are [{}]",
                self.authenticator.credentials.mechanism().name(),
                response.mechanisms.join(", ")
            ),
            _ => format!("the listener does not expect {}; check security.protocol", ApiKey::SASL_HANDSHAKE),
        }))
    }

    /// Handles a SaslAuthenticate response, and returns the mechanism's next message if there is one.
    fn step(&mut self, response: SaslAuthenticateResponse) -> Result<Option<Vec<u8>>> {
        if !response.error_code.is_none() {
            return Err(Error::Authentication(
                response.error_message.unwrap_or_else(|| response.error_code.message().to_owned()),
            ));
        }

        let lifetime =
            u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
        self.renew_at = lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime.mul_f64(RENEWAL)));
        self.exchange.step(&response.auth_bytes)
    }
}

#[cfg(not(feature = "oauth"))]
async fn request_token(_: &security::Settings, _: &str) -> Result<Vec<u8>> {
    Err(Error::missing_feature(TOKEN_URL, "oauth"))
}

fn decode<M: Message>(mut body: Reader) -> Result<M> {
    M::decode(&mut body, VERSION)
        .map_err(|error| Error::Unavailable(format!("unreadable SASL response: {error}")))
}
