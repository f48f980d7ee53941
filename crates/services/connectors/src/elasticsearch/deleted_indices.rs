//! Notices that an index was deleted. The server creates it again for the next document, without an error.

use std::collections::{BTreeSet, HashMap};

use http_server::{Method, encode_segment};

use super::http_client::Server;
use crate::common::boxed_future::BoxFuture;

#[derive(Default)]
pub(super) struct DeletedIndices {
    /// The indices, aliases and data streams that were written since the last check.
    written: BTreeSet<String>,
    /// The UUID of each index, by the index's own name, so that moving an alias does not look like a deletion.
    uuids: HashMap<String, String>,
}

impl DeletedIndices {
    pub(super) fn record_write(&mut self, index: &str) {
        if !self.written.contains(index) {
            self.written.insert(index.to_owned());
        }
    }

    /// Returns the written indices that have another UUID than at an earlier check. With a login that may only write,
    /// the result is empty.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    pub(super) fn check<'a>(&'a mut self, server: &'a mut Server) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let mut deleted = Vec::new();
            for name in std::mem::take(&mut self.written) {
                let path = format!("/{}/_settings/index.uuid", encode_segment(&name));
                let Ok(response) = server.send(Method::GET, &path, None).await else { break };
                for (index, found) in response.body.as_object().into_iter().flatten() {
                    let Some(uuid) = found["settings"]["index"]["uuid"].as_str() else { continue };
                    if self.uuids.insert(index.clone(), uuid.to_owned()).is_some_and(|known| known != uuid) {
                        deleted.push(index.clone());
                    }
                }
            }
            deleted
        })
    }
}
