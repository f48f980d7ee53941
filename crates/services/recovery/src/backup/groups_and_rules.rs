//! Saves the offsets and configs of groups, the brokers' default configs, quotas and ACLs.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use client::admin::acl::AclFilter;
use client::admin::{ConfigSource, GroupType, ResourceType, TopicDescription};
use client::{Admin, TopicPartition};
use cluster_access::{Error, ErrorKind, Result, Session, access};

use super::overrides;
use crate::backup_format::{Cluster, Group};
use crate::configs;

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Fails if a group coordinator is offline. ListGroups would omit its groups without an error.
pub(super) fn check_coordinators(topics: &[TopicDescription]) -> Result<()> {
    let mut partitions =
        topics.iter().filter(|topic| *topic.name == *OFFSETS_TOPIC).flat_map(|topic| &topic.partitions);
    match partitions.find(|partition| partition.leader.is_none()) {
        Some(offline) => Err(Error::invalid(format!(
            "the groups cannot be listed: {OFFSETS_TOPIC}-{} has no leader",
            offline.index
        ))),
        None => Ok(()),
    }
}

/// Adds the offsets and the configs of consumer groups and share groups to `cluster`.
pub(super) async fn save_groups(admin: &Admin, cluster: &mut Cluster, previous: &Cluster) -> Result<()> {
    // A listing during a coordinator failover can omit a group. So the groups of the previous backup are queried too,
    // and are dropped only if their coordinator does not know them.
    let saved = previous.groups.iter().map(|(id, group)| (id.clone(), group.is_share));
    let listed = admin.list_groups(&[], &[]).await?.into_iter();
    let listed = listed.map(|group| (group.group_id, group.group_type == Some(GroupType::Share)));
    let groups: BTreeMap<String, bool> = saved.chain(listed).collect();
    let named = |is_share: bool| {
        groups.iter().filter(|(_, kind)| **kind == is_share).map(|(id, _)| id.as_str()).collect::<Vec<_>>()
    };
    let row = |partition: TopicPartition, offset: client::Offset| {
        (partition.topic.to_string(), partition.partition.0, offset.0)
    };

    let consumers = admin.list_consumer_group_offsets(&named(false)).await;
    let with_metadata = consumers
        .values()
        .flatten()
        .filter(|rows| rows.iter().any(|(_, committed)| !committed.metadata.is_empty()));
    let count = with_metadata.count();
    if count > 0 {
        cluster.not_saved.push(format!("The offsets of {count} groups had metadata, which is not restored."));
    }

    // Both kinds of groups get one form: the id, whether it is a share group, and the offsets, each with the lag that
    // only a share group has.
    let consumers = consumers.into_iter();
    let consumers = consumers.map(|(id, rows)| {
        let rows = rows.map(|rows| {
            rows.into_iter().map(|(partition, committed)| (row(partition, committed.offset), None)).collect()
        });
        (id, false, rows)
    });
    let shares = admin.list_share_group_offsets(&named(true)).await.into_iter();
    let shares = shares.map(|(id, rows)| {
        let rows = rows.map(|rows| {
            rows.into_iter().map(|(partition, start, lag)| (row(partition, start), lag)).collect::<Vec<_>>()
        });
        (id, true, rows)
    });

    for (id, is_share, offsets) in consumers.chain(shares) {
        match offsets.map_err(Error::from) {
            Ok(rows) if !rows.is_empty() => {
                let (offsets, lags) = rows.into_iter().unzip();
                cluster
                    .groups
                    .insert(id, Group { is_share, offsets, lags: if is_share { lags } else { Vec::new() } });
            }
            Err(error) if error.kind != ErrorKind::NotFound => {
                return Err(error.at(format_args!("group {id}")));
            }

            // A group that has no offsets, or that its coordinator does not know, is not saved.
            _ => {}
        }
    }

    let configured = admin.list_config_resources(ResourceType::Group).await?;
    let names: Vec<&str> = configured.iter().map(String::as_str).collect();
    let all = configs(admin, ResourceType::Group, &names).await?;
    cluster.group_configs = configured
        .into_iter()
        .zip(all)
        .map(|(id, configs)| (id, overrides(&configs, ConfigSource::DynamicGroup)))
        .filter(|(_, set)| !set.is_empty())
        .collect();
    Ok(())
}

/// Adds the brokers' default configs, the quotas and the ACLs to `cluster`, and notes what a restore cannot bring
/// back.
pub(super) async fn save_rules(session: &Session, cluster: &mut Cluster) -> Result<()> {
    let admin = session.admin().await?;

    // The empty name means the defaults of all brokers, and the `false` leaves out synonyms.
    cluster.broker_configs = overrides(
        &admin.describe_config(ResourceType::Broker, "", false).await?,
        ConfigSource::DynamicDefaultBroker,
    );

    let count = admin.describe_scram_users().await?.len();
    if count > 0 {
        cluster.not_saved.push(format!("The passwords of {count} SCRAM users are not restored."));
    }

    for broker in admin.describe_cluster().await?.brokers {
        // One broker that is slow must not stop the backup.
        let Ok(configs) = admin.describe_config(ResourceType::Broker, &broker.id.to_string(), false).await
        else {
            cluster.not_saved.push(format!(
                "Broker {} did not describe its configs. If it had dynamic ones, they are not restored.",
                broker.id
            ));
            continue;
        };
        let own = configs.iter().filter(|entry| {
            entry.source == ConfigSource::DynamicBroker && !entry.name.contains(".throttled.")
        });
        let names = own.map(|entry| entry.name.as_str()).collect::<Vec<_>>().join(", ");
        if !names.is_empty() {
            cluster
                .not_saved
                .push(format!("The dynamic configs of broker {} are not restored: {names}.", broker.id));
        }
    }

    let subscriptions = admin.list_config_resources(ResourceType::ClientMetrics).await?.join(", ");
    if !subscriptions.is_empty() {
        cluster
            .not_saved
            .push(format!("The client metrics subscriptions are not restored: {subscriptions}."));
    }

    let mut quotas = admin.describe_client_quotas().await?;
    let ambiguous = quotas.extract_if(.., |entity, _| access::is_ambiguous(entity));
    cluster.not_saved.extend(ambiguous.map(|(entity, _)| {
        let parts = entity.iter().filter_map(|(kind, name)| Some(format!("{kind} '{}'", name.as_ref()?)));
        format!("The quotas of {} are not restored.", parts.collect::<Vec<_>>().join(" and "))
    }));
    cluster.quotas = access::quota_rows(quotas);

    // A cluster without an authorizer has no ACLs.
    cluster.acls = match admin.describe_acls(AclFilter::any()).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Vec::new(),
        acls => acls?.into_iter().map(access::acl_row).collect(),
    };
    Ok(())
}
