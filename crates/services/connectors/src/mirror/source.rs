//! `MirrorSourceConnector`: copies the source cluster's records unchanged, into partitions of the same
//! number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::internal_topics::CONNECT_SCHEMAS_PREFIX;
use client::Admin;
use client::admin::{ConfigChange, ConfigSource, NewTopic, ResourceType};
use connect::config::{Config, ConfigKey, Properties, Type, Validator};
use connect::{Connector, ConnectorContext, Error, OffsetChanges, Plugin, Result, Tasks, async_trait};

use super::replication_policy::{Policy, excluded};
use super::source_task::{CLUSTER, MirrorTask, OFFSET, PARTITION, TOPIC};
use super::{admin, interval, key, offset_syncs};
use crate::common::boxed_future::BoxFuture;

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
    key("emit.offset-syncs.enabled", Type::Boolean, "Whether the offsets of the copies are recorded, which MirrorCheckpointConnector needs.").default("true"),
    key("offset-syncs.topic.replication.factor", Type::Short, "Replication factor of that topic. If unset, it is at most the number of brokers.").default("3"),
    key("config.properties.blacklist", Type::List, "The older name of config.properties.exclude.").null(),
    key("replication.factor", Type::Int, "Replication factor of created topics; -1 for the brokers' default. If unset, it is 1 on a single-broker cluster.")
        .default("2")
        .validator(Validator::AtLeast(-1)),
    key("refresh.topics.interval.seconds", Type::Long, "Interval between checks for new topics, partitions and topic configs; a negative value disables them.")
        .default("600"),
    key("heartbeats.replication.enabled", Type::Boolean, "Whether heartbeat topics are copied, whatever topics and topics.exclude say.").default("true"),
    key("sync.topic.configs.enabled", Type::Boolean, "Whether topic configs are copied to the mirrored topics.").default("true"),
    key("sync.topic.acls.enabled", Type::Boolean, "Whether the copies get the ACLs that name their source topics, except for the permission to write.").default("false"),
    key("config.properties.exclude", Type::List, "Topic configs that are not copied.")
        .default("follower\\.replication\\.throttled\\.replicas,leader\\.replication\\.throttled\\.replicas,message\\.timestamp\\.difference\\.max\\.ms,log\\.message\\.timestamp\\.before\\.max\\.ms,log\\.message\\.timestamp\\.after\\.max\\.ms,message\\.timestamp\\.type,unclean\\.leader\\.election\\.enable,min\\.insync\\.replicas"),
    key("consumer.poll.timeout.ms", Type::Long, "Timeout of a poll of the source cluster.").default("1000").validator(Validator::AtLeast(1)),
    key("task.assigned.partitions", Type::String, "Set by the connector itself.").null(),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "org.apache.kafka.connect.mirror.MirrorSourceConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::<MirrorSource>::default(),
    tasks: Tasks::Source(|| Box::<MirrorTask>::default()),
};

#[derive(Default)]
struct MirrorSource {
    context: ConnectorContext,
    watcher: Option<tokio::task::JoinHandle<()>>,
}

/// Returns the topics to copy, with their partition counts.
///
/// Boxed to compile faster: see [`BoxFuture`].
fn topics<'a>(source: &'a Admin, policy: &'a Policy) -> BoxFuture<'a, Result<BTreeMap<Arc<str>, i32>>> {
    Box::pin(async move {
        let names: Vec<_> =
            source.list_topics(false).await?.into_iter().filter(|topic| policy.takes(topic)).collect();
        let mut topics = BTreeMap::new();
        for (name, described) in names.iter().zip(source.describe_topics(&names).await?) {
            let count = i32::try_from(described?.partitions.len()).unwrap_or(i32::MAX);
            topics.insert(name.clone(), count);
        }
        Ok(topics)
    })
}

/// Creates missing remote topics, adds missing partitions, and syncs topic configs. `topics` has the partition count
/// of each source topic. Returns the topics that can be copied.
///
/// Boxed to compile faster: see [`BoxFuture`].
fn sync_topics<'a>(
    config: &'a Config,
    source: &'a Admin,
    target: &'a Admin,
    policy: &'a Policy,
    topics: &'a BTreeMap<Arc<str>, i32>,
) -> BoxFuture<'a, Result<BTreeMap<Arc<str>, i32>>> {
    Box::pin(async move {
        if config.boolean("sync.topic.acls.enabled") {
            super::topic_acls::sync(source, target, policy).await?;
        }

        let excluded = excluded(config, "config.properties")?;

        // `true` includes internal topics.
        let existing: BTreeSet<_> = target.list_topics(true).await?.into_iter().collect();

        // The default factor is 2, which a cluster of one broker cannot provide. A factor that the user has set is left
        // as it is.
        let mut replicas = i16::try_from(config.int("replication.factor")).unwrap_or(i16::MAX);
        if !config.originals().contains_key("replication.factor")
            && target.describe_cluster().await?.brokers.len() == 1
        {
            replicas = 1;
        }

        let mut copied = BTreeMap::new();
        for (topic, partitions) in topics {
            let synced = async {
                let copy = policy.copy(topic);

                // `false` leaves out the synonyms. Only settings that were made on the topic itself are copied.
                let entries = source.describe_config(ResourceType::Topic, topic, false).await?;
                let wanted = entries.into_iter().filter(|entry| {
                    entry.source == ConfigSource::DynamicTopic
                        && !excluded.iter().any(|pattern| pattern.is_match(&entry.name))
                });
                let wanted: Vec<_> = wanted.filter_map(|entry| Some((entry.name, entry.value?))).collect();

                if !existing.contains(copy.as_str()) {
                    let new = NewTopic::new(&copy).partitions(*partitions).replication_factor(replicas);
                    let new = wanted.into_iter().fold(new, |new, (name, value)| new.config(name, value));

                    // `false` creates the topic, instead of only validating the request.
                    for created in target.create_topics(&[new], false).await? {
                        created.map_err(|error| {
                            Error::from(error).within(format!("cannot create the topic {copy}"))
                        })?;
                    }
                    return Ok(());
                }

                let described = target.describe_topics(&[copy.as_str().into()]).await?;
                let current_count =
                    described.into_iter().next().transpose()?.map_or(0, |topic| topic.partitions.len());
                if (current_count as i64) < i64::from(*partitions) {
                    target.create_partitions(&copy, *partitions, &[]).await?;
                }
                if config.boolean("sync.topic.configs.enabled") && !wanted.is_empty() {
                    let changes: Vec<_> =
                        wanted.into_iter().map(|(name, value)| (name, ConfigChange::Set(value))).collect();
                    target.alter_config(ResourceType::Topic, &copy, &changes).await?;
                }
                Ok::<_, Error>(())
            };

            match synced.await {
                Ok(()) => {
                    copied.insert(topic.clone(), *partitions);
                }

                // An internal topic with Connect's schemas only accompanies the user's topics, so a lasting failure to
                // copy it does not stop the others.
                Err(error) if topic.contains(CONNECT_SCHEMAS_PREFIX) && !error.is_retriable() => {
                    tracing::warn!(%error, "{topic} is not copied, so sinks in this cluster will miss its schemas");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(copied)
    })
}

/// Keeps the copies' partitions and configs in sync, until the tasks need other partitions.
struct TopicWatcher {
    context: ConnectorContext,
    config: Config,
    source: Admin,
    target: Admin,
    policy: Policy,
    /// The selected topics with their partition counts, as of the current tasks.
    known: BTreeMap<Arc<str>, i32>,
    /// The topics among `known` that the current tasks copy.
    copied: BTreeMap<Arc<str>, i32>,
}

impl TopicWatcher {
    /// Boxed to compile faster: see [`BoxFuture`].
    fn run(self, interval: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(interval).await;
                match self.refresh().await {
                    Ok(true) => {}
                    Ok(false) => return self.context.request_task_reconfiguration(),
                    Err(error) => tracing::warn!(%error, "cannot refresh the list of topics"),
                }
            }
        })
    }

    /// Syncs the topics, and returns whether the current tasks still have the right partitions.
    async fn refresh(&self) -> Result<bool> {
        let now = topics(&self.source, &self.policy).await?;
        Ok(now == self.known
            && sync_topics(&self.config, &self.source, &self.target, &self.policy, &now).await?
                == self.copied)
    }
}

#[async_trait]
impl Connector for MirrorSource {
    async fn start(&mut self, context: ConnectorContext, _config: &Config) -> Result<()> {
        self.context = context;
        Ok(())
    }

    /// Prepares the topics on the target, deals their partitions out to the tasks in turn, and starts watching for
    /// changes of the source's topics.
    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        if !config.boolean("enabled") {
            return Ok(Vec::new());
        }

        let policy = Policy::of(config)?;
        let (source, target) =
            (admin(config, "source.cluster.").await?, admin(config, "target.cluster.").await?);

        // Copying goes on without offset syncs, and the tasks report that.
        if config.boolean("emit.offset-syncs.enabled")
            && let Err(error) = offset_syncs::create_topic(config).await
            && error.is_retriable()
        {
            return Err(error);
        }

        let known = topics(&source, &policy).await?;
        let copied = sync_topics(config, &source, &target, &policy, &known).await?;
        let partitions: Vec<_> = copied
            .iter()
            .flat_map(|(topic, count)| (0..*count).map(move |partition| format!("{topic}:{partition}")))
            .collect();

        let count = tasks_max.min(partitions.len());
        let task = |number: usize| {
            let mut properties = config.originals().clone();
            let own: Vec<_> = partitions.iter().skip(number).step_by(count).map(String::as_str).collect();
            properties.insert("task.assigned.partitions".to_owned(), own.join(","));
            properties
        };
        let tasks = (0..count).map(task).collect();

        if let Some(interval) = interval(config, "refresh.topics.interval.seconds") {
            let watcher = TopicWatcher {
                context: self.context.clone(),
                config: config.clone(),
                source,
                target,
                policy,
                known,
                copied,
            };
            if let Some(previous) = self.watcher.replace(tokio::spawn(watcher.run(interval))) {
                previous.abort();
            }
        }
        Ok(tasks)
    }

    async fn stop(&mut self) {
        if let Some(watcher) = self.watcher.take() {
            watcher.abort();
        }
    }

    async fn alter_offsets(&self, _config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        let OffsetChanges::Source(changes) = changes else { return Ok(false) };
        for (partition, offset) in changes {
            if [CLUSTER, TOPIC, PARTITION].iter().any(|name| !partition.contains_key(*name)) {
                return Err(Error::fatal(
                    "Partition objects should contain the keys 'cluster', 'topic' and 'partition'",
                ));
            }
            if offset
                .as_ref()
                .is_some_and(|offset| offset.get(OFFSET).and_then(serde_json::Value::as_i64).is_none())
            {
                return Err(Error::fatal(
                    "Offset objects should either be null or contain the number 'offset'",
                ));
            }
        }
        Ok(true)
    }
}
