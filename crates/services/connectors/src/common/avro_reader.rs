//! Reads Avro object container files, one block at a time.

use std::collections::HashMap;
use std::io::{BufRead, Read};

use bytes::Bytes;
use connect::converter::AvroDecoder;
use connect::{Error, Result, SchemaAndValue};

use super::avro_file::Codec;
use super::file_decoding::{WHOLE_MAX, read_failed};

pub(crate) struct AvroReader {
    input: Box<dyn BufRead + Send>,
    decoder: AvroDecoder,
    codec: Codec,
    marker: [u8; 16],
    /// The unread part of the current block.
    block: Bytes,
    /// The number of unread records in `block`.
    remaining: u64,
}

fn truncated(error: std::io::Error) -> Error {
    read_failed(error).within("the Avro file is truncated or corrupt")
}

fn array<const N: usize>(input: &mut dyn BufRead) -> Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes).map_err(truncated)
}

/// Reads Avro's encoding of a `long`: a zigzag varint.
fn long(input: &mut dyn BufRead) -> Result<i64> {
    let mut bits = 0_u64;
    for shift in (0..64).step_by(7) {
        let [byte] = array(input)?;
        bits |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok((bits >> 1) as i64 ^ -((bits & 1) as i64));
        }
    }
    Err(Error::data("the Avro file has an invalid number"))
}

fn too_large() -> Error {
    Error::data(format!("the Avro file is corrupt, or has a block of more than {} MiB", WHOLE_MAX >> 20))
}

fn bytes(input: &mut dyn BufRead) -> Result<Vec<u8>> {
    let length =
        u64::try_from(long(input)?).ok().filter(|length| *length <= WHOLE_MAX).ok_or_else(too_large)?;
    let mut bytes = Vec::new();
    if input.take(length).read_to_end(&mut bytes).map_err(truncated)? as u64 == length {
        Ok(bytes)
    } else {
        Err(truncated(std::io::ErrorKind::UnexpectedEof.into()))
    }
}

fn decompress(codec: Codec, block: Vec<u8>) -> Result<Vec<u8>> {
    let corrupt =
        |error: &dyn std::fmt::Display| Error::data(format!("cannot decompress an Avro block: {error}"));
    let read_all = |reader: &mut dyn Read| {
        let mut bytes = Vec::new();
        let length = reader.take(WHOLE_MAX + 1).read_to_end(&mut bytes).map_err(|error| corrupt(&error))?;
        if length as u64 > WHOLE_MAX { Err(too_large()) } else { Ok(bytes) }
    };

    match codec {
        Codec::Null => Ok(block),
        Codec::Deflate => read_all(&mut flate2::read::DeflateDecoder::new(&*block)),
        Codec::Zstandard => read_all(&mut zstd::Decoder::new(&*block).map_err(|error| corrupt(&error))?),
        Codec::Snappy => {
            let (data, checksum) = block.split_last_chunk().ok_or_else(|| corrupt(&"it has no checksum"))?;
            if snap::raw::decompress_len(data).map_err(|error| corrupt(&error))? as u64 > WHOLE_MAX {
                return Err(too_large());
            }
            let bytes = snap::raw::Decoder::new().decompress_vec(data).map_err(|error| corrupt(&error))?;
            let mut actual = flate2::Crc::new();
            actual.update(&bytes);
            if actual.sum() == u32::from_be_bytes(*checksum) {
                Ok(bytes)
            } else {
                Err(corrupt(&"wrong checksum"))
            }
        }
    }
}

impl AvroReader {
    /// Reads the file's header: the magic bytes, the metadata with the schema and the codec, and the sync marker.
    pub(crate) fn new(mut input: Box<dyn BufRead + Send>) -> Result<Self> {
        if !input.fill_buf().map_err(read_failed)?.starts_with(b"Obj\x01") {
            return Err(Error::data("the file is not an Avro container file"));
        }
        input.consume(4);

        // The metadata is an Avro map: blocks of entries up to an empty block. A size in bytes follows a negative
        // count.
        let mut metadata = HashMap::new();
        while let Some(count) = Some(long(&mut input)?).filter(|count| *count != 0) {
            if count < 0 {
                let _size = long(&mut input)?;
            }
            for _ in 0..count.unsigned_abs() {
                metadata.insert(bytes(&mut input)?, bytes(&mut input)?);
            }
        }

        let text = |name: &str| metadata.get(name.as_bytes()).map(|value| String::from_utf8_lossy(value));
        let codec = text("avro.codec").unwrap_or("null".into());
        if !Codec::NAMES.contains(&&*codec) {
            return Err(Error::data(format!(
                "the Avro codec {codec:.40} is not one of {}",
                Codec::NAMES.join(", ")
            )));
        }

        Ok(Self {
            decoder: AvroDecoder::new(&text("avro.schema").unwrap_or_default())?,
            codec: Codec::named(&codec),
            marker: array(&mut input)?,
            input,
            block: Bytes::new(),
            remaining: 0,
        })
    }

    pub(crate) fn next(&mut self) -> Result<Option<SchemaAndValue>> {
        while self.remaining == 0 {
            if !self.block.is_empty() {
                return Err(Error::data("an Avro block has more bytes than its records"));
            }
            if self.input.fill_buf().map_err(truncated)?.is_empty() {
                return Ok(None);
            }

            let (count, block) = (long(&mut self.input)?, bytes(&mut self.input)?);
            if array(&mut self.input)? != self.marker {
                return Err(Error::data(
                    "the Avro file is corrupt: a block does not end with the sync marker",
                ));
            }

            self.block = decompress(self.codec, block)?.into();
            // Records can be empty, so their number needs a limit of its own.
            let limit = self.block.len() as u64 + (1 << 20);
            self.remaining =
                u64::try_from(count).ok().filter(|count| *count <= limit).ok_or_else(too_large)?;
        }

        self.remaining -= 1;
        self.decoder.decode(&mut self.block).map(Some)
    }
}
