//! The records of `pg_logical_emit_message`.

use std::sync::Arc;

use connect::config::{Config, ConfigKey};
use connect::{ConnectRecord, Result, Schema, SchemaRef, Struct, Value};

use super::source_info::{self, Origin};
use crate::common::cdc::binary_encoding::BinaryEncoding;
use crate::common::cdc::config::patterns;
use crate::common::cdc::envelope::now_micros;
use crate::common::cdc::include_exclude::{Choice, Selection};
use crate::common::cdc::record_layout::topic_name;
use crate::common::cdc::types::named;

pub(super) const KEYS: &[ConfigKey] = &[
    patterns(
        "message.prefix.include.list",
        "Prefixes of the logical decoding messages to capture; all if empty.",
    ),
    patterns("message.prefix.exclude.list", "Prefixes of the logical decoding messages not to capture."),
];

#[derive(Debug)]
pub(super) struct Messages {
    prefixes: Choice,
    topic: Arc<str>,
    binary: Option<BinaryEncoding>,
    key: SchemaRef,
    block: SchemaRef,
    value: SchemaRef,
}

impl Messages {
    pub(super) fn of(config: &Config, selection: &Selection) -> Result<Self> {
        let schema = |suffix: &str, fields: Vec<(&str, Schema)>| {
            named(Schema::structure(fields), &format!("io.debezium.connector.postgresql.Message{suffix}"))
        };
        let prefix = ("prefix", Schema::string().optional());
        let content = if selection.binary.is_some() { Schema::string() } else { Schema::bytes() };
        let block = schema("", vec![prefix.clone(), ("content", content.optional())]);
        let fields = vec![
            ("op", Schema::string()),
            ("ts_ms", Schema::int64().optional()),
            ("source", (**source_info::SOURCE).clone()),
            ("message", block.clone()),
        ];

        Ok(Self {
            prefixes: Choice::new(config.list(KEYS[0].name), config.list(KEYS[1].name))?,
            topic: topic_name(&format!("{}.message", selection.prefix)).into(),
            binary: selection.binary,
            key: schema("Key", vec![prefix]).into(),
            block: block.into(),
            value: schema("Value", fields).into(),
        })
    }

    /// Returns the record for a message, or `None` if the message's prefix is not captured.
    pub(super) fn record(
        &self,
        prefix: &str,
        content: &[u8],
        origin: &Origin,
    ) -> Result<Option<ConnectRecord>> {
        if !self.prefixes.takes(prefix) {
            return Ok(None);
        }
        let content: Value =
            self.binary.map_or_else(|| content.to_vec().into(), |encoding| encoding.encode(content).into());
        let block = Struct::of(self.block.clone(), vec![prefix.into(), content])?;
        let values = vec![
            "m".into(),
            (now_micros() / 1000).into(),
            source_info::source_in("", "", origin)?.into(),
            block.into(),
        ];
        Ok(Some(ConnectRecord {
            key: Struct::of(self.key.clone(), vec![prefix.into()])?.into(),
            ..ConnectRecord::new(self.topic.clone(), Struct::of(self.value.clone(), values)?.into())
        }))
    }
}
