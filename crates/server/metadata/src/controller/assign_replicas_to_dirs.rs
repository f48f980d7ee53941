//! AssignReplicasToDirs (73): a broker reports the log directory of its replicas (KIP-858).
//!
//! If a broker has several directories, the controller leaves a new replica unassigned. The broker chooses a
//! directory and reports it here, and again after moving the replica. A replica in an offline directory is
//! not eligible for the ISR or a clean election.

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, DirectoryId, NodeId, PartitionIndex, TopicId};
use base::refusal::Refusal;
use protocol::messages::assign_replicas_to_dirs_request::{AssignReplicasToDirsRequest, TopicData};
use protocol::messages::assign_replicas_to_dirs_response as response;
use protocol::messages::assign_replicas_to_dirs_response::AssignReplicasToDirsResponse;
use protocol::metadata_record::MetadataRecord;

use super::broker_lifecycle::Brokers;
use super::partition_leader_election::{min_insync_replicas, reassign_directory};
use crate::image::METADATA_VERSION;
use crate::record_versions::level;

impl Brokers<'_> {
    /// Handles AssignReplicasToDirs. Returns the records and the response.
    ///
    /// # Errors
    /// The broker epoch is stale, or the `metadata.version` does not support directory assignment.
    pub(crate) fn assign_replicas(
        &self,
        request: &AssignReplicasToDirsRequest,
    ) -> Result<(Vec<MetadataRecord>, AssignReplicasToDirsResponse), Refusal> {
        let broker = NodeId(request.broker_id);
        if self.state.image().feature(METADATA_VERSION) < level::DIRECTORY_ASSIGNMENT {
            let message = "Directory assignment is not supported yet.";
            return Err(Refusal::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
        self.check_epoch(broker, BrokerEpoch(request.broker_epoch))?;

        let mut records = Vec::new();
        let mut directories = Vec::new();
        for directory in &request.directories {
            let id = DirectoryId(directory.id);
            let topics =
                directory.topics.iter().map(|topic| self.assign_topic(broker, id, topic, &mut records));
            directories.push(response::DirectoryData { id: directory.id, topics: topics.collect() });
        }
        Ok((records, AssignReplicasToDirsResponse { directories, ..Default::default() }))
    }

    fn assign_topic(
        &self,
        broker: NodeId,
        directory: DirectoryId,
        topic: &TopicData,
        records: &mut Vec<MetadataRecord>,
    ) -> response::TopicData {
        let mut assign = |index: i32| {
            let error_code =
                match self.assign(broker, directory, TopicId(topic.topic_id), PartitionIndex(index)) {
                    Ok(record) => {
                        records.extend(record);
                        ErrorCode::NONE
                    }
                    Err(code) => code,
                };
            response::PartitionData { partition_index: index, error_code }
        };
        let partitions = topic.partitions.iter().map(|partition| assign(partition.partition_index)).collect();
        response::TopicData { topic_id: topic.topic_id, partitions }
    }

    /// Returns the record that assigns one replica to a directory, or `None` if nothing changes.
    fn assign(
        &self,
        broker: NodeId,
        directory: DirectoryId,
        topic: TopicId,
        index: PartitionIndex,
    ) -> Result<Option<MetadataRecord>, ErrorCode> {
        let image = self.state.image();
        let topic = image.topic_by_id(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let partition = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        if !partition.replicas.contains(&broker) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }

        // A running replica may leave the ISR only while enough others remain in it.
        let needed = match directory {
            DirectoryId::FULL => min_insync_replicas(image, topic, self.defaults),
            DirectoryId::LOST => usize::from(partition.leader == broker),
            _ => 0,
        };
        if partition.isr.iter().filter(|id| **id != broker).count() < needed {
            return Err(ErrorCode::NOT_ENOUGH_REPLICAS);
        }

        let record =
            reassign_directory(image, topic, index, (broker, directory), self.defaults, self.reports);
        Ok(record.map(MetadataRecord::PartitionChange))
    }
}
