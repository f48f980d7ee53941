//! The running push queries, so that they can be listed, and terminated by case-insensitive id.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::sync::Mutex;
use tokio::sync::watch;

use crate::processing_errors::Problems;

/// What SHOW QUERIES says about a push query.
#[derive(Clone, Debug)]
pub(crate) struct PushQuery {
    pub(crate) id: String,
    pub(crate) sql: String,
    pub(crate) owner: Option<String>,
    pub(crate) problems: Arc<Problems>,
}

#[derive(Debug, Default)]
pub(crate) struct Clients(Mutex<BTreeMap<String, (PushQuery, watch::Sender<bool>)>>);

impl Clients {
    pub(crate) fn add(&self, query: PushQuery, stop: watch::Sender<bool>) {
        self.0.lock().insert(query.id.to_uppercase(), (query, stop));
    }

    pub(crate) fn list(&self) -> Vec<PushQuery> {
        self.0.lock().values().map(|(query, _)| query.clone()).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Terminates a query. Returns `false` if it does not exist.
    pub(crate) fn remove(&self, id: &str) -> bool {
        let stop = self.0.lock().remove(&id.to_uppercase());
        let Some((_, stop)) = stop else { return false };
        stop.send_replace(true);
        true
    }
}
