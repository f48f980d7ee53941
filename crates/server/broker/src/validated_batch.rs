//! A produced batch between its request handler and its shard.

use replication::acks::Acks;

use crate::delayed_produce::ProducePart;
use crate::handler_context::ConnectionState;
use crate::partition::PartitionHandle;
use crate::shard::{Append, Appender, Op, Verification};

/// A batch that passed validation and can be submitted to its shard.
pub(crate) struct ValidatedBatch {
    pub(crate) handle: PartitionHandle,
    pub(crate) batch: bytes::Bytes,
    /// For a transactional batch, the check with the coordinator that must precede the append.
    pub(crate) verification: Option<Verification>,
    pub(crate) records: i32,
    /// What the batch's response waits for, which can be more than the request asked for.
    pub(crate) acks: Acks,
    /// Whether the batch's records travel to the followers through the object store.
    pub(crate) is_relayed: bool,
}

impl ValidatedBatch {
    /// Queues the append at the partition's shard.
    #[inline]
    pub(crate) fn submit(self, mut part: ProducePart, connection_state: &mut ConnectionState) {
        let Self { handle, batch, verification, records, acks, .. } = self;
        let traffic = part.pending.broker.metrics().traffic_of(&handle.shared).clone();
        part.traffic = Some((traffic, batch.len() as u32, records));
        let append = Append { slot: handle.slot, batch, acks, appender: Appender::Producer(part) };
        let op = match verification {
            Some(verification) => Op::AppendInTransaction(append, Box::new(verification)),
            None => Op::Append(append),
        };
        connection_state.push(&handle.shard, op);
    }
}
