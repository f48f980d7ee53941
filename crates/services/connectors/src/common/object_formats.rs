//! The records of an open object, in each format.

use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use connect::config::{Config, ConfigKey, Type};
use connect::converter::AvroEncoder;
use connect::{Error, Result, SchemaAndValue, Value};
use flate2::Compression;
use flate2::write::GzEncoder;

use super::avro_file::{self, Codec};
use super::object_destination::Destination;
use super::parquet_file::{self, ColumnCodec};

pub(crate) const SEPARATOR: ConfigKey = crate::common::config_keys::key(
    "format.bytearray.separator",
    Type::String,
    "What follows each value in ByteArrayFormat; \\n, \\r and \\t are escapes. If unset, it is a line feed.",
)
.null();

/// Returns the separator of values. The setting is read untrimmed, because it may be white space.
pub(crate) fn separator(config: &Config) -> Vec<u8> {
    let given = config.originals().get(SEPARATOR.name).map_or("\n", String::as_str);
    given.replace("\\n", "\n").replace("\\r", "\r").replace("\\t", "\t").into_bytes()
}

/// Returns whether a reader would find a separator before the one that follows the value.
pub(crate) fn is_split_by(value: &[u8], separator: &[u8]) -> bool {
    let overlaps =
        |length| value.ends_with(&separator[..length]) && separator.starts_with(&separator[length..]);
    memchr::memmem::find(value, separator).is_some() || (1..separator.len()).any(overlaps)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    #[default]
    Json,
    JsonGzip,
    /// Each value as it is, on a line of its own.
    Raw,
    RawGzip,
    Avro(Codec),
    Parquet(ColumnCodec),
}

impl Format {
    pub(crate) fn parse(name: &str) -> std::result::Result<Self, String> {
        match name.rsplit('.').next().unwrap_or_default() {
            "JsonFormat" => Ok(Self::Json),
            "ByteArrayFormat" | "StringFormat" => Ok(Self::Raw),
            "AvroFormat" => Ok(Self::Avro(Codec::Null)),
            "ParquetFormat" => Ok(Self::Parquet(ColumnCodec::Snappy)),
            other => Err(format!(
                "{other} is not one of JsonFormat, AvroFormat, ParquetFormat, ByteArrayFormat and StringFormat"
            )),
        }
    }

    pub(crate) fn of(config: &Config) -> Result<Self> {
        let gzip = config.string("s3.compression.type").eq_ignore_ascii_case("gzip");
        let format = Self::parse(config.string("format.class")).map_err(Error::config)?;
        if gzip && matches!(format, Self::Avro(_) | Self::Parquet(_)) {
            tracing::warn!(
                "the compression type gzip has no effect on this format; set avro.codec or parquet.codec"
            );
        }
        Ok(match format {
            Self::Json if gzip => Self::JsonGzip,
            Self::Raw if gzip => Self::RawGzip,
            Self::Avro(_) => Self::Avro(Codec::named(config.string("avro.codec"))),
            Self::Parquet(_) => Self::Parquet(ColumnCodec::named(config.string("parquet.codec"))),
            format => format,
        })
    }

    /// Encodes a record as far as is possible without the other records, so that a bad record does not fail its whole
    /// object. `avro` caches the last encoder.
    pub(crate) fn prepare(self, data: &SchemaAndValue, avro: &mut Option<Arc<AvroEncoder>>) -> Result<Entry> {
        Ok(match (self, &data.value) {
            (Self::Json | Self::JsonGzip, value) => Entry::Line(crate::common::json::text(value).into()),
            (Self::Raw | Self::RawGzip, Value::Bytes(bytes)) => Entry::Line(bytes.clone()),
            (Self::Raw | Self::RawGzip, Value::String(text)) => Entry::Line(text.clone().into()),
            (Self::Raw | Self::RawGzip, other) => {
                return Err(Error::data(format!(
                    "this format needs ByteArrayConverter or StringConverter, but the value is a {}",
                    other.kind()
                )));
            }
            (Self::Avro(_), Value::Null) => Entry::AvroNull,
            (Self::Avro(_), value) => {
                let encoder = match avro.take().filter(|encoder| encoder.takes(data)) {
                    Some(encoder) => encoder,
                    None => Arc::new(AvroEncoder::of(data)?),
                };
                Entry::Avro(avro.insert(encoder).encode(value)?, avro.clone().expect("it was just set"))
            }
            (Self::Parquet(_), _) => parquet_file::check_is_row(data).map(|()| Entry::Row(data.clone()))?,
        })
    }

    pub(crate) fn extension(self) -> &'static str {
        match self {
            Self::Json => ".json",
            Self::JsonGzip => ".json.gz",
            Self::Raw => ".bin",
            Self::RawGzip => ".bin.gz",
            Self::Avro(_) => ".avro",
            Self::Parquet(ColumnCodec::None) => ".parquet",
            Self::Parquet(ColumnCodec::Snappy) => ".snappy.parquet",
            Self::Parquet(ColumnCodec::Gzip) => ".gz.parquet",
            Self::Parquet(ColumnCodec::Zstd) => ".zstd.parquet",
        }
    }
}

/// One record, as [`Format::prepare`] has encoded it.
pub(crate) enum Entry {
    Line(Bytes),
    Avro(Bytes, Arc<AvroEncoder>),
    AvroNull,
    Row(SchemaAndValue),
}

/// The records of an object that is not stored yet. The format decides whether `lines`, `records` or `rows` holds
/// them.
#[derive(Default)]
pub(crate) struct Body {
    lines: Vec<u8>,
    records: Vec<Option<Bytes>>,
    encoder: Option<Arc<AvroEncoder>>,
    rows: Vec<SchemaAndValue>,
    count: usize,
    /// The memory that `records` and `rows` take.
    bytes: usize,
}

impl Body {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// The lines, without the last line break.
    pub(crate) fn lines(&self) -> &[u8] {
        self.lines.strip_suffix(b"\n").unwrap_or_default()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.lines.len() + self.bytes
    }

    /// Whether an entry can join the others. All records of an Avro or Parquet file have one schema.
    pub(crate) fn fits(&self, entry: &Entry) -> bool {
        match entry {
            Entry::Line(_) | Entry::AvroNull => true,
            Entry::Avro(_, encoder) => self
                .encoder
                .as_ref()
                .is_none_or(|own| Arc::ptr_eq(own, encoder) || own.definition() == encoder.definition()),
            Entry::Row(row) => self.rows.first().is_none_or(|first| first.schema == row.schema),
        }
    }

    pub(crate) fn add(&mut self, entry: Entry, separator: &[u8]) {
        self.count += 1;
        match entry {
            Entry::Line(line) => {
                self.lines.extend_from_slice(&line);
                self.lines.extend_from_slice(separator);
            }
            Entry::Avro(record, encoder) => {
                self.bytes += record.len();
                self.encoder = Some(encoder);
                self.records.push(Some(record));
            }
            Entry::AvroNull => self.records.push(None),
            Entry::Row(row) => {
                self.bytes += row.value.memory_bytes();
                self.rows.push(row);
            }
        }
    }

    pub(crate) async fn encoded(
        &self,
        format: Format,
        topic: &Arc<str>,
        destination: &mut Destination,
    ) -> Result<Vec<u8>> {
        match format {
            Format::Json | Format::Raw => Ok(self.lines.clone()),
            Format::JsonGzip | Format::RawGzip => {
                gzip(&self.lines).map_err(|error| Error::fatal(error.to_string()))
            }
            Format::Avro(codec) if self.records.contains(&None) => {
                nullable_avro(self.encoder.as_deref(), codec, &self.records)
            }
            Format::Avro(codec) => avro_file::write(
                &[("avro.schema", self.encoder.as_ref().map_or("", |encoder| encoder.definition()))],
                codec,
                &self.records.iter().flatten().cloned().collect::<Vec<_>>(),
            ),
            Format::Parquet(codec) => destination.parquet(topic, &self.rows, codec).await,
        }
    }
}

pub(crate) fn gzip(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes)?;
    encoder.finish()
}

/// Writes an Avro file whose schema is the union of null and the encoder's.
pub(crate) fn nullable_avro(
    encoder: Option<&AvroEncoder>,
    codec: Codec,
    records: &[Option<Bytes>],
) -> Result<Vec<u8>> {
    let schema = format!(r#"["null",{}]"#, encoder.map_or(r#""string""#, AvroEncoder::definition));
    // Each record begins with the index of its branch of the union, in zigzag encoding.
    let with_branch = |record: &Option<Bytes>| {
        record.as_deref().map_or_else(|| vec![0], |bytes| [&[2], bytes].concat()).into()
    };
    avro_file::write(&[("avro.schema", &schema)], codec, &records.iter().map(with_branch).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_can_run_into_its_separator() {
        for (value, separator, expected) in [
            ("a||b", "||", true),
            ("a|", "||", true),
            ("|a", "||", false),
            ("a\r", "\r\n", false),
            ("xab", "aba", true),
        ] {
            assert_eq!(is_split_by(value.as_bytes(), separator.as_bytes()), expected, "{value:?}");
        }
    }
}
