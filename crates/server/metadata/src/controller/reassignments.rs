//! AlterPartitionReassignments (45) and ListPartitionReassignments (46): partitions move to other brokers.
//!
//! ```text
//!  [1 2 3] → [1 2 4]:  replicas [1 2 4 3], adding 4, removing 3 ─► 4 is in the ISR ─► replicas [1 2 4]
//! ```
//! A reassignment is completed by a later change to the partition, usually the AlterPartition that expands
//! the ISR: see [`super::partition_leader_election::Target`].

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::ids::{NodeId, PartitionIndex};
use base::refusal::{Refusal, code_and_message};
use protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition,
};
use protocol::messages::alter_partition_reassignments_response::{
    AlterPartitionReassignmentsResponse, ReassignablePartitionResponse, ReassignableTopicResponse,
};
use protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use protocol::messages::list_partition_reassignments_response::{
    ListPartitionReassignmentsResponse, OngoingPartitionReassignment, OngoingTopicReassignment,
};
use protocol::metadata_record::MetadataRecord;

use super::partition_leader_election::{Defaults, ElectionType, Target, change, may_elect_uncleanly};
use super::topics::{RECORDS_PER_REQUEST_MAX, check_assignment, too_many_records};
use crate::image::{Image, Partition, Topic};

/// Starts, replaces or cancels the reassignment of each partition.
pub(crate) fn alter(
    image: &Image,
    request: &AlterPartitionReassignmentsRequest,
    defaults: Defaults,
) -> (Vec<MetadataRecord>, AlterPartitionReassignmentsResponse) {
    let may_resize = request.allow_replication_factor_change;
    let mut records = Vec::new();
    let mut of_partition = |name: &str, wanted: &ReassignablePartition| {
        let altered = alter_one(image, name, wanted, may_resize, defaults);
        let (error_code, error_message) = code_and_message(altered.map(|record| records.extend(record)));
        ReassignablePartitionResponse { partition_index: wanted.partition_index, error_code, error_message }
    };
    let responses = request.topics.iter().map(|topic| ReassignableTopicResponse {
        name: topic.name.clone(),
        partitions: topic.partitions.iter().map(|wanted| of_partition(&topic.name, wanted)).collect(),
    });
    let responses = responses.collect();

    if records.len() > RECORDS_PER_REQUEST_MAX {
        return (Vec::new(), refusal(request, &too_many_records()));
    }
    let response = AlterPartitionReassignmentsResponse {
        // For an empty request, Kafka returns this field's default.
        allow_replication_factor_change: may_resize || request.topics.is_empty(),
        responses,
        error_message: Some(String::new()),
        ..Default::default()
    };
    (records, response)
}

/// Returns a response with `refusal` at the top level and for each listed partition.
pub fn refusal(
    request: &AlterPartitionReassignmentsRequest,
    refusal: &Refusal,
) -> AlterPartitionReassignmentsResponse {
    let of_partition = |partition: &ReassignablePartition| ReassignablePartitionResponse {
        partition_index: partition.partition_index,
        error_code: refusal.code,
        error_message: refusal.message.clone(),
    };
    let responses = request.topics.iter().map(|topic| ReassignableTopicResponse {
        name: topic.name.clone(),
        partitions: topic.partitions.iter().map(of_partition).collect(),
    });
    AlterPartitionReassignmentsResponse {
        responses: responses.collect(),
        error_code: refusal.code,
        error_message: refusal.message.clone(),
        ..Default::default()
    }
}

/// Returns the record that starts, replaces or cancels one partition's reassignment, or `None` if nothing changes.
fn alter_one(
    image: &Image,
    name: &str,
    wanted: &ReassignablePartition,
    may_resize: bool,
    defaults: Defaults,
) -> Result<Option<MetadataRecord>, Refusal> {
    let unknown = |message: String| Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message);
    let index = PartitionIndex(wanted.partition_index);
    let topic =
        image.topic_by_name(name).ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
    let partition =
        topic.partition(index).ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;

    let target = match &wanted.replicas {
        Some(replicas) => {
            let replicas: Vec<_> = replicas.iter().map(|id| NodeId(*id)).collect();
            reassign_to(image, partition, replicas, may_resize)?
        }
        None => cancel(image, topic, index, partition, defaults)?,
    };
    Ok(change(image, topic, index, target, defaults).map(MetadataRecord::PartitionChange))
}

/// Returns the target for a reassignment to `replicas`. Removed replicas stay until the new ones are in sync.
fn reassign_to(
    image: &Image,
    partition: &Partition,
    replicas: Vec<NodeId>,
    may_resize: bool,
) -> Result<Target, Refusal> {
    let invalid = |message| Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message);
    check_assignment(image, &replicas, None).map_err(invalid)?;
    let before = partition.replicas.iter().filter(|id| !partition.removing_replicas.contains(id)).count();
    if !may_resize && before != replicas.len() {
        let message = format!("The replication factor is changed from {before} to {}", replicas.len());
        return Err(Refusal::new(ErrorCode::INVALID_REPLICATION_FACTOR, message));
    }

    let without = |all: &[NodeId], some: &[NodeId]| -> Vec<NodeId> {
        all.iter().filter(|id| !some.contains(id)).copied().collect::<BTreeSet<_>>().into_iter().collect()
    };
    let adding = without(&replicas, &partition.replicas);
    let removing = without(&partition.replicas, &replicas);
    let replicas = replicas.into_iter().chain(removing.iter().copied()).collect();
    Ok(Target { replicas, adding, removing, ..Target::of(partition) })
}

/// Returns the target that cancels a reassignment and restores the original replicas.
fn cancel(
    image: &Image,
    topic: &Topic,
    index: PartitionIndex,
    partition: &Partition,
    defaults: Defaults,
) -> Result<Target, Refusal> {
    let mut target = Target::of(partition);
    if !target.is_reassigning() {
        return Err(Refusal { code: ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, message: None });
    }

    let added = std::mem::take(&mut target.adding);
    target.removing.clear();
    target.replicas.retain(|id| !added.contains(id));
    target.isr.retain(|id| !added.contains(id));

    // If only added replicas were in sync, no original replica is known to have all committed records.
    if target.isr.is_empty() {
        if !may_elect_uncleanly(image, topic, defaults) {
            return Err(Refusal::new(
                ErrorCode::INVALID_REPLICA_ASSIGNMENT,
                format!(
                    "Unable to revert partition assignment for {}:{index} because it would require an unclean leader \
                     election.",
                    topic.name
                ),
            ));
        }
        target.isr.extend(target.replicas.first());
        target.election_type = ElectionType::Unclean;
    }
    Ok(target)
}

/// Lists the reassignments in progress.
pub(crate) fn list(
    image: &Image,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let ongoing = |topic: &Topic, indexes: &mut dyn Iterator<Item = PartitionIndex>| {
        let partitions = indexes.filter_map(|index| {
            let partition = topic.partition(index)?;
            Target::of(partition).is_reassigning().then(|| of_partition(index, partition))
        });
        let partitions: Vec<_> = partitions.collect();
        let name = topic.name.to_string();
        (!partitions.is_empty()).then_some(OngoingTopicReassignment { name, partitions })
    };

    let topics = match &request.topics {
        None => {
            image.topics().filter_map(|topic| ongoing(topic, &mut topic.partitions.keys().copied())).collect()
        }
        Some(topics) => {
            let named = topics.iter().filter_map(|requested| {
                let indexes = requested.partition_indexes.iter().map(|index| PartitionIndex(*index));
                ongoing(image.topic_by_name(&requested.name)?, &mut { indexes })
            });
            named.collect()
        }
    };
    ListPartitionReassignmentsResponse { topics, error_message: None, ..Default::default() }
}

fn of_partition(index: PartitionIndex, partition: &Partition) -> OngoingPartitionReassignment {
    let numbers = |ids: &[NodeId]| ids.iter().map(|id| id.0).collect();
    OngoingPartitionReassignment {
        partition_index: index.0,
        replicas: numbers(&partition.replicas),
        adding_replicas: numbers(&partition.adding_replicas),
        removing_replicas: numbers(&partition.removing_replicas),
    }
}
