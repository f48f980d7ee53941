//! MirrorMaker 2's internal records, in Kafka's format.
//!
//! ```text
//! heartbeat     key  source | target              value  version i16 | time in ms i64
//! checkpoint    key  group | topic | partition    value  version i16 | upstream i64 | downstream i64 | metadata
//! offset sync   key  topic | partition            value  upstream i64 | downstream i64
//! ```

use bytes::Bytes;
use wire::reader::{DecodeError, Reader};

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MirrorRecord {
    Heartbeat,
    Checkpoint,
    OffsetSync,
}

impl MirrorRecord {
    /// Formats the record like Kafka's `toString`.
    pub(crate) fn text(self, key: Option<Bytes>, value: Option<Bytes>) -> Result<String, DecodeError> {
        let mut key = Reader::new(key.unwrap_or_default());
        let mut value = Reader::new(value.unwrap_or_default());
        let string = |reader: &mut Reader| reader.nullable_string().map(Option::unwrap_or_default);
        Ok(match self {
            Self::Heartbeat => {
                let (source, target) = (string(&mut key)?, string(&mut key)?);

                // The version is skipped, here and in a checkpoint.
                value.i16()?;
                let time = value.i64()?;
                format!(
                    "Heartbeat{{sourceClusterAlias={source}, targetClusterAlias={target}, timestamp={time}}}"
                )
            }
            Self::Checkpoint => {
                let (group, topic, partition) = (string(&mut key)?, string(&mut key)?, key.i32()?);
                value.i16()?;
                let (upstream, downstream, metadata) = (value.i64()?, value.i64()?, string(&mut value)?);
                format!(
                    "Checkpoint{{consumerGroupId={group}, topicPartition={topic}-{partition}, upstreamOffset={upstream}, \
                     downstreamOffset={downstream}, metadata={metadata}}}"
                )
            }
            Self::OffsetSync => {
                let (topic, partition) = (string(&mut key)?, key.i32()?);
                let (upstream, downstream) = (value.i64()?, value.i64()?);
                format!(
                    "OffsetSync{{topicPartition={topic}-{partition}, upstreamOffset={upstream}, \
                     downstreamOffset={downstream}}}"
                )
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_print_themselves_as_kafkas_do() {
        let check = |record: MirrorRecord, key: &'static [u8], value: &[i64], end: &[u8], expect: &str| {
            let mut bytes = if record == MirrorRecord::OffsetSync { vec![] } else { vec![0, 0] };
            value.iter().for_each(|number| bytes.extend(number.to_be_bytes()));
            bytes.extend(end);
            assert_eq!(record.text(Some(Bytes::from_static(key)), Some(bytes.into())).unwrap(), expect);
        };
        let expect = "Heartbeat{sourceClusterAlias=a, targetClusterAlias=bc, timestamp=7}";
        check(MirrorRecord::Heartbeat, b"\0\x01a\0\x02bc", &[7], b"", expect);
        let expect = "Checkpoint{consumerGroupId=g, topicPartition=t-3, upstreamOffset=5, downstreamOffset=6, metadata=m}";
        check(MirrorRecord::Checkpoint, b"\0\x01g\0\x01t\0\0\0\x03", &[5, 6], b"\0\x01m", expect);
        let expect = "OffsetSync{topicPartition=t-3, upstreamOffset=5, downstreamOffset=6}";
        check(MirrorRecord::OffsetSync, b"\0\x01t\0\0\0\x03", &[5, 6], b"", expect);
        assert!(MirrorRecord::Heartbeat.text(None, None).is_err());
    }
}
