//! A connection's two tasks: one writes queued requests, the other reads responses.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use net::framing::{Framing, Next};
use net::outgoing_handshake::{Connector, is_tls_record};
use net::transport::tls_failure;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::{Completion, InFlightRequest, Outgoing, Shared, complete_request};
use crate::error::{Error, Result};

/// The largest accepted response, in bytes, to guard against a corrupt size prefix.
const FRAME_LIMIT: usize = 1 << 30;

/// Maximum number of queued requests per vectored write.
const FRAMES_PER_WRITE: usize = 64;

type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// When and how the SASL login is renewed (KIP-368).
pub(super) struct Reauthentication {
    pub(super) connector: Connector,
    pub(super) at: Option<Instant>,
}

impl Reauthentication {
    /// Re-authenticates. The SASL requests queue behind those in flight, which preserves request order.
    async fn run(&mut self, stream: &mut Writer, shared: &Shared, address: &str) -> Result<()> {
        let Some(mut login) = self.connector.start_login(address).await? else { return Ok(()) };
        while let Some((header, frame)) = login.next_request() {
            let (reply, response) = oneshot::channel();
            let pending = InFlightRequest {
                correlation_id: header.correlation_id,
                api_key: header.api_key,
                version: header.api_version,
                reply,
            };
            let request = Outgoing { pieces: vec![frame], completion: Completion::Response(pending) };
            let (buffers, _) = enqueue(shared, [request].into_iter());

            send(stream, buffers).await.map_err(|error| connection_lost(address, &error))?;
            login.on_response(response.await.map_err(|_| Error::Closed)??)?;
        }
        self.at = login.renew_at();
        Ok(())
    }
}

async fn send(stream: &mut Writer, mut buffers: WriteBuffers) -> io::Result<()> {
    stream.write_all_buf(&mut buffers).await?;
    stream.flush().await
}

/// Writes frames until the queue or the connection ends.
pub(super) async fn write(
    mut stream: Writer,
    mut queue: mpsc::UnboundedReceiver<Outgoing>,
    mut reauthentication: Reauthentication,
    shared: Arc<Shared>,
    address: String,
) {
    let mut frames = Vec::with_capacity(FRAMES_PER_WRITE);
    while queue.recv_many(&mut frames, FRAMES_PER_WRITE).await > 0 {
        if reauthentication.at.is_some_and(|at| at <= Instant::now())
            && let Err(error) = reauthentication.run(&mut stream, &shared, &address).await
        {
            // The error is made retriable, because a new connection will show whether the credentials are still valid.
            return shared.fail(&connection_lost(&address, &io::Error::other(error)));
        }

        let (buffers, write_waiters) = enqueue(&shared, frames.drain(..));
        let written = send(&mut stream, buffers).await.map_err(|error| connection_lost(&address, &error));
        for waiter in write_waiters {
            let _ = waiter.send(written.clone());
        }
        if let Err(error) = written {
            return shared.fail(&error);
        }
    }
}

/// Registers each request that expects a response as pending. Returns the bytes to write, and the senders to
/// notify once they are written.
fn enqueue(
    shared: &Shared,
    frames: impl Iterator<Item = Outgoing>,
) -> (WriteBuffers, Vec<oneshot::Sender<Result<()>>>) {
    let mut buffers = WriteBuffers::default();
    let mut write_waiters = Vec::new();
    let mut state = shared.state();
    for frame in frames {
        match (&state.broken, frame.completion) {
            (Some(error), Completion::Response(pending)) => drop(pending.reply.send(Err(error.clone()))),
            (Some(error), Completion::Written(done)) => drop(done.send(Err(error.clone()))),
            (None, completion) => {
                buffers.0.extend(frame.pieces);
                match completion {
                    Completion::Response(pending) => state.pending.push_back(pending),
                    Completion::Written(done) => write_waiters.push(done),
                }
            }
        }
    }
    (buffers, write_waiters)
}

/// Reads frames until the connection ends.
pub(super) async fn read(stream: impl AsyncRead + Unpin, shared: Arc<Shared>, address: String) {
    let error = match read_frames(stream, &shared).await {
        Ok(error) => connection_lost(&address, &error),
        Err(error) => error,
    };
    shared.fail(&error);
}

/// Reads responses until the connection ends. Returns the I/O error as `Ok`, and a protocol or authentication
/// error as `Err`.
async fn read_frames(mut stream: impl AsyncRead + Unpin, shared: &Shared) -> Result<io::Error> {
    let mut framing = Framing::new(FRAME_LIMIT);
    let mut responses = 0_u64;
    loop {
        let next = framing.next().map_err(|error| Error::Corrupt(error.to_string()))?;
        if let Next::Complete { size } = next {
            complete_request(shared, framing.take(size))?;
            responses += 1;
            continue;
        }

        // A TLS server answers plaintext with a TLS record, whose first bytes were just read as a size prefix.
        if responses == 0 && matches!(next, Next::Begun { size } if is_tls_record(size)) {
            return Err(security::Error::Authentication(
                "the server expects TLS; set security.protocol to SSL or SASL_SSL".to_owned(),
            )
            .into());
        }

        let read = std::future::poll_fn(|cx| {
            framing.read(next, |buffer, wanted| {
                tokio_util::io::poll_read_buf(std::pin::Pin::new(&mut stream), cx, &mut buffer.limit(wanted))
            })
        });
        match read.await {
            // At least one byte was read.
            Ok(1..) => {}
            // With TLS 1.3, a server rejects the client's certificate after the handshake.
            Err(error)
                if responses == 0
                    && let Some(reason) = tls_failure(&error) =>
            {
                return Err(security::Error::Authentication(reason).into());
            }
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Ok(error),

            // The remaining cases are the end of the stream: a read of 0 bytes, or an unexpected EOF.
            // A SASL listener answers ApiVersions, and then closes at the first request that is not a login.
            _ if responses == 1 => {
                return Ok(io::Error::other(
                    "closed by the server, which may require SASL (see security.protocol)",
                ));
            }
            _ => return Ok(io::Error::other("closed by the server")),
        }
    }
}

fn connection_lost(address: &str, error: &io::Error) -> Error {
    Error::Unavailable(format!("Connection to {address} was lost: {error}"))
}

/// Buffers for one vectored write, without copying.
#[derive(Default)]
struct WriteBuffers(VecDeque<Bytes>);

impl Buf for WriteBuffers {
    fn remaining(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    fn chunk(&self) -> &[u8] {
        self.0.front().map_or(&[], |bytes| bytes)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut count = 0;
        for (slice, bytes) in slices.iter_mut().zip(&self.0) {
            *slice = IoSlice::new(bytes);
            count += 1;
        }
        count
    }

    fn advance(&mut self, mut count: usize) {
        while count > 0 {
            let front = self.0.front_mut().expect("no more is advanced than remains");
            if front.len() > count {
                front.advance(count);
                return;
            }
            count -= front.len();
            self.0.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gather_is_read_in_order_in_any_steps() {
        for step in 1..9 {
            let mut buffers = WriteBuffers([&b"abc"[..], b"d", b"efgh"].map(Bytes::from_static).into());
            let mut seen = Vec::new();
            while buffers.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 2];
                let count = buffers.chunks_vectored(&mut slices);
                let all: Vec<u8> = slices[..count].iter().flat_map(|slice| slice.iter().copied()).collect();
                let take = step.min(all.len());
                seen.extend_from_slice(&all[..take]);
                buffers.advance(take);
            }
            assert_eq!(seen, b"abcdefgh", "step {step}");
        }
    }
}
