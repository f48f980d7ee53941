//! Moves of replicas between the log directories of a broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::admin::Admin;
use tokio::time::{Instant, sleep};

use super::plan::{Plan, Replica, plural};
use crate::console::Console;
use crate::failure::{Result, failed};

/// A replica's current and future log directory.
#[derive(Clone, Debug, Default)]
struct ReplicaDirs {
    current: Option<String>,
    future: Option<String>,
}

/// Returns the current directory of each replica that a plan names, except on brokers that are down.
pub(super) async fn of(admin: &Admin, plan: &Plan) -> Result<BTreeMap<Replica, String>> {
    let brokers: BTreeSet<NodeId> = plan.partitions.values().flatten().copied().collect();
    let replica_dirs = replica_dirs(admin, brokers).await?;
    let is_in_plan = |(broker, partition): &Replica| {
        plan.partitions.get(partition).is_some_and(|replicas| replicas.contains(broker))
    };
    let replica_dirs = replica_dirs.into_iter().filter(|(replica, _)| is_in_plan(replica));
    Ok(replica_dirs.filter_map(|(replica, dirs)| Some((replica, dirs.current?))).collect())
}

async fn replica_dirs(admin: &Admin, brokers: BTreeSet<NodeId>) -> Result<BTreeMap<Replica, ReplicaDirs>> {
    let alive: BTreeSet<NodeId> =
        admin.describe_cluster().await?.brokers.into_iter().map(|broker| broker.id).collect();
    let mut replica_dirs: BTreeMap<Replica, ReplicaDirs> = BTreeMap::new();
    for broker in brokers.intersection(&alive) {
        for dir in admin.describe_log_dirs(*broker).await? {
            for row in dir.partitions {
                let dirs = replica_dirs.entry((*broker, row.partition)).or_default();
                let side = if row.is_future { &mut dirs.future } else { &mut dirs.current };
                *side = Some(dir.path.clone());
            }
        }
    }
    Ok(replica_dirs)
}

async fn dirs_of_wanted(
    admin: &Admin,
    wanted: &BTreeMap<Replica, String>,
) -> Result<BTreeMap<Replica, ReplicaDirs>> {
    match wanted.is_empty() {
        true => Ok(BTreeMap::new()),
        false => replica_dirs(admin, wanted.keys().map(|(broker, _)| *broker).collect()).await,
    }
}

/// Requests the moves, and retries until each broker has the replica.
pub(super) async fn begin(
    admin: &Admin,
    wanted: &BTreeMap<Replica, String>,
    timeout_ms: Option<u64>,
    console: &mut Console,
) -> Result<()> {
    let deadline = Instant::now() + Duration::from_millis(timeout_ms.unwrap_or(10_000));
    let mut pending = wanted.clone();
    while !pending.is_empty() {
        let brokers: BTreeSet<NodeId> = pending.keys().map(|(broker, _)| *broker).collect();
        for broker in brokers {
            let of_broker = pending.iter().filter(|((id, _), _)| *id == broker);
            let replicas: Vec<_> =
                of_broker.map(|((_, partition), dir)| (partition.clone(), dir.clone())).collect();
            for (partition, code) in admin.alter_replica_log_dirs(broker, &replicas).await? {
                match code {
                    ErrorCode::NONE => {
                        let replica = (broker, partition);
                        let dir = pending.remove(&replica).unwrap_or_default();
                        console.line(format_args!(
                            "Successfully started moving log directory to {dir} for replica {} with broker {broker} ",
                            replica.1
                        ));
                    }
                    // The broker has not created the replica yet.
                    ErrorCode::REPLICA_NOT_AVAILABLE => {}
                    code => {
                        return failed(format!(
                            "Failed to alter dir for {partition}-{broker}: {}",
                            code.message()
                        ));
                    }
                }
            }
        }

        if !pending.is_empty() && Instant::now() >= deadline {
            let suffix = plural(pending.len());
            let names: Vec<_> =
                pending.keys().map(|(broker, partition)| format!("{partition}-{broker}")).collect();
            return failed(format!(
                "Timed out before log directory move{suffix} could be started for: {}",
                names.join(",")
            ));
        }
        if !pending.is_empty() {
            sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

/// Prints the state of the moves. Returns whether any is in progress.
pub(super) async fn verify(
    admin: &Admin,
    wanted: &BTreeMap<Replica, String>,
    console: &mut Console,
) -> Result<bool> {
    let replica_dirs = dirs_of_wanted(admin, wanted).await?;
    let mut are_moving = false;
    for ((broker, partition), target) in wanted {
        let dirs = replica_dirs.get(&(*broker, partition.clone())).cloned().unwrap_or_default();
        let replica = format!("{partition}-{broker}");

        // A future directory is the one that the replica is being moved to.
        match (dirs.current, dirs.future) {
            (None, _) => console.line(format_args!(
                "Partition {partition} is not found in any live log dir on broker {broker}. There is likely an offline log \
                 directory on the broker."
            )),
            (Some(current), None) if current == *target => {
                console.line(format_args!("Reassignment of replica {replica} completed successfully."));
            }
            (Some(current), None) => console.line(format_args!(
                "Partition {partition} on broker {broker} is not being moved from log dir {current} to {target}."
            )),
            (Some(_), Some(future)) if future == *target => {
                are_moving = true;
                console.line(format_args!("Reassignment of replica {replica} is still in progress."));
            }
            (Some(_), Some(future)) => {
                are_moving = true;
                console.line(format_args!(
                    "Partition {partition} on broker {broker} is being moved to log dir {future} instead of {target}."
                ));
            }
        }
    }

    if wanted.is_empty() {
        console.line(format_args!(""));
    }
    Ok(are_moving)
}

/// Cancels the moves in progress, by moving each replica to its current directory.
pub(super) async fn cancel_moves(
    admin: &Admin,
    wanted: &BTreeMap<Replica, String>,
    timeout_ms: Option<u64>,
    console: &mut Console,
) -> Result<()> {
    let replica_dirs = dirs_of_wanted(admin, wanted).await?;
    let moving = replica_dirs
        .into_iter()
        .filter(|(replica, dirs)| wanted.contains_key(replica) && dirs.future.is_some());
    let back: BTreeMap<Replica, String> =
        moving.filter_map(|(replica, dirs)| Some((replica, dirs.current?))).collect();
    if back.is_empty() {
        console.data(b"None of the specified partition moves are active.");
        return Ok(());
    }
    begin(admin, &back, timeout_ms, console).await
}
