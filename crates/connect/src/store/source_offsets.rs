//! The offsets of all sources: `["N",{source partition}]` → `{source offset}`.

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use base::sync::Mutex;
use bytes::Bytes;
use client::Record;
use serde_json::Value as Json;

use super::{Entry, Log, Replay};
use crate::connector::StoredOffsets;
use crate::error::{Error, Result};
use crate::record::OffsetMap;
use crate::worker::{OffsetStore, SourceOffset};

type ByConnector = Arc<Mutex<HashMap<String, StoredOffsets>>>;

/// The offset store: all source offsets and their log.
pub(crate) struct Offsets {
    state: ByConnector,
    log: Arc<dyn Log>,
    /// The worker's runtime, on which the log's clients run. Each task has a separate runtime.
    worker_runtime: tokio::runtime::Handle,
}

fn of(state: &ByConnector, connector: &str) -> StoredOffsets {
    let mut state = state.lock();
    state.entry(connector.to_owned()).or_default().clone()
}

impl Offsets {
    /// Creates the store on the log that `open` returns. The current runtime must outlive it.
    pub(crate) fn new(open: impl FnOnce(Replay) -> Box<dyn Log>) -> Self {
        let (state, replay) = Self::replayed();
        Self { state, log: open(replay).into(), worker_runtime: tokio::runtime::Handle::current() }
    }

    /// Like [`Self::new`], for a log that opens asynchronously.
    ///
    /// # Errors
    /// Those of `open`.
    pub(crate) async fn open(open: impl AsyncFnOnce(Replay) -> Result<Box<dyn Log>>) -> Result<Self> {
        let (state, replay) = Self::replayed();
        Ok(Self { state, log: open(replay).await?.into(), worker_runtime: tokio::runtime::Handle::current() })
    }

    fn replayed() -> (ByConnector, Replay) {
        let state = ByConnector::default();
        let replayed = state.clone();
        let replay = Arc::new(move |key: &Bytes, value: Option<&Bytes>| {
            let Ok((connector, partition)) = serde_json::from_slice::<(String, OffsetMap)>(key) else {
                return;
            };
            let offset =
                value.and_then(|value| serde_json::from_slice::<Option<OffsetMap>>(value).ok().flatten());
            of(&replayed, &connector).set(partition, offset);
        });
        (state, replay)
    }

    fn entries(&self, connector: &str, offsets: Vec<SourceOffset>) -> Vec<Entry> {
        let known = of(&self.state, connector);
        let entry = |(partition, offset): SourceOffset| {
            // Compaction compares key bytes, so a source partition keeps the field order of its first write.
            let partition = known.as_stored(&partition).unwrap_or_else(|| (*partition).clone());
            let key = Json::Array(vec![connector.into(), Json::Object(partition)]).to_string();
            (Bytes::from(key), offset.map(|offset| Json::Object(offset).to_string().into()))
        };
        offsets.into_iter().map(entry).collect()
    }

    async fn on_worker_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let result = self.worker_runtime.spawn(work).await;
        result.unwrap_or_else(|_| Err(Error::retriable("the worker is shutting down")))
    }
}

#[async_trait]
impl OffsetStore for Offsets {
    async fn read(&self, connector: &str) -> Result<StoredOffsets> {
        let log = self.log.clone();
        self.on_worker_runtime(async move { log.catch_up().await }).await?;
        Ok(of(&self.state, connector))
    }

    async fn store(&self, connector: &str, offsets: Vec<SourceOffset>) -> Result<()> {
        let (log, entries) = (self.log.clone(), self.entries(connector, offsets));
        self.on_worker_runtime(async move { log.append(entries).await }).await
    }

    fn records(&self, connector: &str, offsets: Vec<SourceOffset>) -> Vec<Record> {
        let Some(topic) = self.log.topic() else { return Vec::new() };
        let entries = self.entries(connector, offsets).into_iter();
        entries.map(|(key, value)| Record { key: Some(key), value, ..Record::new(topic.clone()) }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_order_of_fields_makes_no_difference() {
        let map = |text: &str| serde_json::from_str::<OffsetMap>(text).unwrap();
        let offsets = Offsets::new(|replay| {
            // As another worker wrote it.
            replay(&br#"["c",{"b":1,"a":"x"}]"#[..].into(), Some(&br#"{"position":4}"#[..].into()));
            Box::new(super::super::MemoryLog::new(replay))
        });
        let partition = map(r#"{"a":"x","b":1}"#);
        assert_eq!(offsets.read("c").await.unwrap().get(&partition), Some(map(r#"{"position":4}"#)));
        assert_eq!(offsets.read("d").await.unwrap().get(&partition), None);
        offsets
            .store("c", vec![(Arc::new(partition.clone()), Some(map(r#"{"position":5}"#)))])
            .await
            .unwrap();
        let stored = offsets.read("c").await.unwrap().all();
        assert_eq!(stored.len(), 1);
        assert_eq!(Json::Object(stored[0].0.clone()).to_string(), r#"{"b":1,"a":"x"}"#);
        offsets.store("c", vec![(Arc::new(partition.clone()), None)]).await.unwrap();
        assert_eq!(offsets.read("c").await.unwrap().get(&partition), None);
    }
}
