//! The MQTT source and sink, with the settings of Confluent's connectors.
//!
//! Invariant: the source acknowledges a message only after its record is in Kafka. Until then the MQTT broker
//! keeps it for the session.

mod config;
mod protocol;
mod sink;
mod source;

pub(crate) use sink::PLUGIN as SINK;
pub(crate) use source::PLUGIN as SOURCE;
