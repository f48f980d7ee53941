//! What a topic shows about how it is written, before the first new record.

use client::Admin;
use client::admin::{ConfigEntry, ResourceType};

use super::WriteOptions;
use super::notes::Notes;
use super::partitioning::Partitioning;
use super::sample::Sample;
use crate::{ErrorKind, Result, Session, configs, offset_snapshot};

/// The broker configs from which a new topic gets its limits, and their names in the topic.
const INHERITED: [(&str, &str); 2] =
    [("message.max.bytes", "max.message.bytes"), ("log.cleanup.policy", "cleanup.policy")];

pub(super) struct Evidence {
    /// False if the first write creates the topic.
    pub(super) exists: bool,
    partition_count: usize,
    pub(super) sample: Sample,
    pub(super) configs: Vec<ConfigEntry>,
    pub(super) notes: Notes,
}

impl Evidence {
    /// Reads the topic's layout, configs and newest records. This changes nothing in the cluster.
    pub(super) async fn gather(session: &Session, topic: &str, options: &WriteOptions) -> Result<Self> {
        let admin = session.admin().await?;
        match offset_snapshot::layout_of(admin, topic).await {
            Ok(layout) => Ok(Self::of_existing(session, admin, topic, &layout, options).await),
            Err(error) if error.kind == ErrorKind::NotFound && options.creates_topic => {
                Self::of_missing(admin, options).await.ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn partitioning(&self) -> Partitioning {
        let records = self.sample.records.iter();
        let keys = records.filter_map(|record| Some((record.key.as_ref()?, record.partition.0)));
        Partitioning::infer(keys, self.partition_count.max(1))
    }

    /// Gathers the evidence of a topic that exists. What cannot be read gives a note, and no error.
    async fn of_existing(
        session: &Session,
        admin: &Admin,
        topic: &str,
        layout: &offset_snapshot::Topic,
        options: &WriteOptions,
    ) -> Self {
        let mut notes = Notes::default();

        // `|_| false` says that the first, small window of records is never enough for the sample.
        let sample = Sample::take(session, topic, layout, |_| false).await.unwrap_or_else(|error| {
            notes.add(format!(
                "The encoding and partitioning of {topic} were not checked, because it cannot be read: {error}"
            ));
            Sample::default()
        });
        let describe = || admin.describe_config(ResourceType::Topic, topic, false);
        let configs = admin.cluster().retry("describing the topic", describe).await.unwrap_or_else(|error| {
            notes.add(format!("The size limit and retention of {topic} were not checked: {error}"));
            Vec::new()
        });
        let mut found =
            Self { exists: true, partition_count: layout.partitions.len(), sample, configs, notes };

        // A key may need a search of the older records: to be deleted, or because partitions were added, after which
        // its hash no longer shows where it is.
        let unplaced_key = options.key.as_ref().filter(|_| {
            options.partition.is_none() && options.partitioner.is_none() && found.partitioning().has_grown
        });
        let has_older_records = !found.sample.is_complete && !found.sample.records.is_empty();
        if let Some(key) = options.deleted_key.as_ref().or(unplaced_key).filter(|_| has_older_records)
            && let Err(error) = found.sample.add_key(session, topic, key, options.choices[0].format).await
        {
            found.notes.add(format!("The older records of {topic} were not searched for the key: {error}"));
        }
        found
    }

    /// Describes the topic that the broker would create, or returns `None` if it creates none.
    async fn of_missing(admin: &Admin, options: &WriteOptions) -> Option<Self> {
        // If the user may not read the broker's configs, the records are checked only after the topic has been
        // created.
        let defaults = broker_configs(admin).await.unwrap_or_default();
        if configs::value(&defaults, "auto.create.topics.enable") == Some("false") {
            return None;
        }

        let needed = options.partition.and_then(|index| usize::try_from(index).ok()).unwrap_or(0) + 1;
        let partition_count = configs::value(&defaults, "num.partitions").and_then(|text| text.parse().ok());
        let as_topic_config = |entry: ConfigEntry| {
            let (_, name) = INHERITED.into_iter().find(|(of_broker, _)| *of_broker == entry.name)?;
            Some(ConfigEntry { name: name.to_owned(), ..entry })
        };
        Some(Self {
            exists: false,
            partition_count: partition_count.unwrap_or(needed),
            sample: Sample { records: Vec::new(), is_complete: true },
            configs: defaults.into_iter().filter_map(as_topic_config).collect(),
            notes: Notes::default(),
        })
    }
}

async fn broker_configs(admin: &Admin) -> Option<Vec<ConfigEntry>> {
    let broker = admin.describe_cluster().await.ok()?.brokers.first()?.id;
    admin.describe_config(ResourceType::Broker, &broker.to_string(), false).await.ok()
}
