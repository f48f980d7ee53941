//! DescribeShareGroupOffsets: start offsets from the share coordinators, and lag from the partitions'
//! leaders.

use std::collections::BTreeMap;

use ::share::coordinator::Operation::ReadSummary;
use base::error_code::ErrorCode;
use base::ids::{NodeId, PartitionIndex, TopicId};
use base::refusal::{Refusal, code_and_message};
use groups::share::initialized_partitions;
use net::session::Close;
use protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestTopic,
};
use protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition, DescribeShareGroupOffsetsResponseTopic as Topic,
};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::request::{Request, Response};
use security::acl::{Operation, ResourceType};

use crate::access::Rights;
use crate::broker::Broker;
use crate::gather::{Part, gather};
use crate::handler_context::Call;
use crate::inter_broker_requests::InterBrokerRequest;
use crate::partition::TopicIdPartition;
use crate::share::group_state::{ADMIN_TIMEOUT_MS, Outcomes, ShareGroup};
use crate::share::request::by_topic;

/// The ListOffsets timestamp of the high watermark.
const LATEST: i64 = -1;

type HighWatermarks = BTreeMap<TopicIdPartition, Result<i64, ErrorCode>>;

/// Describes each requested group, and responds when all have a result.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeShareGroupOffsetsRequest = call.decode()?;
    let respond =
        call.respond_later(|groups| DescribeShareGroupOffsetsResponse { groups, throttle_time_ms: 0 });
    let not_coordinator = |group_id: &str| error(group_id, Refusal::of(ErrorCode::NOT_COORDINATOR));
    let parts =
        gather(request.groups.iter().map(|group| not_coordinator(&group.group_id)).collect(), respond);

    for (requested, part) in request.groups.into_iter().zip(parts) {
        let (group, rights) = match ShareGroup::authorize(&call, &requested.group_id, Operation::Describe) {
            Ok(group) => (group, call.rights()),
            Err(refusal) => {
                part.complete(error(&requested.group_id, refusal));
                continue;
            }
        };

        // If the request names no topics, the group coordinator supplies the group's initialized partitions.
        match requested.topics {
            Some(topics) => describe(group.clone(), named_topics(&group.broker, &rights, topics), part),
            None => call.broker.groups().read(&call.broker.image(), &requested.group_id, move |shard| {
                let partitions = match shard {
                    Ok(shard) => initialized_partitions(shard.committed(), &group.id),
                    Err(code) => return part.complete(error(&group.id, Refusal::of(code))),
                };
                let image = group.broker.image();
                let topics =
                    by_topic(partitions.into_iter().map(|(topic, index)| (topic.0, row(index.0, Ok(())))))
                        .filter_map(|(topic_id, partitions)| {
                            let topic_name = image.topic_by_id(TopicId(topic_id))?.name.to_string();
                            rights.may_describe(ResourceType::Topic, &topic_name).then_some(Topic {
                                topic_name,
                                topic_id,
                                partitions,
                            })
                        });
                describe(group.clone(), topics.collect(), part);
            }),
        }
    }
    Ok(())
}

fn error(id: &str, Refusal { code, message }: Refusal) -> Group {
    Group { group_id: id.to_owned(), topics: Vec::new(), error_code: code, error_message: message }
}

/// Returns a partition result without offsets.
fn row(partition_index: i32, result: Result<(), ErrorCode>) -> Partition {
    let (error_code, error_message) = code_and_message(result.map_err(Refusal::of));
    Partition { partition_index, start_offset: -1, leader_epoch: 0, lag: -1, error_code, error_message }
}

/// Returns the result rows, still without offsets, of the requested topics. Unknown and denied topics get no id.
fn named_topics(
    broker: &Broker,
    rights: &Rights,
    topics: Vec<DescribeShareGroupOffsetsRequestTopic>,
) -> Vec<Topic> {
    let image = broker.image();
    let topics = topics.into_iter().map(|topic| {
        let allowed = rights.topic(Operation::Describe, &topic.topic_name);
        let id = image
            .topic_by_name(&topic.topic_name)
            .filter(|_| allowed.is_ok())
            .map_or(TopicId::ZERO, |topic| topic.id);
        Topic {
            topic_name: topic.topic_name,
            topic_id: id.0,
            partitions: topic.partitions.iter().map(|index| row(*index, allowed)).collect(),
        }
    });
    topics.collect()
}

/// Completes `part` with the offsets of these topics. The start offsets are read from the share coordinators first,
/// because only partitions that have one need their high watermark for the lag.
fn describe(group: ShareGroup, mut topics: Vec<Topic>, part: Part<Group>) {
    let image = group.broker.image();
    let partitions = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|row| (TopicId(topic.topic_id), PartitionIndex(row.partition_index)))
    });
    let partitions = partitions.filter(|(topic, index)| image.partition(*topic, *index).is_some()).collect();

    group.clone().run(
        partitions,
        |_| ReadSummary,
        ADMIN_TIMEOUT_MS,
        move |summaries| {
            let started = summaries.iter().filter(|(_, summary)| {
                summary.as_ref().is_ok_and(|state| state.start_offset >= 0 && state.complete_count >= 0)
            });
            let started = started.map(|(partition, _)| *partition).collect();

            high_watermarks(&group.broker.clone(), started, move |ends| {
                fill_in_offsets(&mut topics, &summaries, &ends);
                part.complete(Group {
                    group_id: group.id.to_string(),
                    topics,
                    error_code: ErrorCode::NONE,
                    error_message: None,
                });
            });
        },
    );
}

/// Sets each partition's start offset and lag, or the error with which reading either has failed.
fn fill_in_offsets(topics: &mut [Topic], summaries: &Outcomes, ends: &HighWatermarks) {
    for topic in topics {
        for partition in &mut topic.partitions {
            let key = (TopicId(topic.topic_id), PartitionIndex(partition.partition_index));
            match (summaries.get(&key), ends.get(&key).copied().transpose()) {
                (Some(Ok(state)), Ok(end)) => {
                    partition.start_offset = state.start_offset;
                    partition.leader_epoch = state.leader_epoch;
                    partition.lag = end.map_or(-1, |end| {
                        (end - state.start_offset).saturating_sub(state.complete_count.into()).max(0)
                    });
                }
                (Some(Err(Refusal { code, .. })), _) => *partition = row(key.1.0, Err(*code)),
                (_, end) => partition.error_code = end.err().unwrap_or(partition.error_code),
            }
        }
    }
}

/// Reads the high watermarks locally, or with one ListOffsets per remote leader, and passes them to `then`.
/// `partitions` must be sorted.
fn high_watermarks(
    broker: &Broker,
    partitions: Vec<TopicIdPartition>,
    then: impl FnOnce(HighWatermarks) + Send + 'static,
) {
    let image = broker.image();
    let mut by_leader: BTreeMap<NodeId, Vec<TopicIdPartition>> = BTreeMap::new();
    for partition in partitions {
        by_leader
            .entry(image.partition(partition.0, partition.1).map_or(NodeId::NONE, |found| found.leader))
            .or_default()
            .push(partition);
    }

    let unavailable = |partitions: &Vec<TopicIdPartition>| {
        partitions
            .iter()
            .map(|partition| (*partition, Err(ErrorCode::LEADER_NOT_AVAILABLE)))
            .collect::<HighWatermarks>()
    };
    let parts = gather(by_leader.values().map(unavailable).collect(), |ends| {
        then(ends.into_iter().flatten().collect())
    });

    for ((node, partitions), part) in by_leader.into_iter().zip(parts) {
        if node == broker.node() {
            let end = |(topic, index): TopicIdPartition| {
                broker.led(topic, index).map(|handle| handle.shared.reader().ends().high_watermark.0)
            };
            part.complete(partitions.into_iter().map(|partition| (partition, end(partition))).collect());
            continue;
        }

        let wanted = partitions.iter().map(|(topic, index)| {
            (
                topic.0,
                ListOffsetsPartition { partition_index: index.0, timestamp: LATEST, ..Default::default() },
            )
        });
        let topics = by_topic(wanted).filter_map(|(id, partitions)| {
            Some(ListOffsetsTopic { name: image.topic_by_id(TopicId(id))?.name.to_string(), partitions })
        });

        // Replica id -1 asks as a consumer, for which the latest offset is the high watermark.
        let request = Request::ListOffsets(ListOffsetsRequest {
            replica_id: -1,
            topics: topics.collect(),
            timeout_ms: ADMIN_TIMEOUT_MS,
            ..Default::default()
        });

        let image = image.clone();
        let on_response = Box::new(move |response| {
            // After a failed request, `part` is dropped, which gives its partitions LEADER_NOT_AVAILABLE.
            let Ok(Response::ListOffsets(response)) = response else { return };
            let topics = response
                .topics
                .iter()
                .filter_map(|topic| Some((image.topic_by_name(&topic.name)?.id, &topic.partitions)));
            let ends = topics.flat_map(|(id, partitions)| {
                partitions.iter().map(move |partition| {
                    (
                        (id, PartitionIndex(partition.partition_index)),
                        if partition.error_code.is_none() {
                            Ok(partition.offset)
                        } else {
                            Err(partition.error_code)
                        },
                    )
                })
            });
            part.complete(ends.collect());
        });
        broker.inter_broker_requests().submit_one(InterBrokerRequest { node, request, on_response });
    }
}
