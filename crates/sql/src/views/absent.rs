//! Stands in for `views` in a build without the feature `analytics`, which leaves views to the other servers.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::error::Result;
use crate::ksql::catalog::{Catalog, Source};
use crate::server::Server;

pub(crate) type Change = serde_json::Value;

#[derive(Default)]
pub(crate) struct Views;

impl Views {
    pub(crate) fn changed(self: &Arc<Self>, _: &[Change]) -> Result<Arc<Self>> {
        Ok(self.clone())
    }

    pub(crate) fn sources(&self) -> Vec<Arc<Source>> {
        Vec::new()
    }

    pub(crate) fn conflicts(&self, _: &Catalog) -> BTreeSet<String> {
        BTreeSet::new()
    }
}

#[derive(Default)]
pub(crate) struct ViewRuntime(());

impl Server {
    pub(crate) fn start_views(&self) {}

    pub(crate) async fn close_views(&self) {}
}
