//! The running push queries, so that they can be listed, and terminated by case-insensitive id.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::sync::Mutex;
use tokio::sync::watch;

use crate::processing_errors::Problems;

/// What SHOW QUERIES says about a push query.
#[derive(Clone, Debug)]
pub(super) struct PushQuery {
    pub(super) id: String,
    pub(super) sql: String,
    pub(super) owner: Option<String>,
    pub(super) problems: Arc<Problems>,
}

#[derive(Debug, Default)]
pub(super) struct Clients(Mutex<BTreeMap<String, (PushQuery, watch::Sender<bool>)>>);

impl Clients {
    pub(super) fn add(&self, query: PushQuery, stop: watch::Sender<bool>) {
        self.0.lock().insert(query.id.to_uppercase(), (query, stop));
    }

    pub(super) fn list(&self) -> Vec<PushQuery> {
        self.0.lock().values().map(|(query, _)| query.clone()).collect()
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Terminates a query. Returns `false` if it does not exist.
    pub(super) fn remove(&self, id: &str) -> bool {
        let stop = self.0.lock().remove(&id.to_uppercase());
        stop.is_some_and(|(_, stop)| {
            stop.send_replace(true);
            true
        })
    }
}
