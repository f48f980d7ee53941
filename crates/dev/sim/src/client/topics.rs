//! A client's metadata cache.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use protocol::api::ApiKey;
use protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use protocol::messages::metadata_response::MetadataResponse;

use super::Io;
use crate::event::Event;
use crate::ledger::Place;

/// A topic's cached metadata.
#[derive(Clone, Copy, Debug)]
pub struct Known {
    /// The topic id; zero for Metadata versions without ids.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: i32,
}

/// The cached topics, by name.
#[derive(Debug)]
pub struct Topics {
    known: BTreeMap<Arc<str>, Known>,
    /// Whether the cache needs a refresh.
    pub stale: bool,
}

impl Default for Topics {
    /// Creates an empty cache that needs a refresh.
    fn default() -> Self {
        Self { known: BTreeMap::new(), stale: true }
    }
}

impl Topics {
    /// Returns a topic's cached metadata.
    pub fn get(&self, name: &str) -> Option<Known> {
        self.known.get(name).copied()
    }

    /// Returns every partition of the cached topics whose deletion has not been requested.
    pub fn places(&self, io: &Io<'_>) -> Vec<(Place, Known)> {
        let living =
            self.known.iter().filter(|(name, _)| io.ledger.topic(name).is_some_and(|topic| !topic.doomed));
        let places = living.flat_map(|(name, known)| {
            let place = |partition| (Place { topic: name.clone(), partition }, *known);
            (0..known.partitions).map(place)
        });
        places.collect()
    }

    /// Builds the Metadata request for a refresh. `create` allows topic auto-creation.
    pub fn request(&self, version: i16, create: bool, io: &Io<'_>) -> MetadataRequest {
        let topics = io.ledger.living().into_iter().map(|name| MetadataRequestTopic {
            name: Some(name.to_string()),
            ..MetadataRequestTopic::default()
        });
        let topics: Vec<_> = topics.collect();
        MetadataRequest {
            // From version 1, an empty list requests no topics.
            topics: Some(topics),
            allow_auto_topic_creation: create || version < 4,
            ..MetadataRequest::default()
        }
    }

    /// Updates the cache from a Metadata response.
    pub fn learn(&mut self, client: &str, response: &MetadataResponse, version: i16, io: &mut Io<'_>) {
        self.stale = false;
        if response.error_code != ErrorCode::NONE {
            let code = response.error_code;
            io.events.push(Event::Refused { client: client.to_owned(), api: ApiKey::METADATA, code });
            return;
        }
        for topic in &response.topics {
            let name = topic.name.clone().unwrap_or_default();
            if topic.error_code != ErrorCode::NONE {
                self.known.remove(name.as_str());
                let code = topic.error_code;
                io.events.push(Event::Refused { client: client.to_owned(), api: ApiKey::METADATA, code });
                continue;
            }
            let known = Known { id: TopicId(topic.topic_id), partitions: topic.partitions.len() as i32 };
            if version >= 10 {
                io.events.push(Event::TopicTold(name.clone(), known.id));
            }
            self.known.insert(name.into(), known);
        }
    }
}
