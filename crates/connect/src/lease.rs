//! The lease: for how long a worker's tasks are certain to run nowhere else.
//!
//! A worker that was suspended, or cut off from the network, learns only from its next heartbeat that others have
//! taken over. Without a lease, its sinks would meanwhile write old records over those of their successors.

use std::sync::Arc;

use base::sync::Mutex;
use tokio::time::Instant;

use crate::error::{Error, Result};

/// The time until which the worker's assignment is valid. The lease of a worker without a group never ends.
#[derive(Clone, Default)]
pub(crate) struct Lease(Arc<Mutex<Option<Instant>>>);

impl Lease {
    pub(crate) fn end_at(&self, end: Instant) {
        *self.0.lock() = Some(end);
    }

    pub(crate) fn is_held(&self) -> bool {
        self.0.lock().is_none_or(|end| Instant::now() < end)
    }

    pub(crate) fn check(&self) -> Result<()> {
        if self.is_held() {
            Ok(())
        } else {
            Err(Error::retriable("another worker may have taken over the task"))
        }
    }
}
