//! The syslog source: RFC 5424 and RFC 3164 messages over UDP, TCP or TLS, with the settings and fields of Confluent's connector.
//!
//! Syslog has no acknowledgements, so messages that were received but not yet written are lost in a crash.

mod cef;
mod message;
mod source;

pub(crate) use source::PLUGIN as SOURCE;

/// Parses a syslog message, for the `syslog` fuzz target.
#[cfg(feature = "fuzzing")]
pub fn syslog_record(text: &str, now_ms: i64) -> connect::Result<connect::ConnectRecord> {
    message::record(&"syslog".into(), text, [127, 0, 0, 1].into(), now_ms, Default::default(), false)
}
