//! A TCP connection, with or without TLS.
//!
//! Invariant: from [`Transport::accept`] until [`Transport::finish_login`], a connection reads at most
//! `LOGIN_BYTES_FREE` bytes in total, TLS handshake included, unless it holds one of the [`LoginBudget`]'s
//! permits. Without a free permit, its read waits. Only a few such connections per listener can therefore
//! hold much memory. `Socket::poll_read` enforces this, with or without TLS.
//!
//! On a Kafka listener, that period covers the TLS handshake and the first SASL exchange, but not a
//! re-authentication. On an HTTP or PostgreSQL listener it covers only the TLS handshake, and not the
//! authentication that follows.
//!
//! With a permit, this module sets no limit: rustls bounds the memory of the handshake, and the caller's
//! frame limit bounds the rest. The `ottla` test `ten_thousand_stalled_logins_cost_little_and_time_out`
//! checks the resulting memory use.

mod unauthenticated_limits;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tokio_util::io::poll_read_buf;
use tokio_util::sync::PollSemaphore;

use self::unauthenticated_limits::{Allowance, LOGIN_BYTES_FREE};
pub use self::unauthenticated_limits::{LOGIN_TIMEOUT_MS, LoginBudget};

/// rustls reads 4 KiB at a time, so ciphertext is buffered to save system calls.
const READ_BUFFER: usize = 60 * 1024;

/// A TCP connection, with or without TLS.
pub struct Transport(Layer);

enum Layer {
    Plain(Socket),
    Tls(Box<TlsStream<Socket>>),
}

struct Socket {
    stream: TcpStream,
    /// What the connection may still read before it has authenticated; `None` afterwards.
    allowance: Option<Box<Allowance>>,
    /// The read buffer for ciphertext, which only a TLS connection has. The buffer holds no memory while the
    /// connection is idle.
    buffer: Option<BytesMut>,
}

impl From<TcpStream> for Transport {
    fn from(stream: TcpStream) -> Self {
        Self(Layer::Plain(Socket { stream, allowance: None, buffer: None }))
    }
}

impl Transport {
    /// Wraps an accepted, unauthenticated connection and performs the TLS handshake, if any. The caller
    /// applies the timeout.
    pub async fn accept(
        stream: TcpStream,
        tls: Option<Arc<ServerConfig>>,
        budget: &LoginBudget,
    ) -> io::Result<Self> {
        let allowance = Some(Box::new(Allowance {
            free: LOGIN_BYTES_FREE,
            large: PollSemaphore::new(budget.0.clone()),
            permit: None,
        }));
        let Some(tls) = tls else {
            return Ok(Self(Layer::Plain(Socket { stream, allowance, buffer: None })));
        };

        // TLS state is allocated only once the client has sent something.
        stream.readable().await?;
        let handshake = Box::pin(TlsAcceptor::from(tls).accept(Socket {
            stream,
            allowance,
            buffer: Some(BytesMut::new()),
        }));
        Ok(Self(Layer::Tls(Box::new(handshake.await?.into()))))
    }

    pub(crate) async fn connect_tls(
        stream: TcpStream,
        tls: Arc<ClientConfig>,
        host: &str,
    ) -> io::Result<Self> {
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let handshake = Box::pin(
            TlsConnector::from(tls)
                .connect(host, Socket { stream, allowance: None, buffer: Some(BytesMut::new()) }),
        );
        Ok(Self(Layer::Tls(Box::new(handshake.await?.into()))))
    }

    /// Returns the peer's verified certificate, if it sent one.
    pub fn peer_certificate(&self) -> Option<&[u8]> {
        let Layer::Tls(tls) = &self.0 else { return None };
        tls.get_ref().1.peer_certificates()?.first().map(AsRef::as_ref)
    }

    /// Exempts the connection from the [`LoginBudget`] once it has authenticated.
    pub fn finish_login(&mut self) {
        match &mut self.0 {
            Layer::Plain(socket) => socket.allowance = None,
            Layer::Tls(tls) => tls.get_mut().0.allowance = None,
        }
    }

    /// Splits the transport into read and write halves for separate tasks.
    pub fn split(self) -> (Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>) {
        match self.0 {
            Layer::Plain(socket) => {
                let (read, write) = socket.stream.into_split();
                (Box::new(read), Box::new(write))
            }
            Layer::Tls(_) => {
                let (read, write) = tokio::io::split(self);
                (Box::new(read), Box::new(write))
            }
        }
    }

    /// Returns the socket if the connection is plaintext.
    pub(crate) fn plain(&self) -> Option<&TcpStream> {
        match &self.0 {
            Layer::Plain(socket) => Some(&socket.stream),
            Layer::Tls(_) => None,
        }
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match &mut self.0 {
            Layer::Plain(socket) => Pin::new(socket),
            Layer::Tls(tls) => Pin::new(tls),
        }
    }
}

/// Returns an explanation if the error is a TLS error.
pub fn tls_failure(error: &io::Error) -> Option<String> {
    error.get_ref()?.downcast_ref().map(security::tls::explain)
}

impl AsyncRead for Transport {
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Layer::Plain(Socket { stream, allowance: None, .. }) => Pin::new(stream).poll_read(cx, buffer),
            Layer::Plain(socket) => Pin::new(socket).poll_read(cx, buffer),
            Layer::Tls(tls) => Pin::new(tls).poll_read(cx, buffer),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { stream, allowance, buffer } = self.get_mut();

        // `allowance` exists only until the connection has authenticated, and `buffer` only on a TLS connection.
        match (allowance, buffer) {
            (Some(allowance), _) if allowance.free > 0 => {
                allowance.free -= ready!(poll_read_buf(Pin::new(stream), cx, &mut out.limit(allowance.free)))?
            }
            // The free bytes are used up, so the read waits for one of the listener's permits.
            (Some(allowance), _) => {
                if allowance.permit.is_none() {
                    allowance.permit = ready!(allowance.large.poll_acquire(cx));
                }
                return Pin::new(stream).poll_read(cx, out);
            }
            (None, None) => return Pin::new(stream).poll_read(cx, out),
            (None, Some(buffer)) => {
                // rustls reads only 4 KiB at a time, so a larger read saves system calls. The buffer is allocated only
                // once the socket is readable.
                if buffer.is_empty() {
                    ready!(stream.poll_read_ready(cx))?;
                    let mut fresh = BytesMut::with_capacity(READ_BUFFER);
                    ready!(poll_read_buf(Pin::new(stream), cx, &mut fresh))?;
                    *buffer = fresh;
                }

                let count = buffer.len().min(out.remaining());
                out.put_slice(&buffer[..count]);
                buffer.advance(count);

                // An idle connection holds no buffer memory.
                if buffer.is_empty() {
                    *buffer = BytesMut::new();
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl Socket {
    fn writer(&mut self) -> Pin<&mut TcpStream> {
        Pin::new(&mut self.stream)
    }
}

macro_rules! delegate_writes {
    ($($type:ty),*) => {$(
        impl AsyncWrite for $type {
            fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
                self.writer().poll_write(cx, bytes)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                slices: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                self.writer().poll_write_vectored(cx, slices)
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.writer().poll_flush(cx)
            }

            fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.writer().poll_shutdown(cx)
            }
        }
    )*};
}

delegate_writes!(Socket, Transport);
