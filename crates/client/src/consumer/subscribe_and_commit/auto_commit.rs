//! `enable.auto.commit`: the periodic commit inside `poll`, and the commits before partitions are revoked
//! and before the consumer leaves.

use base::error_code::ErrorCode;
use tokio::time::{Instant, timeout_at};

use crate::consumer::Consumer;
use crate::consumer::group::{CommitCallback, TopicOffsets};
use crate::error::{Error, Result};

/// Commit errors which mean that the offsets are no longer this consumer's to commit.
const NOT_OWNED: [ErrorCode; 7] = [
    ErrorCode::UNKNOWN_MEMBER_ID,
    ErrorCode::ILLEGAL_GENERATION,
    ErrorCode::STALE_MEMBER_EPOCH,
    ErrorCode::FENCED_INSTANCE_ID,
    ErrorCode::REBALANCE_IN_PROGRESS,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::UNKNOWN_TOPIC_ID,
];

impl Consumer {
    /// Queues an auto-commit if one is due, and returns the time of the next.
    pub(in crate::consumer) fn maybe_auto_commit(&mut self) -> Option<Instant> {
        let options = &self.options.group;
        if !options.enable_auto_commit || self.group_runtime.is_none() {
            return None;
        }

        let (now, interval) = (Instant::now(), options.auto_commit_interval);
        if self.group_runtime.as_ref()?.auto_commit_at <= now {
            let consumed = self.offsets_to_commit(None);
            let group_runtime = self.group_runtime.as_mut()?;
            group_runtime.auto_commit_at = now + interval;
            if !consumed.offsets.is_empty() {
                let group_id = group_runtime.group.group_id.clone();
                let then = CommitCallback::new(move |result| log_failure(&group_id, &result));
                // The commit is retried until the next auto-commit is due.
                group_runtime.queue(consumed, Some(now + interval), true, then);
            }
        }
        Some(self.group_runtime.as_ref()?.auto_commit_at)
    }

    /// Before a revocation, auto-commits if enabled and waits for all pending commits. Returns false if
    /// `deadline` passes first. If the commit fails, the next owner consumes the records again.
    pub(super) async fn commit_before_revocation(&mut self, deadline: Instant) -> bool {
        let consumed = if self.options.group.enable_auto_commit {
            self.offsets_to_commit(None)
        } else {
            TopicOffsets::default()
        };
        let retry_deadline = Instant::now() + self.options.group.max_poll_interval;
        let Some(group_runtime) = &mut self.group_runtime else { return true };

        // If an earlier poll timed out while waiting for this commit, the wait continues instead of committing again.
        let mut commit_result = group_runtime
            .last_commit
            .take()
            .unwrap_or_else(|| group_runtime.commit(consumed, Some(retry_deadline), true));
        match timeout_at(deadline, &mut commit_result).await {
            Err(_) => {
                group_runtime.last_commit = Some(commit_result);
                false
            }
            Ok(result) => {
                log_failure(&group_runtime.group.group_id, &result.unwrap_or(Err(Error::Closed)));
                true
            }
        }
    }

    /// Before the consumer gives up all partitions, auto-commits if enabled and waits for the result.
    pub(super) async fn commit_before_leaving(&self, deadline: Instant) -> Result<()> {
        let consumed = self.offsets_to_commit(None);
        let is_due = self.options.group.enable_auto_commit && !consumed.offsets.is_empty();
        let Some(group_runtime) = self.group_runtime.as_ref().filter(|_| is_due) else { return Ok(()) };

        let Ok(result) = timeout_at(deadline, group_runtime.commit(consumed, Some(deadline), true)).await
        else {
            return Err(Error::TimedOut("Timed out while committing offsets".to_owned()));
        };

        let result = result.unwrap_or(Err(Error::Closed));
        log_failure(&group_runtime.group.group_id, &result);
        result.or_else(|error| match error.code() {
            Some(code) if NOT_OWNED.contains(&code) => Ok(()),
            _ => Err(error),
        })
    }
}

fn log_failure(group_id: &str, result: &Result<()>) {
    if let Err(error) = result {
        tracing::warn!(group = group_id, %error, "auto-commit failed: records may be consumed again");
    }
}
