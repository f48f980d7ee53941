//! `enable.auto.commit`: the periodic commit inside `poll`, and the commit before partitions are revoked.

use tokio::time::{Instant, timeout_at};

use crate::consumer::Consumer;
use crate::consumer::group::Offsets;

impl Consumer {
    /// Queues an auto-commit if one is due, and returns the time of the next.
    pub(in crate::consumer) fn maybe_auto_commit(&mut self) -> Option<Instant> {
        let options = &self.options.group;
        self.group_runtime.as_ref().filter(|_| options.enable_auto_commit)?;
        let (now, interval) = (Instant::now(), options.auto_commit_interval);
        if self.group_runtime.as_ref()?.auto_commit_at <= now {
            let consumed = self.consumed();
            let group_runtime = self.group_runtime.as_mut()?;
            group_runtime.auto_commit_at = now + interval;
            if !consumed.is_empty() {
                // Retried until the next auto-commit is due.
                group_runtime.queue(consumed, Some(now + interval), true, Box::new(drop));
            }
        }
        Some(self.group_runtime.as_ref()?.auto_commit_at)
    }

    /// Before a revocation, auto-commits if enabled and waits for all pending commits. Returns false if
    /// `deadline` passes first. If the commit fails, the next owner consumes the records again.
    pub(super) async fn commit_before_revocation(&mut self, deadline: Instant) -> bool {
        let consumed = if self.options.group.enable_auto_commit { self.consumed() } else { Offsets::new() };
        let retry_deadline = Instant::now() + self.options.group.max_poll_interval;
        let Some(group_runtime) = &mut self.group_runtime else { return true };
        let mut last = group_runtime
            .last_commit
            .take()
            .unwrap_or_else(|| group_runtime.commit(consumed, Some(retry_deadline), true));
        match timeout_at(deadline, &mut last).await {
            Err(_) => {
                group_runtime.last_commit = Some(last);
                false
            }
            Ok(result) => {
                if let Ok(Err(error)) = result {
                    tracing::warn!(group = group_runtime.group.group_id, %error, "what was read last is not committed");
                }
                true
            }
        }
    }
}
