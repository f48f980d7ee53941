//! A stream thread's commit: flushes the output, commits the offsets, checkpoints the stores, and purges the
//! processed records from the repartition topics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::ids::Offset;
use client::admin::OffsetSpec;
use client::{OffsetAndMetadata, TopicPartition};

use super::{ActiveTask, Worker};
use crate::error::Result;
use crate::runtime::commit_metadata::{CommitMetadata, Committed};
use crate::runtime::state_checks::progress;
use crate::runtime::task_and_topic_layout::Layout;
use crate::store::StateStore;
use crate::task::TaskId;
use crate::topology::Topology;

/// A checkpoint of a large store rewrites most of its pages, so during a backlog it waits for this many intervals.
const BACKLOG_INTERVALS: u32 = 15;

impl Worker {
    /// Commits the processed offsets and the resulting output.
    pub(super) async fn commit(&mut self) -> Result<()> {
        let changed = self.finish_records().await?;
        if !changed.is_empty() {
            self.commit_tasks(&changed).await?;
        }
        self.checkpoint(self.shared.options.checkpoint_interval)?;
        // The interval starts now, so that slow commits leave time for processing.
        self.committed = Instant::now();
        Ok(())
    }

    /// Persists the stores of the tasks that have no uncommitted work, and whose files have been behind for
    /// `interval`.
    pub(super) fn checkpoint(&mut self, interval: Duration) -> Result<()> {
        let has_backlog = self.progress.iter().any(|progress| progress.had_backlog_within(interval / 2));
        for running in self.tasks.values_mut().filter(|running| !running.changed) {
            let can_wait = has_backlog && !running.task.state.stores.iter_mut().any(StateStore::is_ahead);
            let interval = interval.saturating_mul(if can_wait { BACKLOG_INTERVALS } else { 1 });
            if running.unsaved_since.is_some_and(|since| since.elapsed() >= interval) {
                running.checkpoint()?;
            }
        }
        Ok(())
    }

    /// Finishes the partly processed records and empties the caches. Returns the tasks that have something to commit.
    async fn finish_records(&mut self) -> Result<Vec<TaskId>> {
        self.drain().await?;
        loop {
            let changed = self.tasks.values_mut().filter(|running| running.changed);
            changed.into_iter().try_for_each(|running| running.task.flush())?;
            // A cached record may have started a call, whose result may be cached again.
            if self.tasks.values().all(|running| running.task.is_drained()) {
                break;
            }
            self.drain().await?;
        }

        // Let the offsets skip what the consumer has passed without a record, and note the tasks whose offsets have
        // moved.
        for running in self.tasks.values_mut() {
            for (index, input) in running.inputs.iter().enumerate() {
                // If the consumer knows the lag, it also knows the position, which may be past transaction markers.
                if self.consumer.lag(input).is_some() {
                    running.task.skip_to(index, self.consumer.position(input).await?.0);
                }
                running.changed |= running.awaits_first_commit
                    || running.task.position(index).offset != running.committed[index].0;
            }
        }

        // Send everything that the changed tasks still hold, including their cached changelog records.
        let changed: Vec<_> =
            self.tasks.iter().filter(|(_, running)| running.changed).map(|(id, _)| *id).collect();
        for id in &changed {
            let mut running = self.tasks.remove(id).expect("the task runs");
            let state = &mut running.task.state;
            state.commit_requested = false;
            state.stores.iter_mut().for_each(|store| store.flush(&mut state.outbox));

            // The task's counts of late and dropped records are published.
            self.report(&mut running);

            // 0 leaves nothing in the task's cache.
            let sent = self.send_beyond(&mut running, 0).await;
            self.tasks.insert(*id, running);
            sent?;
        }
        Ok(changed)
    }

    /// Commits the offsets and the output of these tasks, and purges the internal topics if that is due.
    async fn commit_tasks(&mut self, changed: &[TaskId]) -> Result<()> {
        // Changelog records that were held back behind the output must be sent before the offsets are committed.
        self.release_all_changelogs().await?;

        let (mut offsets, topics) = (Committed::new(), self.shared.layout.borrow().clone());
        let mut has_advanced = false;
        for id in changed {
            has_advanced |= self.tasks.get_mut(id).expect("the task runs").add_offsets(
                &self.shared.topology,
                &self.layout,
                &mut offsets,
            );
        }
        // A topic that matched a pattern may be gone. `topics` is the latest layout, which may be newer than
        // `self.layout`, that of the last join.
        offsets.retain(|input, _| topics.topic_ids.contains_key(&*input.topic));

        if !self.output.commit(&offsets, &self.membership).await? {
            // A rebalance has refused the commit. The tasks' next owner resumes from the last commit. With
            // exactly-once, the stores hold the effects of a transaction that will be aborted, so the tasks are
            // dropped.
            return if self.output.is_exactly_once() {
                self.abort_work("a rebalance refused the commit")
            } else {
                Ok(())
            };
        }

        for id in changed {
            self.tasks
                .get_mut(id)
                .expect("the task runs")
                .mark_committed(&offsets, self.shared.options.checkpoint_interval)?;
        }

        // A commit that makes progress ends a run of aborted work, and the thread may count as running again.
        if has_advanced && self.stalled.take().is_some() {
            self.publish_state(self.restoring.tasks.is_empty());
        }
        self.shared.metrics.commits.fetch_add(1, Ordering::Relaxed);

        // This does nothing unless a test has planted a panic.
        net::panics::failpoint("query");

        if self.purged.elapsed() >= self.shared.options.purge_interval {
            self.purged = Instant::now();
            self.purge(&offsets);
            self.purge_changelogs(changed);
        }
        Ok(())
    }

    /// Deletes the changelog records of expired windows. A record's timestamp is never before the time from which its
    /// expiry is counted.
    ///
    /// The offset to delete up to is the higher of two. A lookup by timestamp also covers the records of earlier runs,
    /// but it stops at a transaction marker, which has the wall-clock time. So while old events are replayed, only the
    /// marks that the task has noted itself advance.
    fn purge_changelogs(&mut self, committed: &[TaskId]) {
        let mut starts = Vec::new();
        let mut delete_before = BTreeMap::new();
        for id in committed.iter().filter(|_| self.shared.options.has_event_time_retention) {
            let running = self.tasks.get_mut(id).expect("the task runs");
            for (store, end) in running.task.state.stores.iter_mut().zip(&mut running.ends) {
                let spec = self.shared.topology.store(&store.log().store).filter(|_| store.log().enabled);
                let Some(retention) = spec.and_then(|spec| spec.layout.changelog_retention()) else {
                    continue;
                };
                let Some(stream_time) = store.time().map(|time| time.now) else { continue };
                end.mark(stream_time);
                let oldest = stream_time.saturating_sub(retention);
                if oldest > 0 {
                    let changelog = TopicPartition::new(store.log().topic.clone(), id.partition);
                    delete_before.insert(changelog.clone(), Offset(end.take_end_before(oldest)));
                    starts.push((changelog, OffsetSpec::Timestamp(oldest)));
                }
            }
        }

        if starts.is_empty() {
            return;
        }

        let shared = self.shared.clone();
        tokio::spawn(async move {
            let purge = async {
                for (changelog, found) in shared.admin.list_offsets(&starts).await? {
                    if let (Some(offset), Ok(found)) = (delete_before.get_mut(&changelog), found) {
                        *offset = found.offset.max(*offset);
                    }
                }
                delete_before.retain(|_, offset| offset.0 > 0);
                shared
                    .admin
                    .delete_records(&delete_before)
                    .await?
                    .into_values()
                    .try_for_each(|deleted| deleted.map(drop))
            };
            if let Err(error) = purge.await {
                tracing::warn!(%error, "cannot purge expired records from the changelogs");
            }
        });
    }

    /// Deletes processed records from the repartition topics, which have infinite retention.
    fn purge(&self, committed: &Committed) {
        let repartition_offsets =
            committed.iter().filter(|(input, _)| self.layout.is_repartition_topic(&input.topic));
        let delete_before: BTreeMap<_, _> =
            repartition_offsets.map(|(input, next)| (input.clone(), next.offset)).collect();
        if delete_before.is_empty() {
            return;
        }
        let shared = self.shared.clone();
        tokio::spawn(async move {
            let deleted = shared.admin.delete_records(&delete_before).await;
            let failed =
                deleted.and_then(|rows| rows.into_values().collect::<client::error::Result<Vec<_>>>());
            if let Err(error) = failed {
                tracing::warn!(%error, "cannot purge processed records from the repartition topics");
            }
        });
    }
}

impl ActiveTask {
    /// Adds the task's offsets and their metadata to `offsets`. Returns whether any of the offsets has moved.
    fn add_offsets(&mut self, topology: &Topology, layout: &Layout, offsets: &mut Committed) -> bool {
        assert!(self.task.is_drained(), "no record is partly processed at a commit");
        let mut metadata = CommitMetadata::with_close_times(self.task.state.closed.clone());
        for (topic, id) in layout.repartition_sinks(self.id.subtopology) {
            metadata.set_repartition_topic(topic, id);
        }

        // The stream time is negative until the task has seen a record.
        let has_records = self.task.state.stream_time >= 0;
        for (store, has_changelog_records) in
            self.task.state.stores.iter_mut().zip(&self.has_changelog_records)
        {
            let name = store.log().store.clone();
            if let Some(time) = store.time() {
                metadata.set_stream_time(&name, time.now);
                metadata.set_close_time(&name, time.closed);
            }
            // Without a changelog of its own, state lasts if a source topic restores it or a file keeps it.
            let is_durable = !store.log().enabled && (store.log().is_restored || store.committed().is_some());
            if *has_changelog_records || is_durable && has_records {
                metadata.set_has_state(topology, &name);
            }
        }

        // Each entry of `committed` is the offset at which an input would resume, and whether the group has committed
        // it.
        let has_moved = |index: &usize| self.task.position(*index).offset != self.committed[*index].0;
        let moved: Vec<_> = (0..self.inputs.len()).filter(has_moved).collect();
        // A punctuation changes the metadata without moving an offset. So if no offset has moved, those that the group
        // already has are committed again.
        let is_wanted = |index: &usize| {
            self.awaits_first_commit || moved.contains(index) || moved.is_empty() && self.committed[*index].1
        };

        for index in (0..self.inputs.len()).filter(is_wanted) {
            let position = self.task.position(index);
            metadata.partition_time = position.partition_time;
            metadata.set_first_partition_count(self.first_partition_counts[index]);
            let next = OffsetAndMetadata {
                metadata: metadata.encode(),
                ..OffsetAndMetadata::new(Offset(position.offset))
            };
            offsets.insert(self.inputs[index].clone(), next);
        }
        !moved.is_empty()
    }

    /// Records a successful commit. The stores are persisted at once, unless all have a changelog and checkpoints may
    /// wait.
    fn mark_committed(&mut self, offsets: &Committed, checkpoint_interval: Duration) -> Result<()> {
        self.changed = false;
        self.awaits_first_commit = false;
        for (input, committed) in self.inputs.iter().zip(&mut self.committed) {
            *committed = offsets.get(input).map_or(*committed, |next| (next.offset.0, true));
        }
        self.unsaved_since.get_or_insert_with(Instant::now);
        let can_wait =
            !checkpoint_interval.is_zero() && self.task.state.stores.iter().all(|store| store.log().enabled);
        if can_wait { Ok(()) } else { self.checkpoint() }
    }

    /// Persists the stores, which must reflect exactly the committed offsets.
    fn checkpoint(&mut self) -> Result<()> {
        self.unsaved_since = None;
        let progress = progress(
            self.committed.iter().filter(|(_, is_committed)| *is_committed).map(|(offset, _)| *offset),
        );

        for (store, end) in self.task.state.stores.iter_mut().zip(&self.ends) {
            let as_input = self.inputs.iter().position(|input| input.topic == store.log().topic);
            let checkpoint = match as_input {
                _ if store.log().enabled => end.offset(),
                Some(index) if store.log().is_restored => self.committed[index].0,
                _ => progress,
            };
            if checkpoint >= 0 {
                store.commit(checkpoint)?;
            }
        }
        Ok(())
    }
}
