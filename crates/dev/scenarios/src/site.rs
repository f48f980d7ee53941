//! The target of a scenario: a broker, the connections to it, and its clock.
//!
//! There are two implementations: [`tcp`] for any listening broker, and [`simulated`] for an in-process node
//! with a virtual clock.

pub mod simulated;
pub mod tcp;

use bytes::Bytes;

/// A connection's index.
pub type ConnectionId = usize;

/// The condition until which the broker runs before its responses are collected.
#[derive(Clone, Copy, Debug)]
pub enum Until<'a> {
    /// This connection has a response.
    Answered(ConnectionId),
    /// The broker is idle: any request still in flight waits for a timer or for another client.
    Quiet {
        /// The group whose coordinator has all requests in flight.
        group: &'a str,
        /// The connections with a request in flight.
        open: &'a [ConnectionId],
    },
}

/// A broker and its clock.
pub trait Site {
    /// Returns the broker's advertised host and port.
    fn address(&self) -> (String, i32);

    /// Opens a connection.
    ///
    /// # Errors
    /// The broker is not listening.
    fn connect(&mut self) -> Result<ConnectionId, String>;

    /// Sends a request: its header and body, without the size prefix.
    ///
    /// # Errors
    /// The connection is closed.
    fn send(&mut self, connection: ConnectionId, frame: Bytes) -> Result<(), String>;

    /// Lets the broker run until the condition holds.
    ///
    /// # Errors
    /// A required response does not arrive.
    fn work(&mut self, until: Until<'_>) -> Result<(), String>;

    /// Takes a connection's next response, without the size prefix.
    fn receive(&mut self, connection: ConnectionId) -> Option<Bytes>;

    /// Lets time pass.
    ///
    /// # Errors
    /// When the broker fails.
    fn pass(&mut self, ms: u64) -> Result<(), String>;
}
