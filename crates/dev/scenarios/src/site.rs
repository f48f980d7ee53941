//! What scenarios are played against: a broker, the connections to it, and its time.
//!
//! Two forms: [`tcp`] is any broker that listens somewhere, [`simulated`] a node in this process whose time is a number.

pub mod simulated;
pub mod tcp;

use bytes::Bytes;

/// A connection, counted from 0.
pub type ConnectionId = usize;

/// For how long a broker works before somebody looks at its answers.
#[derive(Clone, Copy, Debug)]
pub enum Until<'a> {
    /// This connection has an answer.
    Answered(ConnectionId),
    /// Whatever can be answered now is answered; what is open then waits for time to pass or for somebody else.
    Quiet {
        /// Requests to the coordinator of this group are open, and no others.
        group: &'a str,
        /// On these connections.
        open: &'a [ConnectionId],
    },
}

/// A broker and its time.
pub trait Site {
    /// Host and port by which it is reached, as it tells them to clients.
    fn address(&self) -> (String, i32);

    /// A new connection.
    ///
    /// # Errors
    /// When nobody listens.
    fn connect(&mut self) -> Result<ConnectionId, String>;

    /// Sends a request: header and body without the size.
    ///
    /// # Errors
    /// When the connection is gone.
    fn send(&mut self, connection: ConnectionId, frame: Bytes) -> Result<(), String>;

    /// Lets the broker work.
    ///
    /// # Errors
    /// When an answer that must come does not.
    fn work(&mut self, until: Until<'_>) -> Result<(), String>;

    /// The next answer that came on a connection, without its size.
    fn receive(&mut self, connection: ConnectionId) -> Option<Bytes>;

    /// Lets time pass.
    ///
    /// # Errors
    /// When the broker fails.
    fn pass(&mut self, ms: u64) -> Result<(), String>;
}
