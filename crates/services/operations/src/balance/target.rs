//! Finds the layout that comes closest to a goal, given what cannot be copied and what does not fit. This module does
//! no I/O.
//!
//! Invariant: a replica that cannot be replaced stays assigned, and its partition is listed as an obstacle.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster_layout::Survey;
use super::plan::{self, Layout, Role};
use super::space;

/// After this many attempts, a broker that overflowed gets only the replicas that fitted.
const ATTEMPTS_WITH_SMALLER_REPLICAS: usize = 2;

/// Where the replicas go. Partitions and brokers are indexes of the survey.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) layout: Layout,
    /// The log directory of each new replica, by partition and broker.
    pub(super) directories: BTreeMap<(usize, usize), String>,
    /// The lost replicas that are recreated on their own broker, by partition and broker.
    pub(super) recreated: BTreeSet<(usize, usize)>,
    /// Why partitions do not reach the goal, one sentence each.
    pub(super) obstacles: Vec<String>,
}

/// Finds the target layout. With `balances`, the load is also evened out.
pub(super) fn find(survey: &Survey, balances: bool) -> Target {
    let mut too_small = vec![Vec::new(); survey.partitions.len()];
    let mut attempts = 0;
    loop {
        let mut target = solve(survey, &too_small, balances);
        let overflowing = allocate(survey, &mut target);
        if overflowing.is_empty() {
            return target;
        }

        // Plan again, with each overflowing broker excluded for the partitions that do not fit on it.
        attempts += 1;
        for (broker, room) in overflowing {
            for (index, partition) in survey.layout.partitions.iter().enumerate() {
                let is_refused = partition.bytes >= room || attempts > ATTEMPTS_WITH_SMALLER_REPLICAS;
                let is_placed = target.directories.contains_key(&(index, broker))
                    || partition.replicas.contains(&broker)
                        && !survey.partitions[index].lost.contains(&broker);
                if is_refused && !is_placed && !too_small[index].contains(&broker) {
                    too_small[index].push(broker);
                }
            }
        }
    }
}

/// Places the replicas, without choosing directories. `too_small` lists, for each partition, the brokers that lack the
/// space for it. With `balances`, the replicas are also spread over racks, and the load is evened out.
fn solve(survey: &Survey, too_small: &[Vec<usize>], balances: bool) -> Target {
    let mut movable = Layout { brokers: survey.layout.brokers.clone(), partitions: Vec::new() };
    let (mut staying, mut obstacles) = (Vec::new(), Vec::new());

    // `submitted` has the replicas that the partition will have once a reassignment in flight ends.
    for (index, (current, submitted)) in survey.partitions.iter().zip(&survey.layout.partitions).enumerate() {
        let must_leave = |broker: &usize| {
            current.lost.contains(broker) || survey.layout.brokers[*broker].role == Role::Draining
        };
        if !current.has_leader {
            if submitted.replicas.iter().any(must_leave) || submitted.replicas.len() < submitted.factor {
                obstacles.push(format!(
                    "{} has no leader, so its records cannot be copied. Start one of its brokers, or delete the topic.",
                    current.name
                ));
            }
            continue;
        }

        // A lost replica goes to another broker if possible, and is otherwise recreated on its own broker.
        // `candidates` counts the brokers on which the partition may have replicas.
        let mut partition = submitted.clone();
        partition.replicas.retain(|broker| !current.lost.contains(broker));
        partition.excluded = [&too_small[index][..], &current.lost].concat();
        if current.may_recreate && movable.candidates(&partition) < partition.factor {
            partition.excluded.clone_from(&too_small[index]);
        }

        // With too few brokers, some replicas that should leave must stay.
        let missing = partition.factor.saturating_sub(movable.candidates(&partition));
        let is_recreated = |broker: &usize| {
            !partition.excluded.contains(broker) && survey.layout.brokers[*broker].role == Role::Active
        };
        let mut stays: Vec<usize> = submitted
            .replicas
            .iter()
            .copied()
            .filter(|broker| must_leave(broker) && !is_recreated(broker))
            .collect();
        // Replicas that still have their records are the first to stay.
        stays.sort_by_key(|broker| current.lost.contains(broker) || !survey.brokers[*broker].is_up);
        stays.truncate(missing);
        if missing > 0 {
            obstacles.push(shortage(survey, index, partition.factor - missing, &too_small[index]));
        }
        partition.replicas.retain(|broker| !stays.contains(broker));
        partition.factor -= missing;
        movable.partitions.push(partition);
        staying.push((index, stays));
    }

    plan::solve(&mut movable, balances);
    let (mut layout, mut recreated) = (survey.layout.clone(), BTreeSet::new());
    for (solved, (index, stays)) in movable.partitions.into_iter().zip(staying) {
        let (lost, replicas) = (&survey.partitions[index].lost, &mut layout.partitions[index].replicas);
        recreated.extend(
            solved.replicas.iter().filter(|broker| lost.contains(broker)).map(|broker| (index, *broker)),
        );

        // If some replicas must stay and no broker is new, the partition keeps its replicas as they are.
        if stays.is_empty() || solved.replicas.iter().any(|broker| !replicas.contains(broker)) {
            *replicas = [solved.replicas, stays].concat();
        }
    }
    Target { layout, directories: BTreeMap::new(), recreated, obstacles }
}

/// Explains why a partition cannot get all its replicas.
fn shortage(survey: &Survey, index: usize, available: usize, too_small: &[usize]) -> String {
    let (name, partition) = (&survey.partitions[index].name, &survey.layout.partitions[index]);
    let Some(broker) = too_small.first().map(|broker| &survey.brokers[*broker]) else {
        return format!(
            "{name} needs {} replicas, and only {available} brokers would be available.",
            partition.factor
        );
    };
    format!(
        "{name} has {} MiB and fits into no log directory of broker {}: the largest has {} MiB free for all moves.",
        partition.bytes.div_ceil(1 << 20),
        broker.id,
        space::largest_room(&broker.directories) >> 20
    )
}

/// Chooses the directories of the new replicas, the largest first. Returns the brokers on which some do not fit, each with
/// its largest remaining room. The replicas that leave a broker free nothing, because they may be the last to move.
fn allocate(survey: &Survey, target: &mut Target) -> Vec<(usize, u64)> {
    let mut directories: Vec<_> = survey.brokers.iter().map(|broker| broker.directories.clone()).collect();
    let mut new = Vec::new();
    for (index, partition) in target.layout.partitions.iter().enumerate() {
        let current = &survey.partitions[index];
        for &broker in &partition.replicas {
            if !survey.layout.partitions[index].replicas.contains(&broker)
                || target.recreated.contains(&(index, broker))
            {
                new.push((partition.bytes, index, broker));
            } else if !current.replicas.contains(&survey.brokers[broker].id) {
                // A move in flight still needs space for the bytes that it has not copied yet.
                for dir in &mut directories[broker] {
                    let rest =
                        dir.sizes.get(&current.name).map_or(0, |size| partition.bytes.saturating_sub(*size));
                    dir.room = dir.room.saturating_sub(rest);
                }
            }
        }
    }

    new.sort_unstable_by(|a, b| b.cmp(a));
    let mut overflowing = BTreeSet::new();
    for (bytes, index, broker) in new {
        match space::allocate(&mut directories[broker], &survey.partitions[index].name, bytes) {
            Some(path) => _ = target.directories.insert((index, broker), path.to_owned()),
            None => _ = overflowing.insert(broker),
        }
    }
    overflowing.into_iter().map(|broker| (broker, space::largest_room(&directories[broker]))).collect()
}

#[cfg(test)]
mod tests;
