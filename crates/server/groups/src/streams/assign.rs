//! The `sticky` assignor of streams groups.
//!
//! Members' active tasks differ in number by at most one. A task stays with its member if that allows it, and
//! otherwise prefers a member that has a standby of it. The standbys of a stateful task go to other
//! processes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::group::{Task, Tasks};

pub(super) struct Candidate<'a> {
    pub(super) process: &'a str,
    pub(super) previous: Arc<Tasks>,
}

/// Returns the tasks of each candidate. `tasks` says whether each is stateful.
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
    owners.iter().for_each(|(task, member)| _ = targets[*member].active.insert((*task).clone()));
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
                .find(|member| is_free(member) && loads.of[*member] < quota);
            let Some(member) = sticky.or_else(|| loads.ascending().find(is_free)) else { break };
            processes.insert(candidates[member].process);
            targets[member].standby.insert((*task).clone());
            loads.add(member);
        }
    }
    targets
}

fn assign_active<'t>(
    tasks: &'t BTreeMap<Task, bool>,
    candidates: &[Candidate<'_>],
) -> BTreeMap<&'t Task, usize> {
    let (quota, mut extra) = (tasks.len() / candidates.len(), tasks.len() % candidates.len());
    let mut loads = Loads::new(candidates.iter().map(|_| 0));
    let mut owners = BTreeMap::new();
    // Partition by partition, so that a member that gives tasks away keeps a share of each subtopology.
    let mut by_partition: Vec<&Task> = tasks.keys().collect();
    by_partition.sort_by_key(|(_, partition)| *partition);
    let previous = previous_holders(candidates);
    for keeps_role in [true, false] {
        for task in &by_partition {
            let holders = previous.get(*task).into_iter().flatten().copied();
            let mut holders =
                holders.filter(|member| !keeps_role || candidates[*member].previous.active.contains(*task));
            let has_room = |member: &usize| loads.of[*member] < quota + usize::from(extra > 0);
            if let Some(member) = holders.find(has_room).filter(|_| !owners.contains_key(task)) {
                extra -= usize::from(loads.of[member] == quota);
                owners.insert(*task, member);
                loads.add(member);
            }
        }
    }
    for task in tasks.keys() {
        let least_loaded = loads.ascending().next();
        if let Some(member) = least_loaded.filter(|_| !owners.contains_key(task)) {
            owners.insert(task, member);
            loads.add(member);
        }
    }
    owners
}

/// The members that had each task: the active one first.
fn previous_holders<'a>(candidates: &'a [Candidate<'_>]) -> BTreeMap<&'a Task, Vec<usize>> {
    let mut holders: BTreeMap<&Task, Vec<usize>> = BTreeMap::new();
    for (member, candidate) in candidates.iter().enumerate() {
        candidate.previous.active.iter().for_each(|task| holders.entry(task).or_default().insert(0, member));
        candidate.previous.standby.iter().for_each(|task| holders.entry(task).or_default().push(member));
    }
    holders
}

/// The number of tasks of each member.
struct Loads {
    of: Vec<usize>,
    sorted: BTreeSet<(usize, usize)>,
}

impl Loads {
    fn new(loads: impl Iterator<Item = usize>) -> Self {
        let of: Vec<usize> = loads.collect();
        Self { sorted: of.iter().copied().zip(0..).collect(), of }
    }

    fn ascending(&self) -> impl Iterator<Item = usize> + use<'_> {
        self.sorted.iter().map(|(_, member)| *member)
    }

    fn add(&mut self, member: usize) {
        self.sorted.remove(&(self.of[member], member));
        self.of[member] += 1;
        self.sorted.insert((self.of[member], member));
    }
}
