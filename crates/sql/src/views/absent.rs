//! Stands in for `views` in a build without the feature `analytics`, which leaves views to the other servers.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::error::Result;
use crate::ksql::catalog::{Catalog, Source};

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
