//! The running push queries, so that they can be terminated by case-insensitive id.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use tokio::sync::watch;

#[derive(Debug, Default)]
pub(super) struct Clients(Mutex<HashMap<String, watch::Sender<bool>>>);

impl Clients {
    pub(super) fn add(&self, id: &str, stop: watch::Sender<bool>) {
        if !id.is_empty() {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(id.to_uppercase(), stop);
        }
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Terminates a query. Returns `false` if it does not exist.
    pub(super) fn remove(&self, id: &str) -> bool {
        let stop = self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&id.to_uppercase());
        stop.is_some_and(|stop| {
            stop.send_replace(true);
            true
        })
    }
}
