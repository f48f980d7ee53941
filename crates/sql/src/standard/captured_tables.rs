//! The tables that Connect captures, read from the descriptions in its schema topics.
//!
//! Invariant: a description counts only while its topic has the id that it names.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base::internal_topics::CONNECT_SCHEMAS_PREFIX;
use base::sync::Mutex;
use client::{Admin, AutoOffsetReset, Offset, Secured, TopicPartition};
use formats::captured::TableDescription;

use crate::error::{Error, Result};
use crate::server::{topics, unreachable};
use crate::views::Captured;

const READ_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct CapturedTables {
    client: Secured,
    admin: Admin,
    known: tokio::sync::Mutex<Known>,
    /// The name of the deleted connector of each table that has no connector now, by topic id. This is kept outside
    /// `known`, so that it can be read without waiting for a refresh.
    former_connectors: Mutex<BTreeMap<String, String>>,
    /// The ids of the topics that a snapshot was filling at the last refresh. This too is read without waiting.
    loading: Mutex<BTreeSet<String>>,
}

#[derive(Default)]
struct Known {
    /// The next offset of each partition, with the id of its topic.
    positions: BTreeMap<(String, TopicPartition), i64>,
    by_topic_id: BTreeMap<String, Arc<Captured>>,
}

impl CapturedTables {
    pub(crate) fn new(client: Secured, admin: Admin) -> Self {
        Self {
            client,
            admin,
            known: Default::default(),
            former_connectors: Mutex::default(),
            loading: Mutex::default(),
        }
    }

    /// Returns a notice if a table's connector had been deleted when the descriptions were last read.
    pub(crate) fn end_of_capture(&self, table: &Captured) -> Option<String> {
        let connector = self.former_connectors.lock().get(&table.topic_id)?.clone();
        Some(format!(
            "{} no longer follows its database, because the connector {connector} was deleted",
            table.name
        ))
    }

    /// Returns a notice if a table's connector has yet to finish its snapshot.
    pub(crate) async fn unfinished_snapshot(&self, table: &Captured) -> Option<String> {
        let is_loading = || self.loading.lock().contains(&table.topic_id);
        if is_loading() {
            // The snapshot may have finished since the last refresh. If this refresh fails, the last state stands.
            let _ = self.find(|_| false).await;
        }
        is_loading().then(|| {
            format!("{} may lack rows, because its connector has not finished the snapshot", table.name)
        })
    }

    /// Returns the current descriptions of the wanted tables, in the order of their topics.
    pub(crate) async fn find(&self, is_wanted: impl Fn(&Captured) -> bool) -> Result<Vec<Arc<Captured>>> {
        let all = tokio::time::timeout(READ_TIMEOUT, self.refresh()).await;
        let mut tables =
            all.map_err(|_| Error::server("The descriptions of captured tables cannot be read."))??;
        tables.retain(|table| is_wanted(table));
        if !tables.is_empty() {
            let names = Vec::from_iter(tables.iter().map(|table| table.topic.clone()));
            let ids = topics::ids(&self.admin, names.into_iter()).await?;
            tables.retain(|table| ids.get(&table.topic) == Some(&table.topic_id));
        }
        tables.sort_by(|a, b| a.topic.cmp(&b.topic));
        Ok(tables)
    }

    pub(crate) async fn of_topic(&self, topic: &str) -> Result<Option<Arc<Captured>>> {
        Ok(self.find(|table| table.topic == topic).await?.pop())
    }

    /// Reads what is new in the schema topics, and returns all descriptions, including those of deleted topics.
    pub(crate) async fn refresh(&self) -> Result<Vec<Arc<Captured>>> {
        let mut known = self.known.lock().await;
        let mut names = self.admin.list_topics(true).await.map_err(unreachable)?;
        // A user may create a topic that only contains this name.
        names.retain(|topic| topic.starts_with(CONNECT_SCHEMAS_PREFIX));
        if !names.is_empty() {
            let names = Vec::from_iter(names.iter().map(ToString::to_string));
            for (topic, id) in topics::ids(&self.admin, names.into_iter()).await? {
                for (partition, range) in topics::ranges(&self.admin, &topic).await? {
                    let key = (id.clone(), partition);
                    let next = known.positions.get(&key).copied().unwrap_or(range.start);
                    if next < range.end {
                        self.read(&key.1, next..range.end, &mut known).await.map_err(unreachable)?;
                        known.positions.insert(key, range.end);
                    }
                }
            }
        }
        Ok(known.by_topic_id.values().cloned().collect())
    }

    async fn read(
        &self,
        partition: &TopicPartition,
        range: Range<i64>,
        known: &mut Known,
    ) -> client::error::Result<()> {
        let mut options = self.client.consumer();
        options.auto_offset_reset = AutoOffsetReset::Earliest;
        let mut consumer = options.build().await?;
        consumer.assign([partition.clone()])?;
        consumer.seek(partition, Offset(range.start))?;
        while consumer.position(partition).await?.0 < range.end {
            for record in consumer.poll(POLL_INTERVAL).await? {
                let (Some(key), Some(value)) = (record.key, record.value) else { continue };
                self.apply(&String::from_utf8_lossy(&key), &value, known);
            }
        }
        Ok(())
    }

    fn apply(&self, key: &str, value: &[u8], known: &mut Known) {
        if let Some(topic_id) = key.strip_prefix(TableDescription::END_KEY_PREFIX) {
            self.former_connectors
                .lock()
                .insert(topic_id.to_owned(), String::from_utf8_lossy(value).into_owned());
        } else if key.starts_with(TableDescription::KEY_PREFIX)
            && let Ok(description) = serde_json::from_slice::<TableDescription>(value)
            && description.format == TableDescription::FORMAT
        {
            self.former_connectors.lock().remove(&description.topic_id);
            if description.is_loading {
                self.loading.lock().insert(description.topic_id.clone());
            } else {
                self.loading.lock().remove(&description.topic_id);
            }
            known.by_topic_id.insert(description.topic_id.clone(), Arc::new(Captured::of(description)));
        }
    }
}
