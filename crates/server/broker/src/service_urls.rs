//! The addresses of the process's services, which are the value of the config [`base::config::SERVICE_URLS`].

use std::sync::Arc;

use base::sync::Mutex;

/// A handle through which the process publishes the addresses of its services, which start after the broker.
#[derive(Clone, Debug, Default)]
pub struct ServiceUrls(Arc<Mutex<Option<String>>>);

impl ServiceUrls {
    /// Replaces the value.
    pub fn publish(&self, urls: String) {
        *self.0.lock() = Some(urls);
    }

    pub(crate) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}
