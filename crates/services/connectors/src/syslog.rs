//! The syslog source: RFC 5424 and RFC 3164 messages over UDP, TCP or TLS, with the settings and fields of Confluent's connector.
//!
//! Syslog has no acknowledgements, so messages that were received but not yet written are lost in a crash.

mod message;
mod source;

pub(crate) use source::PLUGIN as SOURCE;
