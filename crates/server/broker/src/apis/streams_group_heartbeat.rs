//! StreamsGroupHeartbeat: a member of a streams group joins, stays or leaves (KIP-1071).
//!
//! The broker creates the topology's internal topics as the member's principal.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use base::time::MonoTime;
use groups::streams::{MISSING_INTERNAL_TOPICS, StreamsReply, is_enabled, validate};
use groups::{GroupRequest, Reply};
use metadata::controller::topic_names;
use net::session::Close;
use protocol::api::ApiKey;
use protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;
use protocol::request::RequestHeader;
use security::acl::Operation;

use crate::access::{Caller, Rights};
use crate::broker::Broker;
use crate::handler_context::{Call, controller_request};

/// The CreateTopics version that is used for internal topics.
const CREATE_TOPICS_VERSION: i16 = 7;
/// The maximum number of creation errors in a status detail.
const ERRORS_SHOWN: usize = 3;

/// Passes the heartbeat to the group's coordinator, and creates the internal topics that its reply lists as missing.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: StreamsGroupHeartbeatRequest = call.decode()?;
    if let Err(refusal) = admit(&call, &request) {
        return call.send_response(&error_response(refusal));
    }

    // The topics are created as if the member had sent CreateTopics with this header.
    let header = RequestHeader {
        api_key: ApiKey::CREATE_TOPICS,
        api_version: CREATE_TOPICS_VERSION,
        ..call.context.header.clone()
    };
    let creator = TopicCreator {
        broker: call.broker.clone(),
        caller: call.caller().clone(),
        rights: call.rights(),
        header,
        now: call.now.mono,
    };

    call.coordinate(
        &request.group_id.clone(),
        GroupRequest::StreamsGroupHeartbeat(Box::new(request)),
        move |reply| match reply {
            Ok(Reply::Streams(Ok(reply))) => Some(creator.create_missing_topics(*reply)),
            Ok(Reply::Streams(Err(refusal))) => Some(error_response(refusal)),

            // A reply for another API closes the connection.
            Ok(_) => None,
            Err(code) => Some(error_response(Refusal { code, message: None })),
        },
    );
    Ok(())
}

/// Checks a heartbeat before it goes to the coordinator: streams groups are enabled, the topology's topic names are
/// valid, and the member is allowed to read the group and to describe those topics.
fn admit(call: &Call<'_>, request: &StreamsGroupHeartbeatRequest) -> Result<(), Refusal> {
    let rights = call.rights();
    let bare = |code| Refusal { code, message: None };
    if !is_enabled(&call.broker.coordinator_context()) {
        return Err(bare(ErrorCode::UNSUPPORTED_VERSION));
    }
    rights.group(Operation::Read, &request.group_id).map_err(bare)?;

    let mut seen = BTreeSet::new();
    let subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let topics = subtopologies.flat_map(|subtopology| {
        let internal = subtopology
            .repartition_source_topics
            .iter()
            .chain(&subtopology.state_changelog_topics)
            .map(|topic| &topic.name);
        subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics).chain(internal)
    });
    let topics: Vec<&str> = topics.map(String::as_str).filter(|topic| seen.insert(*topic)).collect();

    let topics_where = |is_wrong: fn(&str) -> bool| {
        Some(topics.iter().copied().filter(|topic| is_wrong(topic)).collect::<Vec<_>>())
            .filter(|names| !names.is_empty())
    };
    let invalid = |message| Err(Refusal::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message));
    if let Some(names) = topics_where(Broker::is_internal) {
        return invalid(format!(
            "Use of Kafka internal topics {} in a Kafka Streams topology is prohibited.",
            names.join(",")
        ));
    }
    if let Some(names) = topics_where(|topic| topic_names::validate(topic).is_err()) {
        return invalid(format!("Topic names {} are not valid topic names.", names.join(",")));
    }

    topics.iter().try_for_each(|topic| rights.topic(Operation::Describe, topic)).map_err(bare)?;
    validate(request)
}

/// What is needed to create a topology's internal topics as the member's principal, once the coordinator has replied.
struct TopicCreator {
    broker: Arc<Broker>,
    caller: Arc<Caller>,
    rights: Rights,
    header: RequestHeader,
    now: MonoTime,
}

impl TopicCreator {
    /// Starts creating the missing internal topics, and adds to the response's status why earlier attempts have
    /// failed.
    fn create_missing_topics(
        self,
        StreamsReply { mut response, missing_topics, .. }: StreamsReply,
    ) -> StreamsGroupHeartbeatResponse {
        let Some(status) =
            response.status.iter_mut().flatten().find(|status| status.status_code == MISSING_INTERNAL_TOPICS)
        else {
            return response;
        };

        let names = || missing_topics.iter().map(|topic| topic.name.as_str());
        let denied: Vec<&str> =
            names().filter(|name| self.rights.cluster_or_topic(Operation::Create, name).is_err()).collect();
        if !denied.is_empty() {
            status.status_detail += &format!("; Unauthorized to CREATE on topics {}.", denied.join(", "));
            return response;
        }

        let creation = self.broker.auto_creation();
        let mut errors: Vec<String> =
            names().filter_map(|name| Some(format!("{name} ({})", creation.failure(name)?))).collect();
        if !errors.is_empty() {
            let more = errors.split_off(errors.len().min(ERRORS_SHOWN)).len();
            let more = if more == 0 { String::new() } else { format!(" and {more} more") };
            status.status_detail += &format!("; Creation failed: {}{more}.", errors.join(", "));
        }

        // Topics whose creation has failed are tried again with each heartbeat. `create` skips only those whose
        // creation is still in flight.
        creation.create(&self.broker, missing_topics, |body| {
            controller_request(&self.broker, &self.caller, &self.header, body, self.now)
        });
        response
    }
}

fn error_response(Refusal { code, message }: Refusal) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse {
        error_code: code,
        error_message: message,
        ..StreamsGroupHeartbeatResponse::default()
    }
}
