//! The client of one simulated cluster: [`ClusterApi`] with protocol requests and the simulated clock.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use base::config::health_keys;
use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, PartitionIndex, TopicId};
use base::sync::Mutex;
use bytes::Bytes;
use client::admin::{
    ConfigChange, ConfigEntry, ConfigSource, NewTopic, OffsetSpec, TopicDescription,
    TopicPartitionDescription,
};
use client::{ConsumerRecord, Record, TopicPartition};
use cluster_access::{Error, ErrorKind, Result, Session};
use futures_channel::oneshot;
use futures_util::future::BoxFuture;
use metadata::image::ResourceType;
use protocol::api::ApiKey;
use protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use protocol::messages::delete_topics_request::DeleteTopicsRequest;
use protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::messages::metadata_request::MetadataRequest;
use protocol::messages::metadata_response::MetadataResponse;
use protocol::request::{Request, Response, decode_response_header};
use recovery::{ClusterApi, ReplicaStatus, Reply};
use wire::batch::Batch;
use wire::builder::BatchBuilder;
use wire::compress::{Compression, Decompressors};
use wire::reader::Reader;
use wire::record::Records;

use super::scheduler::{Call, Mailbox};
use crate::builders;
use crate::cluster::client::frame_from;
use crate::cluster::reader::{committed_batches, fetch};
use crate::random::Random;

const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const TIMEOUT_MS: i32 = 5_000;
const BACKOFF_MS: i64 = 100;

pub(super) struct Api {
    mailbox: Arc<Mutex<Mailbox>>,
    cluster: usize,
    brokers: usize,
    random: Mutex<Random>,
    leaders: Mutex<BTreeMap<TopicPartition, usize>>,
    /// How long a request is retried.
    pub(super) patience_ms: i64,
    /// After so many more requests that change the cluster, all requests fail, as if the client was killed.
    pub(super) changes_left: AtomicI64,
}

enum Target<'a> {
    AnyBroker,
    Broker(usize),
    Leader(&'a TopicPartition),
}

/// An encoded request.
struct Encoded(ApiKey, i16, Bytes);

fn encode(version: i16, request: Request) -> Encoded {
    Encoded(request.api_key(), version, frame_from("recovery", version, &request))
}

/// Matches the response of the API that was called.
macro_rules! response {
    ($api:ident, $response:expr) => {
        match $response {
            Response::$api(response) => response,
            other => unreachable!("{other:?} responds to another request"),
        }
    };
}

fn check(code: ErrorCode) -> Result<(), ErrorCode> {
    if code == ErrorCode::NONE { Ok(()) } else { Err(code) }
}

impl Api {
    pub(super) fn new(mailbox: Arc<Mutex<Mailbox>>, cluster: usize, brokers: usize, random: Random) -> Self {
        let (random, changes_left) = (Mutex::new(random), AtomicI64::new(i64::MAX));
        Self {
            mailbox,
            cluster,
            brokers,
            random,
            leaders: Mutex::default(),
            patience_ms: 20_000,
            changes_left,
        }
    }

    pub(super) fn is_killed(&self) -> bool {
        self.changes_left.load(Relaxed) <= 0
    }

    async fn send(
        &self,
        place: usize,
        Encoded(api, version, frame): &Encoded,
    ) -> Result<Response, ErrorCode> {
        let (responder, response) = oneshot::channel();
        self.mailbox.lock().calls.push(Call {
            cluster: self.cluster,
            place,
            frame: frame.clone(),
            responder,
        });
        let mut body = Reader::new(response.await.map_err(|_| ErrorCode::NETWORK_EXCEPTION)?);
        decode_response_header(*api, *version, &mut body).expect("a response has a header");
        Ok(Response::decode(*api, *version, &mut body).expect("a response can be decoded"))
    }

    fn any_broker(&self) -> usize {
        1 + self.random.lock().below(self.brokers as u64) as usize
    }

    async fn resolve(&self, target: &Target<'_>) -> Result<usize, ErrorCode> {
        let partition = match target {
            Target::AnyBroker => return Ok(self.any_broker()),
            Target::Broker(place) => return Ok(*place),
            Target::Leader(partition) => *partition,
        };
        let is_cached = self.leaders.lock().contains_key(partition);
        if !is_cached {
            for topic in describe(response!(Metadata, self.send(self.any_broker(), &metadata()).await?)) {
                self.leaders.lock().extend(topic.partitions.iter().filter_map(|one| {
                    Some((TopicPartition::new(&*topic.name, one.index.0), one.leader?.0 as usize))
                }));
            }
        }
        self.leaders.lock().get(partition).copied().ok_or(ErrorCode::LEADER_NOT_AVAILABLE)
    }

    /// Sends a request until `take` accepts its response.
    async fn call<T: Send>(
        &self,
        target: Target<'_>,
        request: Encoded,
        take: impl Fn(Response) -> Result<T, ErrorCode> + Send + Sync,
    ) -> Result<T> {
        let deadline = self.now_ms() + self.patience_ms;
        while !self.is_killed() {
            let attempt = async { take(self.send(self.resolve(&target).await?, &request).await?) };
            let (kind, code) = match attempt.await {
                Ok(result) => return Ok(result),
                Err(code) if code == ErrorCode::TOPIC_ALREADY_EXISTS => (ErrorKind::Conflict, code),
                Err(code) => (ErrorKind::Unavailable, code),
            };
            if kind == ErrorKind::Conflict || self.now_ms() >= deadline {
                return Err(Error::new(kind, format!("{:?}: {code}", request.0)));
            }
            self.leaders.lock().clear();
            self.sleep_ms(BACKOFF_MS).await;
        }
        Err(Error::new(ErrorKind::Unavailable, "the client was killed"))
    }

    /// Like [`Api::call`], for a request that changes the cluster.
    async fn change<T: Send>(
        &self,
        target: Target<'_>,
        request: Encoded,
        take: impl Fn(Response) -> Result<T, ErrorCode> + Send + Sync,
    ) -> Result<T> {
        self.call(target, request, take).await.inspect(|_| _ = self.changes_left.fetch_sub(1, Relaxed))
    }

    /// Appends records of one partition as a batch, and returns the first offset.
    pub(super) async fn produce(&self, partition: &TopicPartition, records: &[Record]) -> Result<i64> {
        let request = {
            let mut batch = BatchBuilder::new(Compression::None);
            for record in records {
                let timestamp = record.timestamp.unwrap_or_else(|| self.now_ms());
                batch.append(timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
            }
            let batch = builders::by_name(&partition.topic, partition.partition.0, batch.finish());
            encode(9, Request::Produce(builders::produce(None, -1, TIMEOUT_MS, [batch])))
        };
        self.change(Target::Leader(partition), request, |response| {
            let result = response!(Produce, response).responses.remove(0).partition_responses.remove(0);
            check(result.error_code).map(|()| result.base_offset)
        })
        .await
    }

    pub(super) async fn delete_topic(&self, name: &str) -> Result<()> {
        let request = DeleteTopicsRequest {
            topic_names: vec![name.to_owned()],
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let take = |response: Response| check(response!(DeleteTopics, response).responses[0].error_code);
        self.change(Target::AnyBroker, encode(5, Request::DeleteTopics(request)), take).await
    }

    pub(super) async fn offset(&self, partition: &TopicPartition, spec: OffsetSpec) -> Result<i64> {
        let timestamp = match spec {
            OffsetSpec::Latest => -1,
            OffsetSpec::Earliest => -2,
            OffsetSpec::LatestTiered => -5,
            other => unreachable!("no backup or restore asks for {other:?}"),
        };
        let partitions = vec![ListOffsetsPartition {
            partition_index: partition.partition.0,
            current_leader_epoch: -1,
            timestamp,
        }];
        let topics = vec![ListOffsetsTopic { name: partition.topic.to_string(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        self.call(Target::Leader(partition), encode(9, Request::ListOffsets(request)), |response| {
            let found = response!(ListOffsets, response).topics.remove(0).partitions.remove(0);
            check(found.error_code).map(|()| found.offset)
        })
        .await
    }

    async fn configs(
        &self,
        target: Target<'_>,
        resource: DescribeConfigsResource,
    ) -> Result<Vec<ConfigEntry>> {
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        self.call(target, encode(4, Request::DescribeConfigs(request)), |response| {
            let result = response!(DescribeConfigs, response).results.remove(0);
            let entries = result.configs.into_iter().map(|row| ConfigEntry {
                name: row.name,
                value: row.value,
                source: match row.config_source {
                    1 => ConfigSource::DynamicTopic,
                    4 => ConfigSource::StaticBroker,
                    5 => ConfigSource::Default,
                    other => ConfigSource::Other(other),
                },
                read_only: row.read_only,
                sensitive: row.is_sensitive,
                synonyms: Vec::new(),
            });
            check(result.error_code).map(|()| entries.collect())
        })
        .await
    }

    /// Returns the records of one fetch, and the offset after them.
    async fn fetch(&self, partition: &TopicPartition, from: i64) -> Result<(Vec<ConsumerRecord>, i64)> {
        let mut request = fetch(partition.partition.0, from);
        request.topics[0].topic = partition.topic.to_string();
        self.call(Target::Leader(partition), encode(12, Request::Fetch(request)), |response| {
            let data = response!(Fetch, response).responses.remove(0).partitions.remove(0);
            check(data.error_code)?;
            let (mut records, mut next) = (Vec::new(), from);
            for (bytes, _) in committed_batches(&data).expect("a response is in memory") {
                next = next.max(Batch::parse(&bytes).expect("it was parsed before").next_offset().0);
                for record in Records::new(&bytes, &mut Decompressors::new(), 1 << 20).expect("it is intact")
                {
                    let record = record.expect("it is intact");
                    records.push(ConsumerRecord {
                        topic: partition.topic.clone(),
                        partition: partition.partition,
                        offset: record.offset,
                        leader_epoch: LeaderEpoch::NONE,
                        timestamp: record.timestamp,
                        timestamp_type: Default::default(),
                        key: record.key,
                        value: record.value,
                        headers: record.headers,
                    });
                }
            }
            if next > from { Ok((records, next)) } else { Err(ErrorCode::OFFSET_NOT_AVAILABLE) }
        })
        .await
    }
}

fn metadata() -> Encoded {
    encode(12, Request::Metadata(MetadataRequest { topics: None, ..Default::default() }))
}

fn describe(response: MetadataResponse) -> Vec<TopicDescription> {
    let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
    let topics = response.topics.into_iter().map(|mut topic| {
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        let partitions = topic.partitions.iter().map(|partition| TopicPartitionDescription {
            index: PartitionIndex(partition.partition_index),
            leader: Some(NodeId(partition.leader_id)).filter(|leader| *leader != NodeId::NONE),
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            replicas: nodes(&partition.replica_nodes),
            isr: nodes(&partition.isr_nodes),
            eligible_leader_replicas: None,
            last_known_elr: None,
            offline_replicas: nodes(&partition.offline_replicas),
        });
        let (partitions, name) = (partitions.collect(), topic.name.unwrap_or_default().into());
        TopicDescription { name, id: TopicId(topic.topic_id), internal: topic.is_internal, partitions }
    });
    let mut topics: Vec<_> = topics.collect();
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    topics
}

impl ClusterApi for Api {
    fn now_ms(&self) -> i64 {
        self.mailbox.lock().now.wall.0
    }

    fn sleep_ms(&self, ms: i64) -> BoxFuture<'_, ()> {
        let ((sender, receiver), mut mailbox) = (oneshot::channel(), self.mailbox.lock());
        let at = mailbox.now.mono.plus_ms(ms);
        mailbox.timers.push((at, sender));
        Box::pin(async move { _ = receiver.await })
    }

    fn brokers(&self) -> Reply<'_, (String, BTreeSet<NodeId>)> {
        Box::pin(self.call(Target::AnyBroker, metadata(), |response| {
            let response = response!(Metadata, response);
            let brokers = response.brokers.iter().map(|broker| NodeId(broker.node_id)).collect();
            Ok((response.cluster_id.unwrap_or_default(), brokers))
        }))
    }

    fn topics(&self) -> Reply<'_, Vec<TopicDescription>> {
        Box::pin(
            self.call(Target::AnyBroker, metadata(), |response| Ok(describe(response!(Metadata, response)))),
        )
    }

    fn topic_configs<'a>(&'a self, names: &'a [&'a str]) -> Reply<'a, Vec<Vec<ConfigEntry>>> {
        Box::pin(async move {
            let mut all = Vec::new();
            for name in names {
                let resource = DescribeConfigsResource {
                    resource_type: TOPIC_RESOURCE,
                    resource_name: (*name).to_owned(),
                    configuration_keys: None,
                };
                all.push(self.configs(Target::AnyBroker, resource).await?);
            }
            Ok(all)
        })
    }

    fn create_topic(&self, topic: NewTopic) -> Reply<'_, ()> {
        let plain = builders::topic(
            &topic.name,
            topic.partitions.unwrap_or(-1),
            topic.replication_factor.unwrap_or(-1),
        );
        let request = builders::create_topics(TIMEOUT_MS, [builders::with_configs(plain, topic.configs)]);
        Box::pin(self.change(Target::AnyBroker, encode(7, Request::CreateTopics(request)), |response| {
            check(response!(CreateTopics, response).topics[0].error_code)
        }))
    }

    fn alter_topic<'a>(&'a self, name: &'a str, changes: &'a [(String, ConfigChange)]) -> Reply<'a, ()> {
        let configs = changes.iter().cloned().map(|(name, change)| match change {
            ConfigChange::Set(value) => (name, Some(value)),
            ConfigChange::Delete => (name, None),
            other => unreachable!("no restore asks for {other:?}"),
        });
        let request = builders::alter_configs(ResourceType::Topic, name, configs);
        Box::pin(self.change(
            Target::AnyBroker,
            encode(1, Request::IncrementalAlterConfigs(request)),
            |response| check(response!(IncrementalAlterConfigs, response).responses[0].error_code),
        ))
    }

    fn offsets<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
        spec: OffsetSpec,
    ) -> Reply<'a, BTreeMap<TopicPartition, i64>> {
        Box::pin(async move {
            let mut offsets = BTreeMap::new();
            for partition in partitions {
                if let Ok(offset) = self.offset(partition, spec).await {
                    offsets.insert(partition.clone(), offset);
                }
            }
            Ok(offsets)
        })
    }

    fn delete_records(&self, partition: TopicPartition, offset: i64) -> Reply<'_, i64> {
        let partitions = vec![DeleteRecordsPartition { partition_index: partition.partition.0, offset }];
        let topics = vec![DeleteRecordsTopic { name: partition.topic.to_string(), partitions }];
        let request =
            encode(2, Request::DeleteRecords(DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS }));
        Box::pin(async move {
            self.change(Target::Leader(&partition), request, |response| {
                let result = response!(DeleteRecords, response).topics.remove(0).partitions.remove(0);
                check(result.error_code).map(|()| result.low_watermark)
            })
            .await
        })
    }

    fn tier_states<'a>(&'a self, topics: &'a [TopicDescription]) -> Reply<'a, Vec<ReplicaStatus>> {
        Box::pin(async move {
            let mut rows = Vec::new();
            for topic in topics {
                for partition in &topic.partitions {
                    for broker in &partition.replicas {
                        let key = format!("{}{}-{}", health_keys::TIERS, topic.name, partition.index);
                        let resource = DescribeConfigsResource {
                            resource_type: BROKER_RESOURCE,
                            resource_name: broker.0.to_string(),
                            configuration_keys: Some(vec![key]),
                        };
                        let state = self.configs(Target::Broker(broker.0 as usize), resource).await?.pop();
                        let mut row = ReplicaStatus::new(&topic.name, partition, *broker);
                        row.report = state.and_then(|entry| serde_json::from_str(&entry.value?).ok());
                        rows.push(row);
                    }
                }
            }
            Ok(rows)
        })
    }

    /// The world's backups have no size limit.
    fn topics_larger_than(&self, max_bytes: i64) -> Reply<'_, BTreeSet<Arc<str>>> {
        assert_eq!(max_bytes, i64::MAX);
        Box::pin(async { Ok(BTreeSet::new()) })
    }

    /// The world has no transactions, and its partitions are smaller than any limit.
    fn read(
        &self,
        partition: TopicPartition,
        offsets: Range<i64>,
        _max_bytes: usize,
    ) -> Reply<'_, (Vec<ConsumerRecord>, i64)> {
        Box::pin(async move {
            let delay_ms = self.mailbox.lock().read_delay_ms.take();
            if let Some(delay_ms) = delay_ms {
                self.sleep_ms(delay_ms).await;
            }
            let (mut all, mut from) = (Vec::new(), offsets.start);
            while from < offsets.end {
                let (records, next) = self.fetch(&partition, from).await?;
                all.extend(
                    records.into_iter().filter(|record| (from..offsets.end).contains(&record.offset.0)),
                );
                from = next;
            }
            Ok((all, offsets.end))
        })
    }

    fn write(&self, records: Vec<Record>) -> Reply<'_, ()> {
        Box::pin(async move {
            let Some(first) = records.first() else { return Ok(()) };
            let index = first.partition.expect("a restore names the partition").0;
            self.produce(&TopicPartition::new(&*first.topic, index), &records).await.map(drop)
        })
    }

    fn session(&self) -> Option<&Session> {
        None
    }
}
