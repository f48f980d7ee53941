//! Reads request bodies within one memory budget for all requests of the process.
//!
//! A request reserves the bytes of its body, and then what decoding them takes. Invariant: it waits for each pool at most once
//! and in this order, so requests cannot deadlock.

use std::fmt;
use std::ops::Deref;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

static RECEIVED: Pool = Pool::new(128 << 20);
static DECODED: Pool = Pool::new(128 << 20);

/// This much needs no reservation, so that small requests never wait for large ones.
const UNRESERVED: usize = 128 << 10;
const WAIT_MAX: Duration = Duration::from_secs(30);
/// After the grace period, a body must arrive at this many bytes per second, because it holds its reservation meanwhile.
const RATE_MIN: u32 = 32 << 10;
const GRACE_PERIOD: Duration = Duration::from_secs(20);
/// The most values in a JSON text that is decoded as a whole.
const JSON_VALUES_MAX: usize = 500_000;
/// The memory of a decoded JSON value, with its share of a container that has just grown.
const JSON_VALUE_BYTES: usize = 200;

/// Why a body was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BodyError {
    /// It has more than this many bytes.
    TooLarge(usize),
    /// It has too many JSON values.
    TooManyValues,
    /// The connection broke.
    Incomplete,
    /// It arrives too slowly.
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

    /// A request that needs more than the pool has runs alone.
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

    /// Makes a reservation that began as the default cover this many received bytes, without waiting.
    ///
    /// # Errors
    /// [`BodyError::Busy`].
    pub fn resize(&mut self, bytes: usize) -> Result<(), BodyError> {
        let (held, needed) =
            (self.0.as_ref().map_or(0, SemaphorePermit::num_permits) as u32, RECEIVED.permits(bytes));
        if needed <= held {
            self.shrink_to(bytes);
            return Ok(());
        }
        let mut more = RECEIVED.free.try_acquire_many(needed - held).map_err(|_| BodyError::Busy)?;
        self.0.take().into_iter().for_each(|permit| more.merge(permit));
        self.0 = Some(more);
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
    let (mut values, mut in_string, mut is_escaped) = (0, false, false);
    for &byte in json {
        if in_string {
            (in_string, is_escaped) = (byte != b'"' || is_escaped, byte == b'\\' && !is_escaped);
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
    _received: Reservation,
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
        let mut received = RECEIVED.reserve(declared).await?;
        let (mut bytes, started) = (Vec::with_capacity(declared), Instant::now());
        loop {
            let deadline = started + GRACE_PERIOD + Duration::from_secs(bytes.len() as u64) / RATE_MIN;
            let frame =
                tokio::time::timeout_at(deadline, body.frame()).await.map_err(|_| BodyError::TooSlow)?;
            let Some(frame) = frame else { break };
            let Ok(data) = frame.map_err(|_| BodyError::Incomplete)?.into_data() else { continue };
            if bytes.len() + data.len() > limit {
                return Err(BodyError::TooLarge(limit));
            }
            received.resize(declared.max(bytes.len() + data.len()))?;
            bytes.extend_from_slice(&data);
        }
        Ok(Self { bytes: bytes.into(), _received: received, _decoded: Reservation::default() })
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

/// Many clients read the response only after they have sent the request, so a moderate excess is read and dropped.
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
    let (parts, body) = request.into_parts();
    match RequestBody::read_json(body, limit).await {
        Ok(body) => next.run(Request::from_parts(parts, body.bytes.clone().into())).await,
        Err(error) => error.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};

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

        let mut others = Reservation::default();
        others.resize(usize::MAX).unwrap();
        let mut waiting = Box::pin(read(vec![0; 1 << 20].into()));
        assert!((&mut waiting).now_or_never().is_none());
        assert_eq!(read(chunked(1 << 20)).await.unwrap_err(), BodyError::Busy);
        assert_eq!(&*read("{}".into()).await.unwrap(), b"{}");
        others.resize(0).unwrap();
        assert_eq!(waiting.await.unwrap().len(), 1 << 20);
        assert_eq!(RECEIVED.free.available_permits(), RECEIVED.size);
    }
}
