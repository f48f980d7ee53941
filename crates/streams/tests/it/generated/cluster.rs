//! The topics and the group of one case on the shared node.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use client::admin::{NewTopic, TopicName};
use client::{
    Admin, AutoOffsetReset, ClientOptions, Consumer, ConsumerRecord, IsolationLevel, Offset, OffsetSpec,
    Producer, Record, TopicPartition,
};

use super::input::{Input, PARTITIONS};
use super::plan::Plan;
use super::run::{Result, wait_for};

pub(crate) type Offsets = BTreeMap<TopicPartition, Offset>;

pub(crate) fn application_id(seed: u64) -> String {
    format!("case{seed}")
}

/// An input topic, or `o` for the output. Only internal topics have a hyphen after the application id.
pub(crate) fn topic(seed: u64, letter: char) -> String {
    format!("{}.{letter}", application_id(seed))
}

fn partitions(topics: &[Arc<str>]) -> Vec<TopicPartition> {
    let of_topic = |topic: &Arc<str>| {
        let topic = topic.clone();
        (0..PARTITIONS as i32).map(move |index| TopicPartition::new(topic.clone(), index))
    };
    topics.iter().flat_map(of_topic).collect()
}

pub(crate) struct Cluster {
    seed: u64,
    group: String,
    /// The input topics that tasks read.
    sources: Vec<Arc<str>>,
    output: Arc<str>,
    admin: Admin,
    producer: Producer,
    reader: Consumer,
}

impl Cluster {
    /// Creates the input and output topics.
    pub(crate) async fn prepare(servers: &str, plan: &Plan) -> Result<Self> {
        let admin = Admin::connect(ClientOptions::new(servers)).await?;
        let name = |letter| topic(plan.seed, letter);
        let letters = plan.topics().into_iter().chain(['o']);
        let new: Vec<_> =
            letters.map(|letter| NewTopic::new(name(letter)).partitions(PARTITIONS as i32)).collect();
        for created in admin.create_topics(&new, false).await? {
            created?;
        }
        let mut reader = Consumer::builder(servers)
            .auto_offset_reset(AutoOffsetReset::Earliest)
            .isolation_level(IsolationLevel::ReadCommitted);
        reader.set("fetch.max.wait.ms", "50")?;
        let sources = plan.topics().into_iter().filter(|letter| *letter != 'g');
        Ok(Self {
            seed: plan.seed,
            group: application_id(plan.seed),
            sources: sources.map(|letter| name(letter).into()).collect(),
            output: name('o').into(),
            admin,
            producer: Producer::builder(servers).build().await?,
            reader: reader.build().await?,
        })
    }

    pub(crate) async fn write(&self, origin: i64, inputs: &[Input]) -> Result<()> {
        let mut deliveries = Vec::new();
        for input in inputs {
            let mut record = Record::new(topic(self.seed, input.topic)).key(input.key.clone());
            record.value = input.value.clone().map(Into::into);
            deliveries.push(self.producer.send(record.timestamp(origin + input.time)).await?);
        }
        self.producer.flush().await;
        for delivery in deliveries {
            delivery.await?;
        }
        Ok(())
    }

    /// The topics whose names continue the application id with `separator`.
    async fn topics(&self, separator: char) -> Result<Vec<Arc<str>>> {
        let prefix = format!("{}{separator}", self.group);
        Ok(self
            .admin
            .list_topics(false)
            .await?
            .into_iter()
            .filter(|name| name.starts_with(&prefix))
            .collect())
    }

    /// The high watermarks, which include open transactions.
    async fn ends(&self, topics: &[Arc<str>]) -> Result<Offsets> {
        let asked: Vec<_> =
            partitions(topics).into_iter().map(|partition| (partition, OffsetSpec::Latest)).collect();
        let listed = if asked.is_empty() { HashMap::new() } else { self.admin.list_offsets(&asked).await? };
        listed.into_iter().map(|(partition, end)| Ok((partition, end?.offset))).collect()
    }

    pub(crate) async fn source_ends(&self) -> Result<Offsets> {
        self.ends(&self.sources).await
    }

    pub(crate) async fn output_ends(&self) -> Result<Offsets> {
        self.ends(std::slice::from_ref(&self.output)).await
    }

    async fn committed(&self) -> Result<Offsets> {
        let mut groups = self.admin.list_consumer_group_offsets(&[&self.group]).await;
        let offsets = groups.remove(&self.group).ok_or("the group is not in the response")??;
        Ok(offsets.into_iter().map(|(partition, committed)| (partition, committed.offset)).collect())
    }

    /// The committed records from `starts`, or else the beginning, up to `ends` at least.
    pub(crate) async fn read(&mut self, starts: &Offsets, ends: &Offsets) -> Result<Vec<ConsumerRecord>> {
        let start = |partition| starts.get(partition).copied().unwrap_or(Offset(0));
        let unread: Vec<_> = ends.iter().filter(|(partition, end)| start(partition) < **end).collect();
        let (reader, mut records) = (&mut self.reader, Vec::new());
        if unread.is_empty() {
            return Ok(records);
        }
        reader.assign(unread.iter().map(|(partition, _)| (*partition).clone()))?;
        for (partition, _) in &unread {
            reader.seek(partition, start(partition))?;
        }
        wait_for(0, async || {
            records.extend(reader.poll(Duration::from_millis(20)).await?);
            for (partition, end) in &unread {
                if reader.position(partition).await? < **end {
                    return Ok(Some(format!("the end of a transaction in {partition}")));
                }
            }
            Ok(None)
        })
        .await?;
        Ok(records)
    }

    /// Describes the records that are not processed and committed yet, if there are any.
    ///
    /// The offsets are fetched first. Whatever the records before them caused is then below the end offsets of the
    /// repartition topics.
    pub(crate) async fn backlog(&mut self, source_ends: &Offsets) -> Result<Option<String>> {
        let committed = self.committed().await?;
        let lags = source_ends.iter().filter_map(|(partition, end)| {
            let offset = committed.get(partition).map_or(0, |offset| offset.0);
            (offset < end.0).then(|| format!("{partition} ({offset} of {})", end.0))
        });
        let lags: Vec<_> = lags.collect();
        if !lags.is_empty() {
            return Ok(Some(format!("commits of {}", lags.join(", "))));
        }
        let mut repartitions = self.topics('-').await?;
        repartitions.retain(|name| !name.ends_with("-changelog"));
        // Transaction markers and aborted records may follow the committed offset.
        let unread = self.read(&committed, &self.ends(&repartitions).await?).await?;
        Ok(unread.first().map(|first| format!("commits of {} records, as in {}", unread.len(), first.topic)))
    }

    /// Does what `kafka-streams-application-reset` does.
    pub(crate) async fn reset(&self) -> Result<()> {
        let earliest =
            partitions(&self.sources).into_iter().map(|partition| (partition, Offset(0))).collect();
        for altered in self.admin.alter_consumer_group_offsets(&self.group, &earliest).await?.into_values() {
            altered?;
        }
        self.delete_topics('-').await?;
        wait_for(20, async || {
            let is_gone = self.topics('-').await?.is_empty() && self.committed().await? == earliest;
            Ok((!is_gone).then(|| "the deletion of the internal topics and their offsets".to_owned()))
        })
        .await
    }

    async fn delete_topics(&self, separator: char) -> Result<()> {
        let names: Vec<_> = self.topics(separator).await?.into_iter().map(TopicName::Name).collect();
        if !names.is_empty() {
            for deleted in self.admin.delete_topics(&names).await? {
                deleted?;
            }
        }
        Ok(())
    }

    /// Deletes all topics, so that a case costs the same however many came before.
    pub(crate) async fn clean_up(&self) -> Result<()> {
        self.delete_topics('-').await?;
        self.delete_topics('.').await
    }
}
