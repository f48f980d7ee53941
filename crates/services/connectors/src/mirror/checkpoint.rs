//! `MirrorCheckpointConnector`: lets the source cluster's groups resume on the target cluster.
//!
//! Translated offsets go to the checkpoint topic. Optionally they are also committed for the group on the target
//! cluster, unless the group has members there.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::admin::GroupState;
use client::{Admin, Consumer, ConsumerOptions, OffsetAndMetadata, TopicPartition};
use connect::config::{Config, ConfigKey, Properties, Type};
use connect::{
    ConnectRecord, Connector, Error, OffsetChanges, OffsetMap, Plugin, Result, Schema, SchemaAndValue,
    SourceRecord, SourceTask, SourceTaskContext, Tasks, TopicIdentity, async_trait,
};
use formats::regex::Regex;
use tokio::time::Instant;

use super::offset_syncs::{self, SyncReader};
use super::replication_policy::{Policy, excluded, patterns};
use super::{admin, create_compacted, interval, key, prefixed};
use crate::common::boxed_future::BoxFuture;
use crate::common::client_options::apply;

const KEYS: &[ConfigKey] = &[
    super::KEYS[0],
    super::KEYS[1],
    super::KEYS[2],
    super::KEYS[3],
    super::KEYS[4],
    super::KEYS[5],
    super::KEYS[6],
    super::KEYS[7],
    super::KEYS[8],
    super::KEYS[9],
    super::KEYS[10],
    key("groups.blacklist", Type::List, "The older name of groups.exclude.").null(),
    key("groups", Type::List, "Consumer groups to mirror, as regular expressions.").default(".*"),
    key("groups.exclude", Type::List, "Consumer groups to exclude.")
        .default("console-consumer-.*,connect-.*,__.*"),
    key(
        "sync.group.offsets.enabled",
        Type::Boolean,
        "Whether group offsets are committed to the target cluster.",
    )
    .default("false"),
    key(
        "sync.group.offsets.interval.seconds",
        Type::Int,
        "Interval between group offset syncs; a negative value disables them.",
    )
    .default("60"),
    key(
        "emit.checkpoints.enabled",
        Type::Boolean,
        "Whether group offsets are written to the topic ALIAS.checkpoints.internal.",
    )
    .default("true"),
    key(
        "emit.checkpoints.interval.seconds",
        Type::Long,
        "Interval between checkpoints; a negative value disables them.",
    )
    .default("60"),
    key(
        "checkpoints.topic.replication.factor",
        Type::Short,
        "Replication factor of the topic. If unset, it is at most the number of brokers.",
    )
    .default("3"),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "org.apache.kafka.connect.mirror.MirrorCheckpointConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(Checkpoints),
    tasks: Tasks::Source(|| Box::<CheckpointTask>::default()),
};

struct Checkpoints;

/// The prefixes of the settings of the two activities: emitting checkpoints, and committing group offsets.
const EMIT: &str = "emit.checkpoints";
const SYNC: &str = "sync.group.offsets";

/// Returns `None` if the activity is disabled.
fn interval_of(config: &Config, activity: &str) -> Option<Duration> {
    interval(config, &format!("{activity}.interval.seconds"))
        .filter(|_| config.boolean(&format!("{activity}.enabled")))
}

fn checkpoint_topic(config: &Config) -> String {
    [config.string("source.cluster.alias"), "checkpoints", "internal"]
        .join(config.string("replication.policy.separator"))
}

/// A group's offset in a mirrored partition.
#[derive(Clone, PartialEq, Eq)]
struct Checkpoint {
    upstream: i64,
    downstream: i64,
    metadata: String,
}

impl Checkpoint {
    /// Encodes the checkpoint in the format that Kafka's `RemoteClusterUtils` reads.
    fn record(&self, topic: &str, group: &str, copy: &TopicPartition) -> SourceRecord {
        let key = [prefixed(group), prefixed(&copy.topic), copy.partition.0.to_be_bytes().to_vec()].concat();
        let value = [
            &[0, 0][..],
            &self.upstream.to_be_bytes(),
            &self.downstream.to_be_bytes(),
            &prefixed(&self.metadata),
        ]
        .concat();

        let partition = [
            ("group", group.into()),
            ("topic", (*copy.topic).into()),
            ("partition", copy.partition.0.into()),
        ];
        SourceRecord {
            record: ConnectRecord {
                key: SchemaAndValue::new(Schema::bytes(), key),
                partition: Some(0),
                ..ConnectRecord::new(topic, SchemaAndValue::new(Schema::bytes(), value))
            },
            source_partition: Arc::new(
                partition.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            ),
            source_offset: Some(OffsetMap::from_iter([("offset".to_owned(), 0.into())])),
        }
    }
}

#[async_trait]
impl Connector for Checkpoints {
    async fn task_configs(&mut self, config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        let [emits, syncs] =
            [EMIT, SYNC].map(|activity| config.boolean("enabled") && interval_of(config, activity).is_some());
        if emits {
            create_compacted(
                config,
                "target.cluster.",
                &checkpoint_topic(config),
                "checkpoints.topic.replication.factor",
            )
            .await?;
        }
        Ok(if emits || syncs { vec![config.originals().clone()] } else { Vec::new() })
    }

    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

/// A consumer group and a mirrored partition.
type GroupPartition = (String, TopicPartition);

#[derive(Default)]
struct CheckpointTask {
    checkpointer: Option<Checkpointer>,
    /// For checkpoints and for syncs, if enabled: the interval, and when the next is due.
    schedules: [Option<(Duration, Instant)>; 2],
    /// The last checkpoint of each group and mirrored partition.
    emitted: HashMap<GroupPartition, Checkpoint>,
}

/// The clients and the rules with which the task translates group offsets.
struct Checkpointer {
    config: Config,
    policy: Policy,
    groups: Vec<Regex>,
    excluded_groups: Vec<Regex>,
    source: Admin,
    target: Admin,
    syncs: SyncReader,
}

#[async_trait]
impl SourceTask for CheckpointTask {
    async fn start(&mut self, _context: SourceTaskContext, config: &Config) -> Result<()> {
        self.schedules = [EMIT, SYNC]
            .map(|activity| interval_of(config, activity).map(|interval| (interval, Instant::now())));
        self.checkpointer = Some(Checkpointer {
            policy: Policy::of(config)?,
            groups: patterns(config.list("groups"))?,
            excluded_groups: excluded(config, "groups")?,
            syncs: SyncReader::open(config).await?,
            source: admin(config, "source.cluster.").await?,
            target: admin(config, "target.cluster.").await?,
            config: config.clone(),
        });
        Ok(())
    }

    /// Translates the groups' offsets when one of two schedules is due: `emits` sends the changed checkpoints as
    /// records, and `syncs` commits the offsets on the target.
    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let now = Instant::now();
        let [emits, syncs] = self.schedules.map(|schedule| schedule.is_some_and(|(_, due)| due <= now));
        if !emits && !syncs {
            let next = self
                .schedules
                .iter()
                .flatten()
                .map(|(_, due)| *due)
                .fold(now + Duration::from_secs(1), Instant::min);
            tokio::time::sleep_until(next).await;
            return Ok(Vec::new());
        }

        let checkpointer =
            self.checkpointer.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;
        let checkpoints = checkpointer.translate_groups(syncs).await?;
        let topic = checkpoint_topic(&checkpointer.config);
        let mut records = Vec::new();
        for (key, checkpoint) in checkpoints.into_iter().filter(|_| emits) {
            if self.emitted.get(&key) != Some(&checkpoint) {
                // The key is the group, and the partition on the target.
                records.push(checkpoint.record(&topic, &key.0, &key.1));
                self.emitted.insert(key, checkpoint);
            }
        }

        // An interval that is too long to add to the clock stands for "never".
        for (interval, due) in self.schedules.iter_mut().flatten().filter(|(_, due)| *due <= now) {
            *due = now.checked_add(*interval).unwrap_or(now + Duration::from_secs(u32::MAX.into()));
        }
        Ok(records)
    }
}

impl Checkpointer {
    /// Translates the offsets of each group. With `syncs`, it also commits them.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn translate_groups(&mut self, syncs: bool) -> BoxFuture<'_, Result<Vec<(GroupPartition, Checkpoint)>>> {
        Box::pin(async move {
            let any = |list: &[Regex], name: &str| list.iter().any(|pattern| pattern.is_match(name));

            // The empty lists filter by neither state nor type.
            let target_groups = self.target.list_groups(&[], &[]).await?;
            let has_members = |group: &str| {
                let known = target_groups.iter().find(|listed| listed.group_id == group);
                known.is_some_and(|listed| {
                    !matches!(listed.state, Some(GroupState::Empty | GroupState::Dead) | None)
                })
            };

            let groups = self.source.list_consumer_groups(&[], &[]).await?;
            let names = groups.into_iter().map(|group| group.group_id);
            let followed: Vec<_> =
                names.filter(|name| any(&self.groups, name) && !any(&self.excluded_groups, name)).collect();
            if followed.is_empty() {
                return Ok(Vec::new());
            }

            let partitions = self.mirrored_partitions().await?;
            let mut all = Vec::new();
            if partitions.is_empty() {
                return Ok(all);
            }

            // The offset syncs map source offsets to those of the copies. A lasting error in reading them only gives a
            // warning.
            self.syncs
                .catch_up()
                .await
                .or_else(|error| offset_syncs::tolerate(error, self.config.warnings()))?;
            for group in followed {
                // Offsets are committed only for a group without members on the target, because the broker refuses an
                // outside commit for an active group.
                let checkpoints =
                    self.translate_group(&group, &partitions, syncs && !has_members(&group)).await;
                let checkpoints = checkpoints.map_err(|error| error.within(format!("group {group}")))?;
                all.extend(
                    checkpoints.into_iter().map(|(copy, checkpoint)| ((group.clone(), copy), checkpoint)),
                );
            }
            Ok(all)
        })
    }

    /// Returns the source partitions of the topics that have a copy on the target.
    async fn mirrored_partitions(&mut self) -> Result<Vec<TopicPartition>> {
        let topics: Vec<Arc<str>> = self
            .source
            .list_topics(false)
            .await?
            .into_iter()
            .filter(|topic| self.policy.takes(topic))
            .collect();
        let copies = self.target.list_topics(true).await?;

        let mut partitions = Vec::new();
        for described in self.source.describe_topics(&topics).await?.into_iter().flatten() {
            if copies.iter().any(|copy| **copy == *self.policy.copy(&described.name)) {
                for partition in &described.partitions {
                    partitions
                        .push(TopicPartition { topic: described.name.clone(), partition: partition.index });
                }
            }
        }
        Ok(partitions)
    }

    async fn reader(&self, cluster: &str, group: &str) -> Result<Consumer> {
        let mut options = client::Secured::from(ConsumerOptions::new(""));
        apply(&self.config, &[cluster], |name, value| options.set(name, value))?;
        Ok(options.map(|options| options.group_id(group).auto_commit(false)).build().await?)
    }

    /// Translates the committed offsets of one group. With `commits`, it also commits them on the target.
    async fn translate_group(
        &mut self,
        group: &str,
        partitions: &[TopicPartition],
        commits: bool,
    ) -> Result<Vec<(TopicPartition, Checkpoint)>> {
        let (source, target) =
            (self.reader("source.cluster.", group).await?, self.reader("target.cluster.", group).await?);
        let copy = |partition: &TopicPartition| TopicPartition {
            topic: self.policy.copy(&partition.topic).into(),
            partition: partition.partition,
        };
        let copies: Vec<_> = partitions.iter().map(copy).collect();
        let (starts, ends) = (target.beginning_offsets(&copies).await?, target.end_offsets(&copies).await?);
        let committed = source.committed(partitions).await?;
        let current = if commits { target.committed(&copies).await? } else { Default::default() };

        let mut new = HashMap::new();
        let mut checkpoints = Vec::new();
        for (partition, copy) in partitions.iter().zip(copies) {
            let Some(Some(read)) = committed.get(partition) else { continue };
            let identities = [
                TopicIdentity::fetch(source.cluster(), &partition.topic).await?,
                TopicIdentity::fetch(target.cluster(), &copy.topic).await?,
            ];

            // A mapping applies only if neither topic was recreated since it was stored.
            let sync = self.syncs.syncs.get(partition).filter(|sync| sync.applies_to(&identities));
            let [start, end] =
                [&starts, &ends].map(|offsets| offsets.get(&copy).map_or(0, |offset| offset.0));

            // An offset that cannot be translated becomes the start of the copy. Without any offset, the group might
            // start at the end, and miss records.
            let offset = sync
                .and_then(|sync| sync.mapping.translate(read.offset.0))
                .filter(|offset| (start..=end).contains(offset))
                .unwrap_or(start);
            checkpoints.push((
                copy.clone(),
                Checkpoint {
                    upstream: read.offset.0,
                    downstream: offset,
                    metadata: read.metadata.to_string(),
                },
            ));

            // The group may already have consumed on the target, and its offset there never moves back.
            if current.get(&copy).and_then(Option::as_ref).is_none_or(|current| current.offset.0 < offset) {
                new.insert(copy, OffsetAndMetadata::new(offset.into()));
            }
        }

        if commits && !new.is_empty() {
            target.commit_offsets(new).await?;
        }
        Ok(checkpoints)
    }
}
