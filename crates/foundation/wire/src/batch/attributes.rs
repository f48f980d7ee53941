//! The attributes of a batch: two bytes of flags.
//!
//! ```text
//! bit   15 … 7     6                5        4               3               2 … 0
//!       unused     delete horizon   control  transactional   timestamp type  compression type
//! ```

use crate::compress::CompressionType;

/// The raw attributes field. Unused bits are preserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Attributes(pub i16);

/// What the timestamps of a batch's records mean (`message.timestamp.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum TimestampType {
    /// The producer's time, one per record.
    #[default]
    CreateTime,
    /// The broker's time of the append, one for the whole batch: its max timestamp.
    LogAppendTime,
}

const COMPRESSION: i16 = 0b111;
const LOG_APPEND_TIME: i16 = 1 << 3;
const TRANSACTIONAL: i16 = 1 << 4;
const CONTROL: i16 = 1 << 5;
const DELETE_HORIZON: i16 = 1 << 6;

impl Attributes {
    /// Returns the compression codec, or its id if that is unknown (5, 6 or 7).
    #[inline]
    pub fn compression(self) -> Result<CompressionType, u8> {
        CompressionType::from_id((self.0 & COMPRESSION) as u8)
    }

    /// Whether the records are compressed, by a known codec or not.
    #[inline]
    pub fn is_compressed(self) -> bool {
        self.0 & COMPRESSION != 0
    }

    /// Returns the timestamp type.
    #[inline]
    pub fn timestamp_type(self) -> TimestampType {
        if self.0 & LOG_APPEND_TIME != 0 { TimestampType::LogAppendTime } else { TimestampType::CreateTime }
    }

    /// Whether the batch belongs to a transaction; its markers do too.
    #[inline]
    pub fn is_transactional(self) -> bool {
        self.0 & TRANSACTIONAL != 0
    }

    /// Whether the records are control records, which consumers never see.
    #[inline]
    pub fn is_control(self) -> bool {
        self.0 & CONTROL != 0
    }

    /// Returns whether the base timestamp is the delete horizon of the batch's tombstones or marker
    /// (KIP-534).
    #[inline]
    pub fn has_delete_horizon(self) -> bool {
        self.0 & DELETE_HORIZON != 0
    }

    /// Returns a copy with the codec set.
    pub fn with_compression(self, compression: CompressionType) -> Self {
        Self(self.0 & !COMPRESSION | i16::from(compression.id()))
    }

    /// Returns a copy with the timestamp type set.
    pub fn with_timestamp_type(self, timestamp_type: TimestampType) -> Self {
        self.with(LOG_APPEND_TIME, timestamp_type == TimestampType::LogAppendTime)
    }

    /// Returns a copy with the transactional flag set or cleared.
    pub fn with_transactional(self, transactional: bool) -> Self {
        self.with(TRANSACTIONAL, transactional)
    }

    /// Returns a copy with the control flag set or cleared.
    pub fn with_control(self, control: bool) -> Self {
        self.with(CONTROL, control)
    }

    /// Returns a copy with the delete horizon flag set or cleared.
    pub fn with_delete_horizon(self, delete_horizon: bool) -> Self {
        self.with(DELETE_HORIZON, delete_horizon)
    }

    fn with(self, flag: i16, set: bool) -> Self {
        Self(if set { self.0 | flag } else { self.0 & !flag })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flag_is_its_own_bit() {
        let plain = Attributes::default();
        let check = |attributes: Attributes, expect: i16| {
            assert_eq!(attributes.0, expect);
            assert_eq!(attributes.with_compression(CompressionType::None).0 & 7, 0);
        };
        check(plain.with_compression(CompressionType::Zstd), 4);
        check(plain.with_timestamp_type(TimestampType::LogAppendTime), 8);
        check(plain.with_transactional(true), 16);
        check(plain.with_control(true), 32);
        check(plain.with_delete_horizon(true), 64);
        check(Attributes(-1).with_control(false), !32);
        assert_eq!(Attributes(5).compression(), Err(5));
        assert_eq!(Attributes(0x0b).compression(), Ok(CompressionType::Lz4));
    }
}
