//! Limits buffered records to `buffer.memory`: a send waits for free memory for up to `max.block.ms`.

use std::sync::atomic::Ordering;

use tokio::time::{Instant, timeout_at};

use super::{Producer, Shared, WaitGuard};
use crate::error::{Error, Result};

impl Producer {
    /// Reserves buffer memory for a record. The memory is released when its batch completes.
    pub(super) async fn reserve(&self, size: usize, now: Instant) -> Result<()> {
        let shared = &self.inner.shared;
        let permits = u32::try_from(shared.permits(size)).expect("records are smaller than 2 GiB");
        if let Ok(permit) = shared.memory.try_acquire_many(permits) {
            permit.forget();
            return Ok(());
        }

        // Memory is short. The sender is woken to send batches without lingering, which frees theirs.
        shared.memory_waiters.fetch_add(1, Ordering::Relaxed);
        let wait_guard = WaitGuard(shared);
        shared.sender_wakeup.notify_one();
        let time = self.inner.options.max_block;
        let permit = Box::pin(timeout_at(now + time, shared.memory.acquire_many(permits))).await;
        drop(wait_guard);

        match permit {
            Ok(Ok(permit)) => {
                permit.forget();
                Ok(())
            }
            Ok(Err(_)) => Err(Error::Closed),
            Err(_) => Err(Error::TimedOut(format!(
                "Failed to allocate {size} bytes within the configured max blocking time {} ms.",
                time.as_millis()
            ))),
        }
    }
}

impl Shared {
    /// Releases the memory that was reserved for `size` bytes.
    pub(super) fn release_memory(&self, size: usize) {
        let permits = self.permits(size);
        debug_assert!(
            self.memory.available_permits() + permits <= self.memory_limit,
            "only reserved memory is released"
        );
        self.memory.add_permits(permits);
    }

    /// Returns the permits for `size` bytes. A record larger than `buffer_memory` takes all of them.
    fn permits(&self, size: usize) -> usize {
        size.min(self.memory_limit)
    }
}
