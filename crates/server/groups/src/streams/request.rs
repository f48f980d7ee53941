//! Validates a StreamsGroupHeartbeat, and converts its parts to those of the records.

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use protocol::messages::streams_group_heartbeat_request::{self as wire, StreamsGroupHeartbeatRequest};
use protocol::records::streams_group_member_metadata_value::{
    Endpoint, KeyValue, StreamsGroupMemberMetadataValue,
};
use protocol::records::streams_group_topology_value::{
    CopartitionGroup, Subtopology, TopicConfig, TopicInfo,
};

use super::group::{Tasks, Topology, sorted, task_set};
use crate::request::Client;
use crate::share_streams_common::{is_blank, require};

/// The member epoch with which a static member leaves temporarily.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// Runs the checks that need no group state, and rejects unsupported features. Task offsets are accepted: they
/// are hints for warm-up tasks, which the assignor does not create.
///
/// # Errors
/// INVALID_REQUEST or STREAMS_INVALID_TOPOLOGY.
pub fn validate(request: &StreamsGroupHeartbeatRequest) -> Result<(), Refusal> {
    let subtopologies = || request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let tasks = [
        ("Active", &request.active_tasks),
        ("Standby", &request.standby_tasks),
        ("Warmup", &request.warmup_tasks),
    ];
    let epoch = request.member_epoch;
    require(request.instance_id.is_none(), "Static membership is not yet supported.")?;

    let has_regex = subtopologies().any(|subtopology| !subtopology.source_topic_regex.is_empty());
    require(!has_regex, "Regular expressions for source topics are not supported yet.")?;
    require(!is_blank(&request.member_id), "MemberId can't be empty.")?;
    require(!is_blank(&request.group_id), "GroupId can't be empty.")?;
    require(!request.rack_id.as_deref().is_some_and(is_blank), "RackId can't be empty.")?;

    // Epoch 0 means that the member joins or rejoins. A timeout of -1 means that the request omits it.
    if epoch == 0 {
        require(request.rebalance_timeout_ms != -1, "RebalanceTimeoutMs must be provided in first request.")?;
        for (role, tasks) in tasks {
            require(
                tasks.as_ref().is_some_and(Vec::is_empty),
                &format!("{role}Tasks must be empty when (re-)joining."),
            )?;
        }
        require(request.topology.is_some(), "Topology must be non-null when (re-)joining.")?;
        if let Some(topic) = subtopologies()
            .flat_map(|subtopology| &subtopology.state_changelog_topics)
            .find(|topic| topic.partitions != 0)
        {
            let message = format!(
                "Changelog topic {} must have an undefined partition count, but it is set to {}.",
                topic.name, topic.partitions
            );
            return Err(Refusal::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message));
        }
    }

    // Only a static member can leave with this epoch, and static members were rejected above.
    require(epoch != STATIC_LEAVE_EPOCH, "InstanceId can't be null.")?;
    require(
        epoch > STATIC_LEAVE_EPOCH,
        &format!("MemberEpoch is {epoch}, but must be greater than or equal to -2."),
    )?;
    let given = tasks.iter().filter(|(_, tasks)| tasks.is_some()).count();
    require(given == 0 || given == tasks.len(), "If one task-type is non-null, all must be non-null.")?;
    require(epoch == 0 || request.topology.is_none(), "Topology can only be provided when (re-)joining.")
}

/// Returns the tasks that the heartbeat reports as owned, or `None` if it omits them.
pub(super) fn owned(request: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
    Some(Tasks {
        active: task_set!(request.active_tasks.as_ref()?),
        standby: task_set!(request.standby_tasks.as_ref()?),
    })
}

/// Returns a member's metadata after a heartbeat. Fields that the heartbeat omits are unchanged.
pub(super) fn metadata(
    before: &StreamsGroupMemberMetadataValue,
    request: &StreamsGroupHeartbeatRequest,
    client: &Client,
) -> StreamsGroupMemberMetadataValue {
    let mut metadata = before.clone();
    metadata.client_id = client.id.clone();
    metadata.client_host = client.host.to_string();

    // `validate` rejects static members, so no member has an instance id.
    metadata.instance_id = None;
    metadata.rack_id = request.rack_id.clone().or(metadata.rack_id.filter(|rack| !rack.is_empty()));

    // -1 means that the heartbeat omits the timeout.
    if request.rebalance_timeout_ms != -1 {
        metadata.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(topology) = &request.topology {
        metadata.topology_epoch = topology.epoch;
    }
    if let Some(process_id) = &request.process_id {
        metadata.process_id = process_id.clone();
    }
    if let Some(endpoint) = &request.user_endpoint {
        metadata.user_endpoint =
            Some(Endpoint { host: endpoint.host.clone(), port: endpoint.port, ..Default::default() });
    }
    if let Some(tags) = &request.client_tags {
        metadata.client_tags = tags
            .iter()
            .map(|tag| KeyValue { key: tag.key.clone(), value: tag.value.clone(), ..Default::default() })
            .collect();
        metadata.client_tags.sort_by(|a, b| a.key.cmp(&b.key));
    }
    metadata
}

/// Converts a request's topology to the form in which it is stored.
pub(super) fn topology(topology: &wire::Topology) -> Topology {
    let config = |config: &wire::KeyValue| TopicConfig {
        key: config.key.clone(),
        value: config.value.clone(),
        ..Default::default()
    };
    let topic = |topic: &wire::TopicInfo| TopicInfo {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: topic.topic_configs.iter().map(config).collect(),
        ..Default::default()
    };
    let group = |group: &wire::CopartitionGroup| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_topic_regex: group.source_topic_regex.clone(),
        repartition_source_topics: group.repartition_source_topics.clone(),
        ..Default::default()
    };

    let subtopologies = topology.subtopologies.iter().map(|subtopology| Subtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: subtopology.source_topics.clone(),
        source_topic_regex: subtopology.source_topic_regex.clone(),
        state_changelog_topics: subtopology.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
        repartition_source_topics: subtopology.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: subtopology.copartition_groups.iter().map(group).collect(),
        ..Default::default()
    });
    sorted(Topology { epoch: topology.epoch, subtopologies: subtopologies.collect(), ..Default::default() })
}
