//! ConsumerGroupDescribe, ShareGroupDescribe and StreamsGroupDescribe: groups with their members and
//! assignments.

use base::error_code::ErrorCode;
use groups::{GroupCoordinator, Groups};
use net::session::Close;
use protocol::Message;
use protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use protocol::messages::consumer_group_describe_response::{self as consumer, ConsumerGroupDescribeResponse};
use protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use protocol::messages::share_group_describe_response::{self as share, ShareGroupDescribeResponse};
use protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use protocol::messages::streams_group_describe_response::{self as streams, StreamsGroupDescribeResponse};
use security::acl::{Operation, ResourceType};

use crate::gather::gather;
use crate::handler_context::Call;

const HAS_DENIED_TOPICS: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

/// The description of one type of group.
trait GroupDescription: Send + Sized + 'static {
    type Response: Message;
    /// The error message for a group with a topic that the caller may not describe.
    const DENIED: &'static str;

    fn error(id: &str, code: ErrorCode, message: Option<&str>) -> Self;
    fn response(groups: Vec<Self>) -> Self::Response;
    /// The field for the authorized operations, unless the description is an error.
    fn operations(&mut self) -> Option<&mut i32>;
    fn topics(&self) -> impl Iterator<Item = &String>;
}

macro_rules! described {
    ($module:ident, $response:ident, $denied:expr, $group:ident => $topics:expr) => {
        impl GroupDescription for $module::DescribedGroup {
            type Response = $response;
            const DENIED: &'static str = $denied;

            fn error(id: &str, error_code: ErrorCode, message: Option<&str>) -> Self {
                Self {
                    group_id: id.to_owned(),
                    error_code,
                    error_message: message.map(str::to_owned),
                    ..Self::default()
                }
            }

            fn response(groups: Vec<Self>) -> $response {
                $response { groups, throttle_time_ms: 0 }
            }

            fn operations(&mut self) -> Option<&mut i32> {
                self.error_code.is_none().then_some(&mut self.authorized_operations)
            }

            fn topics(&self) -> impl Iterator<Item = &String> {
                let $group = self;
                $topics
            }
        }
    };
}

described!(consumer, ConsumerGroupDescribeResponse, HAS_DENIED_TOPICS, group => {
    let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
    assignments.flat_map(|assignment| &assignment.topic_partitions).map(|topic| &topic.topic_name)
});
described!(share, ShareGroupDescribeResponse, HAS_DENIED_TOPICS, group => {
    group.members.iter().flat_map(|member| &member.assignment.topic_partitions).map(|topic| &topic.topic_name)
});
described!(streams, StreamsGroupDescribeResponse, "The described group uses topics that the client is not authorized to describe.", group => {
    group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()).flat_map(|subtopology| {
        let internal = subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics).map(|topic| &topic.name);
        subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics).chain(internal)
    })
});

pub(crate) fn consumer_groups(mut call: Call<'_>) -> Result<(), Close> {
    let request: ConsumerGroupDescribeRequest = call.decode()?;
    let is_enabled = groups::consumer::is_enabled(&call.broker.coordinator_context());
    describe(
        &call,
        is_enabled,
        request.group_ids,
        request.include_authorized_operations,
        groups::consumer::describe,
    )
}

pub(crate) fn share_groups(mut call: Call<'_>) -> Result<(), Close> {
    let request: ShareGroupDescribeRequest = call.decode()?;
    let is_enabled = groups::share::is_enabled(&call.broker.image());
    describe(
        &call,
        is_enabled,
        request.group_ids,
        request.include_authorized_operations,
        groups::share::describe,
    )
}

pub(crate) fn streams_groups(mut call: Call<'_>) -> Result<(), Close> {
    let request: StreamsGroupDescribeRequest = call.decode()?;
    let is_enabled = groups::streams::is_enabled(&call.broker.coordinator_context());
    describe(
        &call,
        is_enabled,
        request.group_ids,
        request.include_authorized_operations,
        if request.include_topology_description { describe_with_topology } else { groups::streams::describe },
    )
}

fn describe_with_topology(
    coordinator: &GroupCoordinator,
    groups: &Groups,
    id: &str,
) -> streams::DescribedGroup {
    /// The status that says that no description is stored. In Kafka, only a plugin stores descriptions (KIP-1331).
    const NOT_STORED: i8 = 1;
    let mut group = groups::streams::describe(coordinator, groups, id);
    if group.error_code.is_none() {
        group.topology_description_status = NOT_STORED;
    }
    group
}

/// Reads each group of `ids` at its coordinator with `describe`, and responds when all have a result. `is_enabled`
/// says whether the cluster supports this type of group, and `with_operations` whether the client has asked for its
/// authorized operations.
fn describe<G: GroupDescription>(
    call: &Call<'_>,
    is_enabled: bool,
    ids: Vec<String>,
    with_operations: bool,
    describe: fn(&GroupCoordinator, &Groups, &str) -> G,
) -> Result<(), Close> {
    let errors = |code| ids.iter().map(|id| G::error(id, code, None)).collect::<Vec<_>>();
    if !is_enabled {
        return call.send_response(&G::response(errors(ErrorCode::UNSUPPORTED_VERSION)));
    }

    // A group's topics are known only once it has been read, so they are authorized when the response is built.
    let (rights, requested_ids) = (call.rights(), ids.clone());
    let respond = call.respond_later(move |mut groups: Vec<G>| {
        for (group, id) in groups.iter_mut().zip(&requested_ids) {
            let allowed = group.topics().try_for_each(|topic| rights.topic(Operation::Describe, topic));
            if let Err(code) = allowed {
                *group = G::error(id, code, Some(G::DENIED));
            }
            if let Some(operations) = group.operations().filter(|_| with_operations) {
                *operations = rights.operations(ResourceType::Group, id);
            }
        }
        G::response(groups)
    });
    let parts = gather(errors(ErrorCode::NOT_COORDINATOR), respond);

    let (image, rights) = (call.broker.image(), call.rights());
    for (id, part) in ids.into_iter().zip(parts) {
        match rights.group(Operation::Describe, &id) {
            Err(code) => part.complete(G::error(&id, code, None)),
            Ok(()) if id.is_empty() => part.complete(G::error(&id, ErrorCode::INVALID_GROUP_ID, None)),
            Ok(()) => call.broker.groups().read(&image, &id.clone(), move |shard| {
                part.complete(shard.map_or_else(
                    |code| G::error(&id, code, None),
                    |shard| describe(shard.leader_state(), shard.committed(), &id),
                ));
            }),
        }
    }
    Ok(())
}
