//! Finds the client that a connection's requests are counted for.

use std::sync::Arc;

use super::{Activity, Counters, Measure};
use crate::access::Caller;

/// The counters that one connection adds to.
pub(crate) struct ConnectionActivity {
    /// The client's counters, or `None` if the peer is another node of the cluster.
    counters: Option<Arc<Counters>>,
    client_id: Option<String>,
    /// Whether the connection's user or client library has changed since the last request.
    is_stale: bool,
}

impl ConnectionActivity {
    /// Until its first request, a connection counts for a client without an id.
    pub(crate) fn new(activity: &Activity, caller: &Caller) -> Self {
        let counters = activity.attach(&caller.principal.name, caller.address, "", "");
        Self { counters: Some(counters), client_id: None, is_stale: false }
    }

    /// Stops counting, because the connection belongs to another node.
    pub(crate) fn exclude(&mut self) {
        self.counters = None;
    }

    pub(crate) fn invalidate(&mut self) {
        self.is_stale = true;
    }

    /// Returns whether a request with this client id needs a call of [`Self::identify`].
    #[inline]
    pub(crate) fn has_changed(&self, client_id: Option<&str>) -> bool {
        self.counters.is_some() && (self.is_stale || self.client_id.as_deref() != client_id)
    }

    #[cold]
    pub(crate) fn identify(
        &mut self,
        activity: &Activity,
        caller: &Caller,
        client_id: Option<&str>,
        software: Option<&(String, String)>,
    ) {
        let library = software.map(|(name, version)| format!("{name} {version}")).unwrap_or_default();
        let user = &caller.principal.name;
        self.counters =
            Some(activity.attach(user, caller.address, client_id.unwrap_or_default(), library.trim()));
        self.client_id = client_id.map(str::to_owned);
        self.is_stale = false;
    }

    #[inline]
    pub(crate) fn add(&self, measure: Measure, amount: u64) {
        if let Some(counters) = &self.counters {
            counters.add(measure, amount);
        }
    }
}
