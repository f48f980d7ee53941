//! The stream time of a store, which its operators share.
//!
//! Invariant: only processing advances the stream time. Restoring does not, because a changelog may be ahead of the
//! committed offsets: the input records after those offsets are processed again, and must find the windows that were
//! open for them.

use bytes::Bytes;

use super::engine::Engine;
use crate::error::BoxError;

/// The reserved engine key of a store's metadata: `latest i64 | sequence i64 | stream time i64 |`. Earlier releases
/// wrote only the first two fields.
const METADATA: &[u8] = &[2];

#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamTime {
    /// The highest timestamp that has reached the store's operators; -1 before the first record.
    pub(crate) now: i64,
    /// The highest window start, session end or version in the store.
    pub(super) latest: i64,
    /// The time up to which an aggregation has closed its windows. A longer grace period does not lower this time.
    pub(crate) closed: Option<i64>,
    /// Whether the time up to which final results were emitted is unknown, because a tool has set the offsets.
    pub(crate) lacks_emit_time: bool,
}

impl Default for StreamTime {
    fn default() -> Self {
        Self { now: -1, latest: -1, closed: None, lacks_emit_time: false }
    }
}

impl StreamTime {
    /// Advances the stream time to a timestamp, and returns the stream time.
    pub(crate) fn advance(&mut self, timestamp: i64) -> i64 {
        self.now = self.now.max(timestamp);
        self.now
    }

    /// Returns the time from which the store's retention is counted.
    pub(super) fn horizon(&self) -> i64 {
        self.latest.min(self.now)
    }

    /// Reads the time and the sequence number of the engine's checkpoint.
    pub(super) fn load(engine: &dyn Engine) -> Result<(Self, i32), BoxError> {
        let bytes = engine.get(METADATA)?.unwrap_or_default();
        let number = |index: usize| bytes.as_chunks().0.get(index).map(|bytes| i64::from_be_bytes(*bytes));
        let latest = number(0).unwrap_or(-1);
        Ok((
            Self { now: number(2).unwrap_or(latest), latest, ..Self::default() },
            number(1).unwrap_or(0).max(0) as i32,
        ))
    }

    /// Writes the time and the sequence number, to be persisted with the entries.
    pub(super) fn save(&self, engine: &mut dyn Engine, sequence: i32) -> Result<(), BoxError> {
        let bytes = [self.latest, sequence.into(), self.now].map(i64::to_be_bytes).concat();
        if engine.get(METADATA)?.is_some_and(|saved| saved == bytes) {
            return Ok(());
        }
        engine.put(Bytes::from_static(METADATA), bytes.into())
    }
}
