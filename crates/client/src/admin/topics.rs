//! Creates, describes and deletes topics, and adds partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, PartitionIndex, TopicId};
use protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use protocol::messages::describe_topic_partitions_request::{
    Cursor, DescribeTopicPartitionsRequest, TopicRequest,
};
use protocol::messages::describe_topic_partitions_response::{
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

use super::Admin;
use crate::boxed::BoxFuture;
use crate::call::Call;
use crate::error::{Error, Result};

/// A topic to create.
#[derive(Clone, Debug, Default)]
pub struct NewTopic {
    /// The topic name.
    pub name: String,
    /// The partition count; `None` uses the broker's default.
    pub partitions: Option<i32>,
    /// The replication factor; `None` uses the broker's default.
    pub replication_factor: Option<i16>,
    /// The replicas of each partition, in partition order. If not empty, it overrides `partitions` and
    /// `replication_factor`.
    pub assignments: Vec<Vec<NodeId>>,
    /// Topic-level config overrides.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// Returns a topic with the broker's defaults.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Sets the partition count.
    pub fn partitions(mut self, partitions: i32) -> Self {
        self.partitions = Some(partitions);
        self
    }

    /// Sets the replication factor.
    pub fn replication_factor(mut self, replication_factor: i16) -> Self {
        self.replication_factor = Some(replication_factor);
        self
    }

    /// Adds a topic-level config.
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }
}

/// A newly created topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    /// The topic ID.
    pub id: TopicId,
    /// The partition count; -1 if the broker does not report it.
    pub partitions: i32,
    /// The replication factor; -1 if the broker does not report it.
    pub replication_factor: i16,
}

/// A topic identified by name or by ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicName {
    /// The topic name.
    Name(Arc<str>),
    /// The topic ID.
    Id(TopicId),
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    /// The topic name.
    pub name: Arc<str>,
    /// The topic ID.
    pub id: TopicId,
    /// Whether the topic is internal, like `__consumer_offsets`.
    pub internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<TopicPartitionDescription>,
}

/// A partition's leader and replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicPartitionDescription {
    /// The partition index.
    pub index: PartitionIndex,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// All replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// Replicas outside the ISR that can safely become leader (KIP-966); `None` if the broker does not report
    /// them.
    pub eligible_leader_replicas: Option<Vec<NodeId>>,
    /// The last known eligible leader replicas; `None` if the broker does not report them.
    pub last_known_elr: Option<Vec<NodeId>>,
    /// Replicas that are offline.
    pub offline_replicas: Vec<NodeId>,
}

impl Admin {
    /// Creates topics, or only validates the request if `validate_only` is set. Returns one result per topic,
    /// in order.
    ///
    /// # Errors
    /// If the controller does not respond in time.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<Vec<Result<CreatedTopic>>> {
        self.create_topics_boxed(topics, validate_only).await
    }

    fn create_topics_boxed<'a>(
        &'a self,
        topics: &'a [NewTopic],
        validate_only: bool,
    ) -> BoxFuture<'a, Result<Vec<Result<CreatedTopic>>>> {
        Box::pin(async move {
            let request = CreateTopicsRequest {
                topics: topics.iter().map(creatable).collect(),
                timeout_ms: self.timeout_ms(),
                validate_only,
            };
            let response = self.send_to_controller("creating topics", &request).await?;

            let mut rows: BTreeMap<String, _> =
                response.topics.into_iter().map(|row| (row.name.clone(), row)).collect();
            Ok(topics
                .iter()
                .map(|topic| {
                    let row = rows.remove(&topic.name).ok_or_else(|| missing_from_response(&topic.name))?;
                    Error::check(row.error_code, row.error_message)?;
                    Ok(CreatedTopic {
                        id: TopicId(row.topic_id),
                        partitions: row.num_partitions,
                        replication_factor: row.replication_factor,
                    })
                })
                .collect())
        })
    }

    /// Deletes topics. Returns one result per topic, in order.
    ///
    /// # Errors
    /// If the controller does not respond in time. If the controller is too old to delete by ID, each topic that is
    /// given by ID gets an error of its own.
    pub async fn delete_topics(&self, topics: &[TopicName]) -> Result<Vec<Result<()>>> {
        self.delete_topics_boxed(topics).await
    }

    fn delete_topics_boxed<'a>(&'a self, topics: &'a [TopicName]) -> BoxFuture<'a, Result<Vec<Result<()>>>> {
        Box::pin(async move {
            let names = topics.iter().filter_map(|topic| match topic {
                TopicName::Name(name) => Some(name.to_string()),
                TopicName::Id(_) => None,
            });
            let mut request = DeleteTopicsRequest {
                topics: topics.iter().map(delete_state).collect(),
                topic_names: names.collect(),
                timeout_ms: self.timeout_ms(),
            };

            // Before version 6, the request has only `topic_names`.
            if !self.has_version::<DeleteTopicsRequest>(6).await? {
                request.topics.clear();
            }
            let response = self.send_to_controller("deleting topics", &request).await?;

            let result_of = |topic: &TopicName| {
                let row = response.responses.iter().find(|row| match topic {
                    TopicName::Name(name) => row.name.as_deref() == Some(name),
                    TopicName::Id(id) => row.topic_id == id.0,
                });
                let row = row.ok_or_else(|| missing_from_response("topic"))?;
                Error::check(row.error_code, row.error_message.clone())
            };
            Ok(topics.iter().map(result_of).collect())
        })
    }

    /// Increases a topic's partition count to `count`. `assignments`, if not empty, gives the replicas of
    /// each new partition.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the broker does not support CreatePartitions, or the broker's error.
    pub async fn create_partitions(
        &self,
        topic: &str,
        count: i32,
        assignments: &[Vec<NodeId>],
    ) -> Result<()> {
        let assignments = assignments.iter().map(|nodes| CreatePartitionsAssignment {
            broker_ids: nodes.iter().map(|node| node.0).collect(),
        });
        let assignments: Vec<_> = assignments.collect();
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: topic.to_owned(),
                count,
                assignments: (!assignments.is_empty()).then_some(assignments),
            }],
            timeout_ms: self.timeout_ms(),
            validate_only: false,
        };
        let response = self.send_to_controller("creating partitions", &request).await?;
        let row = response.results.into_iter().next().ok_or_else(|| missing_from_response(topic))?;
        Error::check(row.error_code, row.error_message)
    }

    /// Describes topics. Returns one result per topic, in order.
    ///
    /// # Errors
    /// If no broker responds in time.
    pub async fn describe_topics(&self, names: &[Arc<str>]) -> Result<Vec<Result<TopicDescription>>> {
        self.describe_topics_boxed(names).await
    }

    fn describe_topics_boxed<'a>(
        &'a self,
        names: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Vec<Result<TopicDescription>>>> {
        Box::pin(async move {
            let mut rows = match self.describe_by_pages(names).await {
                Err(Error::Unsupported(_)) => self.describe_by_metadata(names).await?,
                rows => rows?,
            };
            let result_of = |name: &Arc<str>| {
                rows.remove(name)
                    .unwrap_or_else(|| Err(Error::refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None)))
            };
            Ok(names.iter().map(result_of).collect())
        })
    }

    /// Describes topics with DescribeTopicPartitions, following its cursor from page to page.
    async fn describe_by_pages(&self, names: &[Arc<str>]) -> Result<Rows> {
        let mut request = DescribeTopicPartitionsRequest {
            topics: names.iter().map(|name| TopicRequest { name: name.to_string() }).collect(),
            ..Default::default()
        };
        request.topics.sort_by(|a, b| a.name.cmp(&b.name));

        let mut rows = Rows::new();
        loop {
            let what = "describing topics";
            let response =
                self.cluster.retry(what, || async { self.cluster.call_any(&request).await }).await?;
            for topic in response.topics {
                add_page(&mut rows, topic);
            }
            let Some(next) = response.next_cursor else { return Ok(rows) };
            request.topics.retain(|topic| topic.name >= next.topic_name);
            request.cursor =
                Some(Cursor { topic_name: next.topic_name, partition_index: next.partition_index });
        }
    }

    /// Describes topics with a Metadata request, for brokers without DescribeTopicPartitions.
    async fn describe_by_metadata(&self, names: &[Arc<str>]) -> Result<Rows> {
        let what = "describing topics";
        let attempt = || async { self.cluster.ask_metadata(Some(names), false).await };
        let response = self.cluster.retry(what, attempt).await?;
        let mut rows = Rows::new();
        for topic in response.topics {
            let name: Arc<str> = topic.name.clone().unwrap_or_default().into();
            let checked = Error::check(topic.error_code, None);
            rows.insert(name.clone(), checked.map(|()| from_metadata(name, topic)));
        }
        Ok(rows)
    }

    pub(super) async fn send_to_controller<R: Call>(&self, what: &str, request: &R) -> Result<R::Response> {
        self.cluster.retry(what, || async { self.cluster.call_controller(request).await }).await
    }

    /// Returns whether an arbitrary broker and this client share at least this version of the request.
    async fn has_version<R: Call>(&self, version: i16) -> Result<bool> {
        let connection = self.cluster.retry("connecting", || async { self.cluster.any_connection().await });
        Ok(connection.await?.version_of::<R>()? >= version)
    }

    /// Returns `request_timeout` for the `timeout_ms` field of a request.
    pub(super) fn timeout_ms(&self) -> i32 {
        let time: Duration = self.cluster.options().request_timeout;
        i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
    }
}

/// The description or the error of each topic, by name.
type Rows = BTreeMap<Arc<str>, Result<TopicDescription>>;

fn creatable(topic: &NewTopic) -> CreatableTopic {
    let assignments = topic.assignments.iter().zip(0..).map(|(nodes, partition_index)| {
        CreatableReplicaAssignment { partition_index, broker_ids: nodes.iter().map(|node| node.0).collect() }
    });
    let configs = topic.configs.iter();
    let (partitions, factor) = match topic.assignments.is_empty() {
        true => (topic.partitions.unwrap_or(-1), topic.replication_factor.unwrap_or(-1)),
        false => (-1, -1),
    };
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions: partitions,
        replication_factor: factor,
        assignments: assignments.collect(),
        configs: configs
            .map(|(name, value)| CreatableTopicConfig { name: name.clone(), value: Some(value.clone()) })
            .collect(),
    }
}

fn delete_state(topic: &TopicName) -> DeleteTopicState {
    match topic {
        TopicName::Name(name) => DeleteTopicState { name: Some(name.to_string()), ..Default::default() },
        TopicName::Id(id) => DeleteTopicState { name: None, topic_id: id.0 },
    }
}

fn missing_from_response(name: &str) -> Error {
    Error::Corrupt(format!("the response omits {name}"))
}

fn nodes(ids: Vec<i32>) -> Vec<NodeId> {
    ids.into_iter().map(NodeId).collect()
}

fn leader(id: i32) -> Option<NodeId> {
    (id >= 0).then_some(NodeId(id))
}

/// Merges one page of a DescribeTopicPartitions response. A topic can span several pages.
fn add_page(rows: &mut Rows, topic: DescribeTopicPartitionsResponseTopic) {
    let name: Arc<str> = topic.name.unwrap_or_default().into();
    if let Err(error) = Error::check(topic.error_code, None) {
        rows.insert(name, Err(error));
        return;
    }

    let row = rows.entry(name.clone()).or_insert_with(|| {
        let id = TopicId(topic.topic_id);
        Ok(TopicDescription { name, id, internal: topic.is_internal, partitions: Vec::new() })
    });
    if let Ok(description) = row {
        description.partitions.extend(topic.partitions.into_iter().map(from_page));
        description.partitions.sort_by_key(|partition| partition.index);
    }
}

fn from_page(row: DescribeTopicPartitionsResponsePartition) -> TopicPartitionDescription {
    TopicPartitionDescription {
        index: PartitionIndex(row.partition_index),
        leader: leader(row.leader_id),
        leader_epoch: LeaderEpoch(row.leader_epoch),
        replicas: nodes(row.replica_nodes),
        isr: nodes(row.isr_nodes),
        eligible_leader_replicas: row.eligible_leader_replicas.map(nodes),
        last_known_elr: row.last_known_elr.map(nodes),
        offline_replicas: nodes(row.offline_replicas),
    }
}

fn from_metadata(name: Arc<str>, topic: MetadataResponseTopic) -> TopicDescription {
    let mut partitions: Vec<_> = topic.partitions.into_iter().map(from_metadata_row).collect();
    partitions.sort_by_key(|partition: &TopicPartitionDescription| partition.index);
    TopicDescription { name, id: TopicId(topic.topic_id), internal: topic.is_internal, partitions }
}

fn from_metadata_row(row: MetadataResponsePartition) -> TopicPartitionDescription {
    TopicPartitionDescription {
        index: PartitionIndex(row.partition_index),
        leader: leader(row.leader_id),
        leader_epoch: LeaderEpoch(row.leader_epoch),
        replicas: nodes(row.replica_nodes),
        isr: nodes(row.isr_nodes),
        eligible_leader_replicas: None,
        last_known_elr: None,
        offline_replicas: nodes(row.offline_replicas),
    }
}
