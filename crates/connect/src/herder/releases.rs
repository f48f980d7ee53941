//! Finds the [`Release`] that created a connector.
//!
//! The config store has the release beside the connector's properties. A standalone worker creates its connectors
//! again at each start, so it also marks the new ones in its offsets file: `["ottla.release", {"connector": N}]` →
//! `{"release": "1.1"}`.

use std::time::Duration;

use super::{Herder, Refusal};
use crate::config::Properties;
use crate::record::OffsetMap;
use crate::release::{KEY, Release};
use crate::worker::OffsetStore;

const GROUP_LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

impl Herder {
    /// Adds a stored connector's release to the properties that its code gets, unless they name one.
    pub(super) fn with_release(&self, name: &str, mut properties: Properties) -> Properties {
        if let Some(release) = self.configs_now().release(name)
            && release != Release::CURRENT
        {
            properties.entry(KEY.to_owned()).or_insert_with(|| release.to_string());
        }
        properties
    }

    /// Returns the release to store with a configuration.
    pub(super) async fn release_to_store(&self, name: &str, config: &Properties) -> Release {
        if let Some(release) = self.configs_now().release(name) {
            return release;
        }
        if self.worker().originals().contains_key("config.storage.topic") {
            return Release::CURRENT;
        }
        self.standalone_release(name, config).await.unwrap_or_else(|error| {
            let error = self.shared.providers.redactor(config)(&error.message);
            tracing::warn!(
                connector = name,
                error,
                "cannot mark the connector as new, so {KEY} defaults to 1.0"
            );
            Release::V1_0
        })
    }

    /// Returns the release of a standalone worker's connector, and marks the connector if it is new. A connector
    /// without a mark is new unless it has offsets.
    async fn standalone_release(&self, name: &str, config: &Properties) -> Result<Release, Refusal> {
        let store = &self.shared.offsets;
        let key = OffsetMap::from_iter([("connector".to_owned(), name.into())]);
        let mark = store.read(KEY).await?.get(&key);
        if let Some(release) = mark.and_then(|mark| Release::parse(mark.get("release")?.as_str()?)) {
            return Ok(release);
        }
        if self.has_offsets(name, config).await? {
            return Ok(Release::V1_0);
        }

        let mark = OffsetMap::from_iter([("release".to_owned(), Release::CURRENT.to_string().into())]);
        store.store(KEY, vec![(key.into(), Some(mark))]).await?;
        Ok(Release::CURRENT)
    }

    async fn has_offsets(&self, name: &str, config: &Properties) -> Result<bool, Refusal> {
        if !self.shared.offsets.read(name).await?.all().is_empty() {
            return Ok(true);
        }
        if self.plugin_of(config)?.is_source() {
            return Ok(false);
        }
        let committed = tokio::time::timeout(GROUP_LOOKUP_TIMEOUT, self.sink_offsets(name, config)).await;
        let committed = committed.map_err(|_| Refusal::new(500, "its consumer group does not respond"))??;
        Ok(!committed.is_empty())
    }
}
