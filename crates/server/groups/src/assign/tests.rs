use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

/// A group that is assigned repeatedly. Each result is the previous assignment of the next run.
#[derive(Debug)]
struct Sharing {
    topics: Vec<i32>,
    /// Each member's id and subscribed topics.
    members: Vec<(String, Vec<usize>)>,
    shares: Vec<Vec<Partition>>,
}

impl Sharing {
    fn share_out(&mut self, assignor: Assignor) {
        let subscriber = |((id, reads), had): (&'_ (String, Vec<usize>), &Vec<Partition>)| {
            (id.clone(), reads.clone(), had.clone())
        };
        let all: Vec<_> = self.members.iter().zip(&self.shares).map(subscriber).collect();
        let subscribers: Vec<_> = all
            .iter()
            .map(|(id, reads, had)| {
                let had = had.iter().filter(|(topic, _)| reads.contains(topic)).copied().collect();
                Subscriber { id, instance_id: None, reads, had }
            })
            .collect();
        let is_alike = self.members.windows(2).all(|pair| pair[0].1 == pair[1].1);
        self.shares =
            assignor.share_out(&Group { topics: &self.topics, subscribers: &subscribers, is_alike });
    }

    /// Checks that every partition of a subscribed topic is assigned to exactly one of its subscribers.
    fn check(&self) {
        let mut given = BTreeSet::new();
        for ((id, reads), share) in self.members.iter().zip(&self.shares) {
            for partition in share {
                assert!(reads.contains(&partition.0), "{id} reads {partition:?}");
                assert!(given.insert(*partition), "{partition:?} is given out once");
            }
        }
        let read: BTreeSet<_> = self.members.iter().flat_map(|(_, reads)| reads).collect();
        let count: i32 = read.into_iter().map(|topic| self.topics[*topic]).sum();
        assert_eq!(given.len(), count as usize, "nothing is left over");
    }

    fn moved_to_others(&self, before: &[Vec<Partition>]) -> usize {
        let kept = before
            .iter()
            .zip(&self.shares)
            .map(|(before, now)| before.iter().filter(|partition| now.contains(partition)).count());
        before.iter().map(Vec::len).sum::<usize>() - kept.sum::<usize>()
    }
}

fn sharing(is_alike: bool) -> impl Strategy<Value = Sharing> {
    let topics = prop::collection::vec(1..9i32, 1..5);
    let members = prop::collection::vec(prop::collection::vec(any::<bool>(), 5), 1..7);
    (topics, members).prop_map(move |(topics, members)| {
        let all: Vec<usize> = (0..topics.len()).collect();
        let reads =
            |chosen: Vec<bool>| all.iter().copied().filter(|topic| is_alike || chosen[*topic]).collect();
        let members: Vec<_> =
            members.into_iter().enumerate().map(|(at, chosen)| (format!("m{at}"), reads(chosen))).collect();
        Sharing { topics, shares: vec![Vec::new(); members.len()], members }
    })
}

proptest! {
    #[test]
    fn every_partition_goes_to_one_reader(mut sharing in sharing(false), assignors in prop::collection::vec(0..2usize, 1..4)) {
        for assignor in assignors {
            sharing.share_out(Assignor::ALL[assignor]);
            sharing.check();
        }
    }

    #[test]
    fn uniform_gives_everybody_the_same_and_moves_what_it_must(mut sharing in sharing(true), leaves in any::<prop::sample::Index>()) {
        sharing.share_out(Assignor::Uniform);
        sharing.check();
        let is_even = |sharing: &Sharing| {
            let sizes = sharing.shares.iter().map(Vec::len);
            sizes.clone().max().unwrap() - sizes.min().unwrap() <= 1
        };
        prop_assert!(is_even(&sharing));

        let before = sharing.shares.clone();
        sharing.share_out(Assignor::Uniform);
        prop_assert_eq!(sharing.moved_to_others(&before), 0, "nothing moves when nothing changes");

        sharing.members.push(("new".to_owned(), sharing.members[0].1.clone()));
        sharing.shares.push(Vec::new());
        sharing.share_out(Assignor::Uniform);
        sharing.check();
        prop_assert!(is_even(&sharing));
        let new = sharing.shares.last().unwrap().len();
        prop_assert_eq!(sharing.moved_to_others(&before), new, "what moves goes to the new member");

        let left = leaves.index(sharing.members.len());
        sharing.members.remove(left);
        sharing.shares.remove(left);
        let before = sharing.shares.clone();
        sharing.share_out(Assignor::Uniform);
        sharing.check();
        prop_assert!(is_even(&sharing));
        prop_assert_eq!(sharing.moved_to_others(&before), 0, "others keep what they have when somebody leaves");
    }

    #[test]
    fn uniform_leaves_no_reader_of_a_topic_far_behind_another(mut sharing in sharing(false)) {
        sharing.share_out(Assignor::Uniform);
        for (topic, _) in sharing.topics.iter().enumerate() {
            let readers = (0..sharing.members.len()).filter(|at| sharing.members[*at].1.contains(&topic));
            let sizes: Vec<_> = readers.map(|at| (sharing.shares[at].len(), sharing.shares[at].iter().any(|(of, _)| *of == topic))).collect();
            let least = sizes.iter().map(|(size, _)| *size).min().unwrap_or(0);
            // A member with no partition of this topic cannot give one up.
            let most = sizes.iter().filter(|(_, has_some)| *has_some).map(|(size, _)| *size).max().unwrap_or(0);
            prop_assert!(most <= least + 1, "topic {topic}: {sizes:?}");
        }
    }
}

#[test]
fn range_cuts_topics_into_pieces() {
    let check = |topics: &[i32], members: &[(&str, Option<&str>, &[usize])], expect: &[&[Partition]]| {
        let subscribers: Vec<_> = members
            .iter()
            .map(|(id, instance_id, reads)| Subscriber {
                id,
                instance_id: *instance_id,
                reads,
                had: Vec::new(),
            })
            .collect();
        let shares = Assignor::Range.share_out(&Group { topics, subscribers: &subscribers, is_alike: false });
        assert_eq!(shares, expect);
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
