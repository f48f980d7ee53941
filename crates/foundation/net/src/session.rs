//! The interface between a connection and its request handler, free of sockets and tasks.
//!
//! ```text
//! bytes ─► frame ─► Session::on_frame ─► … shards, controller, purgatory … ─► Session::next_output ─► bytes
//!                        ▲ accepts()                       └─ Waker schedules Session::advance
//! ```
//! An implementation must return responses in the order of their requests. The connection sends them as they
//! come.

use base::time::{MonoTime, Now};
use bytes::Bytes;
use wire::output::Output;

use crate::memory_permits::Permit;

/// One request as received, without its size prefix.
#[derive(Debug)]
pub struct Frame {
    /// Header and body.
    pub bytes: Bytes,
    /// The frame's reservation in the memory pool. Keep it until the frame's bytes are no longer used.
    pub permit: Option<Permit>,
}

/// A session's request to close the connection, with the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Close(pub String);

/// The protocol state of one connection, above the framing layer.
pub trait Session: Send {
    /// Returns whether the session can take another frame. While it cannot, the socket is not read.
    fn accepts(&self) -> bool;

    /// Handles one frame.
    ///
    /// # Errors
    /// If the frame is not a request that can be served. The connection is closed.
    fn on_frame(&mut self, frame: Frame, now: Now) -> Result<(), Close>;

    /// Called after all available frames have been passed in, so that the session can dispatch them as one
    /// batch.
    fn end_of_input(&mut self, now: Now);

    /// Called after a wakeup or timeout, to re-check delayed requests.
    ///
    /// # Errors
    /// If an earlier request requires the connection to close.
    fn advance(&mut self, now: Now) -> Result<(), Close>;

    /// Returns the response to the oldest outstanding request, if it is ready.
    ///
    /// # Errors
    /// If that request requires the connection to close.
    fn next_output(&mut self) -> Option<Result<Output, Close>>;

    /// Called after the connection has taken all ready outputs. The session calls `clock` only if it needs the time.
    fn after_output(&mut self, _clock: &dyn Fn() -> MonoTime) {}

    /// Called when all outputs have been sent, if that took more than one attempt.
    fn on_sent_late(&mut self, _now: Now) {}

    /// Returns the latest time at which [`Session::advance`] must be called.
    fn next_timeout(&self) -> Option<MonoTime>;

    /// Returns the frame size limit while the client is unauthenticated, and `None` afterwards.
    fn login_frame_max(&self) -> Option<usize> {
        None
    }

    /// Returns whether the connection should measure its time and call [`Session::charge`].
    fn is_timed(&self) -> bool {
        false
    }

    /// Reports the network thread time that the connection has just used, for request quotas.
    fn charge(&mut self, _time: std::time::Duration, _now: Now) {}
}
