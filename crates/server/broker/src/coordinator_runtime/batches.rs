//! Packs the records of write operations into batches. A batch may hold several operations; no operation is
//! split across batches.

use std::iter::Peekable;
use std::sync::Arc;
use std::vec::IntoIter;

use base::ids::{Offset, Sequence};
use base::time::WallTime;
use bytes::Bytes;
use machine::{InTransaction, Marker};
use storage::append::Origin;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::control::{EndTxnMarker, end_txn_batch};
use wire::output::Output;
use wire::record::RecordHeader;

use super::{Logged, RecordOf};
use crate::partition::PartitionShared;
use crate::shard::origin_of;
use crate::transactions::durable_topics::UNSYNCED_HEADER;

/// No further operation is added to a batch of this size. A single operation may be as large as
/// `max.message.bytes`.
const BATCH_BYTES: usize = 64 << 10;

/// The estimated size of a record, for preallocating buffers.
const RECORD_BYTES: usize = 128;

/// The records of one write operation, which are appended atomically.
pub(super) struct StagedWrite<M: Logged> {
    /// The offset of the first record.
    pub(super) base: Offset,
    pub(super) records: Vec<RecordOf<M>>,
    pub(super) in_transaction: InTransaction,
}

/// An encoded batch, the base offset that it must get, and its append origin, which selects the validation.
pub(super) struct EncodedBatch {
    pub(super) base: Offset,
    pub(super) batch: Bytes,
    pub(super) origin: Origin,
}

/// An iterator that encodes consecutive operations as batches.
pub(super) struct Batches<M: Logged> {
    staged: Peekable<IntoIter<StagedWrite<M>>>,
    partition: Arc<PartitionShared>,
    compression: Compression,
    now: WallTime,
    /// The scratch buffer for one record.
    record: Output,
}

impl<M: Logged> Batches<M> {
    pub(super) fn new(
        staged: Vec<StagedWrite<M>>,
        partition: Arc<PartitionShared>,
        compression: Compression,
        now: WallTime,
    ) -> Self {
        Self {
            staged: staged.into_iter().peekable(),
            partition,
            compression,
            now,
            record: Output::with_capacity(RECORD_BYTES),
        }
    }

    fn put(&mut self, staged: &StagedWrite<M>, headers: &[RecordHeader], builder: &mut BatchBuilder) {
        for record in &staged.records {
            self.record.clear();
            let value =
                M::encode(record, &mut self.record).expect("a coordinator writes only valid record versions");
            let bytes = self.record.memory();
            let key = &bytes[..value.unwrap_or(bytes.len())];
            builder.append(self.now.0, Some(key), value.map(|begin| &bytes[begin..]), headers);
        }
    }
}

impl<M: Logged> Iterator for Batches<M> {
    type Item = EncodedBatch;

    /// Returns the next batch: a transaction marker alone, or the records of consecutive operations.
    fn next(&mut self) -> Option<EncodedBatch> {
        let first = self.staged.next()?;
        let (base, origin) = (first.base, Origin::Coordinator);
        if let InTransaction::End(marker) = first.in_transaction {
            let batch = marker_batch(&marker, self.now);
            return Some(EncodedBatch { base, batch, origin: origin_of(&marker) });
        }

        let capacity = first.records.len() * RECORD_BYTES;
        let mut builder = BatchBuilder::with_capacity(self.compression, capacity);
        let mut header = None;
        if let InTransaction::Of(producer) = first.in_transaction {
            builder = builder.producer(producer.id, producer.epoch, Sequence::NONE).transactional(true);

            // The header tells the followers that these offsets need no fsync. Only the batch's first operation
            // carries it.
            header = self
                .partition
                .are_offsets_unsynced(producer.id)
                .then(|| RecordHeader::new(UNSYNCED_HEADER, ""));
        }
        self.put(&first, header.as_slice(), &mut builder);

        // Later operations join the batch while their offsets follow directly and they belong to the same transaction.
        let mut end = first.base.plus(first.records.len() as i64);
        while builder.uncompressed_size() < BATCH_BYTES
            && let Some(next) =
                self.staged.next_if(|next| next.base == end && next.in_transaction == first.in_transaction)
        {
            self.put(&next, &[], &mut builder);
            end = next.base.plus(next.records.len() as i64);
        }
        Some(EncodedBatch { base, batch: builder.finish(), origin })
    }
}

/// Returns the control batch with a transaction's commit or abort marker.
pub(crate) fn marker_batch(marker: &Marker, now: WallTime) -> Bytes {
    let value = EndTxnMarker { coordinator_epoch: marker.coordinator_epoch };
    end_txn_batch(now.0, marker.producer.id, marker.producer.epoch, marker.committed, value)
}
