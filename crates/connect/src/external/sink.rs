//! The task of a plugin's sink connector.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use client::TopicPartition;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::process::{Command, Process};
use super::record_encoding::{Position, Writer};
use crate::config::Config;
use crate::connector::{SinkOffsets, SinkTask, SinkTaskContext};
use crate::error::{Error, Result};
use crate::record::SinkRecord;

/// When the records kept for dead letters exceed this, a commit is requested.
const KEPT_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(super) struct ExternalSink {
    process: Option<Process>,
    context: SinkTaskContext,
    /// With `errors.tolerance=all`, the records since the last flush, because the plugin may still reject them.
    kept: BTreeMap<(TopicPartition, i64), SinkRecord>,
    kept_bytes: usize,
    is_java: bool,
    /// The offsets of a flush that must be repeated before the plugin gets more records.
    failed_flush: Option<SinkOffsets>,
    /// The group membership that the Java host knows.
    group: Json,
}

/// The result of each call of a sink task.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Reply {
    /// In the result of `flush`: the offsets that may be committed. `None` allows all.
    offsets: Option<Vec<Position>>,
    rejected: Vec<Position>,
    seek: Vec<Position>,
    pause: Vec<Position>,
    resume: Vec<Position>,
    commit: bool,

    /// In the result of `put`: a retriable error. Unlike a failed call, such a result can still carry the requests
    /// above.
    retry: Option<String>,
    retry_ms: Option<u64>,
}

fn positions(offsets: &SinkOffsets) -> Json {
    json!(Position::all(offsets.iter().map(|(partition, offset)| (partition, Some(*offset)))))
}

impl ExternalSink {
    /// Makes a call, and applies what the plugin requests in its result.
    async fn call(&mut self, name: &str, request: &[u8]) -> Result<Reply> {
        let process = self.process.as_mut().ok_or_else(|| Error::fatal("the task is not running"))?;
        let reply: Reply = process.call_with(name, request, |result| serde_json::from_str(result)).await?;

        // With `errors.tolerance=all`, `kept` has the records since the last flush. A rejection of any other record
        // fails the task. No record has the offset -1, which stands in for a missing one.
        for rejected in &reply.rejected {
            let (partition, offset) = (rejected.partition(), rejected.offset.unwrap_or(-1));
            let message = format!(
                "{partition}@{offset}: {}",
                rejected.message.as_deref().unwrap_or("the plugin rejected the record")
            );
            // The error is fatal, because other kinds would let the worker commit earlier records that the plugin
            // still buffers.
            let record = self.kept.get(&(partition, offset)).ok_or_else(|| Error::fatal(&message))?;
            self.context
                .report(record, Error::data(message))
                .await
                .map_err(|error| Error::fatal(error.to_string()))?;
        }

        for position in &reply.seek {
            if let Some(offset) = position.offset {
                self.context.offset(position.partition(), offset);
            }
        }
        self.context.pause(&reply.pause.iter().map(Position::partition).collect::<Vec<_>>());
        self.context.resume(&reply.resume.iter().map(Position::partition).collect::<Vec<_>>());

        // A commit flushes the plugin, after which the records in `kept` can be released.
        if reply.commit || self.kept_bytes > KEPT_BYTES_MAX {
            self.context.request_commit();
        }
        if let Some(ms) = reply.retry_ms {
            self.context.timeout(Duration::from_millis(ms));
        }
        Ok(reply)
    }

    async fn call_flush(&mut self, offsets: &SinkOffsets) -> Result<Reply> {
        let request = json!({"call": "flush", "offsets": positions(offsets)});
        let reply = self.call("flush", request.to_string().as_bytes()).await;
        reply
            .inspect(|_| self.failed_flush = None)
            .map_err(|error| if error.is_retriable() { error } else { Error::fatal(error.to_string()) })
    }

    /// Tells the Java host when the consumer's membership has changed.
    async fn send_group(&mut self) -> Result<()> {
        let Some(group) = self.context.consumer().group.clone().filter(|_| self.is_java) else {
            return Ok(());
        };
        let request = json!({"call": "group", "id": group.group_id, "generation": group.generation_id, "member": group.member_id, "instance": group.group_instance_id});
        if request != self.group {
            self.call("group", request.to_string().as_bytes()).await?;
            self.group = request;
        }
        Ok(())
    }

    async fn change_partitions(&mut self, name: &str, partitions: &[TopicPartition]) -> Result<()> {
        let mut request = json!({"call": name, "partitions": Position::all(partitions.iter().map(|partition| (partition, None)))});
        if self.is_java {
            request["committed"] = positions(&self.context.consumer().committed);
        }
        self.call(name, request.to_string().as_bytes()).await.map(drop)
    }
}

#[async_trait]
impl SinkTask for ExternalSink {
    /// Only Java plugins get schemas from headers. Other plugins exchange JSON, and are written for the values that
    /// the topic has.
    fn uses_schemas(&self) -> bool {
        self.is_java
    }

    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        let (process, external) = Process::of(config.originals()).await?;
        (self.process, self.context) = (Some(process), context);
        self.is_java = matches!(*external.command, Command::Java(_));
        self.context.consumer().is_shared = self.is_java;
        let request =
            json!({"call": "start_task", "class": external.plugin.class, "config": config.originals()});
        self.call("start_task", request.to_string().as_bytes()).await.map(drop)
    }

    async fn open(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.change_partitions("open", partitions).await
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        if let Some(offsets) = self.failed_flush.clone() {
            self.call_flush(&offsets).await?;
            self.context.request_commit();
        }
        self.send_group().await?;

        let mut writer = Writer::default();
        for record in records {
            if let Err(error) = writer.add(record) {
                self.context
                    .report(record, error.within(format!("{}@{}", record.origin, record.offset)))
                    .await?;
            } else if record.original.is_some()
                && self.kept.insert((record.origin.clone(), record.offset), record.clone()).is_none()
            {
                self.kept_bytes += record.record.memory_bytes();
            }
        }

        let reply =
            self.call("put", &writer.finish("put")?).await.map_err(|error| match records.first() {
                Some(first) => error.within(format!("the batch at {}@{}", first.origin, first.offset)),
                None => error,
            })?;
        reply.retry.map_or(Ok(()), |message| Err(Error::retriable(message)))
    }

    fn kept_bytes(&self) -> usize {
        self.kept_bytes
    }

    async fn pre_commit(&mut self, offsets: SinkOffsets) -> Result<SinkOffsets> {
        let reply = match self.call_flush(&offsets).await {
            // A Java task expects its records again, as in Kafka. Other plugins keep them.
            Err(error) if error.is_retriable() && !self.is_java => {
                self.failed_flush = Some(offsets);
                return Ok(SinkOffsets::new());
            }
            reply => reply?,
        };

        self.kept.retain(|(partition, offset), _| offsets.get(partition).is_none_or(|next| offset >= next));
        self.kept_bytes = self.kept.values().map(|record| record.record.memory_bytes()).sum();

        // The plugin may hold offsets back, but cannot commit beyond the records that it was given.
        let Some(safe) = reply.offsets else { return Ok(offsets) };
        let within_put = |at: &Position| {
            Some((at.partition(), at.offset?.min(*offsets.get(&at.partition())?)))
                .filter(|(_, offset)| *offset >= 0)
        };
        Ok(safe.iter().filter_map(within_put).collect())
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.change_partitions("close", partitions).await
    }

    async fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            process.stop().await;
        }
    }
}
