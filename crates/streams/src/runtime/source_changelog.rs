//! Restores a table from its source topic, as `build_optimized` arranges.
//!
//! Invariant: the store gets what processing would have put into it. The records pass through the source's serdes and
//! timestamp extractor, and one that cannot be read goes to the error handler again.

use std::sync::Arc;

use client::{ConsumerRecord, TopicPartition};

use super::Shared;
use super::global_tables::input;
use super::stream_thread::now;
use crate::error::{Error, RecordPlace, Result};
use crate::error_handler::{Errors, Failed, OnError, Stage};
use crate::store::Restored;
use crate::task::{Source, TaskId};
use crate::topology::{Kind, Topics};

/// A source topic's partition that serves as a table's changelog.
pub(super) struct SourceChangelog {
    node: Arc<str>,
    task: String,
    source: Arc<dyn Source>,
    partition_time: i64,
}

impl SourceChangelog {
    /// Returns `None` unless a source reads the partition's topic.
    pub(super) fn of(shared: &Shared, task: TaskId, partition: &TopicPartition) -> Option<Self> {
        shared.topology.nodes.iter().find_map(|node| match &node.kind {
            Kind::Source { topics: Topics::Names(names), source, .. }
                if names.iter().any(|name| **name == *partition.topic) =>
            {
                Some(Self {
                    node: node.name.clone(),
                    task: task.to_string(),
                    source: source.clone(),
                    partition_time: -1,
                })
            }
            _ => None,
        })
    }

    /// Returns the store's update for a record, or `None` if the record is skipped.
    pub(super) fn read(&mut self, record: ConsumerRecord, errors: &Errors) -> Result<Option<Restored>> {
        let input = input(record);
        let place = || RecordPlace {
            topic: input.topic.to_string(),
            partition: input.partition,
            offset: input.offset,
        };
        let fatal = |source| Error::Processing {
            node: self.node.to_string(),
            task: self.task.clone(),
            record: place(),
            source,
        };

        let timestamp = self.source.timestamp(&input, self.partition_time, now()).map_err(fatal)?;

        // A record with a negative timestamp is skipped.
        if timestamp < 0 {
            return Ok(None);
        }
        self.partition_time = self.partition_time.max(timestamp);

        let error = match self.source.reserialize(&input) {
            Ok((key, value)) => return Ok(Some(Restored { key, value, timestamp })),
            Err(error) => error,
        };
        let failed = Failed {
            stage: Stage::Deserialization,
            node: &self.node,
            task: &self.task,
            record: &place(),
            key: input.key.as_ref(),
            value: input.value.as_ref(),
            headers: &input.headers,
            error: &*error,
        };
        match errors.decide(&failed) {
            OnError::Continue => Ok(None),
            OnError::Fail => Err(fatal(error)),
        }
    }
}
