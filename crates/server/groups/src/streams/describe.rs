//! StreamsGroupDescribe, from the committed state.

use metadata::image::Image;
use protocol::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TopicInfo, Topology,
};
use protocol::records::streams_group_topology_value as stored;

use super::configured_topology::ConfiguredTopology;
use super::group::{self, Tasks, by_subtopology};
use crate::coordinator::GroupCoordinator;
use crate::state::Groups;

/// Describes one group, without the authorized operations.
pub fn describe(coordinator: &GroupCoordinator, groups: &Groups, id: &str) -> DescribedGroup {
    let described = DescribedGroup { group_id: id.to_owned(), ..DescribedGroup::default() };
    let Some(group) = groups.streams.get(id) else {
        let refusal = groups.not_found(id, "streams");
        return DescribedGroup { error_code: refusal.code, error_message: refusal.message, ..described };
    };

    let membership = &group.membership;
    DescribedGroup {
        assignor_name: Some("sticky".to_owned()),
        group_state: group.state().name().to_owned(),
        group_epoch: membership.epoch,
        assignment_epoch: membership.assignment_epoch,
        topology: group
            .topology
            .as_deref()
            .map(|topology| describe_topology(topology, &coordinator.coordinator_context().image)),
        members: membership
            .members
            .iter()
            .map(|(id, member)| describe_member(id, member, &membership.target(id)))
            .collect(),
        ..described
    }
}

/// Describes one member with its current tasks and its `target` tasks. The assignor creates no warm-up tasks.
fn describe_member(id: &str, member: &group::Member, target: &Tasks) -> Member {
    let lists = |tasks| {
        by_subtopology(tasks)
            .map(|(subtopology_id, partitions)| TaskIds { subtopology_id, partitions })
            .collect()
    };

    let metadata = member.metadata.clone();
    Member {
        member_id: id.to_owned(),
        member_epoch: member.epoch,
        instance_id: metadata.instance_id,
        rack_id: metadata.rack_id,
        client_id: metadata.client_id,
        client_host: metadata.client_host,
        topology_epoch: metadata.topology_epoch,
        process_id: metadata.process_id,
        user_endpoint: metadata
            .user_endpoint
            .map(|endpoint| Endpoint { host: endpoint.host, port: endpoint.port }),
        client_tags: metadata
            .client_tags
            .into_iter()
            .map(|tag| KeyValue { key: tag.key, value: tag.value })
            .collect(),
        assignment: Assignment {
            active_tasks: lists(&member.assigned.active),
            standby_tasks: lists(&member.assigned.standby),
            warmup_tasks: Vec::new(),
        },
        target_assignment: Assignment {
            active_tasks: lists(&target.active),
            standby_tasks: lists(&target.standby),
            warmup_tasks: Vec::new(),
        },
        ..Member::default()
    }
}

/// The topology, with the derived partition counts if its topics are ready.
fn describe_topology(topology: &group::Topology, image: &Image) -> Topology {
    // If the topology is invalid or its topics are not ready, no count is derived, and the stored counts are reported.
    let configured = ConfiguredTopology::new(topology, image)
        .ok()
        .filter(|configured| configured.problem.is_none())
        .unwrap_or_default();

    let topics = |topics: &[stored::TopicInfo]| {
        let mut topics: Vec<TopicInfo> = topics
            .iter()
            .map(|topic| TopicInfo {
                name: topic.name.clone(),
                partitions: configured
                    .partitions
                    .get(topic.name.as_str())
                    .copied()
                    .unwrap_or(topic.partitions),
                replication_factor: topic.replication_factor,
                topic_configs: topic
                    .topic_configs
                    .iter()
                    .map(|config| KeyValue { key: config.key.clone(), value: config.value.clone() })
                    .collect(),
            })
            .collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    };
    let sorted = |names: &[String]| {
        names.iter().cloned().collect::<std::collections::BTreeSet<_>>().into_iter().collect()
    };

    let subtopologies = topology.subtopologies.iter().map(|subtopology| Subtopology {
        subtopology_id: subtopology.subtopology_id.clone(),
        source_topics: sorted(&subtopology.source_topics),
        repartition_sink_topics: sorted(&subtopology.repartition_sink_topics),
        state_changelog_topics: topics(&subtopology.state_changelog_topics),
        repartition_source_topics: topics(&subtopology.repartition_source_topics),
    });
    Topology { epoch: topology.epoch, subtopologies: Some(subtopologies.collect()) }
}
