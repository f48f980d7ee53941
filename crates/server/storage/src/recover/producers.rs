//! Building producer state from a snapshot and the batches after it.

use std::ops::Range;
use std::sync::Arc;

use base::ids::Offset;
use base::time::Now;
use wire::batch::Batch;

use crate::append::marker_of;
use crate::config::LogConfig;
use crate::error::Error;
use crate::file_names::FileKind;
use crate::index::AbortedTransaction;
use crate::location::LogLocation;
use crate::producers::{CompletedTransaction, Marker, ProducerBatch, ProducerStateManager, snapshot};
use crate::segment::Segment;

/// Rebuilds the producer state at `range.end`, starting from the latest valid snapshot at or below that offset, or
/// else from `range.start`. Transactions that the replayed batches abort are added to `aborted`.
///
/// A snapshot below the first segment is ignored: the batches after that snapshot are deleted, so its stale sequence
/// numbers would reject valid appends.
pub(crate) fn load_producers(
    location: &LogLocation,
    config: &LogConfig,
    segments: &[Arc<Segment>],
    snapshots: &[Offset],
    range: Range<Offset>,
    aborted: &mut Vec<AbortedTransaction>,
    now: Now,
) -> Result<ProducerStateManager, Error> {
    let mut producers = ProducerStateManager::starting_at(range.start);
    let first_base = segments.first().map_or(range.end, |first| first.base());
    for offset in snapshots.iter().rev().filter(|offset| (first_base..=range.end).contains(offset)) {
        let path = location.path(FileKind::ProducerSnapshot, *offset);
        let expiration_ms = config.producer_id_expiration_ms;
        if let Some(found) = snapshot::read(location.disk(), &path, *offset, now.wall.0, expiration_ms)? {
            producers = found;
            break;
        }
    }

    replay(&mut producers, segments, range.end, aborted)?;
    producers.advance(range.end);
    Ok(producers)
}

/// Applies the batches from the state's end offset up to `end`.
fn replay(
    producers: &mut ProducerStateManager,
    segments: &[Arc<Segment>],
    end: Offset,
    aborted: &mut Vec<AbortedTransaction>,
) -> Result<(), Error> {
    let start = producers.end();
    if start >= end {
        return Ok(());
    }

    let first = segments.partition_point(|segment| segment.base() <= start).saturating_sub(1);
    for segment in segments[first.min(segments.len())..].iter().take_while(|segment| segment.base() < end) {
        let size = segment.size();
        let position = segment.find(start, size)?.map_or(size, |batch| batch.position);
        let mut scan = segment.scan(position, size)?;
        while let Some((scanned, bytes)) = segment.step(scan.next_for_replay())? {
            if scanned.base_offset >= end {
                return Ok(());
            }
            let completed =
                apply(producers, bytes).map_err(|reason| segment.corrupt(scanned.position, reason))?;
            aborted.extend(completed.and_then(|completed| completed.aborted()));
        }
    }
    Ok(())
}

/// Applies one batch. `bytes` needs to hold only the header, except for a control batch.
pub(crate) fn apply(
    producers: &mut ProducerStateManager,
    bytes: &[u8],
) -> Result<Option<CompletedTransaction>, String> {
    // Messages of magic 0 and 1 have no producer id.
    let Ok(batch) = Batch::parse_header(bytes) else { return Ok(None) };
    let Some(data) = ProducerBatch::of(&batch) else { return Ok(None) };
    if !batch.attributes().is_control() {
        producers.apply(&data);
        return Ok(None);
    }

    let marker = marker_of(bytes)?;
    Ok(marker.and_then(|marker| producers.apply_marker(&Marker { offset: batch.base_offset(), ..marker })))
}
