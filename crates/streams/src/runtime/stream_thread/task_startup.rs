//! Starts the tasks that a thread was assigned, once their state is restored.
//!
//! Invariant: a task that restores delays no running task, unless their records must be merged by timestamp.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::ids::Offset;
use client::TopicPartition;

use super::sending::ChangelogEnd;
use super::{ActiveTask, Worker, now};
use crate::error::{Error, Result};
use crate::record_cache::RecordCache;
use crate::runtime::commit_metadata::{CommitMetadata, Committed};
use crate::runtime::restore::Ends;
use crate::runtime::state_checks::Provenance;
use crate::runtime::task_idling::Arrivals;
use crate::store::StoreSpec;
use crate::task::{Executor, Position, Task, TaskId};
use crate::topology::{Topics, matches};

/// The tasks that are assigned but do not run yet.
#[derive(Default)]
pub(super) struct Restoring {
    pub(super) tasks: BTreeSet<TaskId>,
    pub(super) committed: Committed,
    pub(super) ends: Ends,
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
        self.start_tasks(&ready).await?;
        self.publish_state(self.restoring.tasks.is_empty());
        Ok(())
    }

    /// Returns whether processing must wait for the tasks that are being restored.
    pub(super) fn waits_for_restoration(&self) -> bool {
        !self.restoring.tasks.is_empty()
            && (self.tasks.is_empty() || self.stages.iter().any(|stage| stage.is_time_sensitive))
    }

    /// Starts restored tasks at their committed offsets, or where the reset policy says.
    async fn start_tasks(&mut self, ids: &[TaskId]) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }

        let inputs: Vec<_> = ids.iter().flat_map(|id| &self.layout.tasks[id].inputs).cloned().collect();
        let new: Vec<_> =
            inputs.iter().filter(|input| !self.restoring.committed.contains_key(input)).cloned().collect();
        let (mut starts, mut reset_inputs) = (self.consumer.beginning_offsets(&new).await?, BTreeSet::new());
        for input in &inputs {
            if let Some(committed) = self.restoring.committed.get(input) {
                starts.insert(input.clone(), committed.offset);
            } else if let Some(offset) = self.initial_offset(input).await? {
                starts.insert(input.clone(), offset);
                reset_inputs.insert(input);
            }
        }

        for id in ids {
            let mut running = self.begin(*id, |input| starts[input])?;
            for input in &running.inputs {
                // The offset of a reset is committed at once. Otherwise a restart would reset again, past the records
                // that arrived in between.
                running.awaits_first_commit |= reset_inputs.contains(input);

                // If the application writes this input itself, the records before the start no longer count as in
                // flight.
                if let Some(sent) = self.own.get_mut(&*input.topic) {
                    sent.mark_read(input.partition.0, starts[input].plus(-1));
                }
            }
            self.tasks.insert(*id, running);
        }

        self.shared.metrics.tasks_created.fetch_add(ids.len() as u64, Ordering::Relaxed);
        self.assign_inputs()?;
        inputs.iter().try_for_each(|input| self.consumer.seek(input, starts[input]))?;
        if ids.iter().any(|id| self.tasks[id].awaits_first_commit) { self.commit().await } else { Ok(()) }
    }

    /// Instantiates a task with its restored stores.
    fn instantiate(&mut self, id: TaskId) -> Result<Task> {
        let mut stores = self.restorer.take(id)?;
        let (shared, layout) = (&self.shared, &self.layout);
        let group = layout.subtopologies.iter().find(|group| group.id == id.subtopology);
        let nodes = &group.expect("a task belongs to a sub-topology").nodes;
        let (topology, application) = (&shared.topology, shared.application_id());

        let inputs_of = |topics: &Topics| {
            let reads = |topic: &str| match topics {
                Topics::Names(names) => {
                    names.iter().any(|name| topology.topic_name(application, name) == topic)
                }
                Topics::Pattern(pattern) => matches(pattern, topic),
            };
            let read = layout.tasks[&id].inputs.iter().filter(|input| reads(&input.topic));
            read.map(|input| (input.topic.clone(), input.partition.0)).collect()
        };
        let open = |spec: &StoreSpec| {
            stores.remove(&spec.name).ok_or_else(|| Error::store(&spec.name, "it was not restored"))
        };
        let mut task = topology.task(id, nodes, application, &shared.globals, inputs_of, open)?;

        // A cached record is passed on late, which a window or a join after a repartition would notice.
        let is_ordered = self.stages.iter().any(|stage| stage.needs_one_thread);
        let is_last = self.stages.iter().any(|stage| stage.subtopology == id.subtopology && stage.is_last);
        task.state.output_cache_bytes = if is_ordered && !is_last { 0 } else { self.cache_share() };
        task.state.errors = shared.options.errors.clone();
        task.state.partition_count = self.output.partition_count();
        task.state.max_record_size = shared.options.producer()?.max_request_size;
        task.state.topic_limits = shared.topic_limits.clone();
        task.state.validates_timestamps = shared.options.validates_timestamps;
        task.state.executor = Executor {
            runtime: Some(tokio::runtime::Handle::current()),
            completed: self.completed_calls.clone(),
            timeout: shared.options.call_timeout()?,
        };
        Ok(task)
    }

    /// Starts a task from its last commit. `start` gives the offset at which each input begins.
    fn begin(&mut self, id: TaskId, start: impl Fn(&TopicPartition) -> Offset) -> Result<ActiveTask> {
        let mut task = self.instantiate(id)?;
        let committed = &self.restoring.committed;
        let inputs: Vec<_> = task
            .waiting()
            .map(|(topic, partition, _)| TopicPartition::new(topic.clone(), partition))
            .collect();
        for (index, input) in inputs.iter().enumerate() {
            let metadata = committed
                .get(input)
                .map(|offset| CommitMetadata::decode(&offset.metadata))
                .unwrap_or_default();
            task.resume(index, Position { offset: start(input).0, partition_time: metadata.partition_time });
        }
        let metadata = CommitMetadata::of_task(&inputs, committed);
        task.state.closed = metadata.close_times();

        // A store without a committed stream time derives it from its restored records, up to a limit. Only under
        // at-least-once can a changelog be ahead of the committed offsets. Offsets that a tool has set (`is_foreign`)
        // have no metadata, and say nothing about the state. A partition time is negative if it is unknown.
        let is_foreign =
            inputs.iter().filter_map(|input| committed.get(input)).all(|offset| offset.metadata.is_empty())
                && !self.shared.has_provenance(id, Provenance::EarlierRelease);
        let is_exact = (self.output.is_exactly_once() || is_foreign) && metadata.partition_time < 0;
        for store in
            task.state.stores.iter_mut().filter(|store| metadata.stream_time(&store.log().store).is_none())
        {
            store.derive_time(if is_exact { i64::MAX } else { metadata.partition_time })?;
        }

        // Without metadata, the commit does not say up to when final results were emitted. `lacks_emit_time` makes the
        // operator derive that from the stream time.
        for store in &mut task.state.stores {
            let closed = metadata.close_time(&store.log().store);
            if let Some(time) = store.time() {
                (time.closed, time.lacks_emit_time) = (closed, is_foreign);
            }
        }

        // If the task has async operators, their calls may overlap from here on.
        task.overlap_calls();
        task.start(now())?;
        let has_changelog_records = task.state.stores.iter().map(|store| {
            let changelog = TopicPartition::new(store.log().topic.clone(), id.partition);
            store.log().enabled && self.restoring.ends.get(&changelog).is_some_and(|end| end.0 > 0)
        });

        // State that begins now depends on the present partition counts, so an earlier count is not kept. A task with
        // stores commits before its first record if an input has no such count on record yet, or if one of its input
        // topics is gone.
        let stores = &task.state.stores;
        let begins_state =
            !stores.is_empty() && !stores.iter().any(|store| metadata.has_state(&store.log().store));
        let first_count = |input: &TopicPartition| {
            let count = CommitMetadata::first_partition_count(input, committed);
            count.filter(|count| !begins_state || *count == self.layout.partition_counts[&*input.topic])
        };
        let count = |input: &TopicPartition| {
            first_count(input).unwrap_or(self.layout.partition_counts[&*input.topic])
        };
        Ok(ActiveTask {
            id,
            first_partition_counts: inputs.iter().map(count).collect(),
            awaits_first_commit: !task.state.stores.is_empty()
                && (inputs.iter().any(|input| first_count(input).is_none())
                    || self.shared.has_provenance(id, Provenance::FewerInputs)),
            committed: inputs.iter().map(|input| (start(input).0, committed.contains_key(input))).collect(),
            ends: task.state.stores.iter().map(|_| ChangelogEnd::new(&self.output)).collect(),
            has_changelog_records: has_changelog_records.collect(),
            arrivals: inputs.iter().map(|_| Arrivals::default()).collect(),
            inputs,
            dropped: vec![0; task.nodes.len()],
            changed: false,
            unsaved_since: None,
            changelog_cache: RecordCache::default(),
            task,
        })
    }

    /// Makes the consumer read the inputs of the running tasks.
    pub(super) fn assign_inputs(&mut self) -> Result<()> {
        let owned = |(id, running): (&TaskId, &ActiveTask)| {
            running.inputs.iter().map(|input| (input.clone(), *id)).collect::<Vec<_>>()
        };
        self.owners = self.tasks.iter().flat_map(owned).collect();
        Ok(self.consumer.assign(self.owners.keys().cloned())?)
    }

    pub(super) async fn committed_offsets(&self, ids: &[TaskId]) -> Result<Committed> {
        let inputs: Vec<_> = ids.iter().flat_map(|id| &self.layout.tasks[id].inputs).cloned().collect();
        self.committed_offsets_of(&inputs).await
    }

    pub(super) async fn committed_offsets_of(&self, inputs: &[TopicPartition]) -> Result<Committed> {
        if inputs.is_empty() {
            return Ok(Committed::new());
        }
        let committed = self.consumer.committed(inputs).await?;
        Ok(committed.into_iter().filter_map(|(partition, offset)| Some((partition, offset?))).collect())
    }

    /// Passes the committed stream times to the standby tasks, which keep every window until they know the stream
    /// time.
    pub(super) async fn advance_standbys(&mut self) {
        const INTERVAL: Duration = Duration::from_secs(30);
        const TIMEOUT: Duration = Duration::from_millis(500);
        if self.standby_times_read.elapsed() < INTERVAL {
            return;
        }

        self.standby_times_read = Instant::now();
        let standbys: Vec<_> = self.restorer.tasks().copied().collect();
        // A failure only delays the expiry.
        if let Ok(Ok(committed)) = tokio::time::timeout(TIMEOUT, self.committed_offsets(&standbys)).await {
            for id in standbys {
                self.restorer
                    .advance_time(id, &CommitMetadata::of_task(&self.layout.tasks[&id].inputs, &committed));
            }
        }
    }
}
