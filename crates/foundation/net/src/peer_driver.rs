//! The socket driver of a [`Peer`]: connects when a request is queued, and serves the connection until it
//! closes.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{sleep_until, timeout};

use crate::clock::SystemClock;
use crate::connection::{Closed, Limits, serve};
use crate::outgoing_handshake::Connector;
use crate::peer::Peer;
use crate::socket_options::SocketOptions;
use crate::transport::{LOGIN_TIMEOUT_MS, tls_failure};

/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to the peer in plaintext whenever requests are queued, until the task is aborted.
pub async fn keep(peer: Arc<Peer>, limits: Limits, clock: SystemClock) {
    keep_secured(peer, limits, clock, SocketOptions::default(), || Ok(Connector::default())).await;
}

/// Like [`keep`]. `connector` is called for each connection, so that it can return renewed credentials.
pub async fn keep_secured(
    peer: Arc<Peer>,
    limits: Limits,
    clock: SystemClock,
    options: SocketOptions,
    connector: impl Fn() -> security::Result<Connector>,
) {
    loop {
        // Wait until a call is queued, and then until the backoff has ended.
        let at = poll_fn(|cx| peer.next_dial(cx.waker()).map_or(Poll::Pending, Poll::Ready)).await;
        sleep_until(clock.instant(at).into()).await;

        // `refused` fails the queued calls and starts the backoff. Its first argument is true only if the host itself
        // refused the connection.
        let connector = match connector() {
            Ok(connector) => connector,
            Err(error) => {
                peer.refused(false, &error, clock.now());
                continue;
            }
        };

        let connect_timeout = options.connect_timeout.unwrap_or(CONNECT_TIMEOUT);
        let stream = match timeout(connect_timeout, options.connect(peer.address())).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                peer.refused(error.kind() == ErrorKind::ConnectionRefused, &error, clock.now());
                continue;
            }
            Err(_) => {
                peer.refused(false, &"the connection attempt timed out", clock.now());
                continue;
            }
        };

        // A failure to disable Nagle's algorithm only adds latency to small requests.
        let _ = stream.set_nodelay(true);
        let login_timeout = Duration::from_millis(LOGIN_TIMEOUT_MS as u64);
        let secured = timeout(login_timeout, connector.secure(stream, peer.address()))
            .await
            .unwrap_or_else(|_| Err(security::Error::Unavailable("the login timed out".to_owned())));
        let (transport, renew_at) = match secured {
            Ok(secured) => secured,
            // A failed handshake does not show that the process is gone.
            Err(error) => {
                peer.refused(false, &error, clock.now());
                continue;
            }
        };

        // The session retires when its SASL login is due for renewal, so that later requests use a new connection.
        let closed = serve(transport, limits.clone(), clock, |waker| {
            let mut session = peer.connected(clock.now(), waker);
            session.retire_at = renew_at
                .map(|at| clock.now().mono.plus_ms((at - tokio::time::Instant::now()).as_millis() as i64));
            session
        })
        .await;

        // With TLS 1.3, a server rejects the client's certificate after the handshake.
        if let Closed::Io(error) = &closed
            && let Some(reason) = tls_failure(error)
        {
            peer.warn(&format!("{}: {reason}", peer.address()), clock.now().mono);
        }
        tracing::debug!(peer = peer.address(), reason = %closed, "connection to another node closed");
    }
}
