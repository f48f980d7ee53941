//! Refuses Confluent's reader and formatter classes in a build without the feature `services`.

use client::{ConsumerRecord, Record};

use crate::failure::Result;

/// Returns the format of one of Confluent's reader or formatter classes.
pub(crate) fn format_of(class: &str) -> Option<&str> {
    let format = class.rsplit('.').next()?.split_once("Message")?.0;
    ["Avro", "JsonSchema", "Protobuf"].contains(&format).then_some(format)
}

#[derive(Clone, Debug)]
pub(crate) enum Schemas {}

impl Schemas {
    pub(crate) fn new(_: &[(String, String)]) -> Result<Self> {
        Err(commands::needs_services("A reader or formatter for registered schemas").into())
    }

    pub(crate) fn decode(&self, _: &ConsumerRecord) -> Result<ConsumerRecord> {
        match *self {}
    }

    pub(crate) fn encoder(&self, _: &str, _: &str) -> Result<Encoder> {
        match *self {}
    }
}

/// Leaves keys and values as text.
#[derive(Default)]
pub(crate) struct Encoder {}

impl Encoder {
    pub(crate) fn encode(&self, record: Record) -> Result<Record> {
        Ok(record)
    }
}
