//! The network layer: Kafka framing, request memory permits, ordered responses, sendfile, TLS and SASL login.
//!
//! The server side handles only bytes and frames. A [`session::Session`] interprets the frames, and this
//! crate drives it over a socket; the simulator drives the same sessions without tokio. Only the outgoing
//! side ([`peer`], [`connector`]) encodes Kafka messages itself.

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
