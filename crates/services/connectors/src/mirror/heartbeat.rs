//! `MirrorHeartbeatConnector`: writes a record each second to the topic `heartbeats`. The copies of that topic show
//! which flows work, and how far they lag.

use std::sync::Arc;
use std::time::Duration;

use connect::config::{Config, ConfigKey, Properties, Type};
use connect::{
    ConnectRecord, Connector, OffsetChanges, OffsetMap, Plugin, Result, Schema, SchemaAndValue, SourceRecord,
    SourceTask, SourceTaskContext, Tasks, async_trait,
};
use tokio::time::Instant;

use super::replication_policy::HEARTBEATS;
use super::{create_compacted, key, prefixed};

const KEYS: &[ConfigKey] = &[
    super::KEYS[0],
    super::KEYS[1],
    super::KEYS[3],
    super::KEYS[8],
    key("emit.heartbeats.enabled", Type::Boolean, "Whether heartbeats are written.").default("true"),
    key(
        "emit.heartbeats.interval.seconds",
        Type::Long,
        "Interval between heartbeats; a negative value disables them.",
    )
    .default("1"),
    key(
        "heartbeats.topic.replication.factor",
        Type::Short,
        "Replication factor of the topic. If unset, it is at most the number of brokers.",
    )
    .default("3"),
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "org.apache.kafka.connect.mirror.MirrorHeartbeatConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(Heartbeats),
    tasks: Tasks::Source(|| Box::<HeartbeatTask>::default()),
};

struct Heartbeats;

#[async_trait]
impl Connector for Heartbeats {
    async fn task_configs(&mut self, config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        if !config.boolean("enabled")
            || !config.boolean("emit.heartbeats.enabled")
            || config.int("emit.heartbeats.interval.seconds") < 0
        {
            return Ok(Vec::new());
        }
        create_compacted(config, "target.cluster.", HEARTBEATS, "heartbeats.topic.replication.factor")
            .await?;
        Ok(vec![config.originals().clone()])
    }

    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

#[derive(Default)]
struct HeartbeatTask {
    partition: Arc<OffsetMap>,
    /// The key of each heartbeat: both cluster aliases, each after its length.
    key: Vec<u8>,
    interval: Duration,
    last: Option<Instant>,
}

#[async_trait]
impl SourceTask for HeartbeatTask {
    async fn start(&mut self, _context: SourceTaskContext, config: &Config) -> Result<()> {
        let aliases = [
            ("sourceClusterAlias", config.string("source.cluster.alias")),
            ("targetClusterAlias", config.string("target.cluster.alias")),
        ];
        self.key = aliases.iter().flat_map(|(_, alias)| prefixed(alias)).collect();
        self.partition =
            Arc::new(aliases.iter().map(|(name, alias)| ((*name).to_owned(), (*alias).into())).collect());
        self.interval = Duration::from_secs(config.size("emit.heartbeats.interval.seconds").max(1) as u64);
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        if let Some(left) = self.last.and_then(|last| self.interval.checked_sub(last.elapsed())) {
            tokio::time::sleep(left.min(Duration::from_secs(1))).await;
            return Ok(Vec::new());
        }

        self.last = Some(Instant::now());
        let now = jiff::Timestamp::now().as_millisecond();
        // The value is the format's version, 0, and the time.
        let value = SchemaAndValue::new(Schema::bytes(), [&[0, 0][..], &now.to_be_bytes()].concat());
        let key = SchemaAndValue::new(Schema::bytes(), self.key.clone());
        let record = ConnectRecord {
            key,
            partition: Some(0),
            timestamp: Some(now),
            ..ConnectRecord::new(HEARTBEATS, value)
        };
        let offset = OffsetMap::from_iter([("offset".to_owned(), 0.into())]);
        Ok(vec![SourceRecord {
            record,
            source_partition: self.partition.clone(),
            source_offset: Some(offset),
        }])
    }
}
