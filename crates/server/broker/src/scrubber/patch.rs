//! One attempt to repair a corrupt batch, by fetching it from each other replica in turn.
//!
//! The replica leaves the ISR to re-fetch only if an in-sync replica has an intact copy that cannot be
//! patched in, or if the batch is above the high watermark, so that no other replica needs to have it.
//! Checked by the `ottla` tests `a_leader_with_extensive_damage_resigns_and_fetches_again` and
//! `corruption_without_an_intact_copy_is_reported_and_writes_go_on`.

use std::sync::Arc;

use base::ids::{NodeId, Offset};
use bytes::Bytes;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use protocol::request::{Request, Response};
use storage::log::Log;
use storage::scrub::Patched;

use crate::broker::Broker;
use crate::inter_broker_requests::InterBrokerRequest;
use crate::partition::{DEBUGGING_REPLICA_ID, PartitionHandle};
use crate::repair_state::Repair;
use crate::shard::Op;

/// The largest damaged range that is patched in place.
const FETCH_BYTES: i32 = 4 << 20;

struct Attempt {
    broker: Arc<Broker>,
    handle: PartitionHandle,
    offset: Offset,
    /// The replicas still to try, and whether each is in the ISR.
    sources: Vec<(NodeId, bool)>,
    can_refetch: bool,
}

/// Confirms the corruption at `offset` on the shard, and then starts an attempt.
pub(super) fn begin(broker: &Arc<Broker>, handle: &PartitionHandle, offset: Offset) {
    let image = broker.image();
    let Some(partition) = image.partition(handle.shared.topic_id, handle.shared.index) else { return };

    // A replica that is still marked as lost does not resign again: the end of its previous repair has not reached the
    // metadata yet.
    let may_resign = !partition.is_lost(broker.node());
    let others = partition
        .replicas
        .iter()
        .filter(|id| **id != broker.node() && image.broker(**id).is_some_and(|other| !other.fenced));
    let sources = others.map(|id| (*id, may_resign && partition.isr.contains(id))).collect();
    let can_refetch = may_resign && offset >= handle.shared.reader().ends().high_watermark;

    let attempt = Attempt { broker: broker.clone(), handle: handle.clone(), offset, sources, can_refetch };
    attempt.on_shard(Attempt::confirm);
}

impl Attempt {
    fn on_shard(self, step: impl FnOnce(Self, &mut Log) -> Result<(), storage::Error> + Send + 'static) {
        let (shard, slot) = (self.handle.shard.clone(), self.handle.slot);
        shard.submit_one(Op::WithLog(slot, Box::new(move |log, _| step(self, log))));
    }

    fn confirm(self, log: &mut Log) -> Result<(), storage::Error> {
        let (shared, offset) = (&self.handle.shared, self.offset);
        let Some(found) = log.reader().scrub(offset, 0)?.corruption.filter(|found| found.offset == offset)
        else {
            shared.advance_repair(Repair::Corrupt(offset), Repair::Intact);
            return Ok(());
        };
        if shared.advance_repair(Repair::Intact, Repair::Corrupt(offset)) {
            tracing::error!(partition = %shared.name(), %offset, position = found.position, reason = found.reason, "corrupt batch found");
        }
        self.fetch_from_next();
        Ok(())
    }

    fn fetch_from_next(mut self) {
        let Some((node, is_in_sync)) = self.sources.pop() else {
            let (shared, offset) = (&self.handle.shared, self.offset);
            if self.can_refetch && shared.advance_repair(Repair::Corrupt(offset), Repair::Resigning(offset)) {
                tracing::warn!(partition = %shared.name(), %offset, "the corrupt replica leaves the ISR and re-fetches");
            }
            return;
        };

        let (broker, request) = (self.broker.clone(), Request::Fetch(self.request()));
        let on_response =
            Box::new(move |response: Result<Response, _>| match response.ok().and_then(records) {
                Some(copy) => self.on_shard(move |this, log| this.patch(log, &copy, node, is_in_sync)),
                None => self.fetch_from_next(),
            });
        broker.inter_broker_requests().submit_one(InterBrokerRequest { node, request, on_response });
    }

    fn patch(
        mut self,
        log: &mut Log,
        copy: &[u8],
        source: NodeId,
        is_in_sync: bool,
    ) -> Result<(), storage::Error> {
        let (shared, offset) = (&self.handle.shared, self.offset);
        match log.patch(offset, copy)? {
            Patched::Repaired => {
                tracing::info!(partition = %shared.name(), %offset, %source, "the corrupt batch is repaired");
                shared.advance_repair(Repair::Corrupt(offset), Repair::Intact);
            }
            other => {
                self.can_refetch |= is_in_sync && other == Patched::DoesNotFit;
                self.fetch_from_next();
            }
        }
        Ok(())
    }

    fn request(&self) -> FetchRequest {
        let shared = &self.handle.shared;
        let partition = FetchPartition {
            partition: shared.index.0,
            fetch_offset: self.offset.0,
            partition_max_bytes: FETCH_BYTES,
            ..FetchPartition::default()
        };
        FetchRequest {
            replica_state: ReplicaState { replica_id: DEBUGGING_REPLICA_ID.0, replica_epoch: -1 },
            max_bytes: FETCH_BYTES,
            topics: vec![FetchTopic {
                topic: shared.topic.to_string(),
                topic_id: shared.topic_id.0,
                partitions: vec![partition],
            }],
            ..FetchRequest::default()
        }
    }
}

fn records(response: Response) -> Option<Bytes> {
    let Response::Fetch(response) = response else { return None };
    response.responses.first()?.partitions.first()?.records.as_ref()?.to_bytes().ok()
}
