//! Kafka's binary formats: protocol primitives, record batches, compression and checksums.
//!
//! The crate defines no API messages and opens no files or sockets. Malformed input yields an error, never a panic.
//!
//! Read the modules in this order:
//!
//! 1. [`reader`], [`output`] and [`piece`] read and write the primitive types of API messages.
//! 2. [`batch`] and [`record`] describe the record batch format, and [`builder`] writes a batch.
//! 3. [`compress`], [`crc`] and [`varint`] are the codecs and checksums that batches use.
//! 4. [`validate`] is the leader's check of a produced batch, and [`rebuild`] filters a batch for compaction.
//! 5. [`control`], [`legacy`], [`schema_id`] and [`murmur2`] are small formats that stand alone.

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
