//! Starts the tasks that a thread was assigned once their state is restored, and watches for changes that need a new assignment.
//!
//! Invariant: a task that restores delays no running task, unless their records must be merged by timestamp.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::ids::Offset;
use client::{OffsetAndMetadata, TopicPartition};

use super::{Running, Worker};
use crate::error::Result;
use crate::runtime::task_and_topic_layout::{Layout, plan};
use crate::runtime::topic_creation;
use crate::task::TaskId;

/// The tasks that are assigned but do not run yet.
#[derive(Default)]
pub(super) struct Restoring {
    pub(super) tasks: BTreeSet<TaskId>,
    pub(super) committed: HashMap<TopicPartition, OffsetAndMetadata>,
    /// How far their changelogs must be read.
    pub(super) ends: HashMap<TopicPartition, Offset>,
}

impl Worker {
    /// Starts the tasks whose stores have caught up.
    pub(super) async fn start_restored(&mut self) -> Result<()> {
        let behind = self.restorer.behind(&self.restoring.ends).await?;
        // A task that started alone would run ahead in event time of those that it is merged with.
        if !behind.is_empty() && self.stages.iter().any(|stage| stage.is_time_sensitive) {
            return Ok(());
        }
        let ready: Vec<TaskId> = self.restoring.tasks.extract_if(.., |id| !behind.contains(id)).collect();
        let layout = self.layout.clone();
        self.start_tasks(&ready, &layout).await?;
        self.runs(self.restoring.tasks.is_empty());
        Ok(())
    }

    /// Whether running tasks must wait for those that restore.
    pub(super) fn is_held_back(&self) -> bool {
        !self.restoring.tasks.is_empty()
            && (self.tasks.is_empty() || self.stages.iter().any(|stage| stage.is_time_sensitive))
    }

    async fn start_tasks(&mut self, ids: &[TaskId], layout: &Layout) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        for id in ids {
            let running = self.begin(*id, layout)?;
            self.tasks.insert(*id, running);
        }
        self.shared.metrics.tasks_created.fetch_add(ids.len() as u64, Ordering::Relaxed);
        self.assign_inputs()?;
        let mut skipped = false;
        for input in ids.iter().flat_map(|id| &layout.tasks[id].inputs) {
            if let Some(committed) = self.restoring.committed.get(input) {
                self.consumer.seek(input, committed.offset)?;
            } else if let Some(offset) = self.reset_offset(input).await? {
                self.consumer.seek(input, offset)?;
                let running = self.tasks.get_mut(&self.owners[input]).expect("the task runs");
                running.task.start_at(&input.topic, input.partition.0, offset.0);
                skipped = true;
            } else {
                self.consumer.seek_to_beginning(std::slice::from_ref(input))?;
            }
        }
        // Otherwise a restart would reset again, past the records that arrived in between.
        if skipped { self.commit().await } else { Ok(()) }
    }

    /// Makes the consumer read the inputs of the running tasks.
    pub(super) fn assign_inputs(&mut self) -> Result<()> {
        let owned = |(id, running): (&TaskId, &Running)| {
            running.inputs.iter().map(|input| (input.clone(), *id)).collect::<Vec<_>>()
        };
        self.owners = self.tasks.iter().flat_map(owned).collect();
        Ok(self.consumer.assign(self.owners.keys().cloned())?)
    }

    /// Asks for a new assignment if a source topic has gained partitions, or a new topic matches a pattern.
    pub(super) async fn check_sources(&mut self) {
        const TIMEOUT: Duration = Duration::from_secs(5);
        let shared = &self.shared;
        if self.sources_checked.elapsed() < shared.options.source_check_interval {
            return;
        }
        self.sources_checked = Instant::now();
        // An unavailable cluster, or a topic that is missing for a moment, is no reason to stop.
        let Ok(Ok(counts)) = tokio::time::timeout(
            TIMEOUT,
            topic_creation::source_counts(&shared.admin, &shared.topology, shared.application_id()),
        )
        .await
        else {
            return;
        };
        let known: BTreeSet<_> = self.layout.tasks.values().flat_map(|task| &task.inputs).collect();
        let has_grown = match plan(&shared.topology, shared.application_id(), &counts) {
            Ok(layout) => {
                layout.tasks.values().flat_map(|task| &task.inputs).any(|input| !known.contains(input))
            }
            // Joined topics that no longer have the same number of partitions: joining again reports it.
            Err(_) => known.iter().any(|input| {
                let next = TopicPartition::new(input.topic.clone(), input.partition.0 + 1);
                counts.get(&*input.topic).is_some_and(|count| next.partition.0 < *count)
                    && !known.contains(&next)
            }),
        };
        if has_grown {
            tracing::info!(application = shared.application_id(), "the source topics have new partitions");
            self.membership.rejoin();
        }
    }
}
