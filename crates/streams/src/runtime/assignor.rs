//! The task assignor: balanced and sticky, because moving a task means restoring its state. This module does no I/O.
//!
//! Invariant: each task is active on exactly one member, task counts differ by at most one, and the result
//! does not depend on the order of the members.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::task::TaskId;

/// A member's subscription data in JoinGroup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Info {
    /// The member's process id. A standby is never placed in the same process as its active task.
    pub(crate) process: String,
    /// The member's current active tasks.
    pub(crate) active: BTreeSet<TaskId>,
    /// The member's current standby tasks.
    pub(crate) standby: BTreeSet<TaskId>,
    /// The member's `application.server` address.
    #[serde(default)]
    pub(crate) server: Option<String>,
}

/// A member's assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) active: BTreeSet<TaskId>,
    /// The standby tasks, whose state the member replicates for failover.
    pub(crate) standby: BTreeSet<TaskId>,
    /// The `application.server` addresses of all members.
    #[serde(default)]
    pub(crate) servers: BTreeSet<String>,
    /// The total number of tasks in the group's assignment.
    #[serde(default)]
    pub(crate) tasks: usize,
    /// The application's instances with their stateful tasks. Empty if the leader runs an earlier release.
    #[serde(default)]
    pub(crate) hosts: Hosts,
}

impl Assignment {
    /// Returns the hosts, with this member's instance under the id `process`. A static member inherits its assignment,
    /// which may name the instance by an earlier process id.
    pub(crate) fn hosts_seen_by(&self, process: &str) -> Hosts {
        let name = |id: &str, host: &Host| {
            if host.active.is_disjoint(&self.active) { id } else { process }.to_owned()
        };
        self.hosts.iter().map(|(id, host)| (name(id, host), host.clone())).collect()
    }
}

/// The instances of an application, by process id.
pub(crate) type Hosts = BTreeMap<String, Host>;

/// An instance, with the active tasks of all its threads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Host {
    pub(crate) server: Option<String>,
    pub(crate) active: BTreeSet<TaskId>,
}

/// Groups the `stateful` tasks of an assignment by instance.
pub(crate) fn hosts(
    members: &BTreeMap<String, Info>,
    shares: &BTreeMap<String, Assignment>,
    stateful: &BTreeSet<TaskId>,
) -> Hosts {
    let mut hosts = Hosts::new();
    for (id, info) in members {
        let host = hosts.entry(info.process.clone()).or_default();
        host.server.clone_from(&info.server);
        host.active.extend(shares[id].active.intersection(stateful));
    }
    hosts
}

/// Assigns the tasks to the members, by member id. Each `stateful` task also gets up to `standby_replicas` standbys,
/// in other processes.
pub(crate) fn assign(
    members: &BTreeMap<String, Info>,
    tasks: &BTreeSet<TaskId>,
    stateful: &BTreeSet<TaskId>,
    standby_replicas: usize,
) -> BTreeMap<String, Assignment> {
    let mut shares: BTreeMap<String, Assignment> =
        members.keys().map(|id| (id.clone(), Assignment::default())).collect();
    if members.is_empty() {
        return shares;
    }

    let quota = tasks.len() / members.len();
    // This many members get one extra task.
    let mut extra_slots = tasks.len() % members.len();
    let mut try_assign = |shares: &mut BTreeMap<String, Assignment>, id: &str, task: TaskId| {
        let share = shares.get_mut(id).expect("every member has an assignment");
        let has_room = share.active.len() < quota || share.active.len() == quota && extra_slots > 0;
        if has_room {
            extra_slots -= usize::from(share.active.len() == quota);
            share.active.insert(task);
        }
        has_room
    };

    // A task stays with its current owner, if that member has room.
    let mut unassigned = Vec::new();
    for task in tasks {
        let owner = members.iter().find(|(_, info)| info.active.contains(task));
        if !owner.is_some_and(|(id, _)| try_assign(&mut shares, id, *task)) {
            unassigned.push(*task);
        }
    }

    // Any other task goes to a member that has its standby, or else to the least loaded member.
    for task in unassigned {
        let mut standbys: Vec<_> = members.iter().filter(|(_, info)| info.standby.contains(&task)).collect();
        standbys.sort_by_key(|(id, _)| shares[*id].active.len());
        if standbys.iter().any(|(id, _)| try_assign(&mut shares, id, task)) {
            continue;
        }
        let least_loaded =
            shares.iter().min_by_key(|(_, share)| share.active.len()).map(|(id, _)| id.clone());
        let is_assigned = least_loaded.is_some_and(|id| try_assign(&mut shares, &id, task));
        assert!(is_assigned, "the least loaded member has capacity");
    }

    // Each replica of a task is in another process. Members that already have the task's state are preferred.
    for task in stateful.intersection(tasks) {
        let owner = shares.iter().find(|(_, share)| share.active.contains(task));
        let mut processes = BTreeSet::from([&members[owner.expect("every task has a member").0].process]);
        for _ in 0..standby_replicas {
            let others = members.iter().filter(|(_, info)| !processes.contains(&info.process));
            let best = others.min_by_key(|(id, info)| {
                let has_state = info.standby.contains(task) || info.active.contains(task);
                (!has_state, shares[*id].standby.len())
            });
            let Some((id, info)) = best else { break };
            processes.insert(&info.process);
            shares.get_mut(id).expect("every member has an assignment").standby.insert(*task);
        }
    }

    // Every member learns the `application.server` addresses of all members.
    let servers: BTreeSet<_> = members.values().filter_map(|info| info.server.clone()).collect();
    shares.values_mut().for_each(|share| share.servers.clone_from(&servers));
    shares
}

/// Like [`assign`], but the `colocated` tasks count as one task, and stay together.
pub(crate) fn assign_colocated(
    members: &BTreeMap<String, Info>,
    tasks: &BTreeSet<TaskId>,
    stateful: &BTreeSet<TaskId>,
    standby_replicas: usize,
    colocated: &BTreeSet<TaskId>,
) -> BTreeMap<String, Assignment> {
    // One task, stateful if possible, stands in for all colocated tasks during the assignment.
    let Some(proxy) = colocated.intersection(stateful).chain(colocated).next() else {
        return assign(members, tasks, stateful, standby_replicas);
    };
    let units = tasks.difference(colocated).chain([proxy]).copied().collect();
    let mut shares = assign(members, &units, stateful, standby_replicas);

    for share in shares.values_mut() {
        if share.active.contains(proxy) {
            share.active.extend(colocated);
        }
        if share.standby.contains(proxy) {
            share.standby.extend(colocated.intersection(stateful));
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tasks(count: i32) -> BTreeSet<TaskId> {
        (0..count).map(|partition| TaskId { subtopology: 0, partition }).collect()
    }

    fn info(process: &str, share: &Assignment) -> Info {
        let (active, standby) = (share.active.clone(), share.standby.clone());
        Info { process: process.to_owned(), active, standby, server: Some(format!("{process}:80")) }
    }

    fn moved(before: &BTreeMap<String, Assignment>, after: &BTreeMap<String, Assignment>) -> usize {
        let kept = |(id, share): (&String, &Assignment)| {
            before.get(id).map_or(0, |before| share.active.intersection(&before.active).count())
        };
        after.values().map(|share| share.active.len()).sum::<usize>() - after.iter().map(kept).sum::<usize>()
    }

    /// After each membership change the assignment is balanced, and only the necessary tasks have moved.
    #[test]
    fn tasks_stay_where_their_state_is() {
        let all = tasks(10);
        let mut shares: BTreeMap<String, Assignment> = BTreeMap::new();
        let check = |shares: &mut BTreeMap<String, Assignment>, ids: &[&str], moves: usize| {
            let join = |id: &&str| {
                let share = shares.get(*id).cloned().unwrap_or_default();
                ((*id).to_owned(), info(id, &share))
            };
            let members: BTreeMap<_, _> = ids.iter().map(join).collect();
            let after = assign(&members, &all, &all, 1);
            let sizes: Vec<_> = after.values().map(|share| share.active.len()).collect();
            assert!(sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1, "{sizes:?}");
            assert_eq!(sizes.iter().sum::<usize>(), 10);
            assert_eq!(moved(shares, &after), moves, "{ids:?}");
            assert!(after.values().all(|share| share.servers.len() == ids.len()));
            if ids.len() > 1 {
                assert_eq!(after.values().map(|share| share.standby.len()).sum::<usize>(), 10);
                assert!(after.values().all(|share| share.active.is_disjoint(&share.standby)));
            }
            *shares = after;
        };
        check(&mut shares, &["a"], 10);
        check(&mut shares, &["a", "b"], 5);
        check(&mut shares, &["a", "b", "c"], 3);
        check(&mut shares, &["a", "b", "c"], 0);
        let copies = shares["a"].active.clone();
        let heirs: BTreeSet<_> = ["b", "c"]
            .iter()
            .flat_map(|id| &shares[*id].standby)
            .filter(|task| copies.contains(task))
            .copied()
            .collect();
        assert_eq!(heirs, copies, "each of its tasks has a copy elsewhere");
        check(&mut shares, &["b", "c"], 4);
        check(&mut shares, &["b"], 5);
    }

    #[test]
    fn more_members_than_tasks_leave_some_idle() {
        let members =
            ["a", "b", "c"].map(|id| (id.to_owned(), Info { process: id.to_owned(), ..Info::default() }));
        let shares = assign(&members.into(), &tasks(2), &BTreeSet::new(), 1);
        let sizes: Vec<_> = shares.values().map(|share| share.active.len()).collect();
        assert_eq!(sizes, [1, 1, 0]);
    }
}
