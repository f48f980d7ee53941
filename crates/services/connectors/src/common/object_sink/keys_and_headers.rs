//! The objects with the keys, the headers and the metadata of another object's records. Avro keeps types; in JSON, bytes become Base64 text.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use connect::converter::{self, AvroEncoder, Converter};
use connect::data::Headers;
use connect::{
    Config, ConnectRecord, Properties, Release, Result, SchemaAndValue, SinkRecord, Value, Warnings,
};

use crate::common::avro_file::{self, Codec, put_bytes, put_long};
use crate::common::object_formats::{Entry, Format, nullable_avro};
use crate::common::{json, record_metadata};

/// The format of each companion that is enabled.
pub(super) struct Formats {
    keys: Option<Format>,
    headers: Option<Format>,
    /// Caches the encoder of the last key.
    encoder: Option<Arc<AvroEncoder>>,
    has_metadata: bool,
    warnings: Warnings,
}

pub(super) fn check_format(class: &str) -> std::result::Result<(), String> {
    match Format::parse(class) {
        Ok(Format::Json | Format::Avro(_)) => Ok(()),
        _ => Err("only JsonFormat and AvroFormat are supported".to_owned()),
    }
}

impl Formats {
    pub(super) fn of(config: &Config, release: Release, warnings: Warnings) -> Self {
        let [keys, headers] = ["keys", "headers"].map(|part| {
            Format::parse(config.string(&format!("{part}.format.class")))
                .ok()
                .filter(|_| config.boolean(&format!("store.kafka.{part}")))
        });

        let has_metadata = if config.originals().contains_key("store.kafka.metadata") {
            config.boolean("store.kafka.metadata")
        } else {
            release >= Release::V1_1 && (keys.is_some() || headers.is_some())
        };
        Self { keys, headers, encoder: None, has_metadata, warnings }
    }

    /// Encodes a key, unless it is null or is not stored.
    pub(super) fn key(&mut self, record: &ConnectRecord) -> Result<Option<Entry>> {
        let format = self.keys.filter(|_| !record.key.value.is_null());
        if matches!((format, &record.key.value), (Some(Format::Json), Value::Bytes(_))) && !self.has_metadata
        {
            self.warnings.warn(
                "binary keys",
                "they are stored as Base64, and imported as that text; set store.kafka.metadata=true",
            );
        }

        format
            .map(|format| {
                format.prepare(&record.key, &mut self.encoder).map_err(|error| error.within("the key"))
            })
            .transpose()
    }
}

/// The keys, headers and metadata of the records in one open object.
#[derive(Default)]
pub(super) struct Companions {
    keys: Vec<Option<Bytes>>,
    encoder: Option<Arc<AvroEncoder>>,
    headers: Vec<Headers>,
    metadata: String,
    bytes: usize,
}

impl Companions {
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes + self.metadata.len()
    }

    /// Whether a key can join the others. All keys of an Avro file have one schema.
    pub(super) fn fits(&self, key: Option<&Entry>) -> bool {
        match (key, &self.encoder) {
            (Some(Entry::Avro(_, encoder)), Some(own)) => {
                Arc::ptr_eq(own, encoder) || own.definition() == encoder.definition()
            }
            _ => true,
        }
    }

    /// Adds those of a record's key, headers and metadata that `formats` stores. `key` is already encoded.
    pub(super) fn add(&mut self, formats: &Formats, key: Option<Entry>, record: &SinkRecord) {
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

        // `exact_headers` restores the values that the header converter has changed. It may restore bytes that are not
        // text only if metadata is stored too.
        let headers = if formats.headers.is_some() {
            exact_headers(record, formats.has_metadata)
        } else {
            Headers::default()
        };
        if formats.has_metadata {
            self.metadata += &record_metadata::line(&record.record, &headers);
        }
        if formats.headers.is_some() {
            self.bytes += headers
                .iter()
                .map(|header| header.key.len() + header.value.value.memory_bytes())
                .sum::<usize>();
            self.headers.push(headers);
        }
    }

    /// Returns the extension and the content of each companion object.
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
                self.headers.iter().map(|headers| json::headers(headers) + "\n").collect::<String>().into(),
            )),
        });

        let metadata = formats.has_metadata.then(|| Ok((".metadata", self.metadata.clone().into_bytes())));
        keys.into_iter().chain(headers).chain(metadata).collect()
    }

    /// Encodes the headers as an Avro file. Their values are bytes if the header converter returns bytes, and
    /// otherwise text.
    fn avro_headers(&self) -> Result<Vec<u8>> {
        let has_bytes =
            self.headers.iter().flatten().any(|header| matches!(header.value.value, Value::Bytes(_)));
        let fields = serde_json::json!([{"name": "key", "type": "string"}, {"name": "value", "type": ["null", if has_bytes { "bytes" } else { "string" }]}]);
        let schema = serde_json::json!({"type": "array", "items": {"type": "record", "name": "Header", "fields": fields}});

        // An Avro array is a count, that many items, and a final count of 0. Each value begins with its branch of the
        // union: 0 for null, and otherwise 1.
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
                        put_bytes(&mut record, json::text(nested).as_bytes())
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

/// Returns a record's headers. Where the default converter has changed a value, as it reads `007` as 7, the original
/// is used.
fn exact_headers(record: &SinkRecord, allows_bytes: bool) -> Headers {
    // The originals are collected in reverse, so that `pop` returns those of one name in their order.
    let mut originals: HashMap<&[u8], Vec<Option<&Bytes>>> = HashMap::new();
    for header in record.raw_headers().iter().rev() {
        originals.entry(&header.key).or_default().push(header.value.as_ref());
    }

    let mut headers = Headers::default();
    for header in &record.record.headers {
        let original = originals.get_mut(header.key.as_bytes()).and_then(Vec::pop).flatten();
        let value = match original.filter(|original| was_changed(original, &header.value.value)) {
            Some(original) if let Ok(text) = std::str::from_utf8(original) => {
                SchemaAndValue::schemaless(text)
            }
            Some(original) if allows_bytes => SchemaAndValue::schemaless(Value::Bytes(original.clone())),
            _ => header.value.clone(),
        };
        headers.add(header.key.as_str(), value);
    }
    headers
}

/// Whether `value` is what the default converter makes of `original`, and importing it would give other bytes.
fn was_changed(original: &Bytes, value: &Value) -> bool {
    static DEFAULT: LazyLock<Box<dyn Converter>> = LazyLock::new(|| {
        converter::make("SimpleHeaderConverter", &Properties::new()).expect("it needs no settings")
    });
    if value.as_str().is_some_and(|text| text.as_bytes() == &original[..]) {
        return false;
    }
    let imported = || DEFAULT.write("", &json::read(&json::text(value)).ok()?).ok().flatten();
    DEFAULT.read("", Some(original)).is_ok_and(|read| read.value == *value)
        && imported().as_ref() != Some(original)
}
