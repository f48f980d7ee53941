//! Maintains the global tables. One consumer serves all threads, and catches up before the first task starts.

use std::sync::{Arc, RwLock};
use std::time::Duration;

use client::{AutoOffsetReset, Consumer, TopicPartition};

use super::Shared;
use crate::error::{Error, Result};
use crate::store::engine::Memory;
use crate::store::{Log, StateStore};
use crate::task::{Input, Task, TaskId};
use crate::topology::{Globals, Topics, Topology};

/// Creates the empty global stores.
pub(crate) fn stores(topology: &Topology, application_id: &str) -> Globals {
    let groups = topology.subtopologies(application_id, &[]).into_iter().filter(|group| group.is_global);
    let specs = groups.flat_map(|group| group.stores);
    let open = |spec: crate::store::StoreSpec| {
        let topic = topology.changelog_name(application_id, &spec.name).into();
        let log = Log { store: spec.name.as_str().into(), topic, partition: 0, enabled: false };
        let store = StateStore::new(&spec, log, Box::new(Memory::default()));
        (spec.name, Arc::new(RwLock::new(store)))
    };
    specs.map(open).collect()
}

pub(crate) struct GlobalReader {
    consumer: Consumer,
    task: Task,
}

impl GlobalReader {
    /// Returns a reader that has restored the global stores up to the end offsets.
    pub(crate) async fn restored(shared: &Shared, partitions: &[TopicPartition]) -> Result<Self> {
        let options =
            shared.options.consumer()?.map(|options| options.auto_offset_reset(AutoOffsetReset::Earliest));
        let mut consumer = options.build().await?;
        let ends = consumer.end_offsets(partitions).await?;
        consumer.assign(partitions.iter().cloned())?;
        let (topology, id) = (&shared.topology, shared.application_id());
        let groups = topology.subtopologies(id, &[]).into_iter().filter(|group| group.is_global);
        let nodes: Vec<usize> = groups.flat_map(|group| group.nodes).collect();
        let inputs = |topics: &Topics| {
            let Topics::Names(names) = topics else { return Vec::new() };
            let read =
                partitions.iter().filter(|partition| names.iter().any(|name| **name == *partition.topic));
            read.map(|partition| (partition.topic.clone(), partition.partition.0)).collect()
        };
        let none = |spec: &crate::store::StoreSpec| {
            Err(Error::store(&spec.name, "a global table cannot use a task's store"))
        };
        let mut task = topology.task(
            TaskId { subtopology: 0, partition: 0 },
            &nodes,
            id,
            &shared.globals,
            inputs,
            none,
        )?;
        task.state.errors.handler.clone_from(&shared.options.errors.handler);
        let mut reader = Self { consumer, task };
        for (partition, end) in ends {
            while reader.consumer.position(&partition).await? < end {
                reader.read(Duration::from_millis(100)).await?;
            }
        }
        Ok(reader)
    }

    async fn read(&mut self, wait: Duration) -> Result<()> {
        for record in self.consumer.poll(wait).await? {
            self.task.add(input(record))?;
        }
        while self.task.process(0)? {}
        self.task.state.outbox.clear();
        Ok(())
    }

    /// Keeps the tables up to date until the application stops.
    pub(crate) async fn run(mut self, shared: Arc<Shared>) {
        while !*shared.stop.borrow() {
            if let Err(error) = self.read(Duration::from_millis(100)).await {
                return shared.fail(error);
            }
        }
    }
}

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
