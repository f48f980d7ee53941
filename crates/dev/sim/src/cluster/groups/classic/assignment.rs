//! The embedded consumer protocol of simulated classic members, and the leader's assignor.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use protocol::message::Message;
use protocol::messages::consumer_protocol_assignment::{ConsumerProtocolAssignment, TopicPartition};
use protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use protocol::messages::join_group_response::JoinGroupResponseMember;
use protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use wire::output::Output;
use wire::reader::Reader;

use crate::cluster::groups::member::Io;
use crate::cluster::groups::topics::{Place, partitions};

/// Assigns each topic's partitions round-robin to its subscribers.
pub(super) fn assign(members: &[JoinGroupResponseMember], io: &Io<'_>) -> Vec<SyncGroupRequestAssignment> {
    let mut readers: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for topic in subscription(&member.metadata) {
            readers.entry(topic).or_default().push(index);
        }
    }
    let mut given: Vec<Vec<TopicPartition>> = vec![Vec::new(); members.len()];
    for (topic, readers) in readers {
        for partition in 0..partitions(io.image, &topic) {
            let to = &mut given[readers[partition as usize % readers.len()]];
            match to.last_mut().filter(|last| last.topic == topic) {
                Some(last) => last.partitions.push(partition),
                None => to.push(TopicPartition { topic: topic.clone(), partitions: vec![partition] }),
            }
        }
    }
    let assignments =
        members.iter().zip(given).map(|(member, assigned_partitions)| SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: embedded(&ConsumerProtocolAssignment {
                assigned_partitions,
                ..ConsumerProtocolAssignment::default()
            }),
        });
    assignments.collect()
}

pub(super) fn embedded(message: &impl Message) -> Bytes {
    let mut out = Output::new();
    out.put_i16(0);
    message.encode(0, &mut out).expect("version 0 carries it");
    out.to_bytes().expect("the output is in memory")
}

fn subscription(metadata: &Bytes) -> Vec<String> {
    let mut metadata = metadata.clone();
    let version = metadata.get_i16();
    let subscription = ConsumerProtocolSubscription::decode(&mut Reader::new(metadata), version);
    subscription.expect("members subscribe as consumers do").topics
}

/// Decodes an assignment. Empty bytes mean no partitions.
pub(in crate::cluster::groups) fn places(assignment: &Bytes) -> BTreeSet<Place> {
    if assignment.is_empty() {
        return BTreeSet::new();
    }
    let mut assignment = assignment.clone();
    let version = assignment.get_i16();
    let assignment = ConsumerProtocolAssignment::decode(&mut Reader::new(assignment), version);
    let topics = assignment.expect("assignments are what a leader made").assigned_partitions;
    let places = topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |partition| (topic.topic.clone(), partition))
    });
    places.collect()
}
