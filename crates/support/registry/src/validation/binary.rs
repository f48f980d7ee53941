//! What the checks of Avro and Protobuf share.

use std::fmt;

use prost_reflect::prost::encoding::decode_varint;

/// Why data does not match its schema. It names fields, and never quotes their values.
#[derive(Debug)]
pub(super) struct Mismatch {
    /// The enclosing fields, innermost first.
    path: Vec<String>,
    problem: &'static str,
}

pub(super) const CUT_OFF: &str = "the data ends too early";
pub(super) const TOO_DEEP: &str = "the data is nested too deeply";

impl Mismatch {
    #[cold]
    pub(super) fn in_field(mut self, name: &str) -> Self {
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

pub(super) fn check_utf8(bytes: &[u8]) -> Result<(), &'static str> {
    if bytes.is_ascii() || str::from_utf8(bytes).is_ok() { Ok(()) } else { Err("a string is not UTF-8") }
}

pub(super) fn take_varint(data: &mut &[u8]) -> Result<u64, &'static str> {
    const VARINT_BYTES_MAX: usize = 10;
    let problem = if data.len() < VARINT_BYTES_MAX { CUT_OFF } else { "a number has more than 64 bits" };
    decode_varint(data).map_err(|_| problem)
}
