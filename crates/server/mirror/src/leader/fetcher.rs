//! Fetches from one source broker on one connection, and appends the batches.
//!
//! Invariant: the copy continues after a gap only once the metadata log has the lost range: the fetch offset comes from
//! [`mirror_api::PartitionMirror::position`]. The simulator's world `mirrors` checks that every gap is reported.

use std::cell::RefCell;
use std::rc::Rc;

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::time::Now;
use broker::shard::MirrorOp;
use bytes::Bytes;
use futures_util::future::join_all;
use mirror_api::{PartitionChange, State, TopicCommand};
use protocol::messages::fetch_response::PartitionData;

use super::align::align;
use super::batches;
use super::fetch_session::{FetchSession, Wanted};
use super::partition::{Commands, Partition};
use crate::connections::Channel;
use crate::error::{Error, Result};
use crate::mirror::Mirror;
use crate::source::{EARLIEST, LATEST};

const FETCH_TIMEOUT_MS: i64 = 30_000;
/// The pause before the next try while a partition is being aligned or truncated.
const ALIGN_BACKOFF_MS: i64 = 50;
/// After a longer pause between fetches by name, the topic may have been re-created unnoticed.
const BY_NAME_PAUSE_MS_MAX: i64 = 2000;

/// The partitions of a fetcher.
pub(super) type Assigned = RefCell<Vec<Rc<Partition>>>;

/// Runs until it has no partitions.
pub(super) async fn run(mirror: Rc<Mirror>, address: String, assigned: Rc<Assigned>) {
    let channel = mirror.source.connections.open(&address, FETCH_TIMEOUT_MS);
    let mut fetcher = Fetcher { mirror: &mirror, channel, session: FetchSession::default() };
    loop {
        fetcher.throttle().await;
        assigned.borrow_mut().retain(|one| !one.is_replaced());
        let partitions = assigned.borrow().clone();
        if partitions.is_empty() {
            return;
        }
        if let Err(error) = fetcher.round(&partitions).await {
            partitions.iter().for_each(|one| mirror.partitions.retry(&mirror.local, one, error.clone()));
        }
    }
}

struct Fetcher<'a> {
    mirror: &'a Mirror,
    channel: Channel,
    session: FetchSession,
}

impl Fetcher<'_> {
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

    async fn round(&mut self, partitions: &[Rc<Partition>]) -> Result<()> {
        let (mirror, now) = (self.mirror, self.mirror.local.now());
        let mut wait_ms = i64::from(mirror.settings.fetch_wait_max_ms);
        if self.session.is_by_name {
            for partition in partitions {
                partition.expire_alignment(now, wait_ms + BY_NAME_PAUSE_MS_MAX);
            }
        }
        let unaligned: Vec<_> = partitions.iter().filter(|one| !one.is_aligned()).cloned().collect();
        if !unaligned.is_empty() {
            self.session.reset();
            align(mirror, &self.channel, &unaligned).await?;
        }
        let mut fetched = Vec::with_capacity(partitions.len());
        for one in partitions.iter().filter(|one| !one.is_replaced() && !one.is_ready()) {
            if !one.is_aligned() {
                wait_ms = wait_ms.min(ALIGN_BACKOFF_MS);
            } else if one.topic.state == State::Truncating {
                let log =
                    one.apply(MirrorOp::Append { batches: Bytes::new(), log_start: Offset::ZERO }).await;
                one.set_ready(log.is_ok_and(|log| log.is_committed && log.is_on_all_replicas));
                wait_ms = wait_ms.min(ALIGN_BACKOFF_MS);
            } else if self.is_ahead_of_followers(one) {
                wait_ms = wait_ms.min(mirror.local.ms_since(one.progress.appended_at.get()).max(1));
            } else {
                // The lag is unknown until the first response.
                wait_ms =
                    if one.progress.source.get().is_none() { wait_ms.min(ALIGN_BACKOFF_MS) } else { wait_ms };
                fetched.push(one);
            }
        }
        if fetched.is_empty() {
            mirror.wait_for_change(&mirror.view(), wait_ms).await;
            return Ok(());
        }
        self.fetch(&fetched, wait_ms as i32).await
    }

    /// Followers that never reach the log end offset would drop out of the ISR.
    fn is_ahead_of_followers(&self, partition: &Partition) -> bool {
        let (reader, limit) =
            (partition.handle.shared.reader(), self.mirror.settings.partition_max_bytes / 2);
        let ends = reader.ends();
        ends.high_watermark < ends.log_end
            && reader.bytes_between(ends.high_watermark, ends.log_end) > limit as u64
    }

    async fn fetch(&mut self, partitions: &[&Rc<Partition>], wait_ms: i32) -> Result<()> {
        let Mirror { local, settings, source, .. } = self.mirror;
        let wanted = partitions.iter().map(|one| Wanted {
            route: one.routed(),
            offset: one.position(),
            max_bytes: settings.partition_max_bytes,
        });
        let (sent, rate) = (local.now(), self.rate());
        let max_bytes = rate.unwrap_or(i64::MAX).min(settings.response_max_bytes.into()) as i32;
        let response = self.session.fetch(&self.channel, wanted.collect(), wait_ms, max_bytes).await?;
        // Fetched by name, the records may be of a topic that was created while the request was on its way.
        let has_news = self.session.is_by_name && response.iter().any(Option::is_some);
        let names = || Vec::from_iter(partitions.iter().map(|one| one.key.0.as_str()));
        let metadata =
            if has_news { Some(source.metadata_from(&self.channel, Some(&names())).await?) } else { None };
        let (now, mut copies, mut outside) = (local.host.now(), Vec::new(), Vec::new());
        if let Some(rate) = rate {
            let bytes = response
                .iter()
                .flatten()
                .filter_map(|data| data.records.as_ref())
                .map(|records| records.len())
                .sum();
            local.throttle.borrow_mut().take(bytes, rate, now);
        }
        for (&one, data) in partitions.iter().zip(response) {
            if let Some(Err(error)) =
                metadata.as_ref().map(|metadata| metadata.topic(&one.key.0, one.source_id))
            {
                self.mirror.partitions.retry(local, one, error);
                continue;
            }
            one.mark_aligned(sent);
            match data {
                Some(data) if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE => outside.push(one),
                None if log_start(one) <= one.handle.shared.reader().ends().log_start => one.on_fetched(now),
                data => copies.push(async move { (one.clone(), copy(one, data, now).await) }),
            }
        }
        let mut outcomes = join_all(copies).await;
        if outcomes.iter().any(|(one, _)| one.progress.log.get().is_cut) {
            local.host.write_checkpoints();
        }
        if !outside.is_empty() {
            let routes = || outside.iter().map(|one| one.routed());
            let (starts, ends) =
                (source.offsets(routes(), EARLIEST).await, source.offsets(routes(), LATEST).await);
            let outcome = |one: &Partition| out_of_range(one, starts.of(&one.key)?, ends.of(&one.key)?);
            outcomes.extend(outside.iter().map(|&one| (one.clone(), outcome(one))));
        }
        self.mirror.partitions.conclude(local, outcomes.into_iter()).await;
        Ok(())
    }
}

/// Returns the log start offset to follow. After a loss, the older records stay until an operator has seen it.
fn log_start(partition: &Partition) -> Offset {
    Offset(
        partition
            .progress
            .source
            .get()
            .filter(|_| partition.stored.lost.is_empty())
            .map_or(0, |(start, _)| start),
    )
}

async fn copy(partition: &Partition, data: Option<PartitionData>, now: Now) -> Result<Commands> {
    let (progress, mut batches) = (&partition.progress, Bytes::new());
    if let Some(data) = data {
        batches = batches::records(&data)?;
        progress.source.set(Some((data.log_start_offset, data.high_watermark)));
        let reader = partition.handle.shared.reader();
        let (ends, source_epoch) = (reader.ends(), partition.routed().leader_epoch);
        let own_epoch = reader.epoch_of(ends.log_end.plus(-1)).filter(|_| ends.log_start < ends.log_end);
        let epochs =
            (own_epoch.map_or(0, |epoch| epoch.0), if source_epoch < 0 { i32::MAX } else { source_epoch });
        let summary = batches::summarize(&batches, partition.position(), data.high_watermark, epochs)?;
        if summary.last_epoch >= partition.epoch.0 {
            return Ok(vec![TopicCommand::ExceedEpoch(summary.last_epoch.max(source_epoch))]);
        }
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

/// The source has compacted records that were not copied yet. It keeps tombstones and markers only for `delete.retention.ms`.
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

fn out_of_range(partition: &Partition, start: i64, end: i64) -> Result<Commands> {
    let (position, ends) = (partition.position(), partition.handle.shared.reader().ends());
    let failure = |text| partition.change(PartitionChange::Failure(text));
    if position < start {
        tracing::error!(
            topic = partition.key.0,
            partition = partition.key.1,
            from = position,
            to = start,
            "the source deleted records before they were mirrored"
        );
        let mut commands = vec![partition.change(PartitionChange::Lost(position..start))];
        // A later marker of its producer would decide that transaction.
        commands.extend(partition.progress.log.get().has_open_transaction.then(|| {
            failure(format!(
                "the source deleted offsets {position}-{} before they were copied, and with them the end of a transaction; \
                 resume with --accept-loss to drop the older records here too",
                start - 1
            ))
        }));
        return Ok(commands);
    }
    if end < position && (ends.log_start == ends.log_end || ends.log_end.0 <= end) {
        let text = format!(
            "the source was truncated or re-created: it ends at offset {end}, below {position}. Delete the topic here to copy it again"
        );
        return Ok(vec![failure(text)]);
    }
    // The next attempt compares the logs.
    Err(Error::of(ErrorCode::OFFSET_NOT_AVAILABLE))
}
