//! The task of a plugin's source connector.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value as Json, json};

use super::process::{Command, Process};
use super::record_encoding::{self, Batch, Reader};
use crate::config::Config;
use crate::connector::{SourceTask, SourceTaskContext};
use crate::error::{Error, Result};
use crate::record::{OffsetMap, SourceRecord};

#[derive(Default)]
pub(super) struct ExternalSource {
    process: Option<Process>,
    context: SourceTaskContext,
    reader: Reader,
    /// The record counts of the polls that have not yet been reported to the plugin as delivered.
    in_flight: VecDeque<usize>,
    /// The number of polls that have been reported to the plugin as delivered.
    delivered_polls: u64,
}

impl ExternalSource {
    /// Reports the rejected records, and advances past those that no later offset covers.
    fn without_rejected(
        &self,
        polled: Vec<SourceRecord>,
        rejections: Vec<Option<String>>,
    ) -> Result<Vec<SourceRecord>> {
        let (mut records, mut uncovered) = (Vec::with_capacity(polled.len()), Vec::new());
        for (record, rejection) in polled.into_iter().zip(rejections) {
            uncovered.retain(|(partition, _)| {
                record.source_offset.is_none() || *partition != record.source_partition
            });
            let Some(reason) = rejection else {
                records.push(record);
                continue;
            };
            self.context.reject(
                record.record,
                Error::data(format!(
                    "the plugin's record at {} is invalid: {reason}",
                    json!(record.source_offset)
                )),
            )?;
            uncovered.extend(record.source_offset.map(|offset| (record.source_partition, offset)));
        }

        for (partition, offset) in uncovered {
            self.context.advance(partition, offset);
        }
        Ok(records)
    }

    /// Returns the number of records that have been delivered since the last call.
    fn take_delivered(&mut self) -> usize {
        let before = std::mem::replace(&mut self.delivered_polls, self.context.delivered_polls());
        self.in_flight.drain(..(self.delivered_polls - before) as usize).sum()
    }
}

fn running(process: &mut Option<Process>) -> Result<&mut Process> {
    process.as_mut().ok_or_else(|| Error::fatal("the task is not running"))
}

#[async_trait]
impl SourceTask for ExternalSource {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        let (mut process, external) = Process::of(config.originals()).await?;
        if context.is_preview() && matches!(*external.command, Command::Java(_)) {
            return Err(Error::config("a Java source has no preview, because it could change the source"));
        }
        let request = json!({"class": external.plugin.class, "config": config.originals(), "offsets": record_encoding::stored(context.offsets())});
        process.call::<Json>("start_task", request).await?;
        (self.process, self.context) = (Some(process), context);
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let request = json!({"call": "poll", "delivered": self.take_delivered()}).to_string();
        let read = |result: &str| {
            let mut batch: Batch<'_> = serde_json::from_str(result)?;
            Ok((batch.take_rejections(), self.reader.records(batch)))
        };
        let (rejections, polled) =
            running(&mut self.process)?.call_with("poll", request.as_bytes(), read).await?;

        let mut records = self.without_rejected(polled?, rejections)?;
        if let Some(last) = records.last_mut() {
            // The worker commits a transaction only at an offset, and some sources have none.
            if last.source_offset.is_none() {
                (last.source_partition, last.source_offset) = (Arc::default(), Some(OffsetMap::new()));
            }
            self.in_flight.push_back(records.len());
        }
        Ok(records)
    }

    fn always_retries(&self) -> bool {
        true
    }

    async fn commit(&mut self, offsets: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        let offsets =
            offsets.iter().filter(|(partition, offset)| !(partition.is_empty() && offset.is_empty()));
        let offsets =
            record_encoding::source_offsets(offsets.map(|(partition, offset)| (&**partition, Some(offset))));
        let request = json!({"offsets": offsets, "delivered": self.take_delivered()});
        running(&mut self.process)?.call::<Json>("commit", request).await.map(drop)
    }

    async fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            process.stop().await;
        }
    }
}
