//! DeleteTopics (20), by name and, from version 6 on, by id.
//!
//! Kafka shuffles the results, so their order has no meaning. Here they are in the order of the checks.

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use base::ids::TopicId;
use base::refusal::Refusal;
use protocol::messages::delete_topics_request::DeleteTopicsRequest;
use protocol::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use protocol::metadata_record::MetadataRecord;
use protocol::records::remove_topic_record::RemoveTopicRecord;

use super::{RECORDS_PER_REQUEST_MAX, too_many_records};
use crate::controller::request::{Access, ControllerSettings};
use crate::image::Image;

/// The context for handling DeleteTopics.
pub(crate) struct DeleteTopics<'a> {
    pub(crate) image: &'a Image,
    pub(crate) settings: &'a ControllerSettings,
    pub(crate) access: &'a dyn Access,
    pub(crate) api_version: i16,
}

/// The topic names and ids in a request, with duplicates set apart.
#[derive(Default)]
struct RequestedTopics<'a> {
    names: BTreeSet<&'a str>,
    duplicate_names: BTreeSet<&'a str>,
    ids: BTreeSet<TopicId>,
    duplicate_ids: BTreeSet<TopicId>,
}

impl DeleteTopics<'_> {
    /// Returns the records and the response.
    pub(crate) fn decide(
        &self,
        request: &DeleteTopicsRequest,
    ) -> (Vec<MetadataRecord>, DeleteTopicsResponse) {
        let mut response = DeleteTopicsResponse::default();
        if !self.settings.delete_topic_enable {
            return (Vec::new(), refuse_all(request, self.disabled()));
        }

        let results = &mut response.responses;

        // Each of these steps adds the topics that it refuses to `results`.
        let mut requested = collect_topics(request, results);
        let mut to_delete = self.find_ids(&requested, results);
        self.find_names(&mut requested, &mut to_delete, results);
        if to_delete.len() > RECORDS_PER_REQUEST_MAX {
            return (Vec::new(), refuse_all(request, too_many_records()));
        }

        let mut records = Vec::new();
        for (id, name) in &to_delete {
            // The deleted partitions count against the client's mutation quota, which may refuse them.
            let partitions = self.image.topic_by_id(*id).map_or(0, |topic| topic.partitions.len());
            if let Err(refusal) = self.access.admit_mutations(partitions) {
                results.push(failure(Some(name), *id, refusal));
                continue;
            }
            records.push(MetadataRecord::RemoveTopic(RemoveTopicRecord {
                topic_id: id.0,
                ..Default::default()
            }));
            results.push(success(Some(name), *id));
        }
        response.throttle_time_ms = self.access.throttle_time_ms();
        (records, response)
    }

    /// Returns the error for `delete.topic.enable=false`. TOPIC_DELETION_DISABLED exists from version 3 on.
    fn disabled(&self) -> Refusal {
        if self.api_version < 3 {
            Refusal::new(ErrorCode::INVALID_REQUEST, "This version does not support topic deletion.")
        } else {
            Refusal::of(ErrorCode::TOPIC_DELETION_DISABLED)
        }
    }

    /// Resolves topic ids. The name is omitted if the caller lacks DESCRIBE on the topic.
    fn find_ids(
        &self,
        requested: &RequestedTopics<'_>,
        results: &mut Vec<DeletableTopicResult>,
    ) -> BTreeMap<TopicId, String> {
        let mut found = BTreeMap::new();
        for id in &requested.ids {
            let Some(topic) = self.image.topic_by_id(*id) else {
                results.push(failure(None, *id, Refusal::of(ErrorCode::UNKNOWN_TOPIC_ID)));
                continue;
            };
            let denied = Refusal::of(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
            if !self.access.may_describe(&topic.name) {
                results.push(failure(None, *id, denied));
            } else if !self.access.may_delete(&topic.name) {
                results.push(failure(Some(&topic.name), *id, denied));
            } else {
                found.insert(*id, topic.name.to_string());
            }
        }
        found
    }

    /// Resolves topic names. A topic listed by both name and id is not deleted.
    fn find_names(
        &self,
        requested: &mut RequestedTopics<'_>,
        to_delete: &mut BTreeMap<TopicId, String>,
        results: &mut Vec<DeletableTopicResult>,
    ) {
        for name in &requested.names {
            let refused = |code: ErrorCode| failure(Some(name), TopicId::ZERO, Refusal::of(code));

            // The permission to describe is checked before the topic is looked up, so that a client without it cannot
            // learn whether the topic exists.
            if !self.access.may_describe(name) {
                results.push(refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
                continue;
            }
            let Some(topic) = self.image.topic_by_name(name) else {
                results.push(refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
                continue;
            };
            if !self.access.may_delete(name) {
                results.push(refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
            } else if requested.duplicate_ids.contains(&topic.id) || to_delete.contains_key(&topic.id) {
                requested.duplicate_ids.insert(topic.id);
                to_delete.remove(&topic.id);
                let message = "The provided topic name maps to an ID that was already supplied.";
                results.push(failure(
                    Some(name),
                    topic.id,
                    Refusal::new(ErrorCode::INVALID_REQUEST, message),
                ));
            } else {
                to_delete.insert(topic.id, (*name).to_owned());
            }
        }
    }
}

/// Returns a response with `refusal` for every listed topic.
fn refuse_all(request: &DeleteTopicsRequest, refusal: Refusal) -> DeleteTopicsResponse {
    let by_name = request.topic_names.iter().map(|name| (Some(name.as_str()), TopicId::ZERO));
    let by_state = request.topics.iter().map(|topic| (topic.name.as_deref(), TopicId(topic.topic_id)));
    let results = by_name.chain(by_state).map(|(name, id)| failure(name, id, refusal.clone()));
    DeleteTopicsResponse { responses: results.collect(), ..Default::default() }
}

/// Collects the names and ids. Rejects duplicates, and entries with neither or both.
fn collect_topics<'a>(
    request: &'a DeleteTopicsRequest,
    results: &mut Vec<DeletableTopicResult>,
) -> RequestedTopics<'a> {
    let mut requested = RequestedTopics::default();
    let invalid = |message: &str| Refusal::new(ErrorCode::INVALID_REQUEST, message);
    for name in &request.topic_names {
        requested.add_name(name);
    }
    for topic in &request.topics {
        let id = TopicId(topic.topic_id);
        match topic.name.as_deref() {
            None if id == TopicId::ZERO => {
                results.push(failure(None, id, invalid("Neither topic name nor id were specified.")));
            }
            None => requested.add_id(id),
            Some(name) if id == TopicId::ZERO => requested.add_name(name),
            name => {
                results.push(failure(name, id, invalid("You may not specify both topic name and topic id.")))
            }
        }
    }

    for name in &requested.duplicate_names {
        results.push(failure(Some(name), TopicId::ZERO, invalid("Duplicate topic name.")));
    }
    for id in &requested.duplicate_ids {
        results.push(failure(None, *id, invalid("Duplicate topic id.")));
    }
    requested
}

impl<'a> RequestedTopics<'a> {
    fn add_name(&mut self, name: &'a str) {
        if self.duplicate_names.contains(name) || !self.names.insert(name) {
            self.duplicate_names.insert(name);
            self.names.remove(name);
        }
    }

    fn add_id(&mut self, id: TopicId) {
        if self.duplicate_ids.contains(&id) || !self.ids.insert(id) {
            self.duplicate_ids.insert(id);
            self.ids.remove(&id);
        }
    }
}

fn success(name: Option<&str>, id: TopicId) -> DeletableTopicResult {
    DeletableTopicResult {
        name: name.map(str::to_owned),
        topic_id: id.0,
        error_message: None,
        ..Default::default()
    }
}

fn failure(name: Option<&str>, id: TopicId, refusal: Refusal) -> DeletableTopicResult {
    DeletableTopicResult { error_code: refusal.code, error_message: refusal.message, ..success(name, id) }
}
