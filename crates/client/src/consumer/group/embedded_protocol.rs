//! The consumer protocol embedded in JoinGroup and SyncGroup. The coordinator treats it as opaque bytes.
//!
//! ```text
//! JoinGroup  | version i16 | ConsumerProtocolSubscription |    with this assignor user data:
//!            sticky              | topics with partitions | generation i32 |
//!            cooperative-sticky  | generation i32 |
//! SyncGroup  | version i16 | ConsumerProtocolAssignment |
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use protocol::Message;
use protocol::messages::consumer_protocol_assignment::{self as assignment, ConsumerProtocolAssignment};
use protocol::messages::consumer_protocol_subscription::{
    self as subscription, ConsumerProtocolSubscription,
};
use wire::output::Output;
use wire::reader::{DecodeError, Reader};

use super::assignor::{Assignor, MemberSubscription};
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// The highest version of both messages.
const VERSION: i16 = 3;

/// Encodes a member's JoinGroup metadata for one assignor. `last` is its last assignment and generation.
pub(super) fn subscription(
    assignor: Assignor,
    member: &MemberSubscription,
    last: Option<&(Vec<TopicPartition>, i32)>,
    rack: &str,
) -> Result<Bytes> {
    let user_data = match (assignor, last) {
        (Assignor::Sticky, Some((partitions, generation))) => Some(sticky_data(partitions, *generation)?),
        (Assignor::CooperativeSticky, last) => {
            let generation = last.map_or(-1, |(_, generation)| *generation);
            Some(Bytes::copy_from_slice(&generation.to_be_bytes()))
        }
        _ => None,
    };

    let owned = by_topic(&member.owned).into_iter();
    let message = ConsumerProtocolSubscription {
        topics: member.topics.iter().map(ToString::to_string).collect(),
        user_data,
        owned_partitions: owned
            .map(|(topic, partitions)| subscription::TopicPartition { topic: topic.to_string(), partitions })
            .collect(),
        generation_id: member.generation,
        rack_id: (!rack.is_empty()).then(|| rack.to_owned()),
    };
    encode(&message)
}

/// Decodes a member's JoinGroup metadata on the group leader. Unreadable user data is no error: the member's
/// generation is then -1, which means unknown, and under the sticky assignor it owns nothing.
pub(super) fn candidate(
    assignor: Assignor,
    id: String,
    instance_id: Option<String>,
    bytes: Bytes,
) -> Result<MemberSubscription> {
    let message: ConsumerProtocolSubscription = decode(bytes)?;
    let mut owned = Vec::new();
    for row in message.owned_partitions {
        let topic: Arc<str> = row.topic.into();
        owned.extend(row.partitions.into_iter().map(|index| TopicPartition::new(topic.clone(), index)));
    }

    let mut generation = message.generation_id;
    let data = message.user_data.filter(|data| !data.is_empty());
    match (assignor, data) {
        // An eager member revokes everything before joining, so its previous assignment is in the user data.
        (Assignor::Sticky, data) => {
            let last = data.and_then(|data| read_sticky_data(data).ok());
            (owned, generation) = last.unwrap_or((Vec::new(), -1));
        }
        // Before subscription version 2, the generation is only in the user data.
        (Assignor::CooperativeSticky, Some(data)) if generation < 0 => {
            generation = Reader::new(data).i32().unwrap_or(-1);
        }
        _ => {}
    }

    let topics = message.topics.into_iter().map(Into::into).collect();
    Ok(MemberSubscription { id, instance_id, topics, owned, generation })
}

/// Encodes one member's assignment for the leader's SyncGroup request.
pub(super) fn assignment(partitions: &[TopicPartition]) -> Result<Bytes> {
    let rows = by_topic(partitions).into_iter();
    encode(&ConsumerProtocolAssignment {
        assigned_partitions: rows
            .map(|(topic, partitions)| assignment::TopicPartition { topic: topic.to_string(), partitions })
            .collect(),
        user_data: None,
    })
}

/// Decodes the assignment in a SyncGroup response. Empty bytes mean no partitions.
pub(super) fn assigned(bytes: Bytes) -> Result<Vec<TopicPartition>> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let message: ConsumerProtocolAssignment = decode(bytes)?;
    let mut all = Vec::new();
    for row in message.assigned_partitions {
        let topic: Arc<str> = row.topic.into();
        all.extend(row.partitions.into_iter().map(|index| TopicPartition::new(topic.clone(), index)));
    }
    Ok(all)
}

fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<&Arc<str>, Vec<i32>> {
    let mut topics: BTreeMap<&Arc<str>, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition.0);
    }
    topics
}

fn encode<M: Message>(message: &M) -> Result<Bytes> {
    let mut out = Output::new();
    out.put_i16(VERSION);
    message.encode(VERSION, &mut out)?;
    bytes(out)
}

/// Decodes a message. A newer version is read as the highest known one, since versions only append fields.
fn decode<M: Message>(bytes: Bytes) -> Result<M> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16()?;
    Ok(M::decode(&mut reader, version.min(VERSION))?)
}

fn bytes(out: Output) -> Result<Bytes> {
    out.to_bytes().map_err(|error| Error::Invalid(error.to_string()))
}

/// Encodes the user data of the sticky assignor: the member's last assignment and its generation.
fn sticky_data(partitions: &[TopicPartition], generation: i32) -> Result<Bytes> {
    let mut out = Output::new();
    let topics = by_topic(partitions);
    out.put_i32(topics.len() as i32);
    for (topic, indexes) in topics {
        out.put_i16(i16::try_from(topic.len()).map_err(|_| Error::Invalid(format!("topic {topic}")))?);
        out.put_slice(topic.as_bytes());
        out.put_i32(indexes.len() as i32);
        indexes.iter().for_each(|index| out.put_i32(*index));
    }
    out.put_i32(generation);
    bytes(out)
}

/// Decodes what `sticky_data` encodes.
fn read_sticky_data(data: Bytes) -> std::result::Result<(Vec<TopicPartition>, i32), DecodeError> {
    let mut reader = Reader::new(data);
    let mut partitions = Vec::new();
    for _ in 0..reader.i32()? {
        let topic: Arc<str> = reader.nullable_string()?.unwrap_or_default().into();
        for _ in 0..reader.i32()? {
            partitions.push(TopicPartition::new(topic.clone(), reader.i32()?));
        }
    }
    // Version 0 has no generation.
    Ok((partitions, if reader.remaining() >= 4 { reader.i32()? } else { -1 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(rows: &[(&str, i32)]) -> Vec<TopicPartition> {
        rows.iter().map(|(topic, index)| TopicPartition::new(*topic, *index)).collect()
    }

    #[test]
    fn a_leader_reads_what_a_member_wrote() {
        let owned = partitions(&[("a", 0), ("a", 3), ("b", 1)]);
        let last = (owned.clone(), 6);
        let check =
            |assignor, owned: &[(&str, i32)], generation, last, expect: (Vec<TopicPartition>, i32)| {
                let member = MemberSubscription {
                    id: "m".to_owned(),
                    instance_id: None,
                    topics: ["a", "b"].map(Into::into).into(),
                    owned: partitions(owned),
                    generation,
                };
                let bytes = subscription(assignor, &member, last, "rack").unwrap();
                let read = candidate(assignor, "m".to_owned(), None, bytes).unwrap();
                assert_eq!((read.owned, read.generation), expect, "{assignor:?}");
                assert_eq!(read.topics, member.topics);
            };
        check(Assignor::Range, &[("a", 1)], 5, Some(&last), (partitions(&[("a", 1)]), 5));
        check(Assignor::Sticky, &[], 7, Some(&last), (owned.clone(), 6));
        check(Assignor::Sticky, &[], -1, None, (vec![], -1));
        check(Assignor::CooperativeSticky, &[("a", 1)], -1, Some(&last), (partitions(&[("a", 1)]), 6));
        check(Assignor::CooperativeSticky, &[("a", 1)], 7, Some(&last), (partitions(&[("a", 1)]), 7));
    }

    /// The expected bytes were recorded from Apache Kafka 4.3.0.
    #[test]
    fn the_bytes_are_kafkas() {
        let assigned_bytes = assignment(&partitions(&[("t", 0), ("t", 2)])).unwrap();
        let expect = b"\0\x03\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x02\xff\xff\xff\xff";
        assert_eq!(assigned_bytes[..], expect[..]);
        assert_eq!(assigned(assigned_bytes).unwrap(), partitions(&[("t", 0), ("t", 2)]));
        assert_eq!(assigned(Bytes::new()).unwrap(), []);
        assert!(assigned(Bytes::from_static(b"\0\x03\0\0\x01")).is_err());
    }

    #[test]
    fn user_data_that_cannot_be_read_is_as_good_as_none() {
        let message = ConsumerProtocolSubscription {
            user_data: Some(Bytes::from_static(b"\x7f\xff\xff\xff\0\x09")),
            ..Default::default()
        };
        let read = candidate(Assignor::Sticky, "m".to_owned(), None, encode(&message).unwrap()).unwrap();
        assert_eq!((read.owned, read.generation), (vec![], -1));
    }
}
