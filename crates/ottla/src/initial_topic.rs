//! A topic that a cluster has from its start: `NAME[:PARTITIONS[:REPLICAS[:CLEANUP_POLICY]]]`.

use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

/// A topic to create. Each setting that is `None` takes the cluster's default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialTopic {
    pub name: String,
    pub partitions: Option<NonZeroU16>,
    pub replicas: Option<NonZeroU16>,
    pub cleanup_policy: Option<String>,
}

impl InitialTopic {
    /// Parses topics that are separated by commas.
    ///
    /// # Errors
    /// The first invalid entry.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, &str> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.map(|entry| Self::parse(entry).ok_or(entry)).collect()
    }

    fn parse(entry: &str) -> Option<Self> {
        let mut fields = entry.split(':');
        let topic = Self {
            name: fields.next().filter(|name| !name.is_empty())?.to_owned(),
            partitions: fields.next().map(str::parse).transpose().ok()?,
            replicas: fields.next().map(str::parse).transpose().ok()?,
            cleanup_policy: fields.next().map(str::to_owned),
        };
        fields.next().is_none().then_some(topic)
    }
}
