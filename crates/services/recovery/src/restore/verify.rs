//! Rehearses a restore: reads every object that it needs and checks its checksums. Writes nothing.

use cluster_access::Result;
use futures_util::{StreamExt, stream};
use storage::remote::{ObjectKind, RemoteSegment, StoreError};

use super::{NOT_SAVED, Report, Restore};
use crate::inventory::Extent;

/// Segments that are read at the same time.
const CONCURRENCY: usize = 8;

impl Restore {
    /// Returns the plan's report, with each damaged or missing object under `problems`. The cluster that owns the store may run.
    ///
    /// # Errors
    /// The store is unavailable.
    pub async fn verify(mut self, progress: impl Fn(&str)) -> Result<Report> {
        let mut problems = std::mem::take(&mut self.damage);
        // The age is checked against the clock, because the heartbeat stops too if the brokers cannot write to the
        // store at all.
        let age_ms = cluster_access::time::now_ms().saturating_sub(self.saved.time);
        if self.saved.interval_ms > 0 && self.is_stale_after(age_ms) {
            problems.push(format!("The backup is stale: it is {} s old.", age_ms / 1000));
        }

        for (name, extents) in &self.extents {
            progress(&format!("reading the segments of {name}"));
            for (index, extent) in extents {
                // A rebuilt segment after the saved end of the uploads may be an upload in flight, and is no damage.
                let uploaded = self.saved.topics[name].partitions[*index].uploaded;
                let rebuilt = extent
                    .rebuilt
                    .iter()
                    .map(|rebuilt| rebuilt.segment().start)
                    .filter(|start| start.0 < uploaded);
                problems.extend(rebuilt.map(|start| {
                    format!("{name}-{index}: the manifest or the indexes at offset {start} are damaged")
                }));

                let needed: Vec<_> = extent.spans.iter().map(|span| &span.segment).collect();
                let checks: Vec<_> =
                    needed.iter().map(|segment| self.verify_segment(segment, extent)).collect();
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
            for (index, partition) in topic.partitions.iter().enumerate() {
                let Some(place) = self.place(name, index) else { break };
                let mut damage = Vec::from_iter(partition.lacks_records().then(|| NOT_SAVED.to_owned()));

                // Without a target cluster, `restore` only reads and checks the saved records.
                place.restore(partition, None, &mut damage, |_| {}).await?;
                problems.extend(damage.iter().map(|damage| format!("{name}-{index}: {damage}")));
            }
        }

        self.problems.extend(problems);
        Ok(self.report(None))
    }

    async fn verify_segment(&self, segment: &RemoteSegment, extent: &Extent) -> Result<(), StoreError> {
        let read = async {
            let indexes = self.reader().indexes(segment, extent).await?;
            indexes.verify_log(&*self.store, &self.settings.key_prefix).await.map_err(|(_, error)| error)
        };
        let Err(error) = read.await else { return Ok(()) };
        // An error is no damage if retention is deleting the segment, which deletes the manifest first.
        match self.store.get(&segment.key(&self.settings.key_prefix, ObjectKind::Manifest), None).await {
            Err(StoreError::NotFound(_)) => Ok(()),
            _ => Err(error),
        }
    }
}
