//! Fetches from one source broker on one connection, and appends the batches.
//!
//! Invariant: a copy that the source's log start offset has overtaken restarts there, but only once the metadata log has
//! the missed range: the offset comes from [`reports::mirrors::PartitionMirror::position`]. The simulator's world `mirrors`
//! checks that a copy has no gap, and that the range is reported. Only a copy with
//! [`reports::mirrors::PartitionMirror::keeps_records`] continues after a gap instead.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::time::Now;
use broker::shard::MirrorOp;
use bytes::Bytes;
use futures_util::future::join_all;
use protocol::messages::fetch_response::PartitionData;
use reports::mirrors::{PartitionChange, State, TopicCommand};

use super::align::align;
use super::fetch_session::{FetchSession, Wanted};
use super::partition::{Commands, Partition};
use super::{batches, truncation};
use crate::connections::Channel;
use crate::coordinator::unread_by_own_groups;
use crate::error::{Error, Result};
use crate::mirror::Mirror;
use crate::source::{EARLIEST, LATEST};

const FETCH_TIMEOUT_MS: i64 = 30_000;
/// The pause before the next try while a partition is being aligned or truncated.
const ALIGN_BACKOFF_MS: i64 = 50;
/// How long the other partitions wait while remote segments are quarantined.
const STORE_WAIT_MS: i64 = 10_000;
/// After a longer pause between fetches by name, the topic may have been re-created unnoticed.
const BY_NAME_PAUSE_MS_MAX: i64 = 2000;

/// The partitions of a fetcher.
pub(super) type Assigned = RefCell<Vec<Rc<Partition>>>;

/// Runs one fetcher until it has no partitions left.
pub(super) async fn run(mirror: Rc<Mirror>, address: String, assigned: Rc<Assigned>) {
    let channel = mirror.source.connections.open(&address, FETCH_TIMEOUT_MS);
    let mut fetcher = Fetcher { mirror: &mirror, channel, session: FetchSession::default() };
    loop {
        fetcher.throttle().await;
        assigned.borrow_mut().retain(|partition| !partition.is_replaced());
        let partitions = assigned.borrow().clone();
        if partitions.is_empty() {
            return;
        }
        if let Err(error) = fetcher.round(&partitions).await {
            for partition in &partitions {
                mirror.partitions.retry(&mirror.local, partition, error.clone());
            }
        }
    }
}

struct Fetcher<'a> {
    mirror: &'a Mirror,
    channel: Channel,
    session: FetchSession,
}

impl Fetcher<'_> {
    /// Waits until `mirror.replication.throttled.rate` allows the next fetch.
    async fn throttle(&self) {
        let local = &self.mirror.local;
        let next_check = || local.throttle.borrow_mut().next_check(self.rate(), local.host.now());
        while let Some(until) = next_check() {
            local.host.sleep(until.since(local.now()).as_millis() as i64 + 1).await;
        }
    }

    fn rate(&self) -> Option<i64> {
        self.mirror.local.broker.config().mirror_replication_throttled_rate
    }

    /// Aligns the partitions that need it, advances truncations, and sends one Fetch for the partitions that are
    /// copying.
    async fn round(&mut self, partitions: &[Rc<Partition>]) -> Result<()> {
        let mirror = self.mirror;
        let now = self.mirror.local.now();
        let mut wait_ms = i64::from(mirror.settings.fetch_wait_max_ms);

        // A response without topic ids does not prove that a topic is still the same, so after a pause the logs are
        // compared again.
        if self.session.is_by_name {
            for partition in partitions {
                partition.expire_alignment(now, wait_ms + BY_NAME_PAUSE_MS_MAX);
            }
        }

        let unaligned: Vec<_> =
            partitions.iter().filter(|partition| !partition.is_aligned()).cloned().collect();
        if !unaligned.is_empty() {
            self.session.reset();
            align(mirror, &self.channel, &unaligned).await?;
        }

        // A partition is skipped if a newer attempt has replaced it, or if it is ready, which means that its
        // truncation or stop is done.
        let mut fetched = Vec::with_capacity(partitions.len());
        let mut truncated = Vec::new();
        for partition in
            partitions.iter().filter(|partition| !partition.is_replaced() && !partition.is_ready())
        {
            if !partition.is_aligned() {
                wait_ms = wait_ms.min(ALIGN_BACKOFF_MS);
            } else if partition.topic.state == State::Truncating {
                truncated.push(self.finish_truncation(partition));
                wait_ms = wait_ms.min(ALIGN_BACKOFF_MS);
            } else if self.is_ahead_of_followers(partition) {
                // The partition pauses until its followers catch up, because they would otherwise drop out of the ISR.
                // The wait until the next look grows with the time since its last append.
                wait_ms = wait_ms.min(mirror.local.ms_since(partition.progress.appended_at.get()).max(1));
            } else {
                // The lag is unknown until the first response, so that response must come soon.
                if partition.progress.source.get().is_none() {
                    wait_ms = wait_ms.min(ALIGN_BACKOFF_MS);
                }
                fetched.push(partition);
            }
        }

        join_all(truncated).await;
        if fetched.is_empty() {
            mirror.wait_for_change(&mirror.view(), wait_ms).await;
            return Ok(());
        }
        self.fetch(&fetched, wait_ms as i32).await
    }

    async fn finish_truncation(&self, partition: &Partition) {
        let local = &self.mirror.local;
        // The work in the object store goes on after the wait has ended, and a later attempt finds it done.
        if let Some(Err(error)) = local.within(STORE_WAIT_MS, truncation::finish(local, partition)).await {
            self.mirror.partitions.retry(local, partition, error);
        }
    }

    /// Returns whether the leader must pause until its followers catch up. Followers that never reach the log end
    /// offset would drop out of the ISR.
    fn is_ahead_of_followers(&self, partition: &Partition) -> bool {
        let reader = partition.handle.shared.reader();
        let limit = self.mirror.settings.partition_max_bytes / 2;
        let ends = reader.ends();
        ends.high_watermark < ends.log_end
            && reader.bytes_between(ends.high_watermark, ends.log_end) > limit as u64
    }

    /// Sends one Fetch, and appends or handles each partition's response.
    async fn fetch(&mut self, partitions: &[&Rc<Partition>], wait_ms: i32) -> Result<()> {
        let Mirror { local, settings, source, .. } = self.mirror;
        let wanted = partitions.iter().map(|partition| Wanted {
            route: partition.routed(),
            offset: partition.position(),
            max_bytes: settings.partition_max_bytes,
        });
        let sent = local.now();
        let rate = self.rate();

        // With a throttle, one response has at most a second's worth of bytes.
        let max_bytes = rate.unwrap_or(i64::MAX).min(settings.response_max_bytes.into()) as i32;
        let response = self.session.fetch(&self.channel, wanted.collect(), wait_ms, max_bytes).await?;

        // Records that were fetched by name may be of a topic that was re-created while the request was on its way, so
        // the topics' ids are checked again.
        let has_news = self.session.is_by_name && response.iter().any(Option::is_some);
        let names = || Vec::from_iter(partitions.iter().map(|partition| partition.key.0.as_str()));
        let metadata =
            if has_news { Some(source.metadata_from(&self.channel, Some(&names())).await?) } else { None };

        let now = local.host.now();
        if let Some(rate) = rate {
            let bytes = response
                .iter()
                .flatten()
                .filter_map(|data| data.records.as_ref())
                .map(|records| records.len())
                .sum();
            local.throttle.borrow_mut().take(bytes, rate, now);
        }

        let mut copies = Vec::new();
        let mut outside = Vec::new();
        for (&partition, data) in partitions.iter().zip(response) {
            if let Some(Err(error)) =
                metadata.as_ref().map(|metadata| metadata.topic(&partition.key.0, partition.source_id))
            {
                self.mirror.partitions.retry(local, partition, error);
                continue;
            }

            // The alignment is renewed as of the time at which the request was sent, so that a slow response counts as
            // a pause.
            partition.mark_aligned(sent);
            match data {
                Some(data) if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE => outside.push(partition),

                // The source has no news for the partition, and the copy has no records to delete.
                None if log_start(partition) <= partition.handle.shared.reader().ends().log_start => {
                    partition.on_fetched(now)
                }
                data => copies.push(async move { (partition.clone(), copy(partition, data, now).await) }),
            }
        }

        let mut outcomes = join_all(copies).await;

        // If a log was truncated or restarted, the checkpoints are written before anything more is appended.
        if outcomes.iter().any(|(partition, _)| partition.progress.log.get().is_cut) {
            local.host.write_checkpoints();
        }
        if !outside.is_empty() {
            outcomes.extend(out_of_range(self.mirror, &outside).await);
        }
        self.mirror.partitions.conclude(local, outcomes.into_iter()).await;
        Ok(())
    }
}

/// Returns the offset below which the copy deletes its records: the source's log start offset.
fn log_start(partition: &Partition) -> Offset {
    if partition.stored.keeps_records {
        return Offset::ZERO;
    }
    Offset(partition.progress.source.get().map_or(0, |(start, _)| start))
}

/// Appends a partition's fetched batches, and follows the source's log start offset. `data` is `None` if the source
/// has no news. Returns commands for the controller instead if the topic's state must change first.
async fn copy(partition: &Partition, data: Option<PartitionData>, now: Now) -> Result<Commands> {
    if let Some(failure) = missed_marker(partition) {
        return Ok(vec![partition.change(failure)]);
    }

    let progress = &partition.progress;
    let mut batches = Bytes::new();
    if let Some(data) = data {
        batches = batches::records(&data)?;
        progress.source.set(Some((data.log_start_offset, data.high_watermark)));

        let reader = partition.handle.shared.reader();
        let ends = reader.ends();
        let source_epoch = partition.routed().leader_epoch;
        let own_epoch = reader.epoch_of(ends.log_end.plus(-1)).filter(|_| ends.log_start < ends.log_end);

        // The batches' epochs must lie between the copy's last one and the source leader's, which is negative if
        // unknown.
        let epochs =
            (own_epoch.map_or(0, |epoch| epoch.0), if source_epoch < 0 { i32::MAX } else { source_epoch });
        let summary = batches::summarize(&batches, partition.position(), data.high_watermark, epochs)?;

        // The local leader epoch must stay above the epochs of all copied batches.
        if summary.last_epoch >= partition.epoch.0 {
            return Ok(vec![TopicCommand::ExceedEpoch(summary.last_epoch.max(source_epoch))]);
        }

        // After a gap that compaction has left, the copy may have missed tombstones or markers, which must be recorded
        // first.
        if summary.has_gap
            && own_epoch.is_some()
            && let Some(commands) = missed_deletions(partition, now)
        {
            return Ok(commands);
        }
        batches.truncate(summary.bytes);
    }

    partition.apply(MirrorOp::Append { batches, log_start: log_start(partition) }).await?;
    progress.appended_at.set(now.mono);
    partition.on_fetched(now);
    Ok(Vec::new())
}

/// Returns a failure for a copy that would continue after a gap while a transaction is open. A later marker of the
/// same producer would wrongly decide that transaction.
fn missed_marker(partition: &Partition) -> Option<PartitionChange> {
    if !partition.stored.keeps_records || !partition.progress.log.get().has_open_transaction {
        return None;
    }
    let gap = partition.log_end()..partition.position();
    if gap.is_empty() {
        return None;
    }
    Some(PartitionChange::Failure(format!(
        "the source deleted offsets {}-{} before they were copied, and with them the end of a transaction; resume with \
         --accept-loss to delete the older records here too",
        gap.start,
        gap.end - 1
    )))
}

/// Handles a gap that compaction has left in fetched batches. The source keeps tombstones and markers only for
/// `delete.retention.ms`, so a copy that was behind for longer may have missed some. Returns the commands that record
/// this, or `None` to go on.
fn missed_deletions(partition: &Partition, now: Now) -> Option<Commands> {
    let log = partition.progress.log.get();
    if now.wall.0 - partition.progress.complete_ms.get()? <= log.delete_retention_ms {
        return None;
    }
    let missed = partition.change(PartitionChange::MissedTombstones);
    if log.has_open_transaction {
        let text = "the copy was behind for longer than delete.retention.ms, and the source may have removed the marker of an \
                    open transaction; resume with --truncate for a fresh copy";
        return Some(vec![missed, partition.change(PartitionChange::Failure(text.to_owned()))]);
    }
    (!partition.stored.missed_tombstones).then(|| vec![missed])
}

/// Decides about the partitions whose next offset the source does not have.
async fn out_of_range(
    mirror: &Mirror,
    partitions: &[&Rc<Partition>],
) -> Vec<(Rc<Partition>, Result<Commands>)> {
    let routes = || partitions.iter().map(|partition| partition.routed());
    let starts = mirror.source.offsets(routes(), EARLIEST).await;
    let ends = mirror.source.offsets(routes(), LATEST).await;
    let mut deleted = BTreeMap::new();
    for partition in partitions {
        if let Ok(start) = starts.of(&partition.key)
            && partition.position() < start
        {
            // A group below the copy's log start offset has yet to read these records too.
            deleted.insert(partition.key.clone(), 0..start);
        }
    }

    // After the restart, a consumer here resets its offset, and nothing would show what it has missed. So the groups
    // that had yet to read the records are looked up first.
    let unread = unread_by_own_groups(mirror, &deleted).await;
    let outcome = |partition: &Partition| {
        let start = starts.of(&partition.key)?;
        if !deleted.contains_key(&partition.key) {
            return beyond_the_end(partition, ends.of(&partition.key)?);
        }
        let reader = unread.as_ref().map_err(Clone::clone)?.get(&partition.key);
        Ok(restart_after(partition, partition.position()..start, reader))
    };
    partitions.iter().map(|&partition| (partition.clone(), outcome(partition))).collect()
}

/// Returns the commands that restart a copy after the `missed` offsets, which the source has deleted.
///
/// The copy would have deleted those records anyway, so they are lost only to a `reader`: a group of this cluster. The
/// restart also ends the transactions whose markers were among them. A copy that keeps its records does not restart.
fn restart_after(partition: &Partition, missed: Range<i64>, reader: Option<&String>) -> Commands {
    let lost = partition.change(PartitionChange::Lost(missed.clone()));
    if partition.stored.keeps_records {
        return vec![lost];
    }
    let Some(group) = reader else {
        return vec![partition.change(PartitionChange::Begin(missed.end)), lost];
    };
    let (topic, index) = &partition.key;
    tracing::error!(
        topic,
        partition = index,
        group,
        ?missed,
        "the source deleted records that a group had yet to read"
    );
    vec![lost, partition.change(PartitionChange::Begin(missed.end))]
}

/// Handles a fetch offset that the source rejected although it is not below the source's start. `end` is the source's
/// end offset.
fn beyond_the_end(partition: &Partition, end: i64) -> Result<Commands> {
    let position = partition.position();
    let ends = partition.handle.shared.reader().ends();
    if end < position && (ends.log_start == ends.log_end || ends.log_end.0 <= end) {
        let text = format!(
            "the source was truncated or re-created: it ends at offset {end}, below {position}. Delete the topic here to copy it again"
        );
        return Ok(vec![partition.change(PartitionChange::Failure(text))]);
    }
    // The next attempt compares the logs.
    Err(Error::of(ErrorCode::OFFSET_NOT_AVAILABLE))
}
