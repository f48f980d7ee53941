//! The replicated metadata state: the image, and any open metadata transaction.
//!
//! Records between `BeginTransaction` and `EndTransaction` are replayed at once, so that the controller sees
//! them, but are published only at the end; `AbortTransaction` undoes them (KIP-868).

use std::sync::Arc;

use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use imbl::OrdMap;
use machine::{ReplicatedState, Stamp};
use protocol::metadata_record::MetadataRecord;
use protocol::records::partition_change_record::PartitionChangeRecord;

use crate::image::{Image, LeaderRecoveryState, ReplayError};

/// The controller's replicated state. Cloning is O(1).
#[derive(Clone, Debug, PartialEq)]
pub struct State {
    image: Image,
    /// The image before the open transaction, and the offset of its `BeginTransactionRecord`.
    transaction: Option<(Arc<Image>, Offset)>,
    /// The offset of each broker's last registration. A broker is caught up once it has replayed that offset.
    registrations: OrdMap<NodeId, Offset>,
    /// The leader epoch of each partition's last unclean election. A snapshot does not store these epochs.
    unclean_elections: OrdMap<TopicId, OrdMap<PartitionIndex, LeaderEpoch>>,
}

impl State {
    /// Returns a state that starts with this image.
    pub fn new(image: Image) -> Self {
        Self { image, transaction: None, registrations: OrdMap::new(), unclean_elections: OrdMap::new() }
    }

    /// Returns the latest image, including an open transaction. The controller decides against it.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Returns the image to publish, which excludes an open transaction.
    pub fn published(&self) -> &Image {
        self.transaction.as_ref().map_or(&self.image, |(before, _)| before)
    }

    /// Returns the start offset of the open metadata transaction.
    pub fn open_transaction(&self) -> Option<Offset> {
        self.transaction.as_ref().map(|(_, offset)| *offset)
    }

    /// Returns the offset of the broker's registration, or its broker epoch if that offset is not recorded.
    pub fn registration_offset(&self, broker: NodeId) -> Option<Offset> {
        let known = self.registrations.get(&broker).copied();
        known.or_else(|| self.image.broker(broker).map(|broker| Offset(broker.epoch.0)))
    }

    /// Returns the leader epoch of the partition's last unclean election, if this state has replayed it.
    pub fn unclean_election(&self, topic: TopicId, index: PartitionIndex) -> Option<LeaderEpoch> {
        self.unclean_elections.get(&topic)?.get(&index).copied()
    }

    /// Remembers the leader epoch if the record was an unclean election. The record must have been replayed already.
    fn note_election(&mut self, record: &PartitionChangeRecord) {
        let topic = TopicId(record.topic_id);
        let index = PartitionIndex(record.partition_id);
        if let Some(partition) = self.image.partition(topic, index)
            && record.leader >= 0
            && partition.leader_recovery_state == LeaderRecoveryState::Recovering
        {
            self.unclean_elections.entry(topic).or_default().insert(index, partition.leader_epoch);
        }
    }

    /// Sets `kraft.version`, which comes from a Raft control record and not from a metadata record.
    pub fn set_kraft_version(&mut self, level: i16) {
        self.image.kraft_version = level;
    }
}

impl ReplicatedState for State {
    type Record = MetadataRecord;
    type Error = ReplayError;

    fn replay(&mut self, stamp: Stamp, record: &MetadataRecord) -> Result<(), ReplayError> {
        let refuse = |reason: &str| Err(ReplayError { stamp, reason: reason.to_owned() });
        match record {
            MetadataRecord::BeginTransaction(_) if self.transaction.is_some() => {
                return refuse("BeginTransactionRecord inside an open metadata transaction");
            }
            MetadataRecord::BeginTransaction(_) => {
                self.transaction = Some((Arc::new(self.image.clone()), stamp.offset));
            }

            // The guard closes the open transaction, so a valid EndTransaction passes on to the last arm.
            MetadataRecord::EndTransaction(_) if self.transaction.take().is_none() => {
                return refuse("EndTransactionRecord without an open metadata transaction");
            }
            MetadataRecord::AbortTransaction(_) => match self.transaction.take() {
                Some((before, _)) => self.image = before.as_ref().clone(),
                None => return refuse("AbortTransactionRecord without an open metadata transaction"),
            },
            MetadataRecord::RegisterBroker(record) => {
                self.registrations.insert(NodeId(record.broker_id), stamp.offset);
            }
            MetadataRecord::UnregisterBroker(record) => {
                self.registrations.remove(&NodeId(record.broker_id));
            }
            MetadataRecord::RemoveTopic(record) => {
                self.unclean_elections.remove(&TopicId(record.topic_id));
            }
            _ => {}
        }

        self.image.replay(stamp, record)?;

        // An unclean election is remembered with its leader epoch. The record does not carry that epoch, so it is read
        // from the image after the replay.
        if let MetadataRecord::PartitionChange(record) = record {
            self.note_election(record);
        }
        Ok(())
    }
}
