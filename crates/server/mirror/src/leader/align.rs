//! Checks that the source's log continues the copy, before an attempt appends anything.
//!
//! 1. The broker at the route's address has the source's cluster id and topic id.
//! 2. The epoch of the copy's last batch does not end before the copy does (KIP-320).
//! 3. The source has that same batch. This also finds a topic that was re-created before Kafka had topic ids, and a log
//!    that lost its tail without an election. A tiered copy that has no local batch compares only offset and epoch.

use std::rc::Rc;

use base::config::Properties;
use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset};
use broker::shard::MirrorOp;
use futures_util::future::join_all;
use protocol::messages::fetch_response::PartitionData;
use reports::mirrors::{Action, PartitionChange, State, TopicCommand};
use wire::batch::{Batch, BatchHeader};

use super::batches::{self, is_same_batch};
use super::fetch_session::{FetchSession, Wanted};
use super::partition::{self, Commands, Partition};
use super::truncation::truncate;
use crate::connections::Channel;
use crate::error::{Error, Result};
use crate::mirror::Mirror;
use crate::source::{EARLIEST, LATEST};

/// The result of comparing a copy's last batch with the source's log.
enum Alignment {
    Aligned,
    /// The response had no room for the batch, or a new leader's high watermark is still below it.
    Unknown,
    /// The source has other records from this offset on.
    DivergesAt(i64),
    /// The source has other records, from an unknown offset on.
    Differs,
}

/// The last batch of a copy.
struct LastBatch {
    /// The offset after the batch's last record.
    end: i64,
    epoch: i32,
    /// The batch's header, or `None` if only tiered storage has the batch.
    header: Option<BatchHeader>,
}

/// Marks the partitions that are aligned, and truncates or fails those that are not.
pub(super) async fn align(mirror: &Mirror, channel: &Channel, partitions: &[Rc<Partition>]) -> Result<()> {
    let local = &mirror.local;
    let source = &mirror.source;
    let metadata = source.metadata_from(channel, Some(&partition::topics(partitions))).await?;

    // Each log first gets the truncation or the restart that its stored state asks for.
    let prepare = async |partition: &Rc<Partition>| {
        metadata.topic(&partition.key.0, partition.source_id)?;

        // `Begin` restarts a log that ends below `begin`, and leaves any other as it is.
        let begin = partition.stored.restart_offset();
        if partition.topic.state == State::Truncating && partition.log_end() >= begin {
            // Without a stored offset to truncate to, `i64::MAX` stands for the log end.
            truncate(local, partition, partition.stored.truncate_to.unwrap_or(i64::MAX)).await
        } else {
            partition.apply(MirrorOp::Begin(Offset(begin))).await
        }
    };
    let prepared = join_all(partitions.iter().map(prepare)).await;

    // If a log was truncated, the checkpoints are written before anything is appended.
    partition::checkpoint_cuts(local, &prepared);

    // An empty copy is aligned. The others are compared with the source by their last batch.
    let mut found = Vec::new();
    let mut compared = Vec::new();
    for (partition, prepared) in partitions.iter().zip(prepared) {
        match prepared.and_then(|_| last_batch(partition, local.host.now().wall.0)) {
            Ok(Some(last)) => compared.push((partition, last)),
            other => found.push((partition, other.map(|_| Alignment::Aligned))),
        }
    }

    let epochs =
        source.epoch_ends(compared.iter().map(|(partition, last)| (partition.routed(), last.epoch))).await;

    // A tiered copy has no header to give the batch's size, and asks for 1 byte.
    let wanted = compared.iter().map(|(partition, last)| Wanted {
        route: partition.routed(),
        offset: last.end - 1,
        max_bytes: last.header.as_ref().map_or(1, |header| header.view().size() as i32),
    });

    // The fetch has no session, and does not wait (0 ms).
    let fetched =
        FetchSession::none().fetch(channel, wanted.collect(), 0, mirror.settings.response_max_bytes).await?;

    // Where the source no longer has the batch, or not yet, its start and end offsets decide.
    let is_outside = |data: &Option<PartitionData>| {
        data.as_ref().is_some_and(|data| data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE)
    };
    let outside = || {
        compared
            .iter()
            .zip(&fetched)
            .filter(|(_, data)| is_outside(data))
            .map(|((partition, _), _)| partition.routed())
    };
    let starts = source.offsets(outside(), EARLIEST).await;
    let ends = source.offsets(outside(), LATEST).await;

    for ((partition, last), data) in compared.iter().zip(fetched) {
        let range = || Ok((starts.of(&partition.key)?, ends.of(&partition.key)?));
        found.push((
            partition,
            epochs
                .of(&partition.key)
                .and_then(|epoch| compare(partition, last, epoch, &data.ok_or(Error::MISSING)?, range)),
        ));
    }

    let outcomes = join_all(found.into_iter().map(async |(partition, found)| {
        (partition.clone(), async { act(mirror, partition, found?).await }.await)
    }))
    .await;
    mirror.partitions.conclude(local, outcomes.into_iter()).await;
    Ok(())
}

/// Returns the copy's last batch, or `None` if the copy is empty. A new leader also learns from that batch how far
/// behind the copy may be in time.
fn last_batch(partition: &Partition, now_ms: i64) -> Result<Option<LastBatch>> {
    let reader = partition.handle.shared.reader();

    // `complete_ms` is a time before which the source had no record that the copy lacks.
    let complete_ms = &partition.progress.complete_ms;
    let ends = reader.ends();
    if ends.log_start >= ends.log_end {
        complete_ms.set(Some(now_ms));
        return Ok(None);
    }

    // If all records are in tiered storage, only the last offset and its epoch are known.
    if ends.local_log_start >= ends.log_end {
        let epoch = reader.epoch_of(ends.log_end.plus(-1));
        return Ok(epoch.map(|epoch| LastBatch { end: ends.log_end.0, epoch: epoch.0, header: None }));
    }

    let read = || -> std::result::Result<_, Box<dyn std::error::Error>> {
        // A limit of 1 byte, with at least one whole batch, reads exactly the last batch.
        let Some(records) = reader.read(ends.log_end.plus(-1), ends.log_end, 1, true)?.records else {
            return Ok(None);
        };
        Ok(Some(Batch::parse_header(&records.to_bytes()?)?.header()))
    };
    let last = read().map_err(|error| Error::Unreadable(error.to_string()))?;

    // A copy is complete up to the time of its last record, or of its creation. A timestamp in the future proves
    // nothing.
    let written_ms = last.as_ref().map(|last| last.view().max_timestamp()).filter(|time| *time <= now_ms);
    // A reversed topic has records from before it became a copy.
    let since_ms = if partition.topic.truncation.is_some() { 0 } else { partition.topic.since_ms };
    complete_ms.set(complete_ms.get().or(written_ms.max(Some(since_ms))));

    Ok(last.map(|header| LastBatch {
        end: header.view().next_offset().0,
        epoch: header.view().partition_leader_epoch().0,
        header: Some(header),
    }))
}

/// Compares the copy's last batch with the source's log. `epoch_end` is the source's answer for the batch's epoch,
/// `data` is the response to a fetch of `last`, and `range` returns the source's start and end offsets if that fetch
/// was out of range.
fn compare(
    partition: &Partition,
    last: &LastBatch,
    epoch_end: Option<(i32, i64)>,
    data: &PartitionData,
    range: impl FnOnce() -> Result<(i64, i64)>,
) -> Result<Alignment> {
    let end = last.end;
    let source_epoch = partition.routed().leader_epoch;
    // A source leader with an older epoch than the copy's may just be deposed, so this is no reason to truncate. A
    // negative epoch is unknown, and is not compared.
    if (0..last.epoch).contains(&source_epoch) {
        return Err(Error::EpochBehind(source_epoch));
    }

    // `common_end` is the offset up to which the two logs can agree, judged by their leader epochs.
    let own_end = |epoch| {
        partition
            .handle
            .shared
            .reader()
            .end_offset_for_epoch(LeaderEpoch(epoch))
            .map_or(end, |(_, end)| end.0)
    };
    let common_end = epoch_end.map_or(end, |(epoch, source_end)| source_end.min(own_end(epoch)));
    // That the source lacks an epoch proves nothing by itself: compaction can remove all of its records.
    if epoch_end.is_some_and(|(_, source_end)| source_end < end) {
        return Ok(Alignment::DivergesAt(common_end));
    }

    if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
        // If the source has deleted everything that the copy has, nothing can contradict the copy.
        return Ok(match range()? {
            (start, _) if start >= end => Alignment::Aligned,
            (_, source_end) if source_end < end => Alignment::DivergesAt(source_end),
            _ => Alignment::Unknown,
        });
    }

    let is_same = |theirs: &Batch<'_>| match &last.header {
        Some(header) => is_same_batch(&header.view(), theirs),
        None => theirs.next_offset().0 == end && theirs.partition_leader_epoch().0 == last.epoch,
    };
    Ok(match Batch::parse_header(&batches::records(data)?) {
        // The response had no room for the batch's header, or had no records yet.
        Err(_) => Alignment::Unknown,

        // A batch that begins at or after the copy's end means that the source has compacted the last one away, which
        // contradicts nothing.
        Ok(theirs) if theirs.base_offset().0 >= end || is_same(&theirs) => Alignment::Aligned,
        Ok(_) if common_end < end => Alignment::DivergesAt(common_end),
        Ok(_) => Alignment::Differs,
    })
}

/// Acts on the result of a comparison: marks the partition as aligned, truncates it, or returns the commands that
/// change its state.
async fn act(mirror: &Mirror, partition: &Partition, alignment: Alignment) -> Result<Commands> {
    // `from` is the first offset at which the source has other records, if that is known.
    let (from, last) = match alignment {
        Alignment::Aligned => {
            partition.mark_aligned(mirror.local.now());

            // An earlier error is cleared, unless it is about a batch, the log or a response, which an alignment does
            // not disprove.
            partition.progress.error.borrow_mut().take_if(|error| {
                !matches!(error, Error::Batch { .. } | Error::Log(_) | Error::Response { .. })
            });
            return Ok(Vec::new());
        }
        Alignment::Unknown => return Ok(Vec::new()),
        Alignment::DivergesAt(offset) => (Some(offset), partition.log_end() - 1),
        Alignment::Differs => (None, partition.log_end() - 1),
    };

    if partition.topic.state == State::Truncating {
        // If the point of divergence is unknown, the whole log is fetched again.
        let truncated = truncate(&mirror.local, partition, from.unwrap_or(0)).await;
        partition::checkpoint_cuts(&mirror.local, [&truncated]);
        return truncated.map(|_| Vec::new());
    }

    // Without a topic id, a re-created topic looks like an unclean election, so the mirror then follows neither.
    if from.is_some() && partition.source_id.is_some() && follows_unclean_elections(mirror, &partition.key.0)
    {
        return Ok(vec![TopicCommand::Act(Action::FollowUncleanElection)]);
    }

    let range = from.map_or_else(
        || format!("offset {last} and possibly earlier ones"),
        |from| format!("offsets {from}-{last}"),
    );
    Ok(vec![partition.change(PartitionChange::Failure(format!(
        "the source was truncated or re-created: it no longer has the copied records at {range}. The copy is kept; resume with \
         --truncate to quarantine them and follow the source. To keep them, first read them here and produce them there"
    )))])
}

fn follows_unclean_elections(mirror: &Mirror, topic: &str) -> bool {
    let overrides: Properties = crate::coordinator::overrides(&mirror.view().image, topic);
    mirror
        .local
        .broker
        .layers()
        .topic_config(&overrides)
        .is_ok_and(|config| config.mirror_unclean_leader_election_enable)
}
