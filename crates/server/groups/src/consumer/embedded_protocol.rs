//! The embedded consumer protocol: the subscription and assignment bytes in JoinGroup and SyncGroup.
//!
//! ```text
//! version i16 | message of that version         an unknown newer version is decoded as the latest known one
//! ```

use base::ids::TopicId;
use bytes::{Buf, Bytes};
use metadata::image::Image;
use protocol::message::Message;
use protocol::messages::consumer_protocol_assignment::{ConsumerProtocolAssignment, TopicPartition};
use protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use wire::output::Output;
use wire::reader::Reader;

use super::partitions::{PartitionId, by_topic};

/// The latest known version.
const VERSION_MAX: i16 = 3;

/// Decodes a member's subscription. Returns `None` if it is malformed.
pub(super) fn subscription(bytes: &Bytes) -> Option<ConsumerProtocolSubscription> {
    read(bytes)
}

/// Decodes a member's assignment. Returns `None` if it is malformed.
pub(crate) fn assignment(bytes: &Bytes) -> Option<ConsumerProtocolAssignment> {
    read(bytes)
}

fn read<M: Message>(bytes: &Bytes) -> Option<M> {
    let mut rest = bytes.clone();
    let version = rest.try_get_i16().ok().filter(|version| *version >= 0)?;
    M::decode(&mut Reader::new(rest), version.min(VERSION_MAX)).ok()
}

/// Converts topic names to topic ids, omitting unknown topics. The result is sorted and has no duplicates.
pub(super) fn partition_ids<'a>(
    topics: impl Iterator<Item = (&'a str, &'a [i32])>,
    image: &Image,
) -> Vec<PartitionId> {
    let of_topic = |(name, partitions): (&str, &'a [i32])| {
        let id = image.topic_by_name(name).map(|topic| topic.id.0);
        id.into_iter().flat_map(|id| partitions.iter().map(move |partition| (id, *partition)))
    };
    let mut partition_ids: Vec<_> = topics.flat_map(of_topic).collect();
    partition_ids.sort_unstable();
    partition_ids.dedup();
    partition_ids
}

/// Encodes an assignment in the version of the member's subscription.
pub(super) fn encode_assignment(
    partition_ids: impl Iterator<Item = PartitionId>,
    subscription: &Bytes,
    image: &Image,
) -> Bytes {
    let topic = |(id, partitions)| {
        let topic = image.topic_by_id(TopicId(id))?.name.to_string();
        Some(TopicPartition { topic, partitions })
    };
    let assigned_partitions = by_topic(partition_ids).filter_map(topic).collect();
    let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };

    let version = subscription.clone().try_get_i16().unwrap_or_default().clamp(0, VERSION_MAX);
    let mut out = Output::new();
    out.put_i16(version);
    assignment.encode(version, &mut out).expect("every version carries partitions");
    out.to_bytes().expect("it is in memory")
}
