//! OffsetFetch returns the last acknowledged offset commit, or a later one.
//!
//! Each commit or deletion is identified by its position among the coordinator's requests, which is also its
//! order in the log. DeleteGroups is the exception. As in Kafka, it takes two coordinator operations: the first
//! looks for share group state, and the second, which starts when all earlier writes are committed, deletes
//! the group. A commit that arrives on another connection in between is acknowledged and then deleted.

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use base::ids::TopicId;
use groups::{GroupRequest, Reply};
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_response::{OffsetFetchResponseGroup, OffsetFetchResponsePartitions};

use super::Check;
use crate::cluster::groups::call::{Answer, Call, CallId, Order, Question};
use crate::cluster::groups::offsets::{leader_epoch, metadata};
use crate::cluster::groups::topics::Place;

#[cfg(test)]
mod tests;

#[derive(Default)]
pub(super) struct Committed {
    groups: BTreeMap<String, BTreeMap<Place, History>>,
    /// For each fetch in flight, the oldest write that it may return for each partition.
    fetches: BTreeMap<CallId, BTreeMap<Place, Order>>,
    /// The topic id for which each offset value was committed.
    topics: BTreeMap<i64, TopicId>,
    deleted: BTreeSet<TopicId>,
    /// The DeleteGroups requests that a commit may still overtake.
    deletions: BTreeMap<CallId, Deletion>,
}

/// A DeleteGroups in progress.
struct Deletion {
    groups: Vec<String>,
    order: Order,
    /// Whether its response was lost. It then ends with the acknowledgement of a later commit, which the
    /// coordinator sends after it has started the second operation.
    is_unanswered: bool,
}

/// The offset commits and deletions of one partition.
#[derive(Default)]
struct History {
    /// Each write with its position. `None` is a deletion.
    writes: Vec<(Order, Option<i64>)>,
    /// The latest write that a client has seen acknowledged or has fetched.
    least: Order,
    /// The position of each commit that may have overtaken a DeleteGroups, with that request.
    overtaking: Vec<(Order, CallId)>,
}

impl Committed {
    fn write(&mut self, group: &str, place: Place, order: Order, offset: Option<i64>) {
        let history = self.groups.entry(group.to_owned()).or_default().entry(place).or_default();
        history.writes.push((order, offset));
        let concurrent = self.deletions.iter().filter(|(_, deletion)| {
            deletion.order.0 == order.0 && deletion.groups.iter().any(|deleted| deleted == group)
        });
        history.overtaking.extend(concurrent.map(|(id, _)| (order, *id)));
    }

    /// Records that a DeleteGroups was rejected for this group, and so deleted no concurrent commit.
    fn rejected(&mut self, group: &str, deletion: CallId) {
        for (_, history) in self.groups.get_mut(group).into_iter().flatten() {
            history.overtaking.retain(|(_, id)| *id != deletion);
        }
    }

    fn forget(&mut self, group: &str, order: Order) {
        let places = self.groups.get_mut(group).into_iter().flatten();
        for (_, history) in places {
            history.writes.push((order, None));
        }
    }

    fn raise(&mut self, group: &str, place: &Place, call: &Call) {
        let history = self.groups.get_mut(group).and_then(|places| places.get_mut(place));
        // A DeleteGroups does not cover partitions that were first committed after it.
        if let Some(history) =
            history.filter(|history| history.writes.iter().any(|(order, _)| *order == call.order))
        {
            history.least = history.least.max(call.order);
        }
    }

    fn expect(&mut self, call: &Call, group: &str) {
        let places = self.groups.get(group).into_iter().flatten();
        let least = places.map(|(place, history)| (place.clone(), history.least)).collect();
        self.fetches.insert(call.id, least);
    }

    fn found(
        &mut self,
        call: &Call,
        request: &OffsetFetchRequestGroup,
        answer: &OffsetFetchResponseGroup,
    ) -> Result<(), String> {
        let Some(least) = self.fetches.remove(&call.id).filter(|_| answer.error_code.is_none()) else {
            return Ok(());
        };
        let mut found = BTreeMap::new();
        for topic in &answer.topics {
            for partition in &topic.partitions {
                if partition.error_code.is_none() {
                    found.insert((topic.name.clone(), partition.partition_index), partition);
                }
            }
        }
        let nothing = OffsetFetchResponsePartitions { committed_offset: -1, ..Default::default() };
        if request.topics.is_none() {
            for place in least.keys() {
                found.entry(place.clone()).or_insert(&nothing);
            }
        }
        let is_deleted = |offset| self.topics.get(&offset).is_some_and(|id| self.deleted.contains(id));
        let places = self.groups.entry(request.group_id.clone()).or_default();
        for (place, partition) in found {
            let least = least.get(&place).copied().unwrap_or_default();
            let history = places.entry(place.clone()).or_default();
            let order = history.look(least, partition, is_deleted).map_err(|what| {
                format!("{}'s offset of {place:?}, fetched at {:?}: {what}", request.group_id, call.order)
            })?;
            // An offset of a deleted topic is hidden from a fetch for its recreated namesake, but may still
            // be stored.
            if partition.committed_offset >= 0 {
                history.least = history.least.max(order);
            }
        }
        Ok(())
    }
}

impl History {
    /// Returns the position of the write that a fetch returned, which must not precede `least`. An offset
    /// whose topic `is_deleted` may be missing.
    fn look(
        &self,
        least: Order,
        found: &OffsetFetchResponsePartitions,
        is_deleted: impl Fn(i64) -> bool,
    ) -> Result<Order, String> {
        let offset = found.committed_offset;
        let wanted = (offset >= 0).then_some(offset);
        if wanted.is_some()
            && (found.committed_leader_epoch, found.metadata.as_deref().unwrap_or_default())
                != (leader_epoch(offset), metadata(offset).as_str())
        {
            return Err(format!("no client committed {found:?}"));
        }
        let fits = |written: Option<i64>| {
            written == wanted || (wanted.is_none() && written.is_some_and(&is_deleted))
        };
        let newest = self.writes.iter().filter(|(_, written)| fits(*written)).map(|(order, _)| *order).max();
        let deleted = self.overtaking.iter().filter(|_| wanted.is_none()).map(|(order, _)| *order).max();
        match newest.max(deleted) {
            Some(order) if order >= least => Ok(order),
            None if wanted.is_none() && least == Order::default() => Ok(least),
            _ => {
                let told = self.writes.iter().rfind(|(order, _)| *order == least);
                Err(format!(
                    "it is {wanted:?}, after {told:?} was acknowledged; all writes: {:?}",
                    self.writes
                ))
            }
        }
    }
}

impl Check for Committed {
    fn name(&self) -> &'static str {
        "a commit is never lost"
    }

    fn topic_gone(&mut self, topic: TopicId) {
        self.deleted.insert(topic);
    }

    fn asked(&mut self, call: &Call) {
        match &call.question {
            Question::Read(request) | Question::Decide(GroupRequest::OffsetFetch(request)) => {
                self.expect(call, &request.group_id);
            }
            Question::Decide(GroupRequest::OffsetCommit(request)) => {
                for topic in &request.topics {
                    for partition in &topic.partitions {
                        let place = (topic.name.clone(), partition.partition_index);
                        let id = call.image.topic_by_name(&topic.name).map(|known| known.id);
                        self.topics.extend(id.map(|id| (partition.committed_offset, id)));
                        self.write(&request.group_id, place, call.order, Some(partition.committed_offset));
                    }
                }
            }
            Question::Decide(GroupRequest::OffsetDelete(request)) => {
                for topic in &request.topics {
                    for partition in &topic.partitions {
                        let place = (topic.name.clone(), partition.partition_index);
                        self.write(&request.group_id, place, call.order, None);
                    }
                }
            }
            Question::Decide(GroupRequest::DeleteGroups(groups)) => {
                groups.iter().for_each(|group| self.forget(group, call.order));
                let deletion = Deletion { groups: groups.clone(), order: call.order, is_unanswered: false };
                self.deletions.insert(call.id, deletion);
            }
            _ => {}
        }
    }

    fn unanswered(&mut self, call: &Call) {
        if let Some(deletion) = self.deletions.get_mut(&call.id) {
            deletion.is_unanswered = true;
        }
    }

    fn answered(&mut self, call: &Call, answer: &Answer) -> Result<(), String> {
        self.deletions.remove(&call.id);
        match (&call.question, answer) {
            (
                Question::Read(request) | Question::Decide(GroupRequest::OffsetFetch(request)),
                Ok(Reply::OffsetFetch(answer)),
            ) => return self.found(call, request, answer),
            (Question::Decide(GroupRequest::OffsetCommit(request)), Ok(Reply::OffsetCommit(answer))) => {
                for topic in &answer.topics {
                    // The latest version identifies topics only by id.
                    let known = call.image.topic_by_id(TopicId(topic.topic_id));
                    let name = known.map_or(topic.name.as_str(), |known| &known.name);
                    for partition in topic.partitions.iter().filter(|one| one.error_code.is_none()) {
                        let place = (name.to_owned(), partition.partition_index);
                        self.raise(&request.group_id, &place, call);
                        self.deletions.retain(|_, one| !one.is_unanswered || one.order > call.order);
                    }
                }
            }
            (Question::Decide(GroupRequest::OffsetDelete(request)), Ok(Reply::OffsetDelete(answer))) => {
                for topic in answer.topics.iter().filter(|_| answer.error_code.is_none()) {
                    for partition in topic.partitions.iter().filter(|one| one.error_code.is_none()) {
                        let place = (topic.name.clone(), partition.partition_index);
                        self.raise(&request.group_id, &place, call);
                    }
                }
            }
            (_, Ok(Reply::DeleteGroups(results))) => {
                for result in results {
                    if matches!(result.error_code, ErrorCode::NON_EMPTY_GROUP | ErrorCode::GROUP_ID_NOT_FOUND)
                    {
                        self.rejected(&result.group_id, call.id);
                    }
                }
                for result in results.iter().filter(|result| result.error_code.is_none()) {
                    let places: Vec<_> = self
                        .groups
                        .get(&result.group_id)
                        .into_iter()
                        .flatten()
                        .map(|(place, _)| place)
                        .collect();
                    for place in places.into_iter().cloned().collect::<Vec<_>>() {
                        self.raise(&result.group_id, &place, call);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
