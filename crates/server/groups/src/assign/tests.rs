use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

/// A group that is assigned repeatedly. Each result is the previous assignment of the next run.
#[derive(Debug)]
struct TestGroup {
    topics: Vec<i32>,
    /// Each member's id and subscribed topics.
    members: Vec<(String, Vec<usize>)>,
    assignments: Vec<Vec<Partition>>,
}

impl TestGroup {
    fn assign(&mut self, assignor: Assignor) {
        let subscriber =
            |((id, subscribed_topics), previous_target): (&'_ (String, Vec<usize>), &Vec<Partition>)| {
                (id.clone(), subscribed_topics.clone(), previous_target.clone())
            };
        let all: Vec<_> = self.members.iter().zip(&self.assignments).map(subscriber).collect();
        let subscribers: Vec<_> = all
            .iter()
            .map(|(id, subscribed_topics, previous_target)| {
                let previous_target = previous_target
                    .iter()
                    .filter(|(topic, _)| subscribed_topics.contains(topic))
                    .copied()
                    .collect();
                Subscriber { id, instance_id: None, subscribed_topics, previous_target }
            })
            .collect();
        let is_homogeneous = self.members.windows(2).all(|pair| pair[0].1 == pair[1].1);
        self.assignments =
            assignor.assign(&Group { topics: &self.topics, subscribers: &subscribers, is_homogeneous });
    }

    /// Checks that every partition of a subscribed topic is assigned to exactly one of its subscribers.
    fn check(&self) {
        let mut given = BTreeSet::new();
        for ((id, subscribed_topics), assignment) in self.members.iter().zip(&self.assignments) {
            for partition in assignment {
                assert!(subscribed_topics.contains(&partition.0), "{id} reads {partition:?}");
                assert!(given.insert(*partition), "{partition:?} is given out once");
            }
        }
        let read: BTreeSet<_> =
            self.members.iter().flat_map(|(_, subscribed_topics)| subscribed_topics).collect();
        let count: i32 = read.into_iter().map(|topic| self.topics[*topic]).sum();
        assert_eq!(given.len(), count as usize, "nothing is left over");
    }

    fn moved_to_others(&self, before: &[Vec<Partition>]) -> usize {
        let kept = before
            .iter()
            .zip(&self.assignments)
            .map(|(before, now)| before.iter().filter(|partition| now.contains(partition)).count());
        before.iter().map(Vec::len).sum::<usize>() - kept.sum::<usize>()
    }
}

fn group(is_homogeneous: bool) -> impl Strategy<Value = TestGroup> {
    let topics = prop::collection::vec(1..9i32, 1..5);
    let members = prop::collection::vec(prop::collection::vec(any::<bool>(), 5), 1..7);
    (topics, members).prop_map(move |(topics, members)| {
        let all: Vec<usize> = (0..topics.len()).collect();
        let subscribed_topics = |chosen: Vec<bool>| {
            all.iter().copied().filter(|topic| is_homogeneous || chosen[*topic]).collect()
        };
        let members: Vec<_> = members
            .into_iter()
            .enumerate()
            .map(|(at, chosen)| (format!("m{at}"), subscribed_topics(chosen)))
            .collect();
        TestGroup { topics, assignments: vec![Vec::new(); members.len()], members }
    })
}

proptest! {
    #[test]
    fn every_partition_goes_to_one_subscriber(mut group in group(false), assignors in prop::collection::vec(0..2usize, 1..4)) {
        for assignor in assignors {
            group.assign(Assignor::ALL[assignor]);
            group.check();
        }
    }

    #[test]
    fn uniform_is_balanced_and_sticky(mut group in group(true), leaves in any::<prop::sample::Index>()) {
        group.assign(Assignor::Uniform);
        group.check();
        let is_even = |group: &TestGroup| {
            let sizes = group.assignments.iter().map(Vec::len);
            sizes.clone().max().unwrap() - sizes.min().unwrap() <= 1
        };
        prop_assert!(is_even(&group));

        let before = group.assignments.clone();
        group.assign(Assignor::Uniform);
        prop_assert_eq!(group.moved_to_others(&before), 0, "nothing moves when nothing changes");

        group.members.push(("new".to_owned(), group.members[0].1.clone()));
        group.assignments.push(Vec::new());
        group.assign(Assignor::Uniform);
        group.check();
        prop_assert!(is_even(&group));
        let new = group.assignments.last().unwrap().len();
        prop_assert_eq!(group.moved_to_others(&before), new, "what moves goes to the new member");

        let left = leaves.index(group.members.len());
        group.members.remove(left);
        group.assignments.remove(left);
        let before = group.assignments.clone();
        group.assign(Assignor::Uniform);
        group.check();
        prop_assert!(is_even(&group));
        prop_assert_eq!(group.moved_to_others(&before), 0, "a leave moves no partition of the other members");
    }

    #[test]
    fn uniform_balances_heterogeneous_subscriptions(mut group in group(false)) {
        group.assign(Assignor::Uniform);
        for (topic, _) in group.topics.iter().enumerate() {
            let readers = (0..group.members.len()).filter(|at| group.members[*at].1.contains(&topic));
            let sizes: Vec<_> = readers.map(|at| (group.assignments[at].len(), group.assignments[at].iter().any(|(of, _)| *of == topic))).collect();
            let least = sizes.iter().map(|(size, _)| *size).min().unwrap_or(0);
            // A member with no partition of this topic cannot give one up.
            let most = sizes.iter().filter(|(_, has_some)| *has_some).map(|(size, _)| *size).max().unwrap_or(0);
            prop_assert!(most <= least + 1, "topic {topic}: {sizes:?}");
        }
    }
}

#[test]
fn range_assigns_contiguous_ranges() {
    let check = |topics: &[i32], members: &[(&str, Option<&str>, &[usize])], expect: &[&[Partition]]| {
        let subscribers: Vec<_> = members
            .iter()
            .map(|(id, instance_id, subscribed_topics)| Subscriber {
                id,
                instance_id: *instance_id,
                subscribed_topics,
                previous_target: Vec::new(),
            })
            .collect();
        let assignments =
            Assignor::Range.assign(&Group { topics, subscribers: &subscribers, is_homogeneous: false });
        assert_eq!(assignments, expect);
    };
    check(
        &[3, 4],
        &[("b", None, &[0, 1]), ("a", None, &[0, 1])],
        &[&[(0, 2), (1, 2), (1, 3)], &[(0, 0), (0, 1), (1, 0), (1, 1)]],
    );
    check(&[3], &[("a", None, &[0]), ("b", Some("i"), &[0])], &[&[(0, 2)], &[(0, 0), (0, 1)]]);
    check(&[1], &[("a", None, &[0]), ("b", None, &[0])], &[&[(0, 0)], &[]]);
    check(&[2, 2], &[("a", None, &[0]), ("b", None, &[1])], &[&[(0, 0), (0, 1)], &[(1, 0), (1, 1)]]);
}
