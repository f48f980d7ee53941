//! The `sticky` assignor of streams groups.
//!
//! Members' active tasks differ in number by at most one. A task stays with its member if the balance allows it, and
//! otherwise prefers a member that has a standby of it. The standbys of a stateful task go to other processes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::group::{Task, Tasks};

/// A member as the assignor sees it: its process id and its previous target assignment.
pub(super) struct Candidate<'a> {
    pub(super) process: &'a str,
    pub(super) previous: Arc<Tasks>,
}

/// Returns the tasks of each candidate. `tasks` maps each task to whether it is stateful.
pub(super) fn assign(
    tasks: &BTreeMap<Task, bool>,
    candidates: &[Candidate<'_>],
    standby_replicas: usize,
) -> Vec<Tasks> {
    let mut targets = vec![Tasks::default(); candidates.len()];
    if candidates.is_empty() {
        return targets;
    }

    let owners = assign_active(tasks, candidates);
    for (task, member) in &owners {
        targets[*member].active.insert((*task).clone());
    }

    // A standby goes to a member that had the task before, or else to the least loaded member. No process holds a task
    // twice.
    let stateful = || owners.iter().filter(|(task, _)| standby_replicas > 0 && tasks[**task]);
    let quota = (tasks.len() + stateful().count() * standby_replicas).div_ceil(candidates.len());
    let mut loads = Loads::new(targets.iter().map(|target| target.active.len()));
    let previous = previous_holders(candidates);
    for (task, owner) in stateful() {
        let mut processes = BTreeSet::from([candidates[*owner].process]);
        for _ in 0..standby_replicas {
            let is_free = |member: &usize| !processes.contains(candidates[*member].process);
            let sticky = previous
                .get(*task)
                .into_iter()
                .flatten()
                .copied()
                .find(|member| is_free(member) && loads.by_member[*member] < quota);

            // If every process holds the task already, the task gets fewer standbys than configured.
            let Some(member) = sticky.or_else(|| loads.ascending().find(is_free)) else { break };
            processes.insert(candidates[member].process);
            targets[member].standby.insert((*task).clone());
            loads.add(member);
        }
    }
    targets
}

/// Returns the index of the candidate that runs each task as active.
fn assign_active<'t>(
    tasks: &'t BTreeMap<Task, bool>,
    candidates: &[Candidate<'_>],
) -> BTreeMap<&'t Task, usize> {
    // Each member gets `quota` tasks, and `extra` members get one more.
    let quota = tasks.len() / candidates.len();
    let mut extra = tasks.len() % candidates.len();
    let mut loads = Loads::new(candidates.iter().map(|_| 0));
    let mut owners = BTreeMap::new();

    // Tasks are visited partition by partition, so that a member that gives tasks away keeps a share of each
    // subtopology.
    let mut by_partition: Vec<&Task> = tasks.keys().collect();
    by_partition.sort_by_key(|(_, partition)| *partition);
    let previous = previous_holders(candidates);

    // Tasks first stay with their active member, and then move to a member that had a standby of them.
    for keeps_role in [true, false] {
        for task in &by_partition {
            let holders = previous.get(*task).into_iter().flatten().copied();
            let mut holders =
                holders.filter(|member| !keeps_role || candidates[*member].previous.active.contains(*task));
            let has_room = |member: &usize| loads.by_member[*member] < quota + usize::from(extra > 0);
            if let Some(member) = holders.find(has_room).filter(|_| !owners.contains_key(task)) {
                // A task beyond the quota uses up one of the extra places.
                extra -= usize::from(loads.by_member[member] == quota);
                owners.insert(*task, member);
                loads.add(member);
            }
        }
    }

    // The remaining tasks go to the least loaded members.
    for task in tasks.keys() {
        let least_loaded = loads.ascending().next();
        if let Some(member) = least_loaded.filter(|_| !owners.contains_key(task)) {
            owners.insert(task, member);
            loads.add(member);
        }
    }
    owners
}

/// Returns the members that had each task, with the active member first.
fn previous_holders<'a>(candidates: &'a [Candidate<'_>]) -> BTreeMap<&'a Task, Vec<usize>> {
    let mut holders: BTreeMap<&Task, Vec<usize>> = BTreeMap::new();
    for (member, candidate) in candidates.iter().enumerate() {
        for task in &candidate.previous.active {
            holders.entry(task).or_default().insert(0, member);
        }
        for task in &candidate.previous.standby {
            holders.entry(task).or_default().push(member);
        }
    }
    holders
}

/// The number of tasks of each member.
struct Loads {
    by_member: Vec<usize>,
    /// Pairs of a load and a member, least loaded first.
    sorted: BTreeSet<(usize, usize)>,
}

impl Loads {
    fn new(loads: impl Iterator<Item = usize>) -> Self {
        let by_member: Vec<usize> = loads.collect();
        Self { sorted: by_member.iter().copied().zip(0..).collect(), by_member }
    }

    fn ascending(&self) -> impl Iterator<Item = usize> + use<'_> {
        self.sorted.iter().map(|(_, member)| *member)
    }

    fn add(&mut self, member: usize) {
        self.sorted.remove(&(self.by_member[member], member));
        self.by_member[member] += 1;
        self.sorted.insert((self.by_member[member], member));
    }
}
