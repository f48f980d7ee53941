//! The traits of all generated messages.

use wire::output::{EncodeError, Output};
use wire::reader::{DecodeError, Reader};

use crate::schema::Schema;

/// A struct that is part of a message, or the message itself.
pub trait Struct: Sized {
    /// The minimum encoded size in any version.
    const MIN: usize;

    /// Reads the struct at version `v`, which must be a valid version of its message.
    fn read(input: &mut Reader, v: i16) -> Result<Self, DecodeError>;

    /// Writes the struct at version `v`, which must be a valid version of its message.
    fn write(&self, out: &mut Output, v: i16) -> Result<(), EncodeError>;
}

/// A message: it has a name, versions and a definition.
pub trait Message: Struct {
    /// The definition.
    const SCHEMA: &'static Schema;

    /// Decodes a message at `version`. Trailing bytes are not consumed.
    ///
    /// # Errors
    /// The version is unsupported, or the bytes are malformed.
    fn decode(input: &mut Reader, version: i16) -> Result<Self, DecodeError> {
        if !Self::SCHEMA.has_version(version) {
            return Err(DecodeError::UnsupportedVersion { message: Self::SCHEMA.name, version });
        }
        Self::read(input, version)
    }

    /// Writes the message as `version`.
    ///
    /// # Errors
    /// The version is unsupported, or cannot represent a field's value.
    fn encode(&self, version: i16, out: &mut Output) -> Result<(), EncodeError> {
        if !Self::SCHEMA.has_version(version) {
            return Err(EncodeError::UnsupportedVersion { message: Self::SCHEMA.name, version });
        }
        self.write(out, version)
    }

    /// Returns how many bytes [`Message::encode`] writes. This costs as much as encoding the message, except that
    /// large `records` are neither copied nor read.
    ///
    /// # Errors
    /// Those of [`Message::encode`].
    fn size(&self, version: i16) -> Result<usize, EncodeError> {
        let mut out = Output::new();
        self.encode(version, &mut out)?;
        Ok(out.len())
    }
}
