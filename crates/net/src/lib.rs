//! Sockets: framing, memory permits, replies in request order, ranges of files sent by the kernel.
//!
//! Knows bytes and frames; of messages only those by which a [`peer`] is asked. What a frame means is decided by a
//! [`session::Session`]; this crate only drives
//! it, and the simulator drives the same sessions without this crate's tokio parts.

pub mod clock;
pub mod connection;
pub mod connector;
pub mod dial;
pub mod framing;
#[cfg(feature = "http")]
pub mod http;
pub mod identity;
#[cfg(feature = "oauth")]
pub mod identity_provider;
#[cfg(feature = "kerberos")]
mod kdc;
pub mod listener;
pub mod panics;
pub mod peer;
pub mod permits;
pub mod read_ahead;
pub mod send;
pub mod session;
pub mod socket_options;
pub mod system;
pub mod transport;
