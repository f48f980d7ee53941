//! Reads the records of one object, together with the companion objects that hold their keys, headers and metadata.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect::{ConnectRecord, Error, Result, Schema, SchemaAndValue, SchemaRef, Value};
use ring::digest::{Context, SHA256};

use super::object_selection::{Missing, Routed};
use crate::common::avro_reader::AvroReader;
use crate::common::file_decoding::{Input, ROW_MAX, Text, read_failed};
use crate::common::json::JsonValues;
use crate::common::object_destination::Origin;
use crate::common::object_storage::{Download, Listed, Store};
use crate::common::record_metadata::RecordMetadata;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    Avro,
    Bytes,
    Text,
}

impl Format {
    pub(super) fn parse(class: &str) -> std::result::Result<Self, String> {
        match class.rsplit('.').next().unwrap_or_default().trim_start_matches("CloudStorage") {
            "JsonFormat" => Ok(Self::Json),
            "AvroFormat" => Ok(Self::Avro),
            "ByteArrayFormat" => Ok(Self::Bytes),
            "StringFormat" => Ok(Self::Text),
            other => {
                Err(format!("{other} is not one of JsonFormat, AvroFormat, ByteArrayFormat and StringFormat"))
            }
        }
    }
}

struct Separator {
    bytes: Vec<u8>,
    /// Whether the last value must also end with the separator, as it does in an object that a sink has written.
    ends_last_value: bool,
    /// Whether a value is expected even if no byte follows. An empty backup object holds one empty value.
    expects_value: bool,
}

/// A reader of an object's values, by format.
enum Values {
    Json(JsonValues),
    Avro(Box<AvroReader>),
    Bytes(Box<dyn BufRead + Send>, Separator, SchemaRef),
    Text(Box<Text>, SchemaRef),
    /// Like `Bytes`, in UTF-8.
    SeparatedText(Box<dyn BufRead + Send>, Separator, SchemaRef),
}

/// An object that has been downloaded.
struct Downloaded<'a> {
    file: File,
    encoding: String,
    name: &'a str,
    format: Format,
    /// Whether a sink wrote the object, so that each separator ends one record.
    is_backup: bool,
    separator: &'a [u8],
}

impl Downloaded<'_> {
    /// Returns a reader that begins at the start of the object.
    fn values(&self) -> Result<Values> {
        let file =
            self.file.try_clone().and_then(|mut file| file.rewind().map(|()| file)).map_err(read_failed)?;
        let input = Input::of(file, Path::new(self.name))?;

        self.check_encoding(&input.start)?;
        let is_container = [(".avro", b"Obj\x01"), (".parquet", b"PAR1")]
            .iter()
            .any(|(extension, magic)| self.name.ends_with(extension) && input.start.starts_with(*magic));

        // With an empty separator the object is not split, so any content can be imported as one value.
        if is_container && self.format != Format::Avro && !self.separator.is_empty() {
            return Err(Error::data(
                "it is an Avro or Parquet file, which this format.class would split at random places",
            ));
        }
        if self.is_backup && input.start.is_empty() && !self.separator.is_empty() {
            return Err(Error::data("it is empty, but a sink writes no object without a record"));
        }

        let separator = Separator {
            bytes: self.separator.to_vec(),
            ends_last_value: self.is_backup,
            expects_value: self.is_backup,
        };

        // `text(None, None)` reads text without a configured encoding. Outside a backup, the elements of a JSON array
        // are separate values.
        Ok(match self.format {
            Format::Json => Values::Json(JsonValues::new(input.text(None, None)?, !self.is_backup)?),
            Format::Avro => Values::Avro(Box::new(AvroReader::new(input.bytes())?)),
            Format::Bytes => Values::Bytes(input.bytes(), separator, Schema::bytes().into()),
            Format::Text if self.is_backup || self.separator != b"\n" => {
                Values::SeparatedText(input.bytes(), separator, Schema::string().into())
            }
            Format::Text => Values::Text(Box::new(input.text(None, None)?), Schema::string().into()),
        })
    }

    /// Refuses to split content that is still compressed. The `Content-Encoding` header alone does not prove
    /// compression, so the first bytes are checked too.
    fn check_encoding(&self, start: &[u8]) -> Result<()> {
        let is_binary = || std::str::from_utf8(start).is_err_and(|error| error.error_len().is_some());
        let is_compressed = |encoding: &str| match &*encoding.trim().to_ascii_lowercase() {
            "gzip" | "x-gzip" => {
                !self.name.to_ascii_lowercase().ends_with(".gz") && start.starts_with(b"\x1f\x8b")
            }
            "br" | "compress" | "deflate" | "zstd" => !start.starts_with(b"Obj\x01") && is_binary(),
            _ => false,
        };

        let is_read_whole = self.format == Format::Bytes && self.separator.is_empty();
        if !is_read_whole && self.encoding.split(',').any(is_compressed) {
            return Err(Error::data(format!(
                "its Content-Encoding is {:.100}, but only objects named *.gz are decompressed",
                self.encoding
            )));
        }
        Ok(())
    }

    /// Whether this object has a later record than the first record of the next object, which is in another directory.
    async fn is_interleaved(&self, store: &Store, object: &Routed) -> Result<bool> {
        let Some(next) = object.successor.filter(|next| !next.shares_directory && next.distance > 0) else {
            return Ok(false);
        };
        Ok(match Origin::of_object(store, self.name).await? {
            Some(origin) => u64::try_from(origin.last_offset).is_ok_and(|last| last >= next.offset),
            // A bad record is reported when it is read.
            None => self.count().is_ok_and(|count| count > next.distance),
        })
    }

    fn digest(&self) -> std::io::Result<String> {
        let (mut input, mut digest) = (BufReader::new(&self.file), Context::new(&SHA256));
        input.rewind()?;
        while let chunk @ [_, ..] = input.fill_buf()? {
            let length = chunk.len();
            digest.update(chunk);
            input.consume(length);
        }
        Ok(STANDARD.encode(digest.finish()))
    }

    fn count(&self) -> Result<u64> {
        let (mut values, mut count) = (self.values()?, 0);
        while values.next().map_err(|error| error.within(format!("record {}", count + 1)))?.is_some() {
            count += 1;
        }
        Ok(count)
    }
}

/// Returns the bytes up to the next separator, or all remaining bytes if the separator is empty.
fn read_separated_value(input: &mut dyn BufRead, separator: &mut Separator) -> Result<Option<Vec<u8>>> {
    let is_expected = std::mem::take(&mut separator.expects_value);
    let (is_required, separator) = (separator.ends_last_value, &*separator.bytes);
    let (mut input, mut value) = (input.take((ROW_MAX + separator.len() + 1) as u64), Vec::new());

    while input.read_until(separator.last().copied().unwrap_or(0), &mut value).map_err(read_failed)? > 0 {
        if !separator.is_empty() && value.ends_with(separator) {
            value.truncate(value.len() - separator.len());
            return Ok(Some(value));
        }
    }

    // The input or the size limit ended before a separator was found.
    if value.len() > ROW_MAX {
        return Err(Error::data(format!("a value is longer than {} MiB", ROW_MAX >> 20)));
    }
    let is_value = is_expected || !value.is_empty();
    if is_required && !separator.is_empty() && is_value {
        return Err(Error::data("it does not end with format.bytearray.separator, which must be the sink's"));
    }
    Ok(is_value.then_some(value))
}

impl Values {
    fn next(&mut self) -> Result<Option<SchemaAndValue>> {
        match self {
            Self::Json(values) => {
                values.next()?.map(|value| crate::common::json::read(value.get())).transpose()
            }
            Self::Avro(reader) => reader.next(),
            Self::Text(text, schema) => {
                Ok(text.line()?.map(|line| SchemaAndValue::new(schema.clone(), line)))
            }
            Self::SeparatedText(input, separator, schema) => {
                let text = read_separated_value(input, separator)?.map(String::from_utf8).transpose();
                let text = text.map_err(|_| Error::data("it is not UTF-8; use ByteArrayFormat"))?;
                Ok(text.map(|text| SchemaAndValue::new(schema.clone(), text)))
            }
            Self::Bytes(input, separator, schema) => Ok(read_separated_value(input, separator)?
                .map(|value| SchemaAndValue::new(schema.clone(), value))),
        }
    }
}

pub(super) struct Reader {
    /// The SHA-256 of the object, followed by the digests of the objects with its keys and headers.
    pub(super) digest: String,
    /// Whether reading this object before the next one changes the order of the partition's records.
    pub(super) is_interleaved: bool,
    values: Values,
    /// The objects with the keys, the headers and the metadata.
    companions: [Option<Values>; 3],
    deferred: Option<Error>,
}

impl Reader {
    /// Downloads an object and its companions, and checks that their records match. `separator` ends each value in the
    /// formats of bytes and text. Returns `None` if one of the objects was deleted or replaced since it was listed.
    pub(super) async fn open(
        store: &Store,
        object: &Routed,
        format: Format,
        separator: &[u8],
    ) -> Result<Option<Self>> {
        if let Some(missing) = object.missing {
            return Err(Error::data(match missing {
                Missing::Companion(part) => format!(
                    "the object with its {part} is missing. If the sink stopped storing {part}, restore the later objects from another \
                     topics.dir"
                ),
                Missing::Values => "it is missing, although its keys or headers are there. To continue without it, delete those".to_owned(),
            }));
        }

        let is_backup = object.partition.is_some();
        let listed = Listed::new(object.name.clone(), object.version.clone());
        let Some(Download { file, encoding }) = store.download(&listed).await? else { return Ok(None) };
        let main = Downloaded { file, encoding, name: &object.name, format, is_backup, separator };

        // A value that contains the separator is split into several records, which shows as more records than offsets.
        // The offsets up to the next object are a limit only if that object is in the same directory, because objects
        // in different directories may interleave.
        let is_separated = matches!(format, Format::Bytes | Format::Text);
        let limit =
            object.successor.filter(|next| is_separated && next.shares_directory).map(|next| next.distance);
        let listed_companions = [&object.keys, &object.headers, &object.metadata];
        let has_companion = listed_companions.iter().any(|companion| companion.is_some());

        // Counting reads the whole object, so it is left out if neither check below needs the count.
        let count = if has_companion || limit.is_some() { main.count()? } else { 0 };
        if let Some(limit) = limit.filter(|limit| count > *limit) {
            return Err(Error::data(format!(
                "it has {count} records for {limit} offsets: a value contains format.bytearray.separator, or the next object repeats \
                 records. mode=GENERIC reads it regardless"
            )));
        }

        let mut companions = [None, None, None];
        let mut digest = main.digest().map_err(read_failed)?;
        // Each companion needs as many records as the object, or values would be sent with the keys of other records.
        for (reader, companion) in companions.iter_mut().zip(listed_companions) {
            let Some(companion) = companion else { continue };
            let format = match companion.name.trim_end_matches(".gz").rsplit('.').next() {
                Some("avro") => Format::Avro,
                Some("bin") => Format::Bytes,
                _ => Format::Json,
            };
            let Some(Download { file, encoding }) = store.download(companion).await? else { return Ok(None) };
            let part = Downloaded { file, encoding, name: &companion.name, format, ..main };

            let companion_count = part.count().map_err(|error| error.within(part.name))?;
            if companion_count != count {
                return Err(Error::data(format!(
                    "it has {count} records, but {} has {companion_count}",
                    part.name
                )));
            }

            // The digest tells the task whether a new version has the content that it has read. It covers the values,
            // keys and headers.
            if !part.name.ends_with(".metadata") {
                digest += &part.digest().map_err(read_failed)?;
            }
            *reader = Some(part.values()?);
        }

        let is_interleaved = main.is_interleaved(store, object).await?;
        Ok(Some(Self { digest, is_interleaved, values: main.values()?, companions, deferred: None }))
    }

    /// Makes the next call of `next` return this error.
    pub(super) fn defer(&mut self, error: Error) {
        self.deferred = Some(error);
    }

    pub(super) fn next(&mut self, object: &Routed) -> Result<Option<ConnectRecord>> {
        if let Some(error) = self.deferred.take() {
            return Err(error);
        }

        let Some(value) = self.values.next()? else { return Ok(None) };
        let [key, headers, metadata] =
            self.companions.each_mut().map(|companion| companion.as_mut().map_or(Ok(None), Values::next));
        let metadata = RecordMetadata(metadata?.unwrap_or_default().value);
        let mut record = ConnectRecord {
            partition: object.partition,
            key: metadata.key(key?.unwrap_or_default())?,
            timestamp: metadata.timestamp(),
            ..ConnectRecord::new(object.topic.clone(), value)
        };

        if let Value::Array(headers) = headers?.unwrap_or_default().value {
            for (index, header) in headers.iter().enumerate() {
                let name = header
                    .field("key")
                    .and_then(Value::as_str)
                    .ok_or_else(|| Error::data("a header has no key"))?;
                record
                    .headers
                    .add(name, metadata.header(index, header.field("value").cloned().unwrap_or_default())?);
            }
        }
        Ok(Some(record))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_content_encoding_is_refused_only_if_compressed_bytes_would_be_split() {
        for (encoding, start, separator, is_read) in [
            ("gzip", &b"\x1f\x8b"[..], "\n", false),
            ("zstd", b"\x28\xb5\x2f\xfd", "\n", false),
            ("gzip", b"\x1f\x8b", "", true),
            ("gzip, br", b"text", "\n", true),
        ] {
            let object = Downloaded {
                file: tempfile::tempfile().unwrap(),
                encoding: encoding.to_owned(),
                name: "a",
                format: Format::Bytes,
                is_backup: false,
                separator: separator.as_bytes(),
            };
            assert_eq!(object.check_encoding(start).is_ok(), is_read, "{encoding}");
        }
    }
}
