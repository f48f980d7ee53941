//! Reads, alters and resets offsets over REST (KIP-875): a source's in the offset store, a sink's in its
//! consumer group.

use std::collections::BTreeMap;

use base::ids::Offset;
use client::{Admin, TopicPartition};
use serde_json::{Value as Json, json};

use super::Herder;
use super::rest_operations::Refusal;
use crate::config::Properties;
use crate::connector::OffsetChanges;
use crate::error::Error;
use crate::path_policy::check_key_files;
use crate::plugin::Plugin;
use crate::record::OffsetMap;
use crate::store::Target;
use crate::worker::{OffsetStore, admin_options, entry_after_reset, group_of};

type Result<T> = std::result::Result<T, Refusal>;

const TOPIC: &str = "kafka_topic";
const PARTITION: &str = "kafka_partition";
const OFFSET: &str = "kafka_offset";

impl Herder {
    /// Returns a connector's offsets as `{"offsets": [{"partition": …, "offset": …}]}`.
    ///
    /// # Errors
    /// 404 for an unknown connector.
    pub(crate) async fn offsets(&self, name: &str) -> Result<Json> {
        let config = self.config(name)?;
        let offsets = if self.plugin_of(&config)?.is_source() {
            let mut all = self.source_offsets(name).await?;
            // Fields with this prefix, and partitions with such a field, are state that users do not set.
            let is_internal = |field: &String| field.starts_with("ottla.");
            all.retain(|entry| {
                !entry["partition"].as_object().is_some_and(|partition| partition.keys().any(is_internal))
            });
            for offset in all.iter_mut().filter_map(|entry| entry["offset"].as_object_mut()) {
                offset.retain(|field, _| !is_internal(field));
            }
            all
        } else {
            self.sink_offsets(name, &config).await?
        };
        Ok(json!({ "offsets": offsets }))
    }

    /// Returns the committed offsets of a sink's consumer group.
    pub(super) async fn sink_offsets(&self, name: &str, config: &Properties) -> Result<Vec<Json>> {
        let (admin, group) = self.group(name, config).await?;
        let mut found = admin.list_consumer_group_offsets(&[&group]).await;
        let committed = found.remove(&group).unwrap_or(Ok(Vec::new())).map_err(Error::from)?;
        let mut committed: Vec<_> =
            committed.into_iter().filter(|(_, committed)| committed.offset.0 >= 0).collect();
        committed.sort_by(|(a, _), (b, _)| a.cmp(b));
        let entries = committed.into_iter().map(|(partition, committed)| {
            json!({
                "partition": {TOPIC: &*partition.topic, PARTITION: partition.partition.0},
                "offset": {OFFSET: committed.offset.0},
            })
        });
        Ok(entries.collect())
    }

    /// Alters the offsets of a stopped connector. A null offset deletes it.
    ///
    /// # Errors
    /// 404 for an unknown connector; 400 if it is not stopped or rejects the offsets.
    pub(crate) async fn alter_offsets(&self, name: &str, body: &Json) -> Result<Json> {
        let config = self.config(name)?;
        let given = body["offsets"].as_array().filter(|offsets| !offsets.is_empty());
        let given = given.ok_or_else(|| {
            Refusal::new(400, "Partitions / offsets need to be provided for an alter offsets request")
        })?;
        let object = |json: &Json| json.as_object().cloned();
        let pairs: Vec<_> = given
            .iter()
            .map(|pair| (object(&pair["partition"]).unwrap_or_default(), object(&pair["offset"])))
            .collect();

        let plugin = self.plugin_of(&config)?;
        // A snapshot request needs no stop: change data capture never writes these source partitions, and reads them
        // while it runs.
        let is_snapshot_request = plugin.keys.iter().any(|key| key.name == "ottla.resnapshot")
            && pairs.iter().all(|(partition, _)| partition.contains_key("ottla.snapshot"));
        if !is_snapshot_request {
            self.check_stopped(name)?;
        }

        let changes = if plugin.is_source() {
            OffsetChanges::Source(pairs)
        } else {
            OffsetChanges::Sink(parse_sink_offsets(&pairs)?)
        };
        self.apply(name, &plugin, changes, false).await
    }

    /// Deletes all offsets of a stopped connector.
    ///
    /// # Errors
    /// 404 for an unknown connector; 400 if it is not stopped.
    pub(crate) async fn reset_offsets(&self, name: &str) -> Result<Json> {
        let config = self.config(name)?;
        let plugin = self.plugin_of(&config)?;
        self.check_stopped(name)?;
        let changes = if plugin.is_source() {
            let stored = self.shared.offsets.read(name).await?;
            OffsetChanges::Source(stored.all().into_iter().map(|(partition, _)| (partition, None)).collect())
        } else {
            let (admin, group) = self.group(name, &config).await?;
            let mut found = admin.list_consumer_group_offsets(&[&group]).await;
            let committed = found.remove(&group).unwrap_or(Ok(Vec::new())).map_err(Error::from)?;
            OffsetChanges::Sink(committed.into_iter().map(|(partition, _)| (partition, None)).collect())
        };
        self.apply(name, &plugin, changes, true).await
    }

    fn check_stopped(&self, name: &str) -> Result<()> {
        let now = self.shared.configs.now();
        if now.target(name) == Target::Stopped && now.tasks_of(name).is_empty() {
            return Ok(());
        }
        Err(Refusal::new(
            400,
            format!(
                "Connectors must be in the STOPPED state before their offsets can be modified. This can be done for the specified \
                 connector by issuing a 'PUT' request to the '/connectors/{name}/stop' endpoint"
            ),
        ))
    }

    /// Applies offset changes to a connector and then to its store or group, and returns the REST response. `is_reset`
    /// says that the request is a reset instead of an alteration.
    async fn apply(
        &self,
        name: &str,
        plugin: &Plugin,
        changes: OffsetChanges,
        is_reset: bool,
    ) -> Result<Json> {
        // `with_release` adds the release that created the connector, which selects its defaults. The key files are
        // checked against the worker's path policy before the connector's code gets the configuration.
        let config = self.with_release(name, self.shared.providers.resolve(&self.config(name)?)?);
        check_key_files(&config)?;

        // The connector is asked first, so that offsets which it refuses are never stored. It returns false if it does
        // not support changing offsets that it manages externally, which changes only the message.
        let connector = (plugin.connector)();
        let (is_supported, done) = if is_reset {
            (connector.reset_offsets(&config, &changes).await?, "reset")
        } else {
            (connector.alter_offsets(&config, &changes).await?, "altered")
        };

        match changes {
            OffsetChanges::Source(pairs) => {
                let pairs = pairs.into_iter().map(|(partition, offset)| (partition.into(), offset)).collect();
                self.shared.offsets.store(name, pairs).await?;
            }
            OffsetChanges::Sink(offsets) => {
                self.alter_group(name, offsets).await?;

                // A sink's entries in the offset store are the ids of its topics and destinations. A reset forgets
                // those ids. `entry_after_reset` deletes each entry, except that of a table which copies a topic: that
                // one stays without an id, because the table still has the sink's rows.
                let topic_ids = self.shared.offsets.read(name).await?.all();
                if is_reset && !topic_ids.is_empty() {
                    let entries = topic_ids.into_iter().map(|(key, _)| {
                        let entry = entry_after_reset(&key);
                        (key.into(), entry)
                    });
                    self.shared.offsets.store(name, entries.collect()).await?;
                }
            }
        }

        let message = if is_supported {
            format!("The offsets for this connector have been {done} successfully")
        } else {
            format!(
                "The Connect framework-managed offsets for this connector have been {done} successfully. However, if this \
                 connector manages offsets externally, they will need to be manually {done} in the system that the connector uses."
            )
        };
        Ok(json!({ "message": message }))
    }

    async fn alter_group(&self, name: &str, offsets: BTreeMap<TopicPartition, Option<i64>>) -> Result<()> {
        let (admin, group) = self.group(name, &self.config(name)?).await?;
        let set =
            offsets.iter().filter_map(|(partition, offset)| Some((partition.clone(), Offset((*offset)?))));
        let set: BTreeMap<_, _> = set.collect();
        let deleted = offsets.into_iter().filter(|(_, offset)| offset.is_none());
        let deleted: Vec<_> = deleted.map(|(partition, _)| partition).collect();

        let mut results = Vec::new();
        if !set.is_empty() {
            let done = admin.alter_consumer_group_offsets(&group, &set).await;
            results.extend(done.map_err(Error::from)?.into_values());
        }
        if !deleted.is_empty() {
            let done = admin.delete_consumer_group_offsets(&group, &deleted).await;
            results.extend(done.map_err(Error::from)?.into_values());
        }

        let done: std::result::Result<(), client::Error> = results.into_iter().collect();
        Ok(done.map_err(|error| {
            Error::from(error).within(format!("cannot alter the offsets of the group {group}"))
        })?)
    }

    /// Returns an admin client for a sink, and the id of its consumer group.
    async fn group(&self, name: &str, config: &Properties) -> Result<(Admin, String)> {
        let config = self.shared.providers.resolve(config)?;
        check_key_files(&config)?;
        let admin = admin_options(self.worker(), &config)?.admin().await.map_err(Error::from)?;
        let group = config.get("consumer.override.group.id").cloned().unwrap_or_else(|| group_of(name));
        Ok((admin, group))
    }
}

fn parse_sink_offsets(
    pairs: &[(OffsetMap, Option<OffsetMap>)],
) -> Result<BTreeMap<TopicPartition, Option<i64>>> {
    let number = |json: &Json| json.as_i64().or_else(|| json.as_str()?.parse().ok());
    let offsets = pairs.iter().map(|(partition, offset)| {
        let wrong = || {
            let text = "The partition for a sink connector offset must contain the keys";
            Refusal::new(400, format!("{text} '{TOPIC}' and '{PARTITION}'"))
        };
        let topic = partition.get(TOPIC).and_then(Json::as_str).ok_or_else(wrong)?;
        let index = partition.get(PARTITION).and_then(number).and_then(|index| i32::try_from(index).ok());
        let index = index.ok_or_else(wrong)?;
        let offset = offset.as_ref().map(|offset| {
            let text = "The offset for a sink connector should either be null or contain the key";
            let offset = offset.get(OFFSET).and_then(number).filter(|offset| *offset >= 0);
            offset.ok_or_else(|| Refusal::new(400, format!("{text} '{OFFSET}'")))
        });
        Ok((TopicPartition::new(topic, index), offset.transpose()?))
    });
    offsets.collect()
}
