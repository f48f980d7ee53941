//! Restores group offsets, dynamic configs and quotas. What the cluster has set already is kept.

use std::collections::BTreeMap;

use client::admin::{ConfigChange, ConfigSource, ResourceType};
use client::{Admin, Offset, TopicPartition};
use serde_json::Value as Json;

use super::{Offsets, Outcome, Restore};
use crate::tiers::backup_format::{Configs, Group};
use crate::tiers::journal::JournalWriter;
use crate::{Error, ErrorKind, Result, Session, access};

impl Restore {
    /// Runs a step, unless an earlier run has, and records its success.
    pub(super) async fn once(
        &self,
        step: String,
        run: impl Future<Output = Result<()>>,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) {
        if !self.is_done(&step) {
            let done = match run.await {
                Ok(()) => journal.record(&step, &[]).await,
                failed => failed,
            };
            outcome.note(step, done);
        }
    }

    pub(super) async fn restore_broker_configs(
        &self,
        admin: &Admin,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) {
        for (name, value) in &self.saved.broker_configs {
            let one = Configs::from([(name.clone(), value.clone())]);
            let set =
                set_missing(admin, (ResourceType::Broker, "", ConfigSource::DynamicDefaultBroker), &one);
            self.once(format!("broker config {name}"), set, journal, outcome).await;
        }
    }

    pub(super) async fn restore_groups(
        &self,
        admin: &Admin,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) {
        for (id, configs) in &self.saved.group_configs {
            let set = set_missing(admin, (ResourceType::Group, id, ConfigSource::DynamicGroup), configs);
            self.once(format!("configs of group {id}"), set, journal, outcome).await;
        }
        for (id, group) in &self.saved.groups {
            let step = format!("offsets of group {id}");
            if self.is_done(&step) {
                outcome.groups += 1;
                continue;
            }
            let lacks = |(topic, index, _): &&(String, i32, i64)| {
                self.saved.topics.contains_key(topic)
                    && !self.is_done(&super::topic_step(topic))
                    && !outcome.partitions.contains_key(&(topic.clone(), *index as usize))
            };
            let missing = group.offsets.iter().find(lacks);
            let committed = async {
                commit(admin, id, group, &outcome.partitions).await?;
                match missing {
                    Some((topic, index, _)) => {
                        Err(Error::invalid(format!("{topic}-{index} was not restored")))
                    }
                    None => journal.record(&step, &[]).await,
                }
            };
            let committed = committed.await;
            outcome.groups += usize::from(committed.is_ok());
            outcome.note(step, committed);
        }
    }

    pub(super) async fn restore_quotas(
        &self,
        session: &Session,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) -> Result<()> {
        let without_value = |mut row: Json| {
            row["value"].take();
            row
        };
        let present: Vec<_> = access::quotas(session).await?.into_iter().map(without_value).collect();
        for quota in &self.saved.quotas {
            let is_present = present.contains(&without_value(quota.clone()));
            let set = async {
                if is_present {
                    Ok(())
                } else {
                    access::set_quota(session, quota, quota["value"].as_f64()).await
                }
            };
            self.once(format!("quota {quota}"), set, journal, outcome).await;
        }
        Ok(())
    }
}

/// Sets the configs that a resource does not have from `source` yet.
async fn set_missing(
    admin: &Admin,
    (kind, name, source): (ResourceType, &str, ConfigSource),
    configs: &Configs,
) -> Result<()> {
    let present = admin.describe_config(kind, name, false).await?;
    let is_missing = |(name, _): &(&String, &String)| {
        !present.iter().any(|entry| entry.name == **name && entry.source == source)
    };
    let changes: Vec<_> = configs
        .iter()
        .filter(is_missing)
        .map(|(name, value)| (name.clone(), ConfigChange::Set(value.clone())))
        .collect();
    if !changes.is_empty() {
        admin.alter_config(kind, name, &changes).await?;
    }
    Ok(())
}

/// Commits a group's former offsets, lowered to what was restored, where it has none yet.
async fn commit(
    admin: &Admin,
    id: &str,
    group: &Group,
    partitions: &BTreeMap<(String, usize), Offsets>,
) -> Result<()> {
    let translated = group.offsets.iter().filter_map(|(topic, index, offset)| {
        let offset = match partitions.get(&(topic.clone(), *index as usize))? {
            Offsets::Same(offsets) => (*offset).clamp(offsets.start, offsets.end),
            Offsets::Renumbered(former) => former.partition_point(|former| former < offset) as i64,
        };
        Some((TopicPartition::new(topic.as_str(), *index), Offset(offset)))
    });
    let mut offsets: BTreeMap<_, _> = translated.collect();
    let present: Result<Vec<TopicPartition>, client::Error> = match group.is_share {
        true => {
            let rows = admin.list_share_group_offsets(&[id]).await.into_values().next();
            rows.transpose().map(|rows| rows.into_iter().flatten().map(|(partition, ..)| partition).collect())
        }
        false => {
            let rows = admin.list_consumer_group_offsets(&[id]).await.into_values().next();
            rows.transpose().map(|rows| rows.into_iter().flatten().map(|(partition, _)| partition).collect())
        }
    };
    let present = match present.map_err(Error::from) {
        Err(error) if error.kind == ErrorKind::NotFound => Vec::new(),
        present => present?,
    };
    offsets.retain(|partition, _| !present.contains(partition));
    let results = match group.is_share {
        _ if offsets.is_empty() => return Ok(()),
        true => admin.alter_share_group_offsets(id, &offsets).await?,
        false => admin.alter_consumer_group_offsets(id, &offsets).await?,
    };
    Ok(results.into_values().collect::<Result<(), client::Error>>()?)
}
