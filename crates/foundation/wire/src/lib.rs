//! Kafka's binary formats: protocol primitives, record batches, compression and checksums.
//!
//! The crate defines no API messages and opens no files or sockets. Malformed input yields an error, never a
//! panic.

pub mod batch;
pub mod builder;
pub mod compress;
pub mod control;
pub mod crc;
pub mod legacy;
pub mod murmur2;
pub mod output;
pub mod piece;
pub mod reader;
pub mod rebuild;
pub mod record;
pub mod schema_id;
pub mod validate;
pub mod varint;

#[cfg(test)]
mod goldens;
