//! Computes a group's target assignment (Kafka's `TargetAssignmentBuilder`): selects the assignor, and
//! translates between topic ids and the indexes that [`crate::assign`] uses.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::TopicId;
use metadata::image::{Image, Topic};

use super::group::ConsumerGroup;
use super::partitions::{PartitionId, by_topic};
use crate::MemberId;
use crate::assign::{Assignor, Group, Partition, Subscriber, java_order};

/// The subscribed topics, sorted by name so that ties are broken deterministically.
struct TopicIndex<'a> {
    topics: Vec<&'a Topic>,
    /// The index of each topic.
    indexes: BTreeMap<TopicId, usize>,
    /// The partition count of each topic.
    counts: Vec<i32>,
}

impl ConsumerGroup {
    /// Returns the assignor that most members prefer, or `None` if none names one. In a tie, an assignor that
    /// only the member `requester` names wins; otherwise the first in [`Assignor::ALL`].
    pub(super) fn assignor(&self, requester: Option<&str>) -> Option<Assignor> {
        let preferred = requester.and_then(|id| self.members.get(id)?.metadata.server_assignor.as_deref());
        let votes = |assignor: &Assignor| {
            let name = Some(assignor.name());
            let votes = self.members.values().map(|member| member.metadata.server_assignor.as_deref());
            let votes = votes.filter(|named| *named == name).count();
            (votes, votes == 1 && preferred == name)
        };
        let named = Assignor::ALL.into_iter().filter(|assignor| votes(assignor).0 > 0);
        // `max_by_key` returns the last maximum, so iterate in reverse to get the first.
        named.rev().max_by_key(votes)
    }

    /// Returns each member's new target assignment. `is_new` selects the members that this request added.
    pub(super) fn compute_target_assignment(
        &self,
        image: &Image,
        assignor: Assignor,
        is_new: impl Fn(&str) -> bool,
    ) -> Vec<(MemberId, Vec<PartitionId>)> {
        let topics = TopicIndex::new(self.topics(image).into_values().collect());

        // Each distinct subscription has a number, so its topics are looked up only once.
        let subscriptions = self.subscriptions();
        let mut subscribed_topics = vec![Vec::new(); subscriptions.len()];
        for (subscription, number) in &subscriptions {
            subscribed_topics[*number] = topics.find(self.topics_of(*subscription, image));
        }

        // The assignor sees the members in the order in which Apache Kafka's `HashMap` would yield them, with the new
        // members inserted last. That order decides which member gets an extra partition, so the same order gives the
        // same assignment as Kafka's.
        let mut members: Vec<_> = self.members.iter().collect();
        java_order::sort_members(&mut members, |(id, _)| id, |(id, _)| is_new(id));
        let subscribers = members.iter().map(|(id, member)| {
            let subscribed_topics = &subscribed_topics[subscriptions[&member.subscription()]];
            let target = self.targets.get(*id).map_or(&[][..], |target| target);
            let instance_id = member.metadata.instance_id.as_deref();
            Subscriber {
                id,
                instance_id,
                subscribed_topics,
                previous_target: topics.previous_assignment(target, subscribed_topics),
            }
        });
        let subscribers: Vec<_> = subscribers.collect();

        // A subscription with both names and an expression may cover a topic twice, and counts as
        // heterogeneous.
        let has_names_or_expression =
            |(names, expression): &(&[String], Option<&str>)| names.is_empty() || expression.is_none();
        let is_homogeneous = subscriptions.len() == 1 && subscriptions.keys().all(has_names_or_expression);

        let assignments =
            assignor.assign(&Group { topics: &topics.counts, subscribers: &subscribers, is_homogeneous });
        debug_assert!(is_disjoint(&assignments), "a partition is in at most one target assignment");
        let targets = assignments.into_iter().map(|assignment| topics.to_partition_ids(assignment));
        members.into_iter().map(|(id, _)| id.clone()).zip(targets).collect()
    }
}

fn is_disjoint(assignments: &[Vec<Partition>]) -> bool {
    let mut seen = BTreeSet::new();
    assignments.iter().flatten().all(|partition| seen.insert(partition))
}

impl<'a> TopicIndex<'a> {
    fn new(topics: Vec<&'a Topic>) -> Self {
        let indexes = topics.iter().enumerate().map(|(at, topic)| (topic.id, at)).collect();
        let counts = topics.iter().map(|topic| topic.partitions.len() as i32).collect();
        Self { topics, indexes, counts }
    }

    /// Returns the indexes of these topics, sorted and without duplicates.
    fn find<'b>(&self, topics: impl Iterator<Item = &'b Topic>) -> Vec<usize> {
        let mut indexes: Vec<_> = topics.map(|topic| self.indexes[&topic.id]).collect();
        indexes.sort_unstable();
        indexes.dedup();
        indexes
    }

    /// Returns the partitions of a member's previous target that still exist and that it still subscribes to.
    fn previous_assignment(&self, target: &[PartitionId], subscribed_topics: &[usize]) -> Vec<Partition> {
        let mut previous = Vec::new();
        for (id, mut partitions) in by_topic(target.iter().copied()) {
            let index = self.indexes.get(&TopicId(id)).copied();
            if let Some(at) = index.filter(|at| subscribed_topics.binary_search(at).is_ok()) {
                partitions.retain(|partition| (0..self.counts[at]).contains(partition));
                java_order::sort_partitions(&mut partitions);
                previous.push((at, partitions));
            }
        }

        previous.sort_unstable_by_key(|(at, _)| *at);
        let of_topic = |(at, partitions): (usize, Vec<i32>)| {
            partitions.into_iter().map(move |partition| (at, partition))
        };
        previous.into_iter().flat_map(of_topic).collect()
    }

    fn to_partition_ids(&self, assignment: Vec<Partition>) -> Vec<PartitionId> {
        assignment.into_iter().map(|(at, partition)| (self.topics[at].id.0, partition)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::member::MemberMetadata;
    use crate::consumer::records;
    use crate::consumer::tests::{cluster, subscriber_record};

    #[test]
    fn members_get_the_partitions_that_apache_kafka_gives_them() {
        let image = cluster(&[("forty", "cE16gLPyTzaqG5Wpx-M2EA", 40)]);
        let mut group = ConsumerGroup::default();
        // The expected assignments are those of Apache Kafka 4.3.0 after the same sequence of joins and
        // leaves.
        let steps =
            "+alpha +beta +gamma +delta +epsilon +zeta +eta -beta . -eta -delta . +theta +iota +kappa";
        for step in steps.split(' ') {
            let id = &step[1..];
            match &step[..1] {
                "+" => group.apply(&subscriber_record(id, &["forty"])),
                "-" => {
                    records::member_tombstones("g", id).iter().for_each(|record| group.apply(record));
                    continue;
                }
                _ => {}
            }
            for (member, target) in
                group.compute_target_assignment(&image, Assignor::Uniform, |member| member == id)
            {
                group.apply(&records::target("g", &member, Some(&target)));
            }
        }
        let check = |member: &str, expect: &[i32]| {
            let partitions: Vec<_> = group.targets[member].iter().map(|(_, partition)| *partition).collect();
            assert_eq!(partitions, expect, "{member}");
        };
        check("alpha", &[0, 1, 2, 34, 3, 4]);
        check("epsilon", &[20, 38, 22, 39, 23, 8]);
        check("gamma", &[16, 32, 17, 33, 18]);
        check("iota", &[35, 36, 24, 12, 13, 31]);
        check("kappa", &[19, 5, 9, 28, 15]);
        check("theta", &[25, 26, 27, 29, 30, 14]);
        check("zeta", &[37, 21, 6, 7, 10, 11]);
    }

    #[test]
    fn most_members_choose_the_assignor() {
        // Each member with its preferred assignor, and the requesting member. The results are Apache Kafka
        // 4.3.0's.
        let check = |members: &[&str], requester: Option<&str>, expect: &str| {
            let mut group = ConsumerGroup::default();
            for member in members {
                let (id, assignor) = member.split_once(' ').unwrap();
                let server_assignor = Some(assignor.to_owned()).filter(|name| !name.is_empty());
                let metadata = MemberMetadata { server_assignor, ..MemberMetadata::default() };
                group.apply(&records::member_metadata("g", id, Some(&metadata)));
            }
            let name = group.assignor(requester).map_or("", Assignor::name);
            assert_eq!(name, expect, "{members:?} {requester:?}");
        };
        check(&["a ", "b "], Some("a"), "");
        check(&["a range", "b "], Some("b"), "range");
        check(&["a range", "b uniform", "c range"], Some("b"), "range");
        check(&["a range", "b uniform"], Some("a"), "range");
        check(&["a range", "b uniform"], Some("b"), "uniform");
        check(&["a range", "b uniform", "c "], Some("c"), "uniform");
        check(&["a range", "b range", "c uniform", "d uniform"], Some("a"), "uniform");
        check(&["a range", "b uniform"], None, "uniform");
    }
}
