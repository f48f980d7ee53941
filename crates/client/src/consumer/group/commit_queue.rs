//! The task that sends a consumer's offset commits, one at a time.
//!
//! Invariant: a consumer sends its offset commits in call order, and starts one only after the previous one
//! has succeeded or finally failed. A retry is therefore never sent after a later commit. The test
//! `commits_are_ordered_and_keep_their_metadata` covers no retry or timeout.
//!
//! This orders the sending only: the coordinator may apply an OffsetCommit that timed out or lost its
//! connection after a later one. Transactional commits (TxnOffsetCommit) do not use this queue.

use std::sync::Arc;

use base::error_code::ErrorCode;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::offset_requests::CommitFailure;
use super::{Group, TopicOffsets};
use crate::callback::run_callback;
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// A queued offset commit and its completion callback.
pub(in super::super) struct PendingCommit {
    pub(in super::super) offsets: TopicOffsets,
    /// The assignment epoch in which the offsets were consumed. `None` for manually assigned partitions,
    /// which are committed without a member ID.
    pub(in super::super) assignment_epoch: Option<u64>,
    /// Deadline for retries. `None` means a single attempt.
    pub(in super::super) deadline: Option<Instant>,
    /// Whether this is an auto-commit, which is not retried for a deleted topic.
    pub(in super::super) automatic: bool,
    pub(in super::super) then: CommitCallback,
}

/// A callback that is called once: with the commit's result, or with [`Error::Closed`] if it is dropped.
pub(in super::super) struct CommitCallback(Option<Box<dyn FnOnce(Result<()>) + Send>>);

impl CommitCallback {
    pub(in super::super) fn new(callback: impl FnOnce(Result<()>) + Send + 'static) -> Self {
        Self(Some(Box::new(callback)))
    }

    fn call(&mut self, result: Result<()>) {
        if let Some(callback) = self.0.take() {
            run_callback("commit_async", || callback(result));
        }
    }
}

impl Drop for CommitCallback {
    fn drop(&mut self) {
        self.call(Err(Error::Closed));
    }
}

pub(in super::super) struct CommitTask {
    cluster: Cluster,
    group: Arc<Group>,
    queue: mpsc::UnboundedReceiver<PendingCommit>,
}

impl CommitTask {
    pub(in super::super) fn new(
        cluster: Cluster,
        group: Arc<Group>,
        queue: mpsc::UnboundedReceiver<PendingCommit>,
    ) -> Self {
        Self { cluster, group, queue }
    }

    /// Runs until the consumer is dropped.
    pub(in super::super) async fn run(mut self) {
        while let Some(commit) = self.queue.recv().await {
            let PendingCommit { mut offsets, assignment_epoch, deadline, automatic, mut then } = commit;
            let result = match offsets.is_empty() {
                true => Ok(()),
                false => self.commit(&mut offsets, assignment_epoch, deadline, automatic).await,
            };

            // Offsets of re-created topics were left out. For an auto-commit that is no error, because the consumer
            // has reset those positions. For offsets from the application it is one.
            let result = result.and_then(|()| if automatic { Ok(()) } else { offsets.check_complete() });
            if let Err(error) = &result {
                tracing::debug!(group = self.group.group_id, %error, ?offsets, "not committed");
            }
            then.call(result);
        }
    }

    /// Sends a commit, and retries it with backoff until `deadline`. Without a deadline there is only one attempt.
    ///
    /// `assignment_epoch` identifies the assignment under which a group member commits, and is `None` for a commit
    /// without a member ID. `automatic` marks an auto-commit, which is not retried for a deleted topic.
    async fn commit(
        &self,
        offsets: &mut TopicOffsets,
        assignment_epoch: Option<u64>,
        deadline: Option<Instant>,
        automatic: bool,
    ) -> Result<()> {
        let mut backoff = self.cluster.backoff();
        loop {
            let attempt = self.group.commit_once(&self.cluster, offsets, assignment_epoch).await;
            let Err(CommitFailure { error, can_retry }) = attempt else { return Ok(()) };

            let unknown_topic = [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::UNKNOWN_TOPIC_ID];
            let topic_deleted = automatic && error.code().is_some_and(|code| unknown_topic.contains(&code));
            let deadline = match deadline {
                Some(deadline) if can_retry && !topic_deleted => deadline,
                _ => return Err(error),
            };

            let wake = Instant::now() + backoff.next();
            if wake >= deadline && error.retriable() {
                return Err(Error::TimedOut(format!("Timed out while committing offsets: {error}")));
            } else if wake >= deadline {
                return Err(error);
            }
            sleep_until(wake).await;

            // A failed refresh is ignored, because the next attempt reports what is still wrong.
            if error.needs_metadata() {
                let _ = self.cluster.refresh().await;
            }
        }
    }
}
