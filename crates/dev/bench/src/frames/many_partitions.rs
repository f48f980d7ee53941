//! Produce and Fetch for several partitions of one topic.

use base::uuid::Uuid;
use bytes::Bytes;

use super::{FETCH, FetchTerms, PRODUCE, answer_body, expect_one, finish, header, refuse};
use crate::batch::next_offset;
use crate::error::{Error, Result};

/// The next request of an incremental fetch session.
#[derive(Default)]
pub(crate) struct SessionFetch {
    pub(crate) session_id: i32,
    pub(crate) epoch: i32,
    /// The partitions whose fetch offset has changed, with that offset.
    pub(crate) offsets: Vec<(i32, i64)>,
}

/// Encodes a Produce request with acks=all, and one batch for each partition.
pub(crate) fn produce(topic: Uuid, batches: &[(i32, Bytes)]) -> Vec<u8> {
    let mut frame = header(PRODUCE, 13);
    frame.put_uvarint(0); // no transactional id
    frame.put_i16(-1); // acks
    frame.put_i32(60_000); // timeout, ms
    frame.put_uvarint(2);
    frame.put_uuid(topic);
    frame.put_uvarint(batches.len() as u32 + 1);
    for (partition, batch) in batches {
        frame.put_i32(*partition);
        frame.put_uvarint(batch.len() as u32 + 1);
        frame.put_slice(batch);
        frame.put_uvarint(0);
    }
    frame.put_slice(&[0, 0]); // tags of topic and request
    finish(frame)
}

/// Checks each partition of a Produce response for an error code.
pub(crate) fn check_produced(answer: Bytes) -> Result<()> {
    let mut reader = answer_body(answer)?;
    expect_one(reader.uvarint()?, "topic")?;
    reader.skip(16)?;
    for _ in 1..reader.uvarint()? {
        reader.skip(4)?;
        refuse("Produce", reader.i16()?)?;
        reader.skip(3 * 8 + 3)?; // two offsets and a time; no record errors, message or tags
    }
    Ok(())
}

impl SessionFetch {
    /// Encodes the request, with the Java consumer's limits.
    pub(crate) fn encode(&self, topic: Uuid) -> Vec<u8> {
        let terms = FetchTerms::default();
        let mut frame = header(FETCH, 17);
        frame.put_i32(terms.wait_ms);
        frame.put_i32(1); // min bytes
        frame.put_i32(terms.bytes_max);
        frame.put_i8(0); // read uncommitted
        frame.put_i32(self.session_id);
        frame.put_i32(self.epoch);
        frame.put_uvarint(2);
        frame.put_uuid(topic);
        frame.put_uvarint(self.offsets.len() as u32 + 1);
        for (partition, offset) in &self.offsets {
            frame.put_i32(*partition);
            frame.put_i32(-1); // current leader epoch
            frame.put_i64(*offset);
            frame.put_i32(-1); // last fetched epoch
            frame.put_i64(-1); // log start offset
            frame.put_i32(terms.partition_bytes_max);
            frame.put_uvarint(0);
        }
        frame.put_slice(&[0, 1, 1, 0]); // the topic's tags, nothing forgotten, rack "", tags
        finish(frame)
    }

    /// Returns the request that follows this one's response.
    pub(crate) fn next(&self, answer: Bytes) -> Result<Self> {
        let mut reader = answer_body(answer)?;
        reader.skip(4)?; // throttle time
        refuse("Fetch", reader.i16()?)?;
        let session_id = reader.i32()?;
        if session_id == 0 {
            return Err(Error::Answer("the broker has no room for a fetch session".to_owned()));
        }
        let mut offsets = Vec::new();
        for _ in 1..reader.uvarint()? {
            reader.skip(16)?;
            for _ in 1..reader.uvarint()? {
                let partition = reader.i32()?;
                refuse("Fetch", reader.i16()?)?;
                reader.skip(3 * 8 + 1 + 4)?; // three offsets, no aborted transactions, the preferred replica
                let records = reader.compact_nullable_bytes()?.unwrap_or_default();
                offsets.extend(next_offset(&records).map(|offset| (partition, offset)));
                reader.skip(1)?; // no tags
            }
            reader.skip(1)?;
        }
        Ok(Self { session_id, epoch: self.epoch + 1, offsets })
    }
}
