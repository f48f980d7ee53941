//! Requests for a source cluster's metadata and offsets. These requests need only a consumer's permissions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use futures_util::future::join_all;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use protocol::messages::metadata_response::MetadataResponseTopic;
use protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};

use crate::connections::{Channel, Connections, TIMEOUT_MS, address};
use crate::error::{Error, Result};
use crate::local::PartitionKey;
use crate::tasks::grouped;

/// The ListOffsets timestamp that asks for the high watermark.
pub(crate) const LATEST: i64 = -1;
/// The ListOffsets timestamp that asks for the log start offset.
pub(crate) const EARLIEST: i64 = -2;
/// A stand-in timestamp that asks for the last stable offset. It is sent as [`LATEST`] with `read_committed`.
pub(crate) const STABLE: i64 = i64::MIN;
/// The replica id of a consumer.
const CONSUMER: i32 = -1;

/// A client of the source cluster.
pub(crate) struct Source {
    pub(crate) connections: Connections,
    bootstrap: Vec<String>,
    /// The id that the source must have, or `None` until the coordinator has stored it.
    cluster_id: Option<String>,
    /// The addresses of the brokers in the last metadata response.
    brokers: RefCell<Vec<String>>,
    /// Counts the metadata requests, so that the brokers take turns.
    turn: Cell<usize>,
}

/// A source's response to a Metadata request.
pub(crate) struct Metadata {
    /// The broker that responded.
    pub(crate) channel: Channel,
    pub(crate) cluster_id: String,
    pub(crate) brokers: BTreeMap<i32, String>,
    /// The topics by name, each with its partitions sorted by index.
    pub(crate) topics: BTreeMap<String, MetadataResponseTopic>,
}

/// Where a partition of the source is led.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Route {
    pub(crate) key: PartitionKey,
    pub(crate) address: String,
    pub(crate) leader_epoch: i32,
    /// The topic's id, which is zero before Kafka 2.8.
    pub(crate) topic_id: Uuid,
}

/// A result for each partition of a request.
pub(crate) struct Results<T>(BTreeMap<PartitionKey, Result<T>>);

impl<T: Clone> Results<T> {
    pub(crate) fn of(&self, key: &PartitionKey) -> Result<T> {
        self.0.get(key).cloned().unwrap_or(Err(Error::MISSING))
    }
}

impl Metadata {
    /// Returns a topic, if it has the expected id.
    pub(crate) fn topic(&self, name: &str, id: Option<Uuid>) -> Result<&MetadataResponseTopic> {
        let topic =
            self.topics.get(name).filter(|topic| topic.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let topic = topic.ok_or(Error::Deleted)?;
        Error::check(topic.error_code, None)?;
        if id.is_some_and(|id| id != topic.topic_id) { Err(Error::Recreated) } else { Ok(topic) }
    }

    pub(crate) fn route(&self, key: &PartitionKey, id: Option<Uuid>) -> Result<Route> {
        let topic = self.topic(&key.0, id)?;
        let found = topic.partitions.binary_search_by_key(&key.1, |partition| partition.partition_index);
        let partition = &topic.partitions[found.map_err(|_| Error::Deleted)?];
        let address =
            self.brokers.get(&partition.leader_id).ok_or(Error::of(ErrorCode::LEADER_NOT_AVAILABLE))?.clone();
        Ok(Route {
            key: key.clone(),
            address,
            leader_epoch: partition.leader_epoch,
            topic_id: topic.topic_id,
        })
    }
}

impl Source {
    pub(crate) fn new(connections: Connections, bootstrap: Vec<String>, cluster_id: Option<String>) -> Self {
        Self { connections, bootstrap, cluster_id, brokers: RefCell::default(), turn: Cell::new(0) }
    }

    /// Returns the metadata of these topics, or of all topics. The brokers take turns, so that a broker with stale
    /// metadata is not asked forever.
    pub(crate) async fn metadata(&self, topics: Option<&[&str]>) -> Result<Metadata> {
        let mut addresses = self.brokers.borrow().clone();
        let turn = self.turn.replace(self.turn.get().wrapping_add(1)) % addresses.len().max(1);
        addresses.rotate_left(turn);
        addresses.truncate(3);
        let bootstrap: Vec<_> =
            self.bootstrap.iter().filter(|address| !addresses.contains(address)).cloned().collect();

        let mut result = Err(Error::MISSING);
        for address in addresses.into_iter().chain(bootstrap) {
            result = self.metadata_from(&self.connections.to(&address), topics).await;
            if let Ok(metadata) = &result {
                self.brokers.replace(metadata.brokers.values().cloned().collect());
                break;
            }
        }
        result
    }

    /// Adds those of the `expected` topics that the login may not describe. A list of all topics leaves them out, as
    /// if they were deleted.
    pub(crate) async fn add_denied_topics(
        &self,
        all: &mut Metadata,
        expected: impl Iterator<Item = &String>,
    ) -> Result<()> {
        let missing: Vec<&str> =
            expected.map(String::as_str).filter(|name| !all.topics.contains_key(*name)).collect();
        if !missing.is_empty() {
            let mut named = self.metadata_from(&all.channel, Some(&missing)).await?.topics;
            named.retain(|_, topic| topic.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED);
            all.topics.extend(named);
        }
        Ok(())
    }

    /// Asks one broker, and checks that it belongs to the source.
    pub(crate) async fn metadata_from(&self, channel: &Channel, topics: Option<&[&str]>) -> Result<Metadata> {
        let topic =
            |name: &&str| MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() };
        let topics =
            topics.map(|names| std::collections::BTreeSet::from_iter(names).into_iter().map(topic).collect());
        let response = channel
            .call(MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() })
            .await?;
        Error::check(response.error_code, None)?;

        // A ZooKeeper broker that has just started knows no broker and no topic.
        let cluster_id =
            response.cluster_id.filter(|_| !response.brokers.is_empty()).ok_or(Error::MISSING)?;
        if let Some(expected) = self.cluster_id.clone().filter(|expected| *expected != cluster_id) {
            return Err(Error::OtherCluster { found: cluster_id, expected });
        }

        let brokers = response
            .brokers
            .iter()
            .map(|broker| (broker.node_id, address(&broker.host, broker.port)))
            .collect();
        let topics = response.topics.into_iter().filter_map(|mut topic| {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            Some((topic.name.take()?, topic))
        });
        Ok(Metadata { channel: channel.clone(), cluster_id, brokers, topics: topics.collect() })
    }

    /// Returns the offset of each partition at a timestamp; -1 if it has no later record. `timestamp` may also be
    /// `EARLIEST`, `LATEST` or `STABLE`, which asks for the last stable offset.
    pub(crate) async fn offsets<'a>(
        &self,
        routes: impl IntoIterator<Item = &'a Route>,
        timestamp: i64,
    ) -> Results<i64> {
        let row = |route: &'a Route| {
            (
                route,
                ListOffsetsPartition {
                    partition_index: route.key.1,
                    current_leader_epoch: route.leader_epoch,
                    timestamp: if timestamp == STABLE { LATEST } else { timestamp },
                },
            )
        };

        let ask = async |channel: Channel, topics: BTreeMap<String, _>| {
            let topics =
                topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name, partitions }).collect();
            let request = ListOffsetsRequest {
                replica_id: CONSUMER,
                isolation_level: (timestamp == STABLE).into(),
                topics,
                timeout_ms: TIMEOUT_MS,
            };
            let rows = channel.call(request).await?.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |partition| {
                    ((topic.name.clone(), partition.partition_index), partition.error_code, partition.offset)
                })
            });
            Ok(rows.collect())
        };
        self.ask_leaders(routes.into_iter().map(row), ask).await
    }

    /// Returns the largest epoch of each partition up to the given one, with its end offset; `None` if that is unknown.
    pub(crate) async fn epoch_ends<'a>(
        &self,
        epochs: impl IntoIterator<Item = (&'a Route, i32)>,
    ) -> Results<Option<(i32, i64)>> {
        let row = |(route, leader_epoch): (&'a Route, i32)| {
            (
                route,
                OffsetForLeaderPartition {
                    partition: route.key.1,
                    current_leader_epoch: route.leader_epoch,
                    leader_epoch,
                },
            )
        };

        let ask = async |channel: Channel, topics: BTreeMap<String, _>| {
            let topics = topics
                .into_iter()
                .map(|(topic, partitions)| OffsetForLeaderTopic { topic, partitions })
                .collect();
            let response = channel.call(OffsetForLeaderEpochRequest { replica_id: CONSUMER, topics }).await?;
            let rows = response.topics.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |partition| {
                    let end =
                        (partition.end_offset >= 0).then_some((partition.leader_epoch, partition.end_offset));
                    ((topic.topic.clone(), partition.partition), partition.error_code, end)
                })
            });
            Ok(rows.collect())
        };
        self.ask_leaders(epochs.into_iter().map(row), ask).await
    }

    /// Sends each source leader one request with the rows of its partitions, all at once, and collects the results.
    async fn ask_leaders<'a, R, T>(
        &self,
        rows: impl Iterator<Item = (&'a Route, R)>,
        ask: impl AsyncFn(Channel, BTreeMap<String, Vec<R>>) -> Result<Vec<(PartitionKey, ErrorCode, T)>>,
    ) -> Results<T> {
        let of_leader = &async |(address, rows): (&String, Vec<(&PartitionKey, R)>)| -> Vec<_> {
            let keys: Vec<PartitionKey> = rows.iter().map(|(key, _)| (*key).clone()).collect();
            match ask(
                self.connections.to(address),
                grouped(rows.into_iter().map(|(key, row)| (key.0.clone(), row))),
            )
            .await
            {
                Ok(rows) => rows
                    .into_iter()
                    .map(|(key, code, value)| (key, Error::check(code, None).map(|()| value)))
                    .collect(),
                Err(error) => keys.into_iter().map(|key| (key, Err(error.clone()))).collect(),
            }
        };

        let leaders = grouped(rows.map(|(route, row)| (&route.address, (&route.key, row))));
        Results(join_all(leaders.into_iter().map(of_leader)).await.into_iter().flatten().collect())
    }
}
