//! The network layer: Kafka framing, request memory permits, ordered responses, sendfile, TLS and SASL login.
//!
//! The server side handles only bytes and frames. A [`session::Session`] interprets the frames, and this
//! crate drives it over a socket; the simulator drives the same sessions without tokio. Only the outgoing
//! side ([`peer`], [`outgoing_handshake`]) encodes Kafka messages itself.
//!
//! To follow a request, read [`listener`] (accepting), [`transport`] (TLS), [`framing`] and [`memory_permits`]
//! (input), [`session`] (the handler's interface), [`send_queue`] and [`read_ahead`] (output), and then
//! [`connection`], which ties them together. For connections to other nodes, read [`peer`], [`peer_driver`] and
//! [`outgoing_handshake`].

pub mod clock;
pub mod connection;
pub mod framing;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "oauth")]
pub mod identity_provider;
#[cfg(feature = "kerberos")]
mod kdc;
pub mod key_stores;
pub mod listener;
pub mod loopback;
pub mod memory_permits;
pub mod node_identity;
pub mod outgoing_handshake;
pub mod panics;
pub mod peer;
pub mod peer_driver;
mod platform;
pub mod read_ahead;
pub mod send_queue;
pub mod session;
pub mod socket_options;
pub mod suspension;
pub mod system;
pub mod transport;
