//! Health checks of a node, for `/readyz` and `ottla status`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::ids::NodeId;
use base::time::Now;
use metadata::image::Image;
use storage::quarantine;

use crate::broker::Broker;
use crate::partition::{PartitionHandle, PartitionShared};
use crate::repair_state::Repair;

/// A high watermark that has not moved for this long, with records waiting, is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// Partitions named in one finding.
const EXAMPLES: usize = 3;
/// The replication factor that an internal topic should have, given enough brokers.
const INTERNAL_REPLICAS: usize = 3;

/// Returns this node's problems, one sentence each. The node is ready if there are none.
pub fn node_problems(broker: &Broker, now: Now) -> Vec<String> {
    let mut problems = Vec::new();
    if broker.controller().active() == NodeId::NONE {
        problems.push("no active controller is known".to_owned());
    } else if broker
        .controller()
        .last_heartbeat()
        .is_some_and(|at| at.plus_ms(broker.config().broker_session_timeout_ms.into()) < now.mono)
    {
        problems.push("no controller has responded within broker.session.timeout.ms".to_owned());
    }
    if broker.image().broker(broker.node()).is_some_and(|own| own.fenced) {
        problems.push("the broker is fenced".to_owned());
    }
    for dir in broker.log_dirs() {
        let path = dir.path().display();
        if let Some(reason) = dir.failure() {
            problems.push(format!("log directory {path} has failed ({reason})"));
        } else if dir.is_full() {
            problems.push(format!("log directory {path} is low on disk space and refuses writes"));
        }
    }
    let is_stalled = |shared: &PartitionShared| {
        shared.waiting_since().is_some_and(|since| now.mono.since(since) >= STALLED_AFTER)
    };
    problems.extend(finding(&broker.partitions(), "the high watermark is stalled", is_stalled));
    problems
}

/// Returns the problems of this node's replicas. They do not make it unready: it must be reachable to repair
/// them.
pub fn replica_problems(broker: &Broker) -> Vec<String> {
    let (partitions, image) = (broker.partitions(), broker.image());
    let is_corrupt =
        |shared: &PartitionShared| matches!(shared.repair(), Repair::Corrupt(_) | Repair::Resigning(_));
    let is_incomplete = |shared: &PartitionShared| shared.repair().refetch_from().is_some();
    let has_leader = |shared: &PartitionShared| {
        image
            .partition(shared.topic_id, shared.index)
            .is_some_and(|partition| partition.leader != NodeId::NONE)
    };
    let waiting = "lost records and waits for a complete replica to lead (kafka-leader-election --election-type unclean elects another one)";
    let findings = [
        finding(&partitions, "a segment file was removed; restart the broker to re-fetch it", |one| {
            one.has_removed_segment.load(Ordering::Relaxed)
        }),
        finding(&partitions, "a corrupt batch is not repaired yet", is_corrupt),
        finding(&partitions, "lost records and re-fetches them", |one| is_incomplete(one) && has_leader(one)),
        finding(&partitions, waiting, |one| is_incomplete(one) && !has_leader(one)),
    ];
    let failure = partitions.iter().find_map(|handle| handle.shared.tier_failures().into_iter().next());
    let tiers = failure.and_then(|first| {
        finding(&partitions, &format!("{first} (see ottla cluster tiers)"), |one| {
            !one.tier_failures().is_empty()
        })
    });
    let store = broker.tiered_storage().map(|tiers| tiers.store_problems()).unwrap_or_default();
    findings.into_iter().chain([tiers]).flatten().chain(store.into_iter().take(EXAMPLES)).collect()
}

/// Returns cluster-wide problems, which every node reports alike.
pub fn cluster_problems(image: &Image) -> Vec<String> {
    let wanted = image.brokers().count().min(INTERNAL_REPLICAS);
    let internal = image.topics().filter(|topic| Broker::is_internal(&topic.name));
    let problems = internal.filter_map(|topic| {
        let replicas = topic.partitions.values().map(|partition| partition.replicas.len()).min()?;
        (replicas < wanted).then(|| format!("internal topic {} has replication factor {replicas}: raise it with `ottla cluster replicate {wanted}`", topic.name))
    });
    problems.collect()
}

/// Returns conditions that need attention but do not affect clients. Lists the log directories on disk.
pub fn notices(broker: &Broker) -> Vec<String> {
    let mut notices = broker.tiered_storage().map_or_else(Vec::new, |tiers| tiers.backup_problems());
    notices.truncate(EXAMPLES);
    for dir in broker.log_dirs().iter().filter(|dir| dir.is_online() && dir.disk().is_some()) {
        let (path, facts) = (dir.path().display(), broker.log_dir_facts(dir.path()));
        if !dir.is_full() && (0..facts.total_bytes / 10).contains(&facts.usable_bytes) {
            notices.push(format!("log directory {path} has less than 10 % free space"));
        }
        let strays = dir.disk().and_then(|disk| quarantine::list(disk, dir.path()).ok()).unwrap_or_default();
        let (quarantined, other): (Vec<_>, Vec<_>) =
            strays.iter().partition(|stray| stray.quarantined_at.is_some());
        for (kind, folders) in [("quarantined records", quarantined), ("stray partitions", other)] {
            let Some(first) = folders.first() else { continue };
            let bytes: u64 = folders.iter().map(|folder| folder.size_bytes).sum();
            notices.push(format!(
                "{bytes} bytes of {kind} in {} folders, such as {}",
                folders.len(),
                first.path.display()
            ));
        }
    }
    notices
}

fn finding(
    partitions: &[PartitionHandle],
    what: &str,
    applies: impl Fn(&PartitionShared) -> bool,
) -> Option<String> {
    let affected = partitions
        .iter()
        .map(|handle| &handle.shared)
        .filter(|shared| !shared.is_offline() && applies(shared));
    let mut names: Vec<String> = affected.map(|shared| shared.name().to_string()).collect();
    names.sort();
    let more =
        if names.len() > EXAMPLES { format!(" and {} more", names.len() - EXAMPLES) } else { String::new() };
    names.truncate(EXAMPLES);
    (!names.is_empty()).then(|| format!("{}{more}: {what}", names.join(", ")))
}
