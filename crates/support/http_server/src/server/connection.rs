//! Accepts the connections of one port, and serves HTTP/1 and HTTP/2 on each within the port's limits.

use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::http::Request;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use net::loopback::Acceptor;
use net::transport::{LoginBudget, Transport};
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::connection_limit::{Busy, Connections, Limits, Slot};
use crate::listener::{Peer, Tls, handshake};

/// TCP keepalive finds the half-open connection of a quiet stream, to which no other deadline applies.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// What all connections of one port share.
#[derive(Clone)]
pub(super) struct Port {
    router: Router,
    tls: Option<Arc<Tls>>,
    limits: Limits,
    budget: LoginBudget,
}

impl Port {
    pub(super) fn new(router: Router, tls: Option<Arc<Tls>>, limits: Limits) -> Self {
        // `with_state` builds the routes once, instead of for each request.
        Self { router: router.with_state(()), tls, limits, budget: LoginBudget::default() }
    }

    /// Accepts connections, and serves each on a task of its own. When this future is dropped, each connection
    /// finishes its requests and closes.
    pub(super) async fn accept_all(self, socket: Acceptor) {
        let connections = Connections::new(self.limits);
        let (_open, closing) = watch::channel(());
        loop {
            let Ok((stream, address)) = socket.accept().await else {
                // The process is probably out of file descriptors.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };

            let slot = connections.admit().await;
            let activity = slot.activity.clone();
            let served = self.clone().serve(stream, Peer::plain(address), slot, closing.clone());
            tokio::spawn(async move {
                tokio::select! {
                    () = served => {}
                    () = activity.expired() => {}
                }
            });
        }
    }

    /// Serves one connection until it ends. `slot` is the connection's place within the port's limit. A change of
    /// `closing` starts a graceful shutdown.
    async fn serve(self, stream: TcpStream, peer: Peer, slot: Slot, mut closing: watch::Receiver<()>) {
        // Streamed rows must not wait for the acknowledgement of their header.
        let _ = stream.set_nodelay(true);
        let _ = sockopt::set_socket_keepalive(&stream, true);
        let _ = sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE);

        let accepted = match self.tls.map(|tls| tls.current().0) {
            Some(tls) => handshake(stream, peer, (tls.clone(), tls.config.clone()), self.budget).await,
            None => Some((stream.into(), peer)),
        };
        let Some((transport, peer)) = accepted else { return };

        let (router, activity) = (TowerToHyperService::new(self.router), slot.activity.clone());
        let upgraded = Arc::new(OnceLock::new());
        let socket = Counted { transport, slot, _upgraded: upgraded.clone() };
        let service = service_fn(move |mut request: Request<Incoming>| {
            let (busy, upgraded) = (activity.begin_request(), upgraded.clone());
            request.extensions_mut().insert(peer.clone());
            let response = router.call(request);
            async move {
                let response = response.await?;
                // After an upgrade the socket holds the guard, so the connection stays busy until it closes.
                let busy = match response.status().is_informational() {
                    true => upgraded.set(busy).err(),
                    false => Some(busy),
                };
                // The body owns the guard, so the request lasts until the body is dropped.
                let hold = move |error| {
                    let _held = &busy;
                    error
                };
                Ok::<_, Infallible>(response.map(|body| body.map_err(hold)))
            }
        });

        // The extended CONNECT method lets a client open a WebSocket over HTTP/2.
        let mut builder = Builder::new(TokioExecutor::new());
        builder.http2().enable_connect_protocol().max_concurrent_streams(self.limits.streams);
        let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(socket), service));
        // An error of a connection concerns only its client.
        tokio::select! {
            _ = &mut connection => return,
            _ = closing.changed() => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }
}

/// A socket that keeps its slot for as long as it is open, also after an upgrade.
struct Counted {
    transport: Transport,
    slot: Slot,
    /// Holds the guard of an upgraded request: a WebSocket counts as a request in progress until it closes.
    _upgraded: Arc<OnceLock<Busy>>,
}

impl Counted {
    fn record(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if written.is_ready() {
            self.slot.activity.record_write();
        }
        written
    }
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_read(context, buffer)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.transport).poll_write(context, bytes);
        self.record(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.transport).poll_write_vectored(context, slices);
        self.record(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::Notify;
    use tokio::time::timeout;

    use super::*;

    const NEVER: Duration = Duration::from_secs(3600);
    const PATIENCE: Duration = Duration::from_secs(60);

    /// `/slow` notifies the first value when it begins, and responds once the second is notified.
    async fn start(limits: Limits) -> (SocketAddr, Arc<(Notify, Notify)>) {
        let signals = Arc::new((Notify::new(), Notify::new()));
        let own = signals.clone();
        let slow = move || async move {
            own.0.notify_one();
            own.1.notified().await;
        };
        let router = Router::new().route("/", get(async || ())).route("/slow", get(slow));
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(Port::new(router, None, limits).accept_all(Acceptor::new(socket, None)));
        (address, signals)
    }

    async fn send(address: SocketAddr, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    async fn until_closed(mut stream: TcpStream) -> String {
        let mut bytes = Vec::new();
        let _reset = timeout(PATIENCE, stream.read_to_end(&mut bytes)).await.expect("the server closes it");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    #[tokio::test]
    async fn silent_and_idle_connections_are_closed_but_a_slow_request_is_not() {
        let limit = Duration::from_secs(2);
        let (address, signals) = start(Limits { first_request: limit, idle: limit, ..Limits::small() }).await;
        let slow = send(address, "GET /slow HTTP/1.1\r\n\r\n").await;
        signals.0.notified().await;
        let mut waiting = Vec::new();
        for (text, responses) in [
            ("", 0),
            ("GET / HTTP/1.1\r\nHost:", 0),
            ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", 0),
            ("GET / HTTP/1.1\r\n\r\n", 1),
            ("GET / HTTP/1.1\r\n\r\nGET / HT", 1),
        ] {
            waiting.push((send(address, text).await, responses));
        }
        for (stream, responses) in waiting {
            assert_eq!(until_closed(stream).await.matches("200 OK").count(), responses);
        }
        signals.1.notify_one();
        assert!(until_closed(slow).await.contains("200 OK"));
    }

    #[tokio::test]
    async fn at_the_limit_the_longest_idle_connection_gives_way() {
        let (address, signals) =
            start(Limits { connections: 2, streams: 1, first_request: NEVER, idle: NEVER }).await;
        let slow = send(address, "GET /slow HTTP/1.1\r\nConnection: close\r\n\r\n").await;
        signals.0.notified().await;
        let idle = send(address, "").await;
        let new = send(address, "GET / HTTP/1.1\r\nConnection: close\r\n\r\n").await;
        assert!(until_closed(new).await.contains("200 OK"));
        assert_eq!(until_closed(idle).await, "");
        signals.1.notify_one();
        assert!(until_closed(slow).await.contains("200 OK"));
    }
}
