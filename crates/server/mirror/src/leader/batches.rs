//! Checks the headers of fetched batches. The log checks their CRCs.

use bytes::Bytes;
use protocol::messages::fetch_response::PartitionData;
use wire::batch::{Batch, Batches};

use crate::error::{Error, Result};

/// The position of the magic byte, in all message formats.
const MAGIC_AT: usize = 16;

/// What the whole batches of a response contain.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Summary {
    pub(super) bytes: usize,
    pub(super) last_epoch: i32,
    /// Whether compaction has removed records before or within the batches.
    pub(super) has_gap: bool,
}

/// Returns the records of a partition's response, or its error.
pub(super) fn records(data: &PartitionData) -> Result<Bytes> {
    Error::check(data.error_code, None)?;
    Ok(data.records.as_ref().and_then(|records| records.to_bytes().ok()).unwrap_or_default())
}

/// Summarizes the batches that were fetched at `position`, up to the first batch that is partial or invalid. The
/// batches' leader epochs must rise within the range `epochs`, and their offsets must stay below `high_watermark`.
/// Both are checked here because the CRC covers neither.
pub(super) fn summarize(
    bytes: &[u8],
    position: i64,
    high_watermark: i64,
    epochs: (i32, i32),
) -> Result<Summary> {
    let mut summary = Summary { last_epoch: epochs.0, ..Summary::default() };
    let mut next = position;
    for batch in Batches::new(bytes) {
        let reason = match batch {
            _ if bytes.get(summary.bytes + MAGIC_AT).is_some_and(|magic| *magic < 2) => {
                "it has a message format from before Kafka 0.11, without leader epochs; set start.at to a later time, or \
                 use MirrorMaker for this topic".to_owned()
            }

            // A torn tail is a partial last batch, which a fetch's size limit can leave.
            Err(tail) if tail.is_torn() => break,
            Err(tail) => tail.to_string(),
            Ok(batch) if !(summary.last_epoch..=epochs.1).contains(&batch.partition_leader_epoch().0) => {
                format!("its leader epoch {} is out of order", batch.partition_leader_epoch())
            }
            Ok(batch) if batch.base_offset().0 >= high_watermark || batch.last_offset().0 < next => {
                format!("its base offset {} is out of order", batch.base_offset())
            }
            Ok(batch) => {
                // There is a gap if offsets are missing before the batch or inside it, as after compaction.
                summary.has_gap |= batch.base_offset().0 > next || batch.record_count() <= batch.last_offset_delta();
                summary.bytes += batch.size();
                summary.last_epoch = batch.partition_leader_epoch().0;
                next = batch.last_offset().0.saturating_add(1);
                continue;
            }
        };

        // The valid batches before an invalid one are appended first. The next fetch then fails at the invalid batch.
        return if summary.bytes > 0 { Ok(summary) } else { Err(Error::Batch { offset: next, reason }) };
    }
    Ok(summary)
}

/// Returns whether two headers are of the same batch. Compaction may have rewritten either.
pub(super) fn is_same_batch(own: &Batch<'_>, other: &Batch<'_>) -> bool {
    let identity = |batch: &Batch<'_>| {
        (
            batch.base_offset(),
            batch.last_offset(),
            batch.partition_leader_epoch(),
            batch.producer_id(),
            batch.base_sequence(),
        )
    };
    let is_rewritten = |batch: &Batch<'_>| {
        batch.delete_horizon().is_some() || batch.record_count() <= batch.last_offset_delta()
    };
    identity(own) == identity(other) && (own.crc() == other.crc() || is_rewritten(own) || is_rewritten(other))
}

#[cfg(test)]
mod tests {
    use base::ids::{LeaderEpoch, Offset};
    use wire::builder::BatchBuilder;
    use wire::compress::Compression;

    use super::*;

    fn batch(offset: i64, epoch: i32) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.append(0, None, Some(b"value"), &[]);
        let bytes = builder.finish();
        let batch = Batch::parse(&bytes).unwrap();
        let mut header = batch.header();
        header.stamp(Offset(offset), LeaderEpoch(epoch));
        [&header.as_bytes()[..], batch.payload()].concat()
    }

    #[test]
    fn only_whole_batches_in_order_are_copied() {
        let check = |batches: &[Vec<u8>]| {
            summarize(&batches.concat(), 5, 10, (2, 4)).map_err(|error| error.to_string())
        };
        let (first, mut legacy) = (batch(5, 3), batch(5, 3));
        let only_first = || Ok(Summary { bytes: first.len(), last_epoch: 3, has_gap: false });
        assert_eq!(check(&[first.clone(), batch(6, 3)[..30].to_vec()]), only_first());
        assert_eq!(check(&[first.clone(), batch(6, 2)]), only_first());
        assert!(check(&[first.clone(), batch(7, 4)]).unwrap().has_gap);
        legacy[MAGIC_AT] = 1;
        for (batch, reason) in [
            (legacy, "0.11"),
            (batch(5, 1), "epoch 1"),
            (batch(5, 5), "epoch 5"),
            (batch(4, 3), "offset 4"),
            (batch(10, 3), "offset 10"),
        ] {
            assert!(check(&[batch]).unwrap_err().contains(reason), "{reason}");
        }
    }
}
