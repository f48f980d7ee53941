//! The objects with the keys and the headers of another object's records. Avro keeps their types; in JSON, bytes become Base64 text.

use std::sync::Arc;

use bytes::Bytes;
use connect::converter::AvroEncoder;
use connect::data::Headers;
use connect::{Config, ConnectRecord, Result, Value};

use crate::common::avro_file::{self, Codec, put_bytes, put_long};
use crate::common::object_formats::{Entry, Format, nullable_avro};

/// The format of each companion that is enabled.
#[derive(Default)]
pub(super) struct Formats {
    keys: Option<Format>,
    headers: Option<Format>,
    /// Caches the encoder of the last key.
    encoder: Option<Arc<AvroEncoder>>,
    has_warned_of_base64: bool,
}

pub(super) fn check_format(class: &str) -> std::result::Result<(), String> {
    match Format::parse(class) {
        Ok(Format::Json | Format::Avro(_)) => Ok(()),
        _ => Err("only JsonFormat and AvroFormat are supported".to_owned()),
    }
}

impl Formats {
    pub(super) fn of(config: &Config) -> Self {
        let [keys, headers] = ["keys", "headers"].map(|part| {
            Format::parse(config.string(&format!("{part}.format.class")))
                .ok()
                .filter(|_| config.boolean(&format!("store.kafka.{part}")))
        });
        Self { keys, headers, ..Self::default() }
    }

    /// Encodes a key, unless it is null or is not stored.
    pub(super) fn key(&mut self, record: &ConnectRecord) -> Result<Option<Entry>> {
        let format = self.keys.filter(|_| !record.key.value.is_null());
        if matches!((format, &record.key.value), (Some(Format::Json), Value::Bytes(_)))
            && !std::mem::replace(&mut self.has_warned_of_base64, true)
        {
            tracing::warn!(
                "binary keys are stored as Base64 text, and restored as that; set keys.format.class=AvroFormat"
            );
        }
        format
            .map(|format| {
                format.prepare(&record.key, &mut self.encoder).map_err(|error| error.within("the key"))
            })
            .transpose()
    }
}

#[derive(Default)]
pub(super) struct Companions {
    keys: Vec<Option<Bytes>>,
    encoder: Option<Arc<AvroEncoder>>,
    headers: Vec<Headers>,
    bytes: usize,
}

impl Companions {
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// All keys of an Avro file have one schema.
    pub(super) fn fits(&self, key: Option<&Entry>) -> bool {
        match (key, &self.encoder) {
            (Some(Entry::Avro(_, encoder)), Some(own)) => {
                Arc::ptr_eq(own, encoder) || own.definition() == encoder.definition()
            }
            _ => true,
        }
    }

    pub(super) fn add(&mut self, formats: &Formats, key: Option<Entry>, headers: &Headers) {
        let key = match key {
            Some(Entry::Avro(bytes, encoder)) => {
                self.encoder = Some(encoder);
                Some(bytes)
            }
            Some(Entry::Line(bytes)) => Some(bytes),
            Some(Entry::Row(_) | Entry::AvroNull) | None => None,
        };
        if formats.keys.is_some() {
            self.bytes += size_of::<Bytes>() + key.as_ref().map_or(0, Bytes::len);
            self.keys.push(key);
        }
        if formats.headers.is_some() {
            self.bytes += headers
                .iter()
                .map(|header| header.key.len() + header.value.value.memory_bytes())
                .sum::<usize>();
            self.headers.push(headers.clone());
        }
    }

    /// Returns the extension and the content of each.
    pub(super) fn encode(&self, formats: &Formats) -> Result<Vec<(&'static str, Vec<u8>)>> {
        let keys = formats.keys.map(|format| match format {
            Format::Avro(_) => nullable_avro(self.encoder.as_deref(), Codec::Null, &self.keys)
                .map(|file| (".keys.avro", file)),
            _ => Ok((
                ".keys.json",
                self.keys
                    .iter()
                    .flat_map(|key| [key.as_deref().unwrap_or(b"null"), b"\n"].concat())
                    .collect(),
            )),
        });
        let headers = formats.headers.map(|format| match format {
            Format::Avro(_) => self.avro_headers().map(|file| (".headers.avro", file)),
            _ => Ok((
                ".headers.json",
                self.headers
                    .iter()
                    .map(|headers| crate::common::json::headers(headers) + "\n")
                    .collect::<String>()
                    .into(),
            )),
        });
        keys.into_iter().chain(headers).collect()
    }

    /// The values are bytes if the header converter returns bytes, and otherwise text.
    fn avro_headers(&self) -> Result<Vec<u8>> {
        let has_bytes =
            self.headers.iter().flatten().any(|header| matches!(header.value.value, Value::Bytes(_)));
        let fields = serde_json::json!([{"name": "key", "type": "string"}, {"name": "value", "type": ["null", if has_bytes { "bytes" } else { "string" }]}]);
        let schema = serde_json::json!({"type": "array", "items": {"type": "record", "name": "Header", "fields": fields}});
        let encode = |headers: &Headers| {
            let mut record = Vec::new();
            if !headers.is_empty() {
                put_long(&mut record, headers.iter().len() as i64);
            }
            for header in headers {
                put_bytes(&mut record, header.key.as_bytes());
                put_long(&mut record, (!header.value.value.is_null()).into());
                match &header.value.value {
                    Value::Null => {}
                    Value::Bytes(bytes) => put_bytes(&mut record, bytes),
                    nested @ (Value::Array(_) | Value::Map(_) | Value::Struct(_)) => {
                        put_bytes(&mut record, crate::common::json::text(nested).as_bytes())
                    }
                    other => put_bytes(&mut record, other.to_string().as_bytes()),
                }
            }
            put_long(&mut record, 0);
            record.into()
        };
        avro_file::write(
            &[("avro.schema", &schema.to_string())],
            Codec::Null,
            &self.headers.iter().map(encode).collect::<Vec<_>>(),
        )
    }
}
