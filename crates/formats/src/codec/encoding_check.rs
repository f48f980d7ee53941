//! Walks over encoded Avro and Protobuf values and checks them against their schema, without building them.
//!
//! The schema registry validates whole records in this way, and SQL skips the columns that a query does not use.

pub mod avro;
pub mod protobuf;

use std::fmt;

use super::varint;

/// Why data does not match its schema. It names fields, and never quotes their values.
#[derive(Debug)]
pub struct Mismatch {
    /// The enclosing fields, innermost first.
    path: Vec<String>,
    problem: &'static str,
}

/// Skipping gives up on values that are nested more deeply, and leaves them to the decoder.
const SKIPPED_DEPTH_MAX: usize = 32;

const CUT_OFF: &str = "the data ends too early";
const TOO_DEEP: &str = "the data is nested too deeply";

impl Mismatch {
    #[cold]
    fn in_field(mut self, name: &str) -> Self {
        self.path.push(name.to_owned());
        self
    }
}

impl From<&'static str> for Mismatch {
    fn from(problem: &'static str) -> Self {
        Self { path: Vec::new(), problem }
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.problem)?;
        let mut separator = ", in the field ";
        for name in self.path.iter().rev() {
            write!(f, "{separator}{name}")?;
            separator = ".";
        }
        Ok(())
    }
}

impl std::error::Error for Mismatch {}

#[inline]
fn check_utf8(bytes: &[u8]) -> Result<(), &'static str> {
    if bytes.is_ascii() || simdutf8::basic::from_utf8(bytes).is_ok() {
        Ok(())
    } else {
        Err("a string is not UTF-8")
    }
}

#[inline]
fn take_varint(data: &mut &[u8]) -> Result<u64, &'static str> {
    const VARINT_BYTES_MAX: usize = 10;
    let problem = if data.len() < VARINT_BYTES_MAX { CUT_OFF } else { "a number has more than 64 bits" };
    varint::take_varint(data).ok_or(problem)
}
