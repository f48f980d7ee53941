//! Rehearses a restore: reads every object that it needs and checks its checksums. Writes nothing.

use futures_util::{StreamExt, stream};
use serde_json::Value as Json;
use storage::remote::{ObjectKind, RemoteSegment, RemoteStore, SegmentIndexes, StoreError};

use super::{NOT_SAVED, Restore};
use crate::Result;
use crate::tiers::compacted::Place;

/// Segments that are read at the same time.
const CONCURRENCY: usize = 8;

impl Restore {
    /// Returns the plan's report, with each damaged or missing object under `problems`. The cluster that owns the store may run.
    ///
    /// # Errors
    /// The store is unavailable.
    pub async fn verify(mut self, progress: impl Fn(&str)) -> Result<Json> {
        let mut problems = Vec::new();
        for (name, extents) in &self.extents {
            progress(&format!("reading the segments of {name}"));
            for (index, extent) in extents {
                let start = self.restored_offsets(name, *index).start;
                let needed: Vec<_> = extent.segments.iter().filter(|segment| segment.end.0 > start).collect();
                let checks: Vec<_> = needed.iter().map(|segment| self.verify_segment(segment)).collect();
                let results: Vec<_> = stream::iter(checks).buffered(CONCURRENCY).collect().await;
                for (segment, result) in needed.iter().zip(results) {
                    match result {
                        Ok(()) => {}
                        Err(error @ StoreError::Failed(_)) => return Err(error.into()),
                        Err(error) => problems.push(format!(
                            "{name}-{index}: the offsets {} to {} cannot be read: {error}",
                            segment.start,
                            segment.end.0 - 1
                        )),
                    }
                }
            }
        }
        for (name, topic) in self.saved.topics.iter().filter(|(_, topic)| topic.is_compacted) {
            let Some((_, folder)) = &self.folder else { break };
            for (index, partition) in topic.partitions.iter().enumerate() {
                let place = Place { store: &self.store, folder, topic: name, topic_id: &topic.id, index };
                let read = place.restore(partition, None).await.err().map(|error| error.to_string());
                let problem = read.or_else(|| partition.lacks_records().then(|| NOT_SAVED.to_owned()));
                problems.extend(problem.map(|problem| format!("{name}-{index}: {problem}")));
            }
        }
        self.problems.extend(problems);
        Ok(self.report(None))
    }

    async fn verify_segment(&self, segment: &RemoteSegment) -> Result<(), StoreError> {
        let key = |kind| segment.key(&self.settings.key_prefix, kind);
        let read = async {
            let indexes = SegmentIndexes::download(&self.store, segment, &self.settings).await?;
            let log = key(ObjectKind::Log);
            for chunk in segment.size.checked_sub(1).into_iter().flat_map(|last| 0..=indexes.chunk_of(last)) {
                let bytes = self.store.get(&log, Some(indexes.chunk_range(chunk))).await?;
                indexes
                    .verify_chunk(chunk, &bytes)
                    .map_err(|reason| StoreError::Unusable { key: log.clone(), reason })?;
            }
            Ok(())
        };
        let Err(error) = read.await else { return Ok(()) };
        // Retention deletes the manifest first.
        match self.store.get(&key(ObjectKind::Manifest), None).await {
            Err(StoreError::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
            // The store responds, so the object is at fault. A range beyond its end is a failed request.
            Ok(_) => Err(match error {
                StoreError::Failed(reason) => StoreError::Unusable { key: key(ObjectKind::Log), reason },
                error => error,
            }),
        }
    }
}
