//! Writes Avro object container files.

use std::io::Write;

use bytes::Bytes;
use connect::{Error, Result};

/// A block ends after this many bytes.
const BLOCK_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Codec {
    Null,
    Deflate,
    Snappy,
    Zstandard,
}

impl Codec {
    pub(crate) const NAMES: [&str; 4] = ["null", "deflate", "snappy", "zstandard"];

    pub(crate) fn named(name: &str) -> Self {
        let index = Self::NAMES.iter().position(|known| known.eq_ignore_ascii_case(name));
        [Self::Null, Self::Deflate, Self::Snappy, Self::Zstandard][index.unwrap_or(0)]
    }

    fn compress(self, block: Vec<u8>) -> std::io::Result<Vec<u8>> {
        match self {
            Self::Null => Ok(block),
            Self::Deflate => {
                let mut encoder =
                    flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(&block).and_then(|()| encoder.finish())
            }
            Self::Snappy => {
                let mut checksum = flate2::Crc::new();
                checksum.update(&block);
                Ok([&snap::raw::Encoder::new().compress_vec(&block)?[..], &checksum.sum().to_be_bytes()]
                    .concat())
            }
            Self::Zstandard => zstd::encode_all(&*block, 0),
        }
    }
}

/// Appends Avro's encoding of a `long`: a zigzag varint.
pub(crate) fn put_long(file: &mut Vec<u8>, number: i64) {
    let mut rest = (number << 1 ^ number >> 63) as u64;
    while rest >= 0x80 {
        file.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    file.push(rest as u8);
}

pub(crate) fn put_bytes(file: &mut Vec<u8>, bytes: &[u8]) {
    put_long(file, bytes.len() as i64);
    file.extend_from_slice(bytes);
}

/// Returns a container file with these encoded records. `metadata` must have `avro.schema`.
pub(crate) fn write(metadata: &[(&str, &str)], codec: Codec, records: &[Bytes]) -> Result<Vec<u8>> {
    let mut file = b"Obj\x01".to_vec();
    put_long(&mut file, metadata.len() as i64 + 1);
    for (name, value) in metadata.iter().chain(&[("avro.codec", Codec::NAMES[codec as usize])]) {
        put_bytes(&mut file, name.as_bytes());
        put_bytes(&mut file, value.as_bytes());
    }
    put_long(&mut file, 0);
    let marker = uuid::Uuid::new_v4().into_bytes();
    file.extend(marker);

    // Each block has its number of records, its compressed bytes and the sync marker.
    let (mut block, mut count) = (Vec::new(), 0);
    for (index, record) in records.iter().enumerate() {
        block.extend_from_slice(record);
        count += 1;
        if block.len() >= BLOCK_BYTES || index + 1 == records.len() {
            put_long(&mut file, std::mem::take(&mut count));
            let compressed = codec
                .compress(std::mem::take(&mut block))
                .map_err(|error| Error::fatal(error.to_string()))?;
            put_bytes(&mut file, &compressed);
            file.extend(marker);
        }
    }
    Ok(file)
}
