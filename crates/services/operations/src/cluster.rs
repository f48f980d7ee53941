//! The cluster as a whole: health, brokers, quorum, disks and transactions.

use client::admin::Health;
use client::{NodeId, TopicPartition};
use serde_json::{Value as Json, json};

use crate::{Error, ErrorKind, Result, Session, time};

/// Describes the cluster. `troubles` is null if the principal may not describe it.
///
/// # Errors
/// An unreachable cluster.
pub async fn overview(session: &Session) -> Result<Json> {
    let (admin, mut health) = (session.admin().await?, Health::default());
    let troubles = match admin.gather_health(&mut health).await.map_err(Error::from) {
        Ok(()) => Some(health.troubles()),
        Err(error) if error.kind == ErrorKind::Denied => None,
        Err(error) if health.brokers.is_empty() => return Err(error),
        Err(error) => Some([error.message].into_iter().chain(health.troubles()).collect()),
    };
    // An error here is also among the troubles.
    let mirrors =
        if troubles.is_some() { crate::mirrors::list(admin).await.unwrap_or_default() } else { Vec::new() };
    let brokers = health.brokers.iter().map(|broker| {
        let size = health.sizes.iter().filter(|((id, _), _)| *id == broker.id).map(|(_, size)| size).sum::<i64>();
        json!({
            "id": broker.id.0, "address": broker.address(), "rack": broker.rack, "size": troubles.is_some().then_some(size),
            "leaders": health.partitions().filter(|partition| partition.leader == Some(broker.id)).count(),
            "replicas": health.partitions().filter(|partition| partition.replicas.contains(&broker.id)).count(),
        })
    });
    let quorum = health.quorum.iter().flat_map(|quorum| {
        let voters = quorum.voters.iter().map(|one| (one, if one.id == quorum.leader { "leader" } else { "follower" }));
        voters.chain(quorum.observers.iter().map(|one| (one, "observer"))).map(|(one, role)| {
            json!({"id": one.id.0, "role": role, "log_end": one.log_end.0, "lag": (quorum.high_watermark.0 - one.log_end.0).max(0)})
        })
    });

    Ok(json!({
        "cluster_id": admin.cluster().metadata().cluster_id, "troubles": troubles, "notices": health.notices,
        "topics": health.topics.iter().filter(|topic| !topic.name.starts_with('_')).count(), "partitions": health.partitions().count(),
        "internal_partitions": health.topics.iter().filter(|topic| topic.name.starts_with('_')).map(|topic| topic.partitions.len()).sum::<usize>(),
        "brokers": brokers.collect::<Json>(), "quorum": quorum.collect::<Json>(),
        "mirrors": mirrors.iter().map(crate::mirrors::Status::summary).collect::<Json>(),
    }))
}

/// Lists the log directories of all brokers with the size of their volumes.
///
/// # Errors
/// The principal may not describe the cluster.
pub async fn disks(session: &Session) -> Result<Vec<Json>> {
    let (admin, mut rows) = (session.admin().await?, Vec::new());
    for broker in admin.describe_cluster().await?.brokers {
        for volume in admin.describe_volumes(broker.id).await? {
            let error =
                (!volume.error.is_none()).then(|| client::Error::refused(volume.error, None).to_string());
            rows.push(json!({"broker": broker.id.0, "path": volume.path, "total": volume.total_bytes, "free": volume.usable_bytes, "error": error}));
        }
    }
    Ok(rows)
}

/// Lists the partitions whose replicas are being moved.
///
/// # Errors
/// The principal may not describe the cluster.
pub async fn moves(session: &Session) -> Result<Vec<Json>> {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Json>();
    let rows = session.admin().await?.list_reassignments().await?.into_iter().map(|(partition, one)| {
        json!({"topic": &*partition.topic, "partition": partition.partition.0, "replicas": ids(&one.replicas), "adding": ids(&one.adding), "removing": ids(&one.removing)})
    });
    Ok(rows.collect())
}

/// Starts to move a partition to these brokers, the preferred leader first. Without brokers, it cancels the move.
///
/// # Errors
/// The cluster's reason to refuse it.
pub async fn move_partition(
    session: &Session,
    partition: TopicPartition,
    brokers: Option<Vec<i32>>,
) -> Result<()> {
    let target = [(partition, brokers.map(|ids| ids.into_iter().map(NodeId).collect()))].into();
    Ok(session
        .admin()
        .await?
        .alter_reassignments(&target, true)
        .await?
        .into_iter()
        .try_for_each(|(_, result)| result)?)
}

/// Lists the transactions that are open or being completed.
///
/// # Errors
/// An unreachable cluster.
pub async fn open_transactions(session: &Session) -> Result<Vec<Json>> {
    let (admin, mut rows) = (session.admin().await?, Vec::new());
    let mut listings = admin.list_transactions(None, None).await?;
    listings.retain(|one| one.state == "Ongoing" || one.state.starts_with("Prepare"));
    for listing in listings {
        let found = admin.describe_transaction(&listing.transactional_id).await?;
        rows.push(json!({
            "id": listing.transactional_id, "state": found.state, "producer_id": found.producer_id.0, "timeout_ms": found.timeout_ms,
            "age_ms": found.started_at_ms.map(|started| (time::now_ms() - started).max(0)),
            "partitions": found.partitions.iter().map(ToString::to_string).collect::<Vec<_>>(),
        }));
    }
    Ok(rows)
}

/// Aborts a transaction and fences its producer.
///
/// # Errors
/// The cluster's reason to refuse it.
pub async fn abort_transaction(session: &Session, id: &str) -> Result<()> {
    Ok(session.admin().await?.terminate_transaction(id).await?)
}
