//! A stream thread's commit: flushes the output, commits the offsets, checkpoints the stores, and purges the
//! processed records from the repartition topics.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;
use std::time::Instant;

use base::ids::Offset;
use client::{OffsetAndMetadata, TopicPartition};

use super::Worker;
use crate::error::Result;
use crate::runtime::commit_metadata::Times;

impl Worker {
    /// Commits the processed offsets and the resulting output.
    pub(super) async fn commit(&mut self) -> Result<()> {
        self.committed = Instant::now();
        let changed: Vec<_> =
            self.tasks.iter().filter(|(_, running)| running.changed).map(|(id, _)| *id).collect();
        if changed.is_empty() {
            return Ok(());
        }
        for id in &changed {
            let mut running = self.tasks.remove(id).expect("the task runs");
            let settled = running.task.settle(true);
            let state = &mut running.task.state;
            state.commit_requested = false;
            state.stores.iter_mut().for_each(|store| store.flush(&mut state.outbox));
            let sent = match settled {
                Ok(()) => self.send_beyond(&mut running, 0).await,
                settled => settled,
            };
            self.tasks.insert(*id, running);
            sent?;
        }
        let mut offsets = HashMap::new();
        for id in &changed {
            let task = &self.tasks[id].task;
            for (topic, partition, offset, time) in task.consumed() {
                let times = Times { partition: time, closed: task.state.closed.clone() };
                let metadata =
                    OffsetAndMetadata { metadata: times.encode(), ..OffsetAndMetadata::new(Offset(offset)) };
                offsets.insert(TopicPartition::new(topic.clone(), partition), metadata);
            }
        }
        if !self.output.commit(&offsets, &self.membership).await? {
            // The tasks' next owner resumes from the last commit.
            if self.output.is_all_or_nothing() {
                self.drop_tasks();
            }
            return Ok(());
        }
        for id in &changed {
            let running = self.tasks.get_mut(id).expect("the task runs");
            running.changed = false;
            for (store, end) in running.task.state.stores.iter_mut().zip(&*running.ends) {
                let input = offsets.iter().find(|(input, _)| {
                    input.topic == store.log().topic && input.partition.0 == store.log().partition
                });
                let end = input.map_or(end.load(Ordering::Relaxed), |(_, committed)| committed.offset.0);
                if end >= 0 {
                    store.commit(end)?;
                }
            }
        }
        self.shared.metrics.commits.fetch_add(1, Ordering::Relaxed);
        net::panics::failpoint("query");
        if self.purged.elapsed() >= self.shared.options.purge_interval {
            self.purged = Instant::now();
            self.purge(&offsets);
        }
        Ok(())
    }

    /// Deletes processed records from the repartition topics, which have infinite retention.
    fn purge(&self, committed: &HashMap<TopicPartition, OffsetAndMetadata>) {
        let own = committed.iter().filter(|(input, _)| self.own.contains_key(&*input.topic));
        let before: BTreeMap<_, _> = own.map(|(input, next)| (input.clone(), next.offset)).collect();
        if before.is_empty() {
            return;
        }
        let shared = self.shared.clone();
        tokio::spawn(async move {
            let deleted = shared.admin.delete_records(&before).await;
            let failed =
                deleted.and_then(|rows| rows.into_values().collect::<client::error::Result<Vec<_>>>());
            if let Err(error) = failed {
                tracing::warn!(%error, "cannot purge processed records from the repartition topics");
            }
        });
    }
}
