//! Encoders for the few requests that the benchmarks need, and parsers for their responses.
//!
//! They are handwritten, so that the generator shares no message code with the brokers that it measures. The
//! versions are those that a current Java client uses with Kafka 4.3, so topics are named by id. All requests
//! use request header version 2:
//! ```text
//! 0      4     6         8                12         14      19     20
//! ┌──────┬─────┬─────────┬────────────────┬──────────┬───────┬──────┐
//! │length│ api │ version │ correlation id │ 5        │ bench │ tags │ body…
//! └──────┴─────┴─────────┴────────────────┴──────────┴───────┴──────┘
//! ```
//! Invariant: a produce or fetch frame has its variable fields at the positions that the constants name.

pub(crate) mod many_partitions;

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use bytes::Bytes;
use wire::output::Output;
use wire::reader::Reader;

use crate::batch::in_memory;
use crate::error::{Error, Result};

/// Produce's API key.
pub const PRODUCE: i16 = 0;
/// Fetch's API key.
pub const FETCH: i16 = 1;
/// OffsetCommit's API key.
pub const OFFSET_COMMIT: i16 = 8;
/// FindCoordinator's API key.
pub const FIND_COORDINATOR: i16 = 10;
const API_VERSIONS: i16 = 18;
const INIT_PRODUCER_ID: i16 = 22;
/// JoinGroup's API key.
pub const JOIN_GROUP: i16 = 11;
/// Heartbeat's API key.
pub const HEARTBEAT: i16 = 12;
/// SyncGroup's API key.
pub const SYNC_GROUP: i16 = 14;
/// CreateTopics's API key.
pub const CREATE_TOPICS: i16 = 19;
/// DeleteTopics's API key.
pub const DELETE_TOPICS: i16 = 20;
/// IncrementalAlterConfigs's API key.
pub const INCREMENTAL_ALTER_CONFIGS: i16 = 44;

/// Position of the correlation id in a request frame.
pub const CORRELATION_AT: usize = 8;
/// Bytes before a request's body.
pub const HEADER_SIZE: usize = 20;
/// Position of a produce's topic id.
pub const PRODUCE_TOPIC_AT: usize = HEADER_SIZE + 8;
/// Position of the length of a produce's records.
pub const PRODUCE_RECORDS_AT: usize = PRODUCE_TOPIC_AT + 16 + 5;
/// Bytes after a produce's records: three empty tagged-field sections.
pub const PRODUCE_TAIL: usize = 3;
/// Position of a fetch's `max_wait_ms`.
pub const FETCH_WAIT_AT: usize = HEADER_SIZE;
/// Position of a fetch's topic id.
pub const FETCH_TOPIC_AT: usize = HEADER_SIZE + 22;
/// Position of a fetch's offset.
pub const FETCH_OFFSET_AT: usize = FETCH_TOPIC_AT + 16 + 9;
/// An upper bound on the bytes before the records in a response to [`fetch`].
pub const FETCH_ANSWER_HEAD: usize = 96;

/// The limits of a fetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchTerms {
    /// How long the broker may wait for data, in milliseconds.
    pub wait_ms: i32,
    /// The maximum size of the whole response, in bytes.
    pub bytes_max: i32,
    /// The maximum size of the partition's data, in bytes.
    pub partition_bytes_max: i32,
}

/// The Java consumer's defaults.
impl Default for FetchTerms {
    fn default() -> Self {
        Self { wait_ms: 500, bytes_max: 50 << 20, partition_bytes_max: 1 << 20 }
    }
}

/// The fields of a fetch response that precede the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchAnswer {
    /// The high watermark.
    pub high_watermark: i64,
    /// The position of the records, counted from after the length prefix.
    pub records_at: usize,
    /// The size of the records in bytes.
    pub records_length: usize,
}

/// Encodes a CreateTopics request with replication factor 1. `settings` are topic configs.
pub fn create_topic(name: &str, partitions: i32, settings: &[(&str, &str)]) -> Vec<u8> {
    let mut frame = header(CREATE_TOPICS, 7);
    frame.put_uvarint(2); // one topic
    put_text(&mut frame, name);
    frame.put_i32(partitions);
    frame.put_i16(1); // replication factor
    frame.put_uvarint(1); // no assignments
    frame.put_uvarint(settings.len() as u32 + 1);
    for (key, value) in settings {
        put_text(&mut frame, key);
        put_text(&mut frame, value);
        frame.put_uvarint(0);
    }
    frame.put_uvarint(0);
    frame.put_i32(10_000); // timeout, ms
    frame.put_bool(false);
    frame.put_uvarint(0);
    finish(frame)
}

/// Parses a CreateTopics response and returns the topic id.
pub fn created_topic(answer: Bytes) -> Result<Uuid> {
    let mut reader = answer_body(answer)?;
    reader.skip(4)?; // throttle time
    expect_one(reader.uvarint()?, "topic")?;
    reader.compact_nullable_string()?;
    let id = reader.uuid()?;
    refuse("CreateTopics", reader.i16()?)?;
    Ok(id)
}

/// Encodes a DeleteTopics request by name.
pub fn delete_topic(name: &str) -> Vec<u8> {
    let mut frame = header(DELETE_TOPICS, 6);
    frame.put_uvarint(2);
    put_text(&mut frame, name);
    frame.put_uuid(Uuid::ZERO);
    frame.put_uvarint(0);
    frame.put_i32(10_000);
    frame.put_uvarint(0);
    finish(frame)
}

/// Checks a DeleteTopics response for an error code.
pub fn deleted_topic(answer: Bytes) -> Result<()> {
    let mut reader = answer_body(answer)?;
    reader.skip(4)?;
    expect_one(reader.uvarint()?, "topic")?;
    reader.compact_nullable_string()?;
    reader.uuid()?;
    refuse("DeleteTopics", reader.i16()?)
}

/// Encodes an IncrementalAlterConfigs request that sets topic configs.
pub fn alter_topic(name: &str, settings: &[(&str, &str)]) -> Vec<u8> {
    let mut frame = header(INCREMENTAL_ALTER_CONFIGS, 1);
    frame.put_uvarint(2); // one resource
    frame.put_i8(2); // a topic
    put_text(&mut frame, name);
    frame.put_uvarint(settings.len() as u32 + 1);
    for (key, value) in settings {
        put_text(&mut frame, key);
        frame.put_i8(0); // set
        put_text(&mut frame, value);
        frame.put_uvarint(0);
    }
    frame.put_uvarint(0);
    frame.put_bool(false);
    frame.put_uvarint(0);
    finish(frame)
}

/// Checks an IncrementalAlterConfigs response for an error code.
pub fn altered_topic(answer: Bytes) -> Result<()> {
    let mut reader = answer_body(answer)?;
    reader.skip(4)?;
    expect_one(reader.uvarint()?, "resource")?;
    refuse("IncrementalAlterConfigs", reader.i16()?)
}

/// Encodes a Produce request with one batch for one partition, and acks=1.
pub fn produce(topic: Uuid, partition: i32, batch: &[u8]) -> Vec<u8> {
    let mut frame = header(PRODUCE, 13);
    frame.put_uvarint(0); // no transactional id
    frame.put_i16(1); // acks
    frame.put_i32(30_000); // timeout, ms
    frame.put_uvarint(2);
    debug_assert_eq!(frame.len(), PRODUCE_TOPIC_AT);
    frame.put_uuid(topic);
    frame.put_uvarint(2);
    frame.put_i32(partition);
    debug_assert_eq!(frame.len(), PRODUCE_RECORDS_AT);
    frame.put_uvarint(batch.len() as u32 + 1);
    frame.put_slice(batch);
    frame.put_slice(&[0; PRODUCE_TAIL]);
    finish(frame)
}

/// Changes a frame from [`produce`] to acks=all.
pub fn await_all_replicas(produce: &mut [u8]) {
    const ACKS_AT: usize = PRODUCE_TOPIC_AT - 1 - 4 - 2;
    debug_assert_eq!(produce[ACKS_AT..ACKS_AT + 2], [0, 1]);
    produce[ACKS_AT..ACKS_AT + 2].copy_from_slice(&(-1i16).to_be_bytes());
}

/// Parses a Produce response, without its length prefix, and returns the base offset.
pub fn produced(answer: &[u8]) -> Result<i64> {
    const ERROR_AT: usize = 4 + 1 + 1 + 16 + 1 + 4;
    if answer.len() < ERROR_AT + 10 || answer[5] != 2 || answer[22] != 2 {
        return Err(Error::Answer(format!("{} bytes for a produce of one batch", answer.len())));
    }
    refuse("Produce", i16::from_be_bytes([answer[ERROR_AT], answer[ERROR_AT + 1]]))?;
    Ok(i64::from_be_bytes(answer[ERROR_AT + 2..ERROR_AT + 10].try_into().expect("eight bytes")))
}

/// Checks a Produce response for an error code.
pub fn acked(answer: &[u8]) -> Result<()> {
    produced(answer).map(drop)
}

/// Encodes a FindCoordinator request for a group.
pub fn find_coordinator(group: &str) -> Vec<u8> {
    let mut frame = header(FIND_COORDINATOR, 3);
    put_text(&mut frame, group);
    frame.put_i8(0); // a group
    frame.put_uvarint(0);
    finish(frame)
}

/// Encodes an ApiVersions request.
pub fn api_versions() -> Vec<u8> {
    let mut frame = header(API_VERSIONS, 3);
    put_text(&mut frame, "bench");
    put_text(&mut frame, "0");
    frame.put_uvarint(0);
    finish(frame)
}

/// Encodes an InitProducerId request for a transactional id.
pub fn init_producer(id: &str) -> Vec<u8> {
    let mut frame = header(INIT_PRODUCER_ID, 4);
    put_text(&mut frame, id);
    frame.put_i32(60_000); // timeout of a transaction, ms
    frame.put_i64(-1); // no producer id yet
    frame.put_i16(-1);
    frame.put_uvarint(0);
    finish(frame)
}

/// Checks an InitProducerId response for an error code.
pub fn inited_producer(answer: Bytes) -> Result<()> {
    let mut reader = answer_body(answer)?;
    reader.skip(4)?; // throttle time
    refuse("InitProducerId", reader.i16()?)
}

/// Checks a FindCoordinator response for an error code.
pub fn found_coordinator(answer: Bytes) -> Result<()> {
    let mut reader = answer_body(answer)?;
    reader.skip(4)?; // throttle time
    refuse("FindCoordinator", reader.i16()?)
}

/// Encodes an OffsetCommit request for a topic's first `partitions` partitions, without a member id or
/// generation.
pub fn commit(group: &str, topic: Uuid, partitions: i32, offset: i64) -> Vec<u8> {
    let mut frame = header(OFFSET_COMMIT, 10);
    put_text(&mut frame, group);
    frame.put_i32(-1); // generation
    put_text(&mut frame, ""); // member
    frame.put_uvarint(0); // no instance
    frame.put_uvarint(2);
    frame.put_uuid(topic);
    frame.put_uvarint(partitions as u32 + 1);
    for partition in 0..partitions {
        frame.put_i32(partition);
        frame.put_i64(offset);
        frame.put_i32(-1); // leader epoch
        frame.put_uvarint(1); // metadata ""
        frame.put_uvarint(0);
    }
    frame.put_uvarint(0);
    frame.put_uvarint(0);
    finish(frame)
}

/// Checks the first partition of an OffsetCommit response for an error code.
pub fn committed(answer: &[u8]) -> Result<()> {
    let head = Bytes::copy_from_slice(&answer[..answer.len().min(64)]);
    let mut reader = answer_body(head)?;
    reader.skip(4)?; // throttle time
    expect_one(reader.uvarint()?, "topic")?;
    reader.skip(16)?;
    reader.uvarint()?;
    reader.skip(4)?;
    refuse("OffsetCommit", reader.i16()?)
}

/// Encodes a JoinGroup request of a static member, which needs no member id beforehand.
pub fn join(group: &str, session_ms: i32) -> Vec<u8> {
    let mut frame = header(JOIN_GROUP, 9);
    put_text(&mut frame, group);
    frame.put_i32(session_ms);
    frame.put_i32(session_ms); // for a rebalance
    put_text(&mut frame, ""); // member
    put_text(&mut frame, "bench"); // instance
    put_text(&mut frame, "bench"); // type of protocol
    frame.put_uvarint(2);
    put_text(&mut frame, "none");
    put_text(&mut frame, "");
    frame.put_uvarint(0);
    frame.put_uvarint(0); // no reason
    frame.put_uvarint(0);
    finish(frame)
}

/// Parses a JoinGroup response and returns the generation and member id.
pub fn joined(answer: Bytes) -> Result<(i32, String)> {
    let mut reader = answer_body(answer)?;
    reader.skip(4)?; // throttle time
    refuse("JoinGroup", reader.i16()?)?;
    let generation = reader.i32()?;
    for _ in 0..3 {
        reader.compact_nullable_string()?; // type and name of the protocol, leader
    }
    reader.skip(1)?; // whether to skip the assignment
    Ok((generation, reader.compact_nullable_string()?.unwrap_or_default()))
}

/// Encodes a SyncGroup request in which a group's only member gives itself an assignment.
pub fn sync(group: &str, generation: i32, member: &str) -> Vec<u8> {
    let mut frame = header(SYNC_GROUP, 5);
    put_text(&mut frame, group);
    frame.put_i32(generation);
    put_text(&mut frame, member);
    put_text(&mut frame, "bench"); // instance
    put_text(&mut frame, "bench"); // type and name of the protocol
    put_text(&mut frame, "none");
    frame.put_uvarint(2);
    put_text(&mut frame, member);
    put_text(&mut frame, "all");
    frame.put_uvarint(0);
    frame.put_uvarint(0);
    finish(frame)
}

/// Checks a SyncGroup response for an error code.
pub fn synced(answer: Bytes) -> Result<()> {
    let mut reader = answer_body(answer)?;
    reader.skip(4)?; // throttle time
    refuse("SyncGroup", reader.i16()?)
}

/// Encodes a Heartbeat request.
pub fn heartbeat(group: &str, generation: i32, member: &str) -> Vec<u8> {
    let mut frame = header(HEARTBEAT, 4);
    put_text(&mut frame, group);
    frame.put_i32(generation);
    put_text(&mut frame, member);
    put_text(&mut frame, "bench"); // instance
    frame.put_uvarint(0);
    finish(frame)
}

/// Checks a Heartbeat response for an error code.
pub fn heard(answer: Bytes) -> Result<()> {
    let mut reader = answer_body(answer)?;
    reader.skip(4)?; // throttle time
    refuse("Heartbeat", reader.i16()?)
}

/// Encodes a consumer's Fetch request for one partition, without a fetch session.
pub fn fetch(topic: Uuid, partition: i32, offset: i64, terms: FetchTerms) -> Vec<u8> {
    let mut frame = header(FETCH, 17);
    debug_assert_eq!(frame.len(), FETCH_WAIT_AT);
    frame.put_i32(terms.wait_ms);
    frame.put_i32(1); // min bytes
    frame.put_i32(terms.bytes_max);
    frame.put_i8(0); // read uncommitted
    frame.put_i32(0); // session id
    frame.put_i32(-1); // session epoch: none
    frame.put_uvarint(2);
    debug_assert_eq!(frame.len(), FETCH_TOPIC_AT);
    frame.put_uuid(topic);
    frame.put_uvarint(2);
    frame.put_i32(partition);
    frame.put_i32(-1); // current leader epoch
    debug_assert_eq!(frame.len(), FETCH_OFFSET_AT);
    frame.put_i64(offset);
    frame.put_i32(-1); // last fetched epoch
    frame.put_i64(-1); // log start offset
    frame.put_i32(terms.partition_bytes_max);
    frame.put_slice(&[0, 0]); // tags of partition and topic
    frame.put_uvarint(1); // nothing forgotten
    frame.put_uvarint(1); // rack ""
    frame.put_uvarint(0);
    finish(frame)
}

/// Parses a Fetch response up to its records. `answer` excludes the length prefix, and its first
/// [`FETCH_ANSWER_HEAD`] bytes suffice.
pub fn fetched(answer: &[u8]) -> Result<FetchAnswer> {
    let head = Bytes::copy_from_slice(&answer[..answer.len().min(FETCH_ANSWER_HEAD)]);
    let mut reader = answer_body(head)?;
    reader.skip(4)?; // throttle time
    refuse("Fetch", reader.i16()?)?;
    reader.skip(4)?; // session id
    expect_one(reader.uvarint()?, "topic")?;
    reader.skip(16)?;
    expect_one(reader.uvarint()?, "partition")?;
    reader.skip(4)?;
    refuse("Fetch", reader.i16()?)?;
    let high_watermark = reader.i64()?;
    reader.skip(16)?; // last stable offset, log start offset
    if reader.uvarint()? > 1 {
        return Err(Error::Answer("aborted transactions in a topic without any".to_owned()));
    }
    reader.skip(4)?; // preferred read replica
    let records_length = reader.uvarint()?.saturating_sub(1) as usize;
    Ok(FetchAnswer { high_watermark, records_at: reader.position(), records_length })
}

/// Starts a frame with the request header. [`finish`] fills in the length.
fn header(api_key: i16, version: i16) -> Output {
    let mut frame = Output::new();
    frame.put_i32(0);
    frame.put_i16(api_key);
    frame.put_i16(version);
    frame.put_i32(0);
    frame.put_i16(5);
    frame.put_slice(b"bench");
    frame.put_uvarint(0);
    debug_assert_eq!(frame.len(), HEADER_SIZE);
    frame
}

fn finish(mut frame: Output) -> Vec<u8> {
    let length = frame.len() as i32 - 4;
    frame.patch_i32(0, length);
    in_memory(frame)
}

fn put_text(frame: &mut Output, text: &str) {
    frame.put_uvarint(text.len() as u32 + 1);
    frame.put_slice(text.as_bytes());
}

/// Returns a reader positioned after the response header (version 1).
fn answer_body(answer: Bytes) -> Result<Reader> {
    let mut reader = Reader::new(answer);
    reader.skip(4)?;
    match reader.uvarint()? {
        0 => Ok(reader),
        tags => Err(Error::Answer(format!("{tags} tags in a response header"))),
    }
}

fn expect_one(compact_count: u32, what: &str) -> Result<()> {
    if compact_count == 2 {
        return Ok(());
    }
    Err(Error::Answer(format!("{} {what}s in the response, expected one", i64::from(compact_count) - 1)))
}

fn refuse(api: &'static str, code: i16) -> Result<()> {
    if code == 0 { Ok(()) } else { Err(Error::Refused { api, code: ErrorCode(code) }) }
}
