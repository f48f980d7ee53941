//! The limits on a connection before it has logged in: how long it may take, and how much it may send.
//! The parent module's `Socket::poll_read` charges each read to the connection's allowance.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::PollSemaphore;

/// The timeout of the TLS handshake, and separately of the SASL exchange.
pub const LOGIN_TIMEOUT_MS: i64 = 10_000;
/// Bytes that any connection may send before it has authenticated. A TLS handshake with SCRAM fits.
pub(super) const LOGIN_BYTES_FREE: usize = 4096;
/// How many connections at a time may exceed `LOGIN_BYTES_FREE`, for a certificate chain or a large token.
const LARGE_LOGINS: usize = 64;

/// Bounds the memory of all unauthenticated connections of a listener.
#[derive(Clone, Debug)]
pub struct LoginBudget(pub(super) Arc<Semaphore>);

impl Default for LoginBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(LARGE_LOGINS)))
    }
}

/// What one connection may read before it has authenticated.
pub(super) struct Allowance {
    /// The bytes that are left of `LOGIN_BYTES_FREE`.
    pub(super) free: usize,
    /// The listener's permits for reading more than that.
    pub(super) large: PollSemaphore,
    pub(super) permit: Option<OwnedSemaphorePermit>,
}
