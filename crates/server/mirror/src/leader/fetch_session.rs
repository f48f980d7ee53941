//! A consumer's Fetch requests to one source broker, in an incremental session if the broker grants one (KIP-227).

use std::collections::BTreeMap;

use base::uuid::Uuid;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use protocol::messages::fetch_response::PartitionData;

use crate::connections::Channel;
use crate::error::{Error, Result};
use crate::local::PartitionKey;
use crate::source::Route;

/// The last version of Fetch that names topics.
const BY_NAME: i16 = 12;
/// The session epoch of a Fetch that wants no session.
const NO_SESSION: i32 = -1;

/// A partition to fetch.
pub(crate) struct Wanted<'a> {
    pub(crate) route: &'a Route,
    pub(crate) offset: i64,
    pub(crate) max_bytes: i32,
}

#[derive(Default)]
pub(crate) struct FetchSession {
    id: i32,
    epoch: i32,
    /// The partitions that the broker has in the session: each with its topic id, its fetch offset, and the last round
    /// in which it was wanted.
    listed: BTreeMap<PartitionKey, (Uuid, i64, usize)>,
    round: usize,
    /// Whether the last response named its topics instead of giving their ids. Such a response does not prove that
    /// they are still the same topics.
    pub(super) is_by_name: bool,
}

impl FetchSession {
    pub(crate) fn none() -> Self {
        Self { epoch: NO_SESSION, ..Self::default() }
    }

    /// Makes the next request list all partitions, and its response too.
    pub(super) fn reset(&mut self) {
        self.epoch = 0;
        self.listed.clear();
    }

    /// Returns the data of each wanted partition, in order; `None` if nothing has changed since the last response.
    pub(crate) async fn fetch(
        &mut self,
        channel: &Channel,
        wanted: Vec<Wanted<'_>>,
        max_wait_ms: i32,
        max_bytes: i32,
    ) -> Result<Vec<Option<PartitionData>>> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }

        // A source that has no topic ids is asked by name, and any other in the newest version that it supports.
        let version = if wanted.iter().any(|partition| partition.route.topic_id == Uuid::ZERO) {
            BY_NAME
        } else {
            i16::MAX
        };
        let request = FetchRequest { max_wait_ms, min_bytes: 1, max_bytes, ..self.request(&wanted) };
        let response = channel.call_up_to(version, request).await?;
        Error::check(response.error_code, None)?;

        // Epoch 0 or less marks a full request, whose response must have every partition.
        let is_full = self.epoch <= 0;
        // A throttled response is empty, and its session has not advanced.
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            self.reset();
            return Ok(wanted.iter().map(|_| None).collect());
        }

        // The epoch wraps around to 1. Session id 0 means that the broker has granted no session.
        self.id = response.session_id;
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        if self.id == 0 {
            self.reset();
        }

        let mut by_name = BTreeMap::new();
        let mut by_id = BTreeMap::new();
        for topic in response.responses {
            self.is_by_name = topic.topic_id == Uuid::ZERO;
            for data in topic.partitions {
                if self.is_by_name {
                    by_name.insert((topic.topic.clone(), data.partition_index), data);
                } else {
                    by_id.insert((topic.topic_id, data.partition_index), data);
                }
            }
        }
        let data = wanted.iter().map(|Wanted { route, .. }| {
            by_id.remove(&(route.topic_id, route.key.1)).or_else(|| by_name.remove(&route.key))
        });
        data.map(|data| if is_full && data.is_none() { Err(Error::MISSING) } else { Ok(data) }).collect()
    }

    /// Builds the next request, which lists the partitions whose offset has changed, and forgets those no longer
    /// wanted.
    fn request(&mut self, wanted: &[Wanted<'_>]) -> FetchRequest {
        self.round = self.round.wrapping_add(1);
        let mut topics = Vec::<FetchTopic>::new();
        // The partitions take turns at the front. Without a session, the first partitions could otherwise fill every
        // response.
        let (last, first) = wanted.split_at(self.round % wanted.len());
        for &Wanted { route, offset, max_bytes } in first.iter().chain(last) {
            let entry = (route.topic_id, offset, self.round);
            let before = match self.listed.get_mut(&route.key) {
                Some(known) => Some(std::mem::replace(known, entry)),
                None => self.listed.insert(route.key.clone(), entry),
            };

            // The broker's session already has the partition at this offset.
            if before.is_some_and(|(_, known, _)| known == offset) {
                continue;
            }

            let partition = FetchPartition {
                partition: route.key.1,
                current_leader_epoch: route.leader_epoch,
                fetch_offset: offset,
                partition_max_bytes: max_bytes,
                ..Default::default()
            };
            match topics.last_mut().filter(|topic| topic.topic == route.key.0) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(FetchTopic {
                    topic: route.key.0.clone(),
                    topic_id: route.topic_id,
                    partitions: vec![partition],
                }),
            }
        }

        let forgotten = self.listed.extract_if(.., |_, (.., round)| *round != self.round);
        let forgotten_topics_data = forgotten
            .map(|((topic, index), (topic_id, ..))| ForgottenTopic {
                topic,
                topic_id,
                partitions: vec![index],
            })
            .collect();
        FetchRequest {
            session_id: self.id,
            session_epoch: self.epoch,
            topics,
            forgotten_topics_data,
            ..Default::default()
        }
    }
}
