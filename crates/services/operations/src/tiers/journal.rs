//! Remembers in the cluster which steps of a restore are done, so that another run does not undo later changes.
//!
//! The topic `__ottla_restore` has one record for each step. Its key is `BACKUP STEP`, where `BACKUP` is the backup's id,
//! or `segments` without one. The value is a JSON array: for a compacted topic, how many records each partition had before.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use client::admin::NewTopic;
use client::{Producer, Record};

use crate::records::{Reader, Span};
use crate::{Result, Session};

pub(super) const TOPIC: &str = "__ottla_restore";

/// The step with which every restore begins.
const BEGUN: &str = "begun";

/// The steps that earlier runs have done.
#[derive(Default)]
pub(super) struct Journal {
    steps: BTreeMap<String, Vec<i64>>,
    /// The backup of the last restore that has begun.
    pub(super) last_backup: Option<TopicId>,
}

fn key(backup: Option<TopicId>, step: &str) -> String {
    format!("{} {step}", backup.map_or_else(|| "segments".to_owned(), |id| id.0.to_string()))
}

impl Journal {
    pub(super) async fn read(session: &Session) -> Result<Self> {
        let mut journal = Self::default();
        if !session.admin().await?.list_topics(true).await?.iter().any(|name| &**name == TOPIC) {
            return Ok(journal);
        }
        let mut reader = Reader::new(session, TOPIC, false).await?;
        let partition = [reader.partition(0)];
        let start = reader.consumer.beginning_offsets(&partition).await?[&partition[0]];
        let end = reader.consumer.end_offsets(&partition).await?[&partition[0]];
        reader.start([Span::new(0, start.0, end.0)])?;
        while !reader.open.is_empty() {
            let take = |record: client::ConsumerRecord| {
                let key = String::from_utf8_lossy(&record.key.unwrap_or_default()).into_owned();
                if let Some((backup, BEGUN)) = key.split_once(' ') {
                    journal.last_backup = backup.parse().ok().map(TopicId);
                }
                journal.steps.insert(
                    key,
                    serde_json::from_slice(&record.value.unwrap_or_default()).unwrap_or_default(),
                );
                ControlFlow::Continue(())
            };
            reader.poll(take).await?;
        }
        Ok(journal)
    }

    /// Returns the value of a step, if it is done.
    pub(super) fn get(&self, backup: Option<TopicId>, step: &str) -> Option<&[i64]> {
        self.steps.get(&key(backup, step)).map(Vec::as_slice)
    }

    pub(super) fn has_begun(&self, backup: Option<TopicId>) -> bool {
        self.get(backup, BEGUN).is_some()
    }
}

/// Records the steps of this run.
pub(super) struct JournalWriter {
    producer: Producer,
    backup: Option<TopicId>,
}

impl JournalWriter {
    pub(super) async fn begin(session: &Session, backup: Option<TopicId>) -> Result<Self> {
        let admin = session.admin().await?;
        let mut topic = NewTopic::new(TOPIC).partitions(1).config("cleanup.policy", "compact");
        topic = topic.config("remote.storage.enable", "false");
        topic.replication_factor = Some(admin.describe_cluster().await?.brokers.len().clamp(1, 3) as i16);
        for created in admin.create_topics(&[topic], false).await? {
            match created {
                Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        let writer = Self { producer: session.producer().await?, backup };
        writer.record(BEGUN, &[]).await?;
        Ok(writer)
    }

    pub(super) async fn record(&self, step: &str, value: &[i64]) -> Result<()> {
        let record = Record::new(TOPIC).partition(0).key(key(self.backup, step));
        self.producer.send(record.value(serde_json::json!(value).to_string())).await?.await?;
        Ok(())
    }
}
