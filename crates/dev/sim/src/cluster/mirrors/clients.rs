//! The requests of producers, consumers and the operator. Each is one attempt, and returns `None` if that fails.

use std::collections::BTreeMap;

use base::ids::{PartitionIndex, ProducerEpoch, ProducerId, Sequence};
use metadata::image::ResourceType;
use protocol::messages::*;
use protocol::request::{Request, Response};
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use super::{Checked, GROUP, TOPIC, World};
use crate::builders;

const TIMEOUT_MS: i32 = 1500;
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// An idempotent producer. Those of both clusters have the same id.
#[derive(Default)]
pub(super) struct Producer {
    pub(super) id: i64,
    /// The epoch and the next sequence number, by partition.
    pub(super) sequences: BTreeMap<i32, (i16, i32)>,
}

/// Sends a request, and evaluates an expression of its response.
macro_rules! call {
    ($world:expr, $to:expr, $version:expr, $api:ident($request:expr), |$response:ident| $result:expr) => {{
        let to = $to;
        Ok(match $world.send("client", to, $version, &Request::$api($request))? {
            Some(Response::$api($response)) => $result,
            _ => None,
        })
    }};
}

impl World {
    pub(super) fn leader(&self, cluster: usize, topic: &str, partition: i32) -> Option<(usize, usize)> {
        let leader = self.image(cluster).topic_by_name(topic)?.partition(PartitionIndex(partition))?.leader;
        Some((cluster, usize::try_from(leader.0).ok()?))
    }

    pub(super) fn coordinator(&self, cluster: usize) -> Option<(usize, usize)> {
        self.leader(cluster, OFFSETS_TOPIC, 0)
    }

    fn any_broker(&mut self, cluster: usize) -> Option<(usize, usize)> {
        Some((cluster, 1 + self.random.below(self.brokers(cluster) as u64) as usize))
    }

    pub(super) fn send(
        &mut self,
        client: &str,
        to: Option<(usize, usize)>,
        version: i16,
        request: &Request,
    ) -> Checked<Option<Response>> {
        let Some(to) = to else { return Ok(None) };
        let response = self
            .scheduler
            .block_on("a request", self.link.call(client, to, request, version, TIMEOUT_MS.into()))?;
        self.note(format_args!("{to:?}: {response:?}"));
        Ok(response)
    }

    /// Gets the cluster's producer its id, and has the offsets topic created.
    pub(super) fn connect(&mut self, cluster: usize) -> Checked {
        self.until("groups have a coordinator", |world| {
            let request = find_coordinator_request::FindCoordinatorRequest {
                key: GROUP.to_owned(),
                ..Default::default()
            };
            call!(world, world.any_broker(cluster), 3, FindCoordinator(request), |found| found
                .error_code
                .is_none()
                .then_some(()))
        })?;
        self.producers[cluster].id = self.until("a producer gets an id", |world| {
            let request = init_producer_id_request::InitProducerIdRequest {
                transactional_id: None,
                ..Default::default()
            };
            call!(world, Some((cluster, 1)), 2, InitProducerId(request), |given| given
                .error_code
                .is_none()
                .then_some(given.producer_id))
        })?;
        Ok(())
    }

    pub(super) fn create_topic(&mut self, cluster: usize) -> Checked<Option<()>> {
        let mut topic = builders::topic(TOPIC, self.partitions, -1);
        if self.is_tiered {
            let local_bytes = *self.random.pick(&["0", "300", "-1"]);
            let configs = [
                ("remote.storage.enable", "true"),
                ("segment.ms", "300"),
                ("local.retention.bytes", local_bytes),
            ];
            topic = builders::with_configs(topic, configs);
        }
        let request = builders::create_topics(60_000, [topic]);
        call!(self, self.any_broker(cluster), 7, CreateTopics(request), |_created| self
            .image(cluster)
            .topic_by_name(TOPIC)
            .map(drop))
    }

    pub(super) fn delete_topic(&mut self, cluster: usize) -> Checked<Option<()>> {
        let request = delete_topics_request::DeleteTopicsRequest {
            topic_names: vec![TOPIC.to_owned()],
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        call!(self, self.any_broker(cluster), 5, DeleteTopics(request), |_deleted| self
            .image(cluster)
            .topic_by_name(TOPIC)
            .is_none()
            .then_some(()))
    }

    pub(super) fn create_partitions(&mut self) -> Checked<Option<()>> {
        let topics = vec![create_partitions_request::CreatePartitionsTopic {
            name: TOPIC.to_owned(),
            count: self.partitions,
            assignments: None,
        }];
        let request = create_partitions_request::CreatePartitionsRequest {
            topics,
            timeout_ms: TIMEOUT_MS,
            validate_only: false,
        };
        call!(self, self.any_broker(self.source), 3, CreatePartitions(request), |_created| self
            .leader(self.source, TOPIC, self.partitions - 1)
            .map(drop))
    }

    pub(super) fn elect_uncleanly(&mut self) -> Checked<Option<()>> {
        let topics = vec![elect_leaders_request::TopicPartitions {
            topic: TOPIC.to_owned(),
            partitions: (0..self.partitions).collect(),
        }];
        let request = elect_leaders_request::ElectLeadersRequest {
            election_type: 1,
            topic_partitions: Some(topics),
            timeout_ms: TIMEOUT_MS,
        };
        call!(self, self.any_broker(self.source), 2, ElectLeaders(request), |_elected| Some(()))
    }

    /// Writes a batch with a new value, in a transaction of this producer id if one is given. Returns its offset.
    pub(super) fn produce(
        &mut self,
        cluster: usize,
        index: i32,
        transaction: Option<i64>,
    ) -> Checked<Option<i64>> {
        let (count, own) = (self.random.range(1, 3) as i32, &mut self.producers[cluster]);
        let (id, (epoch, sequence)) =
            transaction.map_or((own.id, *own.sequences.entry(index).or_default()), |id| (id, (0, 0)));
        let builder = BatchBuilder::new(Compression::None).transactional(transaction.is_some());
        let mut builder = builder.producer(ProducerId(id), ProducerEpoch(epoch), Sequence(sequence));
        self.next_value += 1;
        (0..count).for_each(|_| {
            builder.append(self.scheduler.clock.now().wall.0, None, Some(self.last_value().as_bytes()), &[])
        });
        let batch = builders::by_name(TOPIC, index, builder.finish());
        let request = builders::produce(transaction.map(|id| id.to_string()), -1, TIMEOUT_MS, [batch]);
        let offset = call!(self, self.leader(cluster, TOPIC, index), 9, Produce(request), |response| {
            Some(&response.responses[0].partition_responses[0])
                .filter(|one| one.error_code.is_none())
                .map(|one| one.base_offset)
        })?;
        if transaction.is_none() {
            self.producers[cluster]
                .sequences
                .insert(index, if offset.is_some() { (epoch, sequence + count) } else { (epoch + 1, 0) });
        }
        Ok(offset)
    }

    pub(super) fn last_value(&self) -> String {
        format!("<{}>", self.next_value)
    }

    /// Commits or aborts the last open transaction.
    pub(super) fn end_transaction(&mut self) -> Checked {
        use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};
        let Some(&(index, producer_id)) = self.transactions.last() else { return Ok(()) };
        let topics = vec![WritableTxnMarkerTopic { name: TOPIC.to_owned(), partition_indexes: vec![index] }];
        let markers = vec![WritableTxnMarker {
            producer_id,
            transaction_result: producer_id % 3 > 0,
            topics,
            coordinator_epoch: 7,
            ..Default::default()
        }];
        let ended = call!(
            self,
            self.leader(self.source, TOPIC, index),
            1,
            WriteTxnMarkers(WriteTxnMarkersRequest { markers }),
            |response| { response.markers[0].topics[0].partitions[0].error_code.is_none().then_some(()) }
        )?;
        self.transactions.pop_if(|_| ended.is_some());
        Ok(())
    }

    /// Deletes the records of partition 0 below `offset`.
    pub(super) fn delete_records(&mut self, cluster: usize, offset: i64) -> Checked<Option<()>> {
        use delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
        self.record_history();
        let topics = vec![DeleteRecordsTopic {
            name: TOPIC.to_owned(),
            partitions: vec![DeleteRecordsPartition { partition_index: 0, offset }],
        }];
        call!(
            self,
            self.leader(cluster, TOPIC, 0),
            2,
            DeleteRecords(DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS }),
            |response| { response.topics[0].partitions[0].error_code.is_none().then_some(()) }
        )
    }

    /// Commits an offset of partition 0.
    pub(super) fn commit(&mut self, cluster: usize, offset: i64) -> Checked<Option<()>> {
        self.commit_as(GROUP, cluster, offset)
    }

    pub(super) fn commit_as(
        &mut self,
        group: &str,
        cluster: usize,
        committed_offset: i64,
    ) -> Checked<Option<()>> {
        use offset_commit_request::{
            OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
        };
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let topics =
            vec![OffsetCommitRequestTopic { name: TOPIC.to_owned(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest { group_id: group.to_owned(), topics, ..Default::default() };
        call!(self, self.coordinator(cluster), 8, OffsetCommit(request), |response| response.topics[0]
            .partitions[0]
            .error_code
            .is_none()
            .then_some(()))
    }

    /// Returns the committed offset of partition 0, or -1.
    pub(super) fn committed(&mut self, cluster: usize) -> Checked<i64> {
        self.until("the group's offset can be read", |world| {
            let request = offset_fetch_request::OffsetFetchRequest {
                group_id: GROUP.to_owned(),
                topics: None,
                ..Default::default()
            };
            call!(world, world.coordinator(cluster), 7, OffsetFetch(request), |response| {
                response
                    .error_code
                    .is_none()
                    .then(|| response.topics.first().map_or(-1, |topic| topic.partitions[0].committed_offset))
            })
        })
    }

    /// Sends commands for the mirror or for its topic to the cluster with the copy.
    pub(super) fn command(
        &mut self,
        kind: ResourceType,
        configs: impl Iterator<Item = (String, String)>,
    ) -> Checked<Option<()>> {
        let resource = if kind == ResourceType::Topic { TOPIC } else { "" };
        let request = builders::alter_configs(kind, resource, configs);
        call!(self, self.any_broker(self.copy()), 1, IncrementalAlterConfigs(request), |response| response
            .responses[0]
            .error_code
            .is_none()
            .then_some(()))
    }
}
