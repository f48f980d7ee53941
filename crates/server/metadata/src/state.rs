//! The replicated metadata state: the image, and any open metadata transaction.
//!
//! Records between `BeginTransaction` and `EndTransaction` are replayed at once, so that the controller sees
//! them, but are published only at the end; `AbortTransaction` undoes them (KIP-868).

use std::sync::Arc;

use base::ids::{NodeId, Offset};
use imbl::OrdMap;
use machine::{ReplicatedState, Stamp};
use protocol::metadata_record::MetadataRecord;

use crate::image::{Image, ReplayError};

/// The controller's replicated state. Cloning is O(1).
#[derive(Clone, Debug, PartialEq)]
pub struct State {
    image: Image,
    /// The image before the open transaction, and the offset of its `BeginTransactionRecord`.
    transaction: Option<(Arc<Image>, Offset)>,
    /// The offset of each broker's last registration. A broker is caught up once it has replayed that offset.
    registrations: OrdMap<NodeId, Offset>,
}

impl State {
    /// Returns a state that starts with this image.
    pub fn new(image: Image) -> Self {
        Self { image, transaction: None, registrations: OrdMap::new() }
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
            _ => {}
        }
        self.image.replay(stamp, record)
    }
}
