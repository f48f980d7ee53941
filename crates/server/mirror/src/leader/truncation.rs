//! Truncates a copy: its leader's log, then the other replicas, and last its segments in tiered storage.

use std::sync::Arc;

use base::ids::Offset;
use broker::remote::TieredStorage;
use broker::shard::{MirrorOp, Mirrored};
use bytes::Bytes;

use super::partition::Partition;
use crate::error::Result;
use crate::local::Local;

/// Quarantines the leader's records from `offset` on, and possibly earlier ones, which are then fetched again.
pub(super) async fn truncate(local: &Local, partition: &Partition, offset: i64) -> Result<Mirrored> {
    // On any replica of a compacted log, the diverged records may have replaced older ones, so the whole log is
    // fetched again.
    let truncates_all = offset < partition.log_end() && partition.handle.shared.reader().is_compacted();
    let offset = Offset(if truncates_all { 0 } else { offset });
    let Some(tiers) = tiered_storage(local, partition) else {
        return partition.apply(MirrorOp::Truncate(offset)).await;
    };
    let cut = tiers.plan_cut(partition.handle.clone(), partition.epoch, offset).await.map_err(Arc::new)?;
    partition.apply(MirrorOp::TruncateTiered(Box::new(cut))).await
}

/// Makes an aligned partition ready, once neither a replica nor the store has the truncated records.
pub(super) async fn finish(local: &Local, partition: &Partition) -> Result<()> {
    let log = partition.apply(MirrorOp::Append { batches: Bytes::new(), log_start: Offset::ZERO }).await?;
    if !log.is_committed || !log.is_on_all_replicas {
        return Ok(());
    }
    if let Some(tiers) = tiered_storage(local, partition) {
        tiers.quarantine_truncated(partition.handle.clone(), partition.epoch).await.map_err(Arc::new)?;
    }
    partition.progress.error.take();
    partition.set_ready(true);
    Ok(())
}

fn tiered_storage<'a>(local: &'a Local, partition: &Partition) -> Option<&'a Arc<TieredStorage>> {
    local.broker.tiered_storage().filter(|_| partition.handle.shared.reader().tiering().is_some())
}
