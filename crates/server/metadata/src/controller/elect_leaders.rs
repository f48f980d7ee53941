//! ElectLeaders (43): preferred and unclean leader elections.
//!
//! Both kinds of election also run periodically: preferred elections with `auto.leader.rebalance.enable`, and unclean
//! elections for topics with `unclean.leader.election.enable`.

use base::error_code::ErrorCode;
use base::ids::{NodeId, PartitionIndex};
use base::refusal::{Refusal, code_and_message};
use protocol::messages::elect_leaders_request::ElectLeadersRequest;
use protocol::messages::elect_leaders_response::{
    ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};
use protocol::metadata_record::MetadataRecord;

use super::partition_leader_election::{Defaults, ElectionType, Target, change, may_elect_uncleanly};
use super::topics::{RECORDS_PER_REQUEST_MAX, too_many_records};
use crate::image::{Image, Topic};

/// Runs the election for each listed partition, or for all partitions if the list is null.
pub(crate) fn elect_leaders(
    image: &Image,
    request: &ElectLeadersRequest,
    defaults: Defaults,
) -> (Vec<MetadataRecord>, ElectLeadersResponse) {
    let election_type = match request.election_type {
        0 => ElectionType::Preferred,
        1 => ElectionType::Unclean,
        other => return (Vec::new(), refusal(request, &unknown_type(other))),
    };

    let mut records = Vec::new();
    let mut elect_one = |topic: &str, index: i32| {
        let elected = elect(image, topic, PartitionIndex(index), election_type, defaults);
        let (error_code, error_message) = code_and_message(elected.map(|record| records.push(record)));
        PartitionResult { partition_id: index, error_code, error_message }
    };
    let results: Vec<_> = match &request.topic_partitions {
        Some(topics) => {
            let mut results = Vec::with_capacity(topics.len());
            for topic in topics {
                let partitions = topic.partitions.iter().map(|index| elect_one(&topic.topic, *index));
                let partition_result = partitions.collect();
                results.push(ReplicaElectionResult { topic: topic.topic.clone(), partition_result });
            }
            results
        }
        None => {
            let mut result = |topic: &Topic| {
                let partitions = topic.partitions.keys().map(|index| elect_one(&topic.name, index.0));
                // When electing all partitions, omit those that need no election.
                let reported =
                    partitions.filter(|result| result.error_code != ErrorCode::ELECTION_NOT_NEEDED);
                ReplicaElectionResult { topic: topic.name.to_string(), partition_result: reported.collect() }
            };
            image.topics().map(&mut result).collect()
        }
    };

    if records.len() > RECORDS_PER_REQUEST_MAX {
        return (Vec::new(), refusal(request, &too_many_records()));
    }
    (records, ElectLeadersResponse { replica_election_results: results, ..Default::default() })
}

/// Returns a response with `refusal` at the top level and for each listed partition.
pub fn refusal(request: &ElectLeadersRequest, refusal: &Refusal) -> ElectLeadersResponse {
    let of_partition = |index: &i32| PartitionResult {
        partition_id: *index,
        error_code: refusal.code,
        error_message: refusal.message.clone(),
    };
    let topics = request.topic_partitions.iter().flatten().map(|topic| ReplicaElectionResult {
        topic: topic.topic.clone(),
        partition_result: topic.partitions.iter().map(of_partition).collect(),
    });
    ElectLeadersResponse {
        error_code: refusal.code,
        replica_election_results: topics.collect(),
        ..Default::default()
    }
}

/// Elects the preferred leader of partitions that have a different leader, as many as fit into one batch.
pub(crate) fn balance(image: &Image, defaults: Defaults) -> Vec<MetadataRecord> {
    let of_topic = |topic: &Topic| {
        let misplaced = topic.partitions.iter().filter(|(_, partition)| {
            partition.leader != NodeId::NONE && partition.replicas.first() != Some(&partition.leader)
        });
        let indexes: Vec<_> = misplaced.map(|(index, _)| *index).collect();
        indexes
            .into_iter()
            .filter_map(|index| elect(image, &topic.name, index, ElectionType::Preferred, defaults).ok())
            .collect::<Vec<_>>()
    };
    image.topics().flat_map(of_topic).take(RECORDS_PER_REQUEST_MAX).collect()
}

/// Elects leaders for the leaderless partitions of topics that allow unclean elections, as many as fit into
/// one batch.
pub(crate) fn elect_uncleanly(image: &Image, defaults: Defaults) -> Vec<MetadataRecord> {
    let allowed = image.topics().filter(|topic| may_elect_uncleanly(image, topic, defaults));
    let records = allowed.flat_map(|topic| {
        let leaderless = topic.partitions.iter().filter(|(_, partition)| partition.leader == NodeId::NONE);
        leaderless
            .filter_map(|(index, _)| elect(image, &topic.name, *index, ElectionType::Unclean, defaults).ok())
    });
    records.take(RECORDS_PER_REQUEST_MAX).collect()
}

fn elect(
    image: &Image,
    name: &str,
    index: PartitionIndex,
    election_type: ElectionType,
    defaults: Defaults,
) -> Result<MetadataRecord, Refusal> {
    let unknown = |message: String| Refusal::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message);
    let topic = image.topic_by_name(name).ok_or_else(|| unknown(format!("No such topic as {name}")))?;
    let partition =
        topic.partition(index).ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;

    let has_wanted_leader = match election_type {
        ElectionType::Preferred => partition.replicas.first() == Some(&partition.leader),
        _ => partition.leader != NodeId::NONE,
    };
    if has_wanted_leader {
        return Err(Refusal::of(ErrorCode::ELECTION_NOT_NEEDED));
    }

    let record = change(image, topic, index, Target { election_type, ..Target::of(partition) }, defaults);
    let code = match election_type {
        ElectionType::Preferred => ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
        _ => ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
    };
    record.map(MetadataRecord::PartitionChange).ok_or_else(|| Refusal::of(code))
}

fn unknown_type(number: i8) -> Refusal {
    Refusal::new(ErrorCode::INVALID_REQUEST, format!("Unknown election type {number}"))
}
