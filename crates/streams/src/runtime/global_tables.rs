//! Maintains the global tables. One consumer serves all threads, and catches up before the first task starts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::ids::Offset;
use base::sync::RwLock;
use client::{AutoOffsetReset, Consumer, TopicPartition};

use super::Shared;
use super::config::StreamsOptions;
use super::state_file::{self, Origin};
use crate::error::{Error, Result};
use crate::store::{Kind, Log, StateStore};
use crate::task::{Input, Task, TaskId};
use crate::topology::{Globals, Topics, Topology};

const POLL: Duration = Duration::from_millis(100);

/// Creates the empty global stores. A global store is in memory unless its definition asks for the disk.
pub(crate) async fn stores(topology: &Topology, options: &StreamsOptions) -> Result<Globals> {
    let groups =
        topology.subtopologies(&options.application_id, &[]).into_iter().filter(|group| group.is_global);
    let mut globals = Globals::new();
    for spec in groups.flat_map(|group| group.stores) {
        let topic = topology.changelog_name(&options.application_id, &spec.name).into();
        let log =
            Log { store: spec.name.as_str().into(), topic, partition: 0, enabled: false, is_restored: true };
        let store = if spec.kind == Kind::Disk {
            // The file is never checkpointed, so it opens empty.
            let origin = Origin {
                cluster: None,
                history: 0,
                topics: BTreeMap::new(),
                key_format: spec.layout.key_format(),
            };
            let folder = options.application_dir().join(state_file::GLOBAL);
            StateStore::new(&spec, log, Box::new(state_file::open(&folder, &spec, &origin, true).await?.0))?
        } else {
            StateStore::in_memory(&spec, log)
        };
        globals.insert(spec.name, Arc::new(RwLock::new(store)));
    }
    Ok(globals)
}

/// Frees the stores and closes their files. Query handles may outlive the application.
pub(crate) fn close(shared: &Shared) {
    for (name, store) in &shared.globals {
        let mut store = store.write();
        if let Some(spec) = shared.topology.store(name) {
            *store = StateStore::in_memory(spec, store.log().clone());
        }
    }
}

/// Reads the topics of the global tables into their stores.
pub(crate) struct GlobalReader {
    consumer: Consumer,
    task: Task,
    /// The dropped-record counts already reported to the metrics.
    dropped: Vec<u64>,
}

impl GlobalReader {
    /// Returns a reader that has restored the global stores up to the end offsets.
    pub(crate) async fn restored(shared: &Shared, partitions: &[TopicPartition]) -> Result<Self> {
        let options =
            shared.options.consumer()?.map(|options| options.auto_offset_reset(AutoOffsetReset::Earliest));
        let consumer = options.build().await?;
        let task = task(shared, partitions)?;
        let mut reader = Self { consumer, dropped: vec![0; task.nodes.len()], task };
        reader.consumer.assign(partitions.iter().cloned())?;
        reader.catch_up(shared).await?;
        Ok(reader)
    }

    /// Reads to the end offsets. Records are applied in timestamp order, because after partitions were added a key can
    /// have rows in two partitions.
    async fn catch_up(&mut self, shared: &Shared) -> Result<()> {
        let inputs: Vec<_> = self
            .task
            .waiting()
            .map(|(topic, partition, _)| TopicPartition::new(topic.clone(), partition))
            .collect();
        let ends = self.consumer.end_offsets(&inputs).await?;

        loop {
            let mut behind = Vec::new();
            for (index, input) in inputs.iter().enumerate() {
                if self.consumer.position(input).await? < ends.get(input).copied().unwrap_or(Offset(0)) {
                    behind.push(index);
                }
            }

            // The oldest record is known only while every partition that is behind has a record buffered. `process`
            // takes the wall-clock time, here 0, and returns false if no record is buffered.
            while behind.iter().all(|index| self.task.buffered_offsets(*index).is_some())
                && self.task.process(0)?
            {}
            self.report_dropped(shared);

            // This undoes the pauses of the previous iteration, which are decided anew below.
            self.consumer.resume(&inputs)?;
            if behind.is_empty() {
                return Ok(());
            }

            // Pause the partitions whose buffers are full, so that the poll fetches the others.
            let buffered = inputs.iter().zip(self.task.waiting());
            let full = buffered.filter(|(_, (_, _, records))| *records > shared.options.buffered_records);
            self.consumer.pause(&full.map(|(input, _)| input.clone()).collect::<Vec<_>>())?;
            self.poll().await?;
        }
    }

    async fn poll(&mut self) -> Result<()> {
        self.consumer.poll(POLL).await?.into_iter().try_for_each(|record| self.task.add(input(record)))
    }

    /// Keeps the tables up to date until the application stops.
    pub(crate) async fn run(mut self, shared: Arc<Shared>) {
        tokio::select! {
            Err(error) = self.follow(&shared) => shared.fail(error),
            () = shared.stopped() => {}
        }
    }

    /// Applies new records forever, and also reads partitions that are added.
    async fn follow(&mut self, shared: &Shared) -> Result<()> {
        loop {
            let layout = shared.layout.borrow().clone();
            if layout.global.len() > self.task.waiting().count() {
                self.task = task(shared, &layout.global)?;
                self.dropped.fill(0);
                self.consumer.assign(layout.global.iter().cloned())?;
            }
            self.poll().await?;
            while self.task.process(0)? {}
            self.report_dropped(shared);
        }
    }

    fn report_dropped(&mut self, shared: &Shared) {
        shared.metrics.report_dropped(&self.task, &mut self.dropped);
    }
}

/// Creates the one task that updates all global stores from these partitions.
fn task(shared: &Shared, partitions: &[TopicPartition]) -> Result<Task> {
    let (topology, application) = (&shared.topology, shared.application_id());
    let groups = topology.subtopologies(application, &[]).into_iter().filter(|group| group.is_global);
    let nodes: Vec<usize> = groups.flat_map(|group| group.nodes).collect();
    let inputs = |topics: &Topics| {
        let Topics::Names(names) = topics else { return Vec::new() };
        let read = partitions.iter().filter(|partition| names.iter().any(|name| **name == *partition.topic));
        read.map(|partition| (partition.topic.clone(), partition.partition.0)).collect()
    };
    let no_task_store = |spec: &crate::store::StoreSpec| {
        Err(Error::store(&spec.name, "a global table cannot use a task's store"))
    };
    let id = TaskId { subtopology: 0, partition: 0 };
    let mut task = topology.task(id, &nodes, application, &shared.globals, inputs, no_task_store)?;
    task.state.errors.handler.clone_from(&shared.options.errors.handler);
    Ok(task)
}

/// Converts a consumed record to the input of a task.
pub(crate) fn input(record: client::ConsumerRecord) -> Input {
    Input {
        topic: record.topic,
        partition: record.partition.0,
        offset: record.offset.0,
        timestamp: record.timestamp,
        key: record.key,
        value: record.value,
        headers: if record.headers.is_empty() { Vec::new() } else { record.headers.iter().collect() },
    }
}
