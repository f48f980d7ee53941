//! A connection to one broker, with pipelined requests and API version negotiation.
//!
//! ```text
//! call ──► queue ──► write task ──► socket
//!                         │ pending (in write order)
//! call ◄── oneshot ◄── read task ◄── socket
//! ```
//! Responses arrive in request order, so `pending` is a queue. A response whose correlation ID differs from that of
//! the oldest pending request breaks the connection. The ID comes from the broker, so a mismatch is an error and not a
//! panic. A broken connection fails all pending requests and is never used again.

mod reader_writer;

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use base::sync::{Mutex, MutexGuard};
use bytes::Bytes;
use net::outgoing_handshake::Connector;
use net::transport::Transport;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::api_versions_response::ApiVersionsResponse;
use protocol::request::{RequestHeader, decode_response_header};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::timeout;
use wire::output::Output;
use wire::piece::Piece;
use wire::reader::Reader;

use base::error_code::ErrorCode;

use crate::api_versions::{ServerVersions, VersionRange};
use crate::boxed::BoxFuture;
use crate::call::Call;
use crate::error::{Error, Result};
use crate::options::ClientOptions;

/// A connection to one broker. Clones are cheap, and the socket closes when the last one is dropped.
#[derive(Clone, Debug)]
pub struct Connection {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    address: String,
    client_id: String,
    versions: ServerVersions,
    next_correlation_id: AtomicI32,
    outgoing: mpsc::UnboundedSender<Outgoing>,
    shared: Arc<Shared>,
    /// The write task and the read task.
    tasks: [AbortHandle; 2],
}

/// An encoded request that is queued for the write task.
#[derive(Debug)]
struct Outgoing {
    pieces: Vec<Bytes>,
    completion: Completion,
}

/// When a request counts as complete.
#[derive(Debug)]
enum Completion {
    /// When its response arrives.
    Response(InFlightRequest),
    /// When it has been written to the socket, since it gets no response.
    Written(oneshot::Sender<Result<()>>),
}

/// An in-flight request.
#[derive(Debug)]
struct InFlightRequest {
    correlation_id: i32,
    api_key: ApiKey,
    version: i16,
    reply: oneshot::Sender<Result<Reader>>,
}

/// State shared by the read task, the write task and the handles.
#[derive(Debug, Default)]
struct Shared {
    state: Mutex<ConnectionState>,
}

#[derive(Debug, Default)]
struct ConnectionState {
    /// The requests that await a response, in the order in which they were written.
    pending: VecDeque<InFlightRequest>,
    /// The error that broke the connection.
    broken: Option<Error>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, ConnectionState> {
        self.state.lock()
    }

    /// Marks the connection as broken and fails all pending requests. The first error is kept.
    fn fail(&self, error: &Error) {
        let pending = {
            let mut state = self.state();
            state.broken.get_or_insert_with(|| error.clone());
            std::mem::take(&mut state.pending)
        };
        for request in pending {
            let _ = request.reply.send(Err(error.clone()));
        }
    }
}

impl Connection {
    /// Connects to `address` (`host:port`) in plaintext and negotiates API versions.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the connection is refused or times out.
    pub async fn open(address: &str, options: &ClientOptions) -> Result<Self> {
        Self::open_with(address, options, &Connector::default()).await
    }

    /// Connects, performs the TLS handshake and SASL login that `connector` specifies, and negotiates API versions.
    pub(crate) fn open_with<'a>(
        address: &'a str,
        options: &'a ClientOptions,
        connector: &'a Connector,
    ) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            let unavailable = |why: &dyn std::fmt::Display| {
                Error::Unavailable(format!("Connection to {address} could not be established: {why}"))
            };
            let stream = match timeout(options.connect_timeout, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => stream,
                Ok(Err(error)) => return Err(unavailable(&error)),
                Err(_) => return Err(unavailable(&"timed out")),
            };
            stream.set_nodelay(true).map_err(|error| unavailable(&error))?;

            let secured = timeout(options.request_timeout, Box::pin(connector.secure(stream, address)))
                .await
                .map_err(|_| unavailable(&"the login timed out"))?;

            // `renew_at` is the time at which the SASL login must be renewed, if there is one.
            let (transport, renew_at) = secured.map_err(|error| error.context(address))?;

            let reauthentication =
                reader_writer::Reauthentication { connector: connector.clone(), at: renew_at };
            let mut connection = Self::start(address, transport, reauthentication, options);

            let versions = connection.negotiate(options.request_timeout).await?;
            let inner = Arc::get_mut(&mut connection.inner).expect("the new connection has not been cloned");
            inner.versions = versions;
            Ok(connection)
        })
    }

    /// Spawns the write task and the read task. The connection knows no API versions yet.
    fn start(
        address: &str,
        transport: Transport,
        reauthentication: reader_writer::Reauthentication,
        options: &ClientOptions,
    ) -> Self {
        let (read, write) = transport.split();
        let (outgoing, queue) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared::default());

        let writer = reader_writer::write(write, queue, reauthentication, shared.clone(), address.to_owned());
        let reader = reader_writer::read(read, shared.clone(), address.to_owned());
        let tasks = [tokio::spawn(writer).abort_handle(), tokio::spawn(reader).abort_handle()];

        Self {
            inner: Arc::new(Inner {
                address: address.to_owned(),
                client_id: options.client_id.clone(),
                versions: ServerVersions::default(),
                next_correlation_id: AtomicI32::new(0),
                outgoing,
                shared,
                tasks,
            }),
        }
    }

    /// Sends ApiVersions in the latest version. A broker that lacks that version responds in version 0 with the range
    /// that it supports, and the request is repeated in the highest version of that range (KIP-511).
    async fn negotiate(&self, time: Duration) -> Result<ServerVersions> {
        let request = ApiVersionsRequest {
            client_software_name: "ottla".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };

        let latest = ApiVersionsRequest::version_max();
        let mut reader = self.exchange(latest, &request, time).await?;
        let mut response = match ApiVersionsResponse::decode(&mut reader.clone(), 0) {
            Ok(old) if old.error_code == ErrorCode::UNSUPPORTED_VERSION => old,
            _ => ApiVersionsResponse::decode(&mut reader, latest)?,
        };

        if response.error_code == ErrorCode::UNSUPPORTED_VERSION {
            let supported = response.api_keys.iter().find(|api| api.api_key == ApiKey::API_VERSIONS.0);
            let version = supported.map_or(0, |api| api.max_version.clamp(0, latest));
            let mut reader = self.exchange(version, &request, time).await?;
            response = ApiVersionsResponse::decode(&mut reader, version)?;
        }

        Error::check(response.error_code, None)?;
        Ok(ServerVersions::new(
            response
                .api_keys
                .iter()
                .map(|api| (api.api_key, VersionRange { min: api.min_version, max: api.max_version })),
            response
                .finalized_features
                .iter()
                .map(|feature| (feature.name.clone(), feature.max_version_level)),
        ))
    }

    /// Returns the broker's address as `host:port`.
    pub fn address(&self) -> &str {
        &self.inner.address
    }

    /// Returns whether the connection has failed and must be replaced.
    pub fn is_broken(&self) -> bool {
        self.inner.shared.state().broken.is_some()
    }

    /// Returns the versions of an API that the broker supports, whether or not this client knows them.
    pub fn versions(&self, key: ApiKey) -> Option<VersionRange> {
        self.inner.versions.range(key)
    }

    /// Returns a feature's finalized level as of connection time, or 0 if it is not finalized.
    pub fn finalized(&self, feature: &str) -> i16 {
        self.inner.versions.finalized(feature)
    }

    /// Returns all APIs that the broker supports, sorted by key.
    pub fn all_versions(&self) -> Vec<(ApiKey, VersionRange)> {
        self.inner.versions.all()
    }

    /// Returns the highest version of `R` that both broker and client support.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if there is no common version.
    pub fn version_of<R: Call>(&self) -> Result<i16> {
        self.inner.versions.choose(R::api_key(), R::version_max())
    }

    /// Sends a request in the highest common version, and waits at most `time` for the response.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if there is no common version. [`Error::Unavailable`] if the connection fails
    /// or the request times out. A timeout closes the connection, because all later responses would wait
    /// behind the late one.
    pub async fn call<R: Call>(&self, request: &R, time: Duration) -> Result<R::Response> {
        self.call_as(self.version_of::<R>()?, request, time).await
    }

    /// Like [`Connection::call`], in the given version.
    ///
    /// # Errors
    /// The same as [`Connection::call`].
    pub async fn call_as<R: Call>(&self, version: i16, request: &R, time: Duration) -> Result<R::Response> {
        let mut reader = self.exchange(version, request, time).await?;
        Ok(R::Response::decode(&mut reader, version)?)
    }

    /// Queues a request that gets no response (Produce with `acks=0`).
    ///
    /// # Errors
    /// If the connection is broken or the request cannot be encoded.
    pub fn begin_unanswered<R: Call>(&self, version: i16, request: &R) -> Result<PendingWrite> {
        let (pieces, _) = self.frame(version, request)?;
        let (done, written) = oneshot::channel();
        self.queue(Outgoing { pieces, completion: Completion::Written(done) })?;
        Ok(PendingWrite { connection: self.clone(), written })
    }

    /// Queues a request and returns a handle to its response. Requests are written in call order.
    ///
    /// # Errors
    /// If the connection is broken or the request cannot be encoded.
    pub fn begin<R: Call>(&self, version: i16, request: &R) -> Result<PendingResponse<R>> {
        let (pieces, correlation_id) = self.frame(version, request)?;
        let (reply, response) = oneshot::channel();
        let pending = InFlightRequest { correlation_id, api_key: R::api_key(), version, reply };
        self.queue(Outgoing { pieces, completion: Completion::Response(pending) })?;
        Ok(PendingResponse { connection: self.clone(), version, response, request: PhantomData })
    }

    /// Sends a request and returns the undecoded body of its response.
    async fn exchange<R: Call>(&self, version: i16, request: &R, time: Duration) -> Result<Reader> {
        self.begin(version, request)?.bytes(time).await
    }

    fn queue(&self, outgoing: Outgoing) -> Result<()> {
        if let Some(error) = &self.inner.shared.state().broken {
            return Err(error.clone());
        }
        self.inner.outgoing.send(outgoing).map_err(|_| self.connection_lost())
    }

    /// Returns the error that broke the connection, or a generic one if none was recorded.
    fn connection_lost(&self) -> Error {
        let broken = self.inner.shared.state().broken.clone();
        broken.unwrap_or_else(|| Error::Unavailable(format!("Connection to {} was lost", self.address())))
    }

    fn close(&self, error: &Error) {
        self.inner.shared.fail(error);
        for task in &self.inner.tasks {
            task.abort();
        }
    }

    /// Encodes a request as size, header and body. Also returns its correlation ID.
    fn frame<R: Call>(&self, version: i16, request: &R) -> Result<(Vec<Bytes>, i32)> {
        let correlation_id = self.inner.next_correlation_id.fetch_add(1, Ordering::Relaxed) & i32::MAX;

        // The size prefix is filled in once the length is known.
        let mut out = Output::with_capacity(256);
        out.put_i32(0);
        let header = RequestHeader {
            api_key: R::api_key(),
            api_version: version,
            correlation_id,
            client_id: Some(self.inner.client_id.clone()),
        };
        header.encode(&mut out)?;
        request.encode(version, &mut out)?;

        let size = i32::try_from(out.len() - 4)
            .map_err(|_| Error::Invalid(format!("the request is too large: {} bytes", out.len())))?;
        out.patch_i32(0, size);

        let pieces: Vec<Piece> = out.into_pieces();
        let bytes = pieces.iter().map(Piece::to_bytes).collect::<std::io::Result<Vec<Bytes>>>();
        let bytes = bytes.map_err(|error| Error::Invalid(format!("the request cannot be read: {error}")))?;
        Ok((bytes, correlation_id))
    }
}

/// The pending response to a request from [`Connection::begin`].
#[derive(Debug)]
pub struct PendingResponse<R> {
    connection: Connection,
    version: i16,
    response: oneshot::Receiver<Result<Reader>>,
    request: PhantomData<fn() -> R>,
}

impl<R: Call> PendingResponse<R> {
    /// Waits at most `time` from now for the response.
    ///
    /// # Errors
    /// The same as [`Connection::call`].
    pub async fn wait(self, time: Duration) -> Result<R::Response> {
        let version = self.version;
        Ok(R::Response::decode(&mut self.bytes(time).await?, version)?)
    }

    /// Waits for the undecoded response body. A timeout closes the connection.
    async fn bytes(self, time: Duration) -> Result<Reader> {
        match timeout(time, self.response).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => Err(self.connection.connection_lost()),
            Err(_) => {
                let error = Error::Unavailable(format!(
                    "{} did not answer {} within {} ms",
                    self.connection.address(),
                    R::api_key(),
                    time.as_millis()
                ));
                self.connection.close(&error);
                Err(error)
            }
        }
    }
}

/// The pending write of a request from [`Connection::begin_unanswered`].
#[derive(Debug)]
pub struct PendingWrite {
    connection: Connection,
    written: oneshot::Receiver<Result<()>>,
}

impl PendingWrite {
    /// Waits until the request has been written to the socket.
    ///
    /// # Errors
    /// If the connection failed first.
    pub async fn wait(self) -> Result<()> {
        self.written.await.unwrap_or_else(|_| Err(self.connection.connection_lost()))
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Completes the oldest pending request with a response frame, after checking its correlation ID.
fn complete_request(shared: &Shared, frame: Bytes) -> Result<()> {
    let mut reader = Reader::new(frame);
    let Some(pending) = shared.state().pending.pop_front() else {
        return Err(Error::Corrupt("the server sent a response with no request in flight".to_owned()));
    };

    let id = decode_response_header(pending.api_key, pending.version, &mut reader)?;
    if id != pending.correlation_id {
        let error =
            Error::Corrupt(format!("response has correlation id {id}, expected {}", pending.correlation_id));
        let _ = pending.reply.send(Err(error.clone()));
        return Err(error);
    }
    let _ = pending.reply.send(Ok(reader));
    Ok(())
}
