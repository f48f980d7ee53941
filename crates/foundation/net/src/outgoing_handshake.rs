//! Outgoing connections of clients and nodes: the TLS handshake, then the SASL login.

mod login;

use std::io;
use std::sync::Arc;

use base::config::SecurityProtocol;
use rustls::ClientConfig;
use security::sasl::ClientCredentials;
use security::{Error, Result, Settings, tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

use login::Authenticator;
pub use login::Login;

use crate::transport::{Transport, tls_failure};

const LOGIN_RESPONSE_MAX: u32 = 1 << 20;

/// Secures new connections. The default leaves them in plaintext. Clones share their tokens and tickets.
#[derive(Clone, Default)]
pub struct Connector {
    tls: Option<Arc<ClientConfig>>,
    sasl: Option<Arc<Authenticator>>,
}

impl Connector {
    /// Loads what `protocol` needs: the `ssl.*` settings, and the credentials. If the environment is the host, the key
    /// store and the trust store follow renewals of their files.
    pub fn new(
        protocol: SecurityProtocol,
        settings: &Settings,
        environment: &dyn security::Environment,
        credentials: impl FnOnce() -> Result<ClientCredentials>,
    ) -> Result<Self> {
        let tls = if !protocol.has_tls() {
            None
        } else if environment.is_host() {
            Some(Arc::new(crate::key_stores::client_config(settings)?))
        } else {
            Some(Arc::new(tls::client_config(settings, environment)?))
        };
        let sasl =
            if protocol.has_sasl() { Some(Arc::new(Authenticator::new(credentials()?))) } else { None };
        Ok(Self { tls, sasl })
    }

    /// Runs the TLS handshake and SASL login on a connection to `address`. Also returns when to
    /// re-authenticate. The caller applies the timeout.
    pub async fn secure(&self, stream: TcpStream, address: &str) -> Result<(Transport, Option<Instant>)> {
        let mut transport = match &self.tls {
            Some(tls) => Transport::connect_tls(stream, tls.clone(), host_of(address))
                .await
                .map_err(|error| failure("the TLS handshake", &error))?,
            None => stream.into(),
        };

        let Some(mut login) = self.start_login(address).await? else { return Ok((transport, None)) };
        while let Some((_, request)) = login.next_request() {
            let response = exchange(&mut transport, &request)
                .await
                .map_err(|error| failure("the SASL login", &error))?;
            login.on_response(wire::reader::Reader::new(response.into()))?;
        }
        Ok((transport, login.renew_at()))
    }

    /// Starts a SASL login, if the protocol has one.
    pub async fn start_login(&self, address: &str) -> Result<Option<Login>> {
        let Some(sasl) = &self.sasl else { return Ok(None) };
        // Erasing the type keeps the HTTP client out of the type of every future that opens a connection.
        let login: std::pin::Pin<Box<dyn Future<Output = Result<Login>> + Send + '_>> =
            Box::pin(sasl.start(host_of(address)));
        login.await.map(Some)
    }
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connector")
            .field("tls", &self.tls.is_some())
            .field("sasl", &self.sasl.is_some())
            .finish()
    }
}

/// Returns whether a frame's size prefix is really the start of a TLS handshake or alert record.
pub fn is_tls_record(size: usize) -> bool {
    matches!(size >> 16, 0x1503 | 0x1603)
}

/// Sends a request frame, and returns the response without its correlation ID.
async fn exchange(transport: &mut Transport, request: &[u8]) -> io::Result<Vec<u8>> {
    transport.write_all(request).await?;
    transport.flush().await?;

    let size = transport.read_u32().await?;
    if !(4..=LOGIN_RESPONSE_MAX).contains(&size) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            if is_tls_record(size as usize) { "the server expects TLS" } else { "the server is not Kafka" },
        ));
    }

    let mut response = vec![0; size as usize];
    transport.read_exact(&mut response).await?;
    Ok(response.split_off(4))
}

/// Classifies a failed `step`: a TLS or protocol error is an authentication error, and any other is retriable.
fn failure(step: &str, error: &io::Error) -> Error {
    let message = format!("{step} failed: {error}; check that security.protocol is that of the listener");
    match tls_failure(error) {
        Some(reason) => Error::Authentication(format!("the TLS handshake failed: {reason}")),
        None if error.kind() == io::ErrorKind::InvalidData => Error::Authentication(message),
        None => Error::Unavailable(message),
    }
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}
