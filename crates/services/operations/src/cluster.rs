//! The cluster as a whole: health, brokers, quorum, disks and transactions.

use client::{NodeId, TopicPartition};
use serde::Serialize;

use crate::status::{self, Status};
use crate::{Result, Session, mirrors, time};

/// The result of [`overview`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Overview {
    /// The cluster id.
    pub cluster_id: Option<String>,
    /// Why the cluster is unhealthy; `None` if the principal may not describe it.
    pub troubles: Option<Vec<String>>,
    /// What the brokers report without being unhealthy.
    pub notices: Vec<String>,
    /// The number of topics whose names do not begin with `_`.
    pub topics: usize,
    /// The number of all partitions.
    pub partitions: usize,
    /// The number of partitions whose topic's name begins with `_`.
    pub internal_partitions: usize,
    /// The brokers.
    pub brokers: Vec<Broker>,
    /// The voters, and then the observers.
    pub quorum: Vec<QuorumReplica>,
    /// The mirrors into this cluster.
    pub mirrors: Vec<mirrors::Summary>,
}

/// A broker and its load.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Broker {
    /// The broker's node id.
    pub id: i32,
    /// The broker's host and port.
    pub address: String,
    /// The broker's `broker.rack`.
    pub rack: Option<String>,
    /// The total size of the broker's replicas, if the principal may describe the cluster.
    pub size: Option<i64>,
    /// The number of partitions that the broker leads.
    pub leaders: usize,
    /// The number of replicas on the broker.
    pub replicas: usize,
}

/// A replica of the metadata log.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct QuorumReplica {
    /// The replica's node id.
    pub id: i32,
    /// `leader`, `follower` or `observer`.
    pub role: &'static str,
    /// The replica's log end offset.
    pub log_end: i64,
    /// How many offsets the replica is behind the high watermark.
    pub lag: i64,
}

/// A log directory.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Disk {
    /// The broker's id.
    pub broker: i32,
    /// The directory.
    pub path: String,
    /// The size of the directory's volume, in bytes.
    pub total: Option<i64>,
    /// The bytes that are still usable.
    pub free: Option<i64>,
    /// Why the directory is offline, if it is.
    pub error: Option<String>,
}

/// A partition whose replicas are being moved.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Reassignment {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The brokers of all replicas, old and new.
    pub replicas: Vec<i32>,
    /// The brokers that get a replica.
    pub adding: Vec<i32>,
    /// The brokers that lose their replica.
    pub removing: Vec<i32>,
}

/// A transaction that is open or being completed.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Transaction {
    /// The `transactional.id`.
    pub id: String,
    /// The transaction's state, such as `Ongoing`.
    pub state: String,
    /// The id of the producer.
    pub producer_id: i64,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// The time since the transaction began.
    pub age_ms: Option<i64>,
    /// The partitions in the transaction, as `TOPIC-INDEX`.
    pub partitions: Vec<String>,
}

/// Describes the cluster.
///
/// # Errors
/// An unreachable cluster.
pub async fn overview(session: &Session) -> Result<Overview> {
    let admin = session.admin().await?;
    let mut status = Status::default();
    Box::pin(status::check_cluster(admin, &mut status)).await?;
    let Status { is_cluster_healthy, report, notes, cluster: health } = status;

    let (problems, others): (Vec<_>, Vec<_>) =
        report.findings.iter().partition(|finding| finding.makes_cluster_unhealthy());

    // `troubles` is `None` if the principal may not check the cluster's health. The mirrors and the brokers' sizes are
    // then left out too.
    let troubles =
        is_cluster_healthy.map(|_| Vec::from_iter(problems.iter().map(|finding| finding.sentence())));
    let warnings = others.iter().filter(|finding| finding.subject.kind == reports::findings::Kind::Broker);
    let notices = warnings.map(|finding| finding.sentence()).chain(notes).collect();
    // A failure to list the mirrors is ignored here, because it is also among the troubles.
    let mirrors =
        if troubles.is_some() { mirrors::list(admin).await.unwrap_or_default() } else { Vec::new() };

    let brokers = health.brokers.iter().map(|broker| {
        let size =
            health.sizes.iter().filter(|((id, _), _)| *id == broker.id).map(|(_, size)| size).sum::<i64>();
        Broker {
            id: broker.id.0,
            address: broker.address(),
            rack: broker.rack.clone(),
            size: troubles.is_some().then_some(size),
            leaders: health.partitions().filter(|partition| partition.leader == Some(broker.id)).count(),
            replicas: health.partitions().filter(|partition| partition.replicas.contains(&broker.id)).count(),
        }
    });

    let quorum = health.quorum.iter().flat_map(|quorum| {
        let voters = quorum
            .voters
            .iter()
            .map(|replica| (replica, if replica.id == quorum.leader { "leader" } else { "follower" }));
        voters.chain(quorum.observers.iter().map(|replica| (replica, "observer"))).map(|(replica, role)| {
            QuorumReplica {
                id: replica.id.0,
                role,
                log_end: replica.log_end.0,
                lag: (quorum.high_watermark.0 - replica.log_end.0).max(0),
            }
        })
    });

    // Topics whose names begin with an underscore count as internal.
    Ok(Overview {
        cluster_id: admin.cluster().metadata().cluster_id.clone(),
        troubles: troubles.clone(),
        notices,
        topics: health.topics.iter().filter(|topic| !topic.name.starts_with('_')).count(),
        partitions: health.partitions().count(),
        internal_partitions: health
            .topics
            .iter()
            .filter(|topic| topic.name.starts_with('_'))
            .map(|topic| topic.partitions.len())
            .sum::<usize>(),
        brokers: brokers.collect(),
        quorum: quorum.collect(),
        mirrors: mirrors.iter().map(mirrors::Status::summary).collect(),
    })
}

/// Lists the log directories of all brokers with the size of their volumes.
///
/// # Errors
/// The principal may not describe the cluster.
pub async fn disks(session: &Session) -> Result<Vec<Disk>> {
    let (admin, mut rows) = (session.admin().await?, Vec::new());
    for broker in admin.describe_cluster().await?.brokers {
        for volume in admin.describe_volumes(broker.id).await? {
            let error =
                (!volume.error.is_none()).then(|| client::Error::refused(volume.error, None).to_string());
            rows.push(Disk {
                broker: broker.id.0,
                path: volume.path,
                total: volume.total_bytes,
                free: volume.usable_bytes,
                error,
            });
        }
    }
    Ok(rows)
}

/// Lists the partitions whose replicas are being moved.
///
/// # Errors
/// The principal may not describe the cluster.
pub async fn moves(session: &Session) -> Result<Vec<Reassignment>> {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    let rows = session.admin().await?.list_reassignments().await?.into_iter().map(|(partition, moving)| {
        Reassignment {
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            replicas: ids(&moving.replicas),
            adding: ids(&moving.adding),
            removing: ids(&moving.removing),
        }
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
pub async fn open_transactions(session: &Session) -> Result<Vec<Transaction>> {
    let (admin, mut rows) = (session.admin().await?, Vec::new());
    let mut listings = admin.list_transactions(None, None).await?;
    listings.retain(|listing| listing.state == "Ongoing" || listing.state.starts_with("Prepare"));
    for listing in listings {
        let found = admin.describe_transaction(&listing.transactional_id).await?;
        rows.push(Transaction {
            id: listing.transactional_id,
            state: found.state,
            producer_id: found.producer_id.0,
            timeout_ms: found.timeout_ms,
            age_ms: found.started_at_ms.map(|started| (time::now_ms() - started).max(0)),
            partitions: found.partitions.iter().map(ToString::to_string).collect(),
        });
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
