//! A stored row: the latest record of its key in each partition. Producers that partition differently can write one key to
//! several partitions, and then the latest timestamp wins. Among equal timestamps, the partition that queries write to
//! wins: an aggregate keeps its timestamp for an older record, and a topic can hold older versions of a window in
//! other partitions.
//!
//! ```text
//! versions   (length | row)…
//! row        partition | offset | timestamp | value | key | (header key | header value)…
//! ```
//! Numbers are varints. Bytes follow their length plus one; 0 is null.

use bytes::Bytes;
use client::RecordHeader;
use formats::codec::varint::{put_varint, take_varint};

use crate::error::Error;
use crate::ksql::pull_executor::{Outcome, RawRecord};
use crate::ksql::streaming_query::Place;

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, bytes.map_or(0, |bytes| bytes.len() as u64 + 1));
    out.extend_from_slice(bytes.unwrap_or_default());
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match take_varint(rest)?.checked_sub(1) {
        None => Some(None),
        Some(length) => rest.split_off(..length.try_into().ok()?).map(Some),
    }
}

/// Encodes one version. `scratch` only saves an allocation.
pub(crate) fn encode(
    key: &[u8],
    value: Option<&[u8]>,
    place: &Place<'_>,
    scratch: &mut Vec<u8>,
) -> Box<[u8]> {
    scratch.clear();
    for number in [i64::from(place.partition), place.offset, place.timestamp] {
        put_varint(scratch, number as u64);
    }
    put_bytes(scratch, value);
    put_bytes(scratch, Some(key));
    for header in place.headers {
        put_bytes(scratch, Some(&header.key));
        put_bytes(scratch, header.value.as_deref());
    }

    // The length is known only now, so it is appended and then moved to the front.
    let length = scratch.len();
    put_varint(scratch, length as u64 + 1);
    [&scratch[length..], &scratch[..length]].concat().into()
}

fn take_place(rest: &mut &[u8]) -> Option<Place<'static>> {
    let (partition, offset, timestamp) =
        (take_varint(rest)? as i32, take_varint(rest)? as i64, take_varint(rest)? as i64);
    Some(Place { partition, offset, timestamp, headers: &[] })
}

/// Each row with its place, and whether it has a value.
fn rows(mut versions: &[u8]) -> impl Iterator<Item = (&[u8], Place<'static>, bool)> {
    std::iter::from_fn(move || {
        let row = take_bytes(&mut versions)??;
        let mut rest = row;
        Some((row, take_place(&mut rest)?, take_varint(&mut rest)? > 0))
    })
}

/// Adds to `newer` the versions of the partitions that only `older` has.
pub(super) fn combine(older: &[u8], mut newer: Vec<u8>) -> Vec<u8> {
    for (row, place, _) in rows(older) {
        if rows(&newer).all(|(_, other, _)| other.partition != place.partition) {
            put_bytes(&mut newer, Some(row));
        }
    }
    newer
}

/// What a shard knows about its topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct Topic {
    /// Rows below these offsets have expired.
    pub(crate) log_starts: Vec<i64>,
    pub(crate) partitions: usize,
    /// The bytes at the end of a key that hold its window.
    pub(crate) window_bytes: usize,
    /// The latest start of a window, or end of a session, that is past its retention.
    pub(crate) expired_until: Option<i64>,
}

impl Topic {
    /// Returns a row's place, its key and the window of its key.
    fn split_key<'a>(&self, mut row: &'a [u8]) -> Option<(Place<'static>, [&'a [u8]; 2])> {
        let (place, _, key) = (take_place(&mut row)?, take_bytes(&mut row)?, take_bytes(&mut row)??);
        Some((place, key.split_at(key.len().checked_sub(self.window_bytes)?).into()))
    }

    fn is_past_retention(&self, row: &[u8]) -> bool {
        let time = || Some(i64::from_be_bytes(*self.split_key(row)?.1[1].first_chunk()?));
        self.expired_until.is_some_and(|until| time().is_some_and(|time| time <= until))
    }

    fn is_default_partition(&self, row: &[u8]) -> Option<bool> {
        let (place, [key, _]) = self.split_key(row)?;
        (self.partitions > 0)
            .then(|| client::producer::partition_of_key(key, self.partitions).0 == place.partition)
    }
}

/// The row that counts, unless it is deleted or expired.
pub(super) fn current<'a>(versions: &'a [u8], topic: &Topic) -> Option<&'a [u8]> {
    let (row, place, has_value) = rows(versions).max_by(|(a, of_a, _), (b, of_b, _)| {
        (of_a.timestamp.cmp(&of_b.timestamp))
            .then_with(|| topic.is_default_partition(a).cmp(&topic.is_default_partition(b)))
            .then(of_a.partition.cmp(&of_b.partition))
    })?;
    let is_in_topic =
        topic.log_starts.get(place.partition as usize).is_none_or(|start| place.offset >= *start);
    (has_value && is_in_topic && !topic.is_past_retention(row)).then_some(row)
}

/// Passes a row of a page to `visit`. `row` must be a slice of `page`.
pub(crate) fn visit(
    page: &Bytes,
    mut row: &[u8],
    visit: &mut dyn FnMut(RawRecord<'_>) -> Outcome,
) -> Outcome {
    let mut parse = || {
        let (place, value, key) = (take_place(&mut row)?, take_bytes(&mut row)??, take_bytes(&mut row)??);
        let mut headers = Vec::new();
        while !row.is_empty() {
            let (key, value) = (take_bytes(&mut row)??, take_bytes(&mut row)?);
            headers.push(RecordHeader {
                key: page.slice_ref(key),
                value: value.map(|value| page.slice_ref(value)),
            });
        }
        Some((place, page.slice_ref(key), page.slice_ref(value), headers))
    };
    let (place, key, value, headers) = parse().ok_or_else(|| Error::server("A stored row is corrupt."))?;
    visit(RawRecord { key: Some(&key), value: &value, place: Place { headers: &headers, ..place } })
}
