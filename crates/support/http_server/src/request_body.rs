//! Reads request bodies within one memory budget for all requests of the process.
//!
//! A request reserves the bytes of its body as they arrive, and then what decoding them takes.
//!
//! Invariants:
//! - Requests cannot deadlock. One of the requests that wait for more bytes can always continue beyond the pool, and a
//!   request waits for the memory to decode at most once, after it has been received.
//! - An unfinished body may keep memory from a waiting body only for as long as it arrives fast.

use std::fmt;
use std::ops::Deref;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::{Caller, Identity};

/// The memory for the bytes of bodies.
static RECEIVED: Pool = Pool::new(64 << 20);
/// Lets one body continue to its end while `RECEIVED` is used up.
static OVERDRAFT: Semaphore = Semaphore::const_new(1);
/// The number of bodies that wait for `RECEIVED` or `OVERDRAFT`.
static WAITING: AtomicUsize = AtomicUsize::new(0);
/// The memory for decoding bodies.
static DECODED: Pool = Pool::new(128 << 20);

/// This many bytes need no reservation, so that small requests never wait for large ones.
const UNRESERVED: usize = 128 << 10;
const WAIT_MAX: Duration = Duration::from_secs(30);
/// After the grace period, a body must arrive at this many bytes per second, because it holds its reservation meanwhile.
const RATE_MIN: u32 = 32 << 10;
const GRACE_PERIOD: Duration = Duration::from_secs(20);
/// The rate that a body must keep up while other bodies wait for memory.
const CONTENDED_RATE_MIN: u32 = 8 << 20;
const CONTENDED_GRACE_PERIOD: Duration = Duration::from_secs(3);
const RATE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A login is checked again after a body that took longer than this.
const LOGIN_AGE_MAX: Duration = Duration::from_secs(1);
/// The most values in a JSON text that is decoded as a whole.
const JSON_VALUES_MAX: usize = 500_000;
/// The memory of a decoded JSON value, with its share of a container that has just grown.
const JSON_VALUE_BYTES: usize = 200;

/// Why a body was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BodyError {
    /// The body has more than this many bytes.
    TooLarge(usize),
    /// The body has too many JSON values.
    TooManyValues,
    /// The connection broke.
    Incomplete,
    /// The body arrives too slowly.
    TooSlow,
    /// Other requests hold the memory.
    Busy,
}

impl BodyError {
    /// The HTTP status.
    pub fn status(self) -> StatusCode {
        match self {
            Self::TooLarge(_) | Self::TooManyValues => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Incomplete => StatusCode::BAD_REQUEST,
            Self::TooSlow => StatusCode::REQUEST_TIMEOUT,
            Self::Busy => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge(limit @ ..0x10_0000) => {
                write!(f, "The request is larger than {} KiB.", limit >> 10)
            }
            Self::TooLarge(limit) => write!(f, "The request is larger than {} MiB.", limit >> 20),
            Self::TooManyValues => write!(f, "The request has more than {JSON_VALUES_MAX} JSON values."),
            Self::Incomplete => f.write_str("The request is incomplete."),
            Self::TooSlow => write!(f, "The request arrives at less than {} KiB/s.", RATE_MIN >> 10),
            Self::Busy => f.write_str("Other large requests are using the server's memory: try again."),
        }
    }
}

impl std::error::Error for BodyError {}

impl IntoResponse for BodyError {
    fn into_response(self) -> Response {
        super::error(self.status(), &self.to_string())
    }
}

struct Pool {
    free: Semaphore,
    size: usize,
}

impl Pool {
    const fn new(size: usize) -> Self {
        Self { free: Semaphore::const_new(size), size }
    }

    /// Returns the permits for this many bytes. A request that needs more than the pool takes all of it, and so runs
    /// alone.
    fn permits(&self, bytes: usize) -> u32 {
        bytes.saturating_sub(UNRESERVED).min(self.size) as u32
    }

    async fn reserve(&'static self, bytes: usize) -> Result<Reservation, BodyError> {
        let permits = self.permits(bytes);
        if permits == 0 {
            return Ok(Reservation::default());
        }
        let permit = tokio::time::timeout(WAIT_MAX, self.free.acquire_many(permits)).await;
        permit.ok().and_then(Result::ok).map(|permit| Reservation(Some(permit))).ok_or(BodyError::Busy)
    }
}

/// A part of the budget, which is returned when this is dropped.
#[derive(Debug, Default)]
pub struct Reservation(Option<SemaphorePermit<'static>>);

impl Reservation {
    /// Waits for the memory to decode a body. A request holds at most one such reservation.
    ///
    /// # Errors
    /// [`BodyError::Busy`].
    pub async fn for_decoding(bytes: usize) -> Result<Self, BodyError> {
        DECODED.reserve(bytes).await
    }

    /// Like [`Self::for_decoding`], for a JSON text that is decoded as a whole. Its strings may be JSON too, as schemas are.
    ///
    /// # Errors
    /// [`BodyError::TooManyValues`] or [`BodyError::Busy`].
    pub async fn for_json(json: &[u8]) -> Result<Self, BodyError> {
        check_json_values(json)?;
        let values = json.iter().filter(|byte| precedes_value(**byte)).count();
        Self::for_decoding(2 * json.len() + values * JSON_VALUE_BYTES).await
    }

    /// Returns all but this many bytes to the budget.
    pub fn shrink_to(&mut self, bytes: usize) {
        if let Some(permit) = &mut self.0 {
            drop(permit.split(permit.num_permits().saturating_sub(bytes.saturating_sub(UNRESERVED))));
        }
    }
}

/// Counts a body in [`WAITING`].
struct Waiting;

impl Waiting {
    fn start() -> Self {
        WAITING.fetch_add(1, Ordering::Relaxed);
        Self
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        WAITING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The memory of an unfinished body, or of the unfinished item of a streamed body. Dropping this value returns the
/// memory.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Upload {
    reserved: Option<SemaphorePermit<'static>>,
    overdraft: Option<SemaphorePermit<'static>>,
    /// How long the upload has waited for its client's data.
    waited: Duration,
}

impl Upload {
    /// Returns the next data of a stream, and reserves memory for it and for the `buffered` bytes of the unfinished
    /// item. While `buffered` is small enough to need no reservation, the stream may be idle for any time.
    ///
    /// # Errors
    /// [`BodyError::Incomplete`], [`BodyError::TooSlow`] or [`BodyError::Busy`].
    pub async fn next(&mut self, body: &mut Body, buffered: usize) -> Result<Option<Bytes>, BodyError> {
        self.receive(body, buffered, buffered > UNRESERVED).await
    }

    /// Waits for the next data and reserves memory for it. With `has_deadline`, the body must keep up the minimum
    /// rate.
    async fn receive(
        &mut self,
        body: &mut Body,
        buffered: usize,
        has_deadline: bool,
    ) -> Result<Option<Bytes>, BodyError> {
        loop {
            let started = Instant::now();
            let frame = tokio::time::timeout(RATE_CHECK_INTERVAL, body.frame()).await;
            if matches!(frame, Ok(None)) {
                return Ok(None);
            }

            if has_deadline {
                self.waited += started.elapsed();
                self.check_rate(buffered)?;
            }
            if let Ok(Some(frame)) = frame
                && let Ok(data) = frame.map_err(|_| BodyError::Incomplete)?.into_data()
            {
                return self.reserve(buffered + data.len()).await.map(|()| Some(data));
            }
        }
    }

    /// Fails if the body arrives too slowly, by a stricter measure while other bodies wait for its memory.
    fn check_rate(&self, buffered: usize) -> Result<(), BodyError> {
        let is_below = |grace, rate: u32| self.waited > grace + Duration::from_secs(buffered as u64) / rate;
        if is_below(GRACE_PERIOD, RATE_MIN) {
            return Err(BodyError::TooSlow);
        }
        let is_in_the_way = buffered > UNRESERVED && WAITING.load(Ordering::Relaxed) > 0;
        if is_in_the_way && is_below(CONTENDED_GRACE_PERIOD, CONTENDED_RATE_MIN) {
            return Err(BodyError::Busy);
        }
        Ok(())
    }

    /// Grows the reservation to `bytes`, of which the first `UNRESERVED` are free. If the pool is used up, waits for
    /// it or for the overdraft. The overdraft lets one body at a time continue to its end beyond the pool.
    async fn reserve(&mut self, bytes: usize) -> Result<(), BodyError> {
        let held = self.reserved.as_ref().map_or(0, SemaphorePermit::num_permits);
        let missing = bytes.saturating_sub(UNRESERVED + held);
        if missing == 0 || self.overdraft.is_some() {
            return Ok(());
        }

        let missing = u32::try_from(missing).unwrap_or(u32::MAX);
        let mut more = match RECEIVED.free.try_acquire_many(missing) {
            Ok(more) => more,
            Err(_) => {
                // While this body waits, it is counted in `WAITING`, so that slow bodies have to give up their memory.
                let _waiting = Waiting::start();
                tokio::select! {
                    biased;
                    Ok(more) = RECEIVED.free.acquire_many(missing) => more,
                    Ok(overdraft) = OVERDRAFT.acquire() => {
                        // A body with the overdraft gives its reservation back to the pool.
                        self.reserved = None;
                        self.overdraft = Some(overdraft);
                        return Ok(());
                    }
                    () = tokio::time::sleep(WAIT_MAX) => return Err(BodyError::Busy),
                }
            }
        };

        if let Some(permit) = self.reserved.take() {
            more.merge(permit);
        }
        self.reserved = Some(more);
        Ok(())
    }
}

fn precedes_value(byte: u8) -> bool {
    matches!(byte, b',' | b'[' | b'{')
}

/// Checks that a JSON text is small enough to be decoded as a whole.
///
/// # Errors
/// [`BodyError::TooManyValues`].
pub fn check_json_values(json: &[u8]) -> Result<(), BodyError> {
    if json.len() <= JSON_VALUES_MAX {
        return Ok(());
    }

    let mut values = 0;
    let mut in_string = false;
    let mut is_escaped = false;
    for &byte in json {
        if in_string {
            in_string = byte != b'"' || is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
        } else {
            in_string = byte == b'"';
            values += usize::from(precedes_value(byte));
        }
        if values > JSON_VALUES_MAX {
            return Err(BodyError::TooManyValues);
        }
    }
    Ok(())
}

/// A whole body, which counts against the budget until it is dropped.
#[derive(Debug)]
pub struct RequestBody {
    bytes: Bytes,
    _received: Upload,
    _decoded: Reservation,
}

impl RequestBody {
    /// Reads a body of at most `limit` bytes.
    ///
    /// # Errors
    /// Any [`BodyError`] but `TooManyValues`.
    pub async fn read(mut body: Body, limit: usize) -> Result<Self, BodyError> {
        let declared = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        if declared > limit {
            discard(body, limit).await;
            return Err(BodyError::TooLarge(limit));
        }

        let (mut bytes, mut received) = (Vec::new(), Upload::default());
        while let Some(data) = received.receive(&mut body, bytes.len(), true).await? {
            let size = bytes.len() + data.len();
            if size > limit {
                return Err(BodyError::TooLarge(limit));
            }

            // The declared size is only a claim, so it limits the growth but allocates nothing.
            if size > bytes.capacity() {
                let end = if size <= declared { declared } else { limit };
                bytes.reserve_exact(end.min(2 * size) - bytes.len());
            }
            bytes.extend_from_slice(&data);
        }
        Ok(Self { bytes: bytes.into(), _received: received, _decoded: Reservation::default() })
    }

    /// Returns the body's buffer, from which slices can be taken without copying.
    pub fn buffer(&self) -> &Bytes {
        &self.bytes
    }

    /// Reads a body and reserves the memory to decode it as JSON.
    ///
    /// # Errors
    /// Any [`BodyError`].
    pub async fn read_json(body: Body, limit: usize) -> Result<Self, BodyError> {
        let read = Self::read(body, limit).await?;
        let decoded = Reservation::for_json(&read).await?;
        Ok(Self { _decoded: decoded, ..read })
    }
}

/// Reads and drops a body that is too large, if it is at most four times the limit. Many clients read the response
/// only after they have sent the whole request.
async fn discard(mut body: Body, limit: usize) {
    if body.size_hint().lower() <= 4 * limit as u64 {
        let all = async { while let Some(Ok(_)) = body.frame().await {} };
        let _ = tokio::time::timeout(GRACE_PERIOD, all).await;
    }
}

impl Deref for RequestBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A middleware that reads each body with [`RequestBody::read_json`] and holds its reservation while the handler runs. Its
/// state is the limit in bytes.
pub async fn budget_json_body(State(limit): State<usize>, request: Request, next: Next) -> Response {
    match read_request(request, |body| RequestBody::read_json(body, limit)).await {
        Ok((request, _reserved)) => next.run(request).await,
        Err(response) => response,
    }
}

/// Like [`budget_json_body`], for small bodies and handlers that can take long: nothing stays reserved for the handler.
pub async fn buffer_body(State(limit): State<usize>, request: Request, next: Next) -> Response {
    match read_request(request, |body| RequestBody::read(body, limit)).await.map(|(request, _)| request) {
        Ok(request) => next.run(request).await,
        Err(response) => response,
    }
}

/// Reads a request's body with `read`. If that took long, checks that the caller's login still holds.
async fn read_request<F: Future<Output = Result<RequestBody, BodyError>>>(
    request: Request,
    read: impl FnOnce(Body) -> F,
) -> Result<(Request, RequestBody), Response> {
    let ((parts, body), started) = (request.into_parts(), Instant::now());
    let body = read(body).await.map_err(IntoResponse::into_response)?;

    if started.elapsed() > LOGIN_AGE_MAX
        && let Some((identity, caller)) =
            parts.extensions.get::<Identity>().zip(parts.extensions.get::<Caller>())
        && identity.is_revoked(caller).await
    {
        return Err(super::error(
            StatusCode::UNAUTHORIZED,
            "The login has ended while the request was sent.",
        ));
    }
    Ok((Request::from_parts(parts, body.bytes.clone().into()), body))
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, StreamExt, future, stream};

    use super::*;

    #[test]
    fn only_values_outside_strings_are_counted() {
        let many = "1,".repeat(JSON_VALUES_MAX);
        assert_eq!(check_json_values(format!(r#"["\\",{many}1]"#).as_bytes()), Err(BodyError::TooManyValues));
        assert_eq!(check_json_values(format!(r#"["\"{many}"]"#).as_bytes()), Ok(()));
    }

    #[tokio::test]
    async fn large_bodies_share_one_budget_and_small_ones_pass() {
        let read = |body| RequestBody::read(body, 2 << 20);
        let chunked = |size| Body::from_stream(stream::iter([Ok::<_, BodyError>(vec![0_u8; size])]));
        assert_eq!(read(vec![0; 3 << 20].into()).await.unwrap_err(), BodyError::TooLarge(2 << 20));
        assert_eq!(read(chunked(3 << 20)).await.unwrap_err(), BodyError::TooLarge(2 << 20));

        // Together these exceed the pool while each is unfinished.
        let large = || {
            let megabyte =
                async |_| tokio::task::yield_now().map(|()| Ok::<_, BodyError>(vec![0_u8; 1 << 20])).await;
            RequestBody::read(Body::from_stream(stream::iter(0..40).then(megabyte)), 64 << 20)
        };
        let sizes = future::join_all([(); 4].map(|()| large().map(|body| body.map(|body| body.len()))));
        assert_eq!(sizes.await, [Ok(40 << 20); 4]);

        // Two stalled bodies hold all memory, and lose it only when another waits.
        let stalled = || {
            let first = stream::iter([Ok::<_, BodyError>(vec![0_u8; 1 << 20])]);
            Box::pin(read(Body::from_stream(first.chain(stream::pending()))))
        };
        let others = RECEIVED.free.try_acquire_many((RECEIVED.size - (1 << 20)) as u32).unwrap();
        let (mut first, mut second) = (stalled(), stalled());
        let mut waiting = Box::pin(read(vec![0; 1 << 20].into()));
        for body in [&mut first, &mut second, &mut waiting] {
            assert!(body.now_or_never().is_none());
        }
        assert_eq!(&*read("{}".into()).await.unwrap(), b"{}");
        let (first, waiting) = tokio::join!(first, waiting);
        assert_eq!((first.unwrap_err(), waiting.unwrap().len()), (BodyError::Busy, 1 << 20));
        drop((second, others));
        assert_eq!((RECEIVED.free.available_permits(), OVERDRAFT.available_permits()), (RECEIVED.size, 1));
    }
}
