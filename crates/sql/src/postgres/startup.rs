//! The start of a connection: TLS, then a login or a cancel request.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use http_server::{Access, Credentials, Identity, LoginBudget};
use pgwire::messages::startup::{Authentication, NegotiateProtocolVersion};
use pgwire::messages::{
    DecodeContext, PgWireBackendMessage as Backend, PgWireFrontendMessage as Frontend, ProtocolVersion,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Cancellations, Failure, INVALID_PASSWORD, PROTOCOL_VIOLATION, Result};

/// The largest message before the login, in bytes.
const LOGIN_MESSAGE_MAX: usize = 64 << 10;
/// The largest message after the login, in bytes.
const MESSAGE_MAX: usize = 4 << 20;
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
const GSS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30];
/// With this user name, the password is a bearer token.
const TOKEN_USER: &str = "token";

pub(super) struct Incoming {
    reader: Box<dyn AsyncRead + Send + Unpin>,
    buffer: BytesMut,
    context: DecodeContext,
    limit: usize,
}

impl Incoming {
    /// Returns `None` when the client has closed the connection. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Frontend>> {
        loop {
            // Every message but the startup message has a type byte before its length.
            let length_at = usize::from(!self.context.awaiting_frontend_startup);
            let length = self.buffer.get(length_at..).and_then(|rest| rest.first_chunk());
            if length.is_some_and(|length| u32::from_be_bytes(*length) as usize > self.limit) {
                return Err(Failure::new(
                    PROTOCOL_VIOLATION,
                    format!("a message is larger than {} bytes", self.limit),
                ));
            }

            let decoded = Frontend::decode(&mut self.buffer, &self.context);
            if let Some(message) =
                decoded.map_err(|error| Failure::new(PROTOCOL_VIOLATION, error.to_string()))?
            {
                return Ok(Some(message));
            }
            if !self.fill().await {
                return Ok(None);
            }
        }
    }

    /// Reads more bytes into the buffer. Returns false if the connection is closed or broken.
    async fn fill(&mut self) -> bool {
        self.buffer.reserve(4096);
        self.reader.read_buf(&mut self.buffer).await.is_ok_and(|count| count > 0)
    }

    /// Completes when the client closes the connection. Messages that arrive before are kept. Cancel safe.
    pub(super) async fn closed(&mut self) {
        while self.buffer.len() < self.limit {
            if !self.fill().await {
                return;
            }
        }
        std::future::pending().await
    }
}

pub(super) struct Outgoing {
    writer: Box<dyn AsyncWrite + Send + Unpin>,
    pub(super) buffer: BytesMut,
}

impl Outgoing {
    /// Fails for a message that the protocol cannot carry.
    pub(super) fn push(&mut self, message: Backend) -> Result<()> {
        let start = self.buffer.len();
        message.encode(&mut self.buffer).map_err(|error| {
            self.buffer.truncate(start);
            Failure::new("54000", error.to_string())
        })
    }

    /// Cancel safe: what was not written stays in the buffer.
    pub(super) async fn flush(&mut self) -> Result<()> {
        let written = async {
            self.writer.write_all_buf(&mut self.buffer).await?;
            self.writer.flush().await
        };
        written.await.map_err(|error| Failure::new("08006", error.to_string()))
    }

    pub(super) async fn fail(&mut self, failure: &Failure) {
        let _ = self.push(failure.response("FATAL", ""));
        let _ = self.flush().await;
    }
}

/// A client that has logged in.
pub(super) struct Client {
    pub(super) incoming: Incoming,
    pub(super) outgoing: Outgoing,
    pub(super) identity: Identity,
    pub(super) parameters: BTreeMap<String, String>,
}

/// Negotiates TLS and logs the client in. Returns `None` if the connection has ended, as it does after a cancel
/// request or a failed login.
pub(super) async fn log_in(
    mut stream: TcpStream,
    access: &Arc<Access>,
    budget: &LoginBudget,
    cancellations: &Cancellations,
) -> Option<Client> {
    // The client may first ask for TLS or GSS encryption, with a request of 8 bytes. `S` accepts the request, and `N`
    // declines it.
    let mut first = [0; 8];
    let mut uses_tls = false;
    while !uses_tls {
        // Reads no further, so that no byte that was sent in the clear is taken for an encrypted one.
        stream.read_exact(&mut first).await.ok()?;
        if first != SSL_REQUEST && first != GSS_REQUEST {
            break;
        }
        uses_tls = first == SSL_REQUEST && access.offers_tls();
        stream.write_all(if uses_tls { b"S" } else { b"N" }).await.ok()?;
    }

    // With TLS, this performs the handshake, for the ALPN protocol `postgresql`.
    let (transport, identity) = access.accept(stream, uses_tls.then_some(b"postgresql"), budget).await?;
    let (reader, writer) = transport.split();
    let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
    context.awaiting_frontend_ssl = false;

    // Without TLS, the 8 bytes that were read last are the start of the first message.
    let incoming = Incoming {
        reader,
        buffer: if uses_tls { BytesMut::new() } else { first[..].into() },
        context,
        limit: LOGIN_MESSAGE_MAX,
    };
    let mut client = Client {
        incoming,
        outgoing: Outgoing { writer, buffer: BytesMut::new() },
        identity,
        parameters: BTreeMap::new(),
    };

    match client.start(uses_tls || access.scheme() == "http", cancellations).await {
        Ok(is_open) => is_open.then_some(client),
        Err(failure) => {
            client.outgoing.fail(&failure).await;
            None
        }
    }
}

impl Client {
    /// Handles the first message, which is a login or a cancel request. Returns whether queries follow.
    /// `is_transport_allowed` is false if the port requires TLS and the connection has none, which refuses a login but
    /// not a cancel request.
    async fn start(&mut self, is_transport_allowed: bool, cancellations: &Cancellations) -> Result<bool> {
        let startup = match self.incoming.next().await? {
            Some(Frontend::Startup(startup)) => startup,
            Some(Frontend::CancelRequest(request)) => {
                let key = request.secret_key.as_i32().map(|secret| (request.pid, secret));
                if let Some(cancel) = key.and_then(|key| cancellations.lock().get(&key).cloned()) {
                    cancel.notify_waiters();
                }
                return Ok(false);
            }
            _ => return Ok(false),
        };

        if startup.protocol_number_major != 3 {
            return Err(Failure::new(PROTOCOL_VIOLATION, "only version 3 of the protocol is supported"));
        }
        if !is_transport_allowed {
            return Err(Failure::new("28000", "This port needs TLS: use sslmode=require or verify-full."));
        }

        // A client that asks for a newer minor version, or for protocol extensions (`_pq_.`), is told that the server
        // has only version 3.0.
        let extensions: Vec<String> =
            startup.parameters.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
        if startup.protocol_number_minor > 0 || !extensions.is_empty() {
            self.outgoing.push(Backend::NegotiateProtocolVersion(NegotiateProtocolVersion::new(
                ProtocolVersion::PROTOCOL3_0.into(),
                extensions,
            )))?;
        }
        self.parameters = startup.parameters;
        self.incoming.context.awaiting_frontend_startup = false;

        // A password is requested only if the connection does not identify a caller without one.
        if self.identity.caller().await.is_err() {
            self.outgoing.push(Backend::Authentication(Authentication::CleartextPassword))?;
            self.outgoing.flush().await?;
            let Some(Frontend::PasswordMessageFamily(message)) = self.incoming.next().await? else {
                return Ok(false);
            };
            let password = message.into_password().map(|message| message.password).unwrap_or_default();
            let user = self.parameters.get("user").cloned().unwrap_or_default();
            let credentials = if user == TOKEN_USER {
                Credentials::Bearer(password)
            } else {
                Credentials::Basic(user, password)
            };
            self.identity = self.identity.with_credentials(&credentials);
            self.identity.caller().await?;
        }

        // Only a client that has logged in may send large messages.
        self.incoming.limit = MESSAGE_MAX;
        self.outgoing.push(Backend::Authentication(Authentication::Ok)).map(|()| true)
    }
}

impl From<security::Error> for Failure {
    fn from(error: security::Error) -> Self {
        Self::new(
            if matches!(error, security::Error::Unavailable(_)) { "57P03" } else { INVALID_PASSWORD },
            error.to_string(),
        )
    }
}
