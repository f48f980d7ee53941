//! The leader's assignor: incremental cooperative rebalancing (KIP-415), which moves as few connectors and
//! tasks as possible. Unlike Kafka's, it reassigns a lost worker's share at once, without a scheduled
//! rebalance delay.

use std::collections::{BTreeMap, BTreeSet};

use super::protocol::Work;
use crate::status::TaskId;
use crate::store::{Snapshot, Target};

/// The newly assigned and the revoked work of each member.
pub(super) type Decided = BTreeMap<String, (Work, Work)>;

/// Returns all connectors and tasks that should run in the cluster.
pub(super) fn work_of(configs: &Snapshot) -> Work {
    let connectors: BTreeSet<_> = configs.connectors.keys().cloned().collect();
    let running = connectors.iter().filter(|name| configs.target(name) != Target::Stopped);
    let tasks = running
        .flat_map(|name| (0..configs.tasks_of(name).len()).map(move |task| TaskId::new(name.clone(), task)));
    Work { tasks: tasks.collect(), connectors }
}

/// Balances `all` across the members, given their current assignments.
///
/// Unassigned work goes to the least loaded member. An overloaded member's excess is revoked, and is
/// reassigned in the next generation, once it has stopped.
pub(super) fn decide(all: &Work, members: &BTreeMap<String, Work>) -> Decided {
    let connectors = share(&all.connectors, members, |work| &work.connectors);
    let tasks = share(&all.tasks, members, |work| &work.tasks);
    let decisions = members.keys().map(|member| {
        let (mut new, mut revoked) = (Work::default(), Work::default());
        (new.connectors, revoked.connectors) = connectors[member].clone();
        (new.tasks, revoked.tasks) = tasks[member].clone();
        (member.clone(), (new, revoked))
    });
    decisions.collect()
}

/// The newly assigned and the revoked items of each member.
type Shares<T> = BTreeMap<String, (BTreeSet<T>, BTreeSet<T>)>;

/// Balances one kind of work, which is connectors or tasks. `of` selects that kind from a member's work.
fn share<T: Ord + Clone>(
    all: &BTreeSet<T>,
    members: &BTreeMap<String, Work>,
    of: impl Fn(&Work) -> &BTreeSet<T>,
) -> Shares<T> {
    let mut free = all.clone();
    let mut shares = Shares::new();
    let mut kept: BTreeMap<&String, Vec<T>> = BTreeMap::new();
    for (member, work) in members {
        // Revoke work that no longer exists or that an earlier member also runs. A member's share is a pair: its newly
        // assigned items (`.0`) and its revoked ones (`.1`).
        let (keep, revoked) = of(work).iter().cloned().partition::<Vec<_>, _>(|item| free.remove(item));
        shares.insert(member.clone(), (BTreeSet::new(), revoked.into_iter().collect()));
        kept.insert(member, keep);
    }
    if members.is_empty() {
        return shares;
    }

    // Loads differ by at most one. `larger` members get one extra, preferably those that already have it.
    let (least, mut larger) = (all.len() / members.len(), all.len() % members.len());
    for (member, keep) in &mut kept {
        let most = if keep.len() > least && larger > 0 {
            larger -= 1;
            least + 1
        } else {
            least
        };
        let excess = keep.split_off(keep.len().min(most));
        shares.get_mut(*member).expect("the member has an entry").1.extend(excess);
    }

    // Only work that nobody runs is assigned now. Revoked work must stop first.
    for item in free {
        let (member, keep) = kept.iter_mut().min_by_key(|(_, keep)| keep.len()).expect("there are members");
        shares.get_mut(*member).expect("the member has an entry").0.insert(item.clone());
        keep.push(item);
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tasks(count: usize) -> Work {
        Work { connectors: BTreeSet::new(), tasks: (0..count).map(|task| TaskId::new("c", task)).collect() }
    }

    /// Rebalances until nothing is revoked. Returns each member's load and the number of generations.
    fn settle(all: &Work, members: &mut BTreeMap<String, Work>) -> (Vec<usize>, usize) {
        for generation in 1..10 {
            let decided = decide(all, members);
            let mut ended = false;
            for (member, (new, revoked)) in decided {
                let work = members.get_mut(&member).unwrap();
                ended |= !revoked.is_empty();
                work.remove(&revoked);
                work.add(&new);
            }
            let running: usize = members.values().map(|work| work.tasks.len()).sum();
            let distinct: BTreeSet<_> = members.values().flat_map(|work| &work.tasks).collect();
            assert_eq!(running, distinct.len(), "nothing runs twice");
            if !ended {
                return (members.values().map(|work| work.tasks.len()).collect(), generation);
            }
        }
        panic!("it never settles");
    }

    #[test]
    fn everything_has_one_owner_and_little_moves() {
        let named = |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), Work::default())).collect();
        let mut members: BTreeMap<String, Work> = named(&["a"]);
        assert_eq!(settle(&tasks(10), &mut members), (vec![10], 1));
        // Two members join: work is revoked before it moves.
        members.extend(named(&["b", "c"]) as BTreeMap<_, _>);
        assert_eq!(settle(&tasks(10), &mut members), (vec![4, 3, 3], 2));
        // A member dies: its work is reassigned at once.
        let kept = members["b"].clone();
        members.remove("a");
        assert_eq!(settle(&tasks(10), &mut members), (vec![5, 5], 1));
        assert!(kept.tasks.is_subset(&members["b"].tasks));
        // Tasks are removed.
        assert_eq!(settle(&tasks(2), &mut members).0, [1, 1]);
        assert_eq!(settle(&tasks(0), &mut members).0, [0, 0]);
        assert!(decide(&tasks(3), &BTreeMap::new()).is_empty());
    }
}
