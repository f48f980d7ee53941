//! The offset commit metadata that lets a task resume with its partition time and window close times. The
//! format is Kafka Streams', so either library can take over from the other.
//!
//! ```text
//! base64( version u8 = 2 | partition time i64 | count u32 | (length u32 | store | close time i64) … )
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf, BufMut};

const VERSION: u8 = 2;

/// Times that were committed with an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Times {
    /// The partition time: the highest timestamp seen in the partition.
    pub(crate) partition: i64,
    /// The time up to which final results were emitted, by store.
    pub(crate) closed: BTreeMap<Arc<str>, i64>,
}

impl Default for Times {
    fn default() -> Self {
        Self { partition: -1, closed: BTreeMap::new() }
    }
}

impl Times {
    pub(crate) fn encode(&self) -> String {
        let mut bytes = vec![VERSION];
        bytes.put_i64(self.partition);
        if !self.closed.is_empty() {
            bytes.put_u32(self.closed.len() as u32);
        }
        for (store, time) in &self.closed {
            bytes.put_u32(store.len() as u32);
            bytes.put_slice(store.as_bytes());
            bytes.put_i64(*time);
        }
        BASE64_STANDARD.encode(bytes)
    }

    /// Decodes the metadata. Returns the default if it is malformed.
    pub(crate) fn decode(text: &str) -> Self {
        let bytes = BASE64_STANDARD.decode(text).unwrap_or_default();
        decode(&bytes).unwrap_or_default()
    }
}

fn decode(mut bytes: &[u8]) -> Option<Times> {
    let version = bytes.try_get_u8().ok()?;
    let mut times = Times { partition: bytes.try_get_i64().ok()?, closed: BTreeMap::new() };
    if version == VERSION && !bytes.is_empty() {
        for _ in 0..bytes.try_get_u32().ok()? {
            let length = bytes.try_get_u32().ok()? as usize;
            let (store, rest) = bytes.split_at_checked(length)?;
            bytes = rest;
            times.closed.insert(std::str::from_utf8(store).ok()?.into(), bytes.try_get_i64().ok()?);
        }
    }
    Some(times)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_kafkas_form() {
        let none = Times { partition: 1000, closed: BTreeMap::new() };
        assert_eq!(none.encode(), "AgAAAAAAAAPo");
        assert_eq!(Times::decode("AgAAAAAAAAPo"), none);
        let times = Times { partition: 7, closed: [("store".into(), 5)].into() };
        assert_eq!(Times::decode(&times.encode()), times);
        for broken in ["", "?", "Ag==", "AgAAAAAAAAPoAAAA"] {
            assert_eq!(Times::decode(broken), Times::default(), "{broken}");
        }
    }
}
