//! Restores group offsets, dynamic configs and quotas. What the cluster has set already is kept, and reported
//! if it differs.

use std::collections::BTreeMap;

use client::admin::{ConfigChange, ConfigSource, ResourceType};
use client::{Admin, Offset, TopicPartition};
use cluster_access::{Error, ErrorKind, Result, Session, access};
use serde_json::json;

use super::{Offsets, Outcome, Restore};
use crate::backup_format::{Configs, Group};
use crate::journal::JournalWriter;

impl Restore {
    /// Runs a step, unless an earlier run has, and records its success.
    pub(super) async fn run_step_once(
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
            let config = Configs::from([(name.clone(), value.clone())]);
            let resource = (ResourceType::Broker, "", ConfigSource::DynamicDefaultBroker);
            let mut kept = Vec::new();
            let set = set_missing(admin, resource, &config, &mut kept);
            self.run_step_once(format!("broker config {name}"), set, journal, outcome).await;
            outcome.differences.extend(kept.iter().map(|kept| format!("The brokers keep {kept}.")));
        }
    }

    /// Restores the configs and the offsets of the saved groups. Failures are noted in `outcome`, and the other groups
    /// are still restored.
    pub(super) async fn restore_groups(
        &self,
        admin: &Admin,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) {
        for (id, configs) in &self.saved.group_configs {
            let resource = (ResourceType::Group, id.as_str(), ConfigSource::DynamicGroup);
            let mut kept = Vec::new();
            let set = set_missing(admin, resource, configs, &mut kept);
            self.run_step_once(format!("configs of group {id}"), set, journal, outcome).await;
            outcome.differences.extend(kept.iter().map(|kept| format!("Group {id} keeps {kept}.")));
        }

        for (id, group) in &self.saved.groups {
            let step = format!("offsets of group {id}");
            if self.is_done(&step) {
                outcome.groups += 1;
                continue;
            }

            // The group's other offsets are committed even if one of its partitions was not restored. The step then
            // stays open for the next run.
            let lacks = |(topic, index, _): &&(String, i32, i64)| {
                self.saved.topics.contains_key(topic)
                    && !self.is_done(&super::topic_step(topic))
                    && !outcome.partitions.contains_key(&(topic.clone(), *index as usize))
            };
            let missing = group.offsets.iter().find(lacks);
            let committed = async {
                outcome.differences.extend(commit(admin, id, group, &outcome.partitions).await?);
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
        let present = access::quotas(session).await?;
        for quota in &self.saved.quotas {
            let step = format!("quota {}", json!(quota));
            let kept = present.iter().find(|row| {
                row.quota == quota.quota
                    && row.user == quota.user
                    && row.client_id == quota.client_id
                    && row.ip == quota.ip
            });
            let is_present = kept.is_some();
            if let Some(kept) = kept.filter(|kept| kept.value != quota.value && !self.is_done(&step)) {
                outcome
                    .differences
                    .push(format!("The cluster keeps {} in place of the {step}.", json!(kept.value)));
            }

            let set = async {
                if is_present { Ok(()) } else { access::set_quota(session, &json!(quota), quota.value).await }
            };
            self.run_step_once(step, set, journal, outcome).await;
        }
        Ok(())
    }
}

/// Sets the configs that a resource does not have from `source` yet. Adds those with another value to `kept`.
async fn set_missing(
    admin: &Admin,
    (kind, name, source): (ResourceType, &str, ConfigSource),
    configs: &Configs,
    kept: &mut Vec<String>,
) -> Result<()> {
    let present = admin.describe_config(kind, name, false).await?;

    let mut changes = Vec::new();
    for (name, saved) in configs {
        let entry = present.iter().find(|entry| entry.name == *name && entry.source == source);
        match entry.map(|entry| entry.value.as_deref().unwrap_or_default()) {
            Some(value) if value == saved => {}
            // A new cluster's controller sets `min.insync.replicas` by itself (KIP-966), so that value is kept only if
            // it is higher than the saved one.
            Some(value)
                if name != "min.insync.replicas" || value.parse::<i32>().ok() > saved.parse().ok() =>
            {
                kept.push(format!("{name}={value} in place of {saved}"));
            }
            _ => changes.push((name.clone(), ConfigChange::Set(saved.clone()))),
        }
    }

    if !changes.is_empty() {
        admin.alter_config(kind, name, &changes).await?;
    }
    Ok(())
}

/// Commits a group's former offsets, limited to what was restored, in the partitions where the group has no offset
/// yet. Returns a sentence about the differing offsets that the group has and keeps.
async fn commit(
    admin: &Admin,
    id: &str,
    group: &Group,
    partitions: &BTreeMap<(String, usize), Offsets>,
) -> Result<Option<String>> {
    let translated = group.offsets.iter().filter_map(|(topic, index, offset)| {
        let offset = match partitions.get(&(topic.clone(), *index as usize))? {
            Offsets::Same(offsets) => (*offset).clamp(offsets.start, offsets.end),

            // `former` has the old offset of each restored record, so the new offset is the number of records below
            // the old one.
            Offsets::Renumbered(former) => former.partition_point(|former| former < offset) as i64,
        };
        Some((TopicPartition::new(topic.as_str(), *index), Offset(offset)))
    });
    let mut offsets: BTreeMap<_, _> = translated.collect();

    let present: Result<Vec<(TopicPartition, Offset)>, client::Error> = match group.is_share {
        true => {
            let rows = admin.list_share_group_offsets(&[id]).await.into_values().next();
            rows.transpose().map(|rows| {
                rows.into_iter().flatten().map(|(partition, start, _)| (partition, start)).collect()
            })
        }
        false => {
            let rows = admin.list_consumer_group_offsets(&[id]).await.into_values().next();
            rows.transpose().map(|rows| {
                rows.into_iter()
                    .flatten()
                    .map(|(partition, committed)| (partition, committed.offset))
                    .collect()
            })
        }
    };
    let present = match present.map_err(Error::from) {
        Err(error) if error.kind == ErrorKind::NotFound => Vec::new(),
        present => present?,
    };

    let mut kept = Vec::new();
    for (partition, offset) in present {
        if let Some(saved) = offsets.remove(&partition)
            && saved != offset
        {
            kept.push(format!("{partition} at {offset} in place of {saved}"));
        }
    }
    let kept = kept.join(", ");
    let difference =
        (!kept.is_empty()).then(|| format!("Group {id} has committed meanwhile, and stays on {kept}."));

    let results = match group.is_share {
        _ if offsets.is_empty() => return Ok(difference),
        true => admin.alter_share_group_offsets(id, &offsets).await?,
        false => admin.alter_consumer_group_offsets(id, &offsets).await?,
    };
    results.into_values().collect::<Result<(), client::Error>>()?;
    Ok(difference)
}
