use super::*;

/// Parses `id: topics: owned: generation`, such as `a: x y: x0 y1: 5`. An ID ending in `!` is a static
/// member.
fn member(text: &str) -> MemberSubscription {
    let mut parts = text.split(':').map(str::trim);
    let id = parts.next().unwrap();
    let topics = parts.next().unwrap().split_whitespace().map(Into::into).collect();
    let owned = parts.next().unwrap_or("").split_whitespace();
    let owned = owned.map(|word| TopicPartition::new(&word[..1], word[1..].parse().unwrap())).collect();
    let generation = parts.next().map_or(-1, |text| text.parse().unwrap());
    let instance_id = id.ends_with('!').then(|| id.to_owned());
    MemberSubscription { id: id.to_owned(), instance_id, topics, owned, generation }
}

/// Formats an assignment as `a: x0 x1 | b: y0`.
fn text(assignments: GroupAssignment) -> String {
    let share = |(id, partitions): (String, Vec<TopicPartition>)| {
        let partitions =
            partitions.iter().map(|assigned| format!(" {}{}", assigned.topic, assigned.partition));
        format!("{id}:{}", partitions.collect::<String>())
    };
    assignments.into_iter().map(share).collect::<Vec<_>>().join(" | ")
}

fn check(assignor: Assignor, partition_counts: &[(&str, i32)], members: &[&str], expect: &str) {
    let partition_counts: PartitionCounts =
        partition_counts.iter().map(|(topic, size)| ((*topic).into(), *size)).collect();
    let mut members: Vec<_> = members.iter().map(|text| member(text)).collect();
    for _ in 0..members.len() {
        assert_eq!(text(assignor.assign(&partition_counts, &members)), expect, "{assignor:?} of {members:?}");
        members.rotate_left(1);
    }
}

#[test]
fn range_gives_neighbours_to_the_same_member() {
    let check = |partition_counts: &[_], members: &[_], expect| {
        check(Assignor::Range, partition_counts, members, expect)
    };
    check(&[("x", 3), ("y", 3)], &["a: x y", "b: x y"], "a: x0 x1 y0 y1 | b: x2 y2");
    check(&[("x", 1)], &["a: x", "b: x"], "a: x0 | b:");
    check(&[("x", 2), ("y", 2)], &["a: x", "b: x y"], "a: x0 | b: x1 y0 y1");
    check(&[("x", 2)], &["a: x", "b: z"], "a: x0 x1 | b:");
    check(&[("x", 2), ("y", 0)], &["a: x y", "z!: x y"], "a: x1 | z!: x0");
    check(&[("x", 2)], &["a:"], "a:");
    check(&[], &["a: x"], "a:");
}

#[test]
fn round_robin_deals_out_in_turn() {
    let check = |partition_counts: &[_], members: &[_], expect| {
        check(Assignor::RoundRobin, partition_counts, members, expect)
    };
    check(&[("x", 3), ("y", 3)], &["a: x y", "b: x y"], "a: x0 x2 y1 | b: x1 y0 y2");
    check(&[("x", 1), ("y", 2), ("z", 3)], &["a: x", "b: x y", "c: x y z"], "a: x0 | b: y0 | c: y1 z0 z1 z2");
    check(&[("x", 2), ("y", 1)], &["a: x"], "a: x0 x1");
}

#[test]
fn sticky_balances_and_moves_as_little_as_it_can() {
    let check = |partition_counts: &[_], members: &[_], expect| {
        check(Assignor::Sticky, partition_counts, members, expect)
    };
    check(&[("x", 3), ("y", 3)], &["a: x y", "b: x y"], "a: x0 x2 y1 | b: x1 y0 y2");
    // A member joins, a member leaves, partitions are added.
    check(&[("x", 4)], &["a: x: x0 x2: 1", "b: x: x1 x3: 1", "c: x"], "a: x0 x2 | b: x1 | c: x3");
    check(&[("x", 4)], &["a: x: x0 x2: 1"], "a: x0 x1 x2 x3");
    check(&[("x", 4)], &["a: x: x1: 1", "b: x: x0: 1"], "a: x1 x2 | b: x0 x3");
    // Subscriptions differ.
    check(&[("x", 1), ("y", 4)], &["a: x y: x0 y0 y1: 1", "b: y: y2 y3: 1"], "a: x0 y0 y1 | b: y2 y3");
    check(&[("x", 2), ("y", 2)], &["a: x y: x0 x1 y0 y1: 1", "b: y"], "a: x0 x1 | b: y0 y1");
    check(&[("x", 2), ("y", 2)], &["a: y: x0 x1: 1", "b: x"], "a: y0 y1 | b: x0 x1");
    // The higher generation wins. Two claims from the same generation are both ignored.
    check(&[("x", 2)], &["a: x: x0 x1: 1", "b: x: x0: 2"], "a: x1 | b: x0");
    check(&[("x", 3)], &["a: x: x0 x1: 2", "b: x: x1 x2: 2"], "a: x0 x1 | b: x2");
    // Claims on partitions that no longer exist are ignored.
    check(&[("x", 1)], &["a: x: x5 y0: 1", "b: x"], "a: x0 | b:");
}

#[test]
fn cooperative_sticky_withholds_partitions_until_they_are_revoked() {
    let check = |partition_counts: &[_], members: &[_], expect| {
        check(Assignor::CooperativeSticky, partition_counts, members, expect)
    };
    check(&[("x", 4)], &["a: x: x0 x2: 1", "b: x: x1 x3: 1", "c: x"], "a: x0 x2 | b: x1 | c:");
    check(&[("x", 4)], &["a: x: x0 x2: 2", "b: x: x1: 2", "c: x:: 2"], "a: x0 x2 | b: x1 | c: x3");
    check(&[("x", 3)], &["a: x: x0 x1: 2", "b: x: x1 x2: 2"], "a: x0 | b: x2");
    check(&[("x", 2)], &["a: x: x0 x1: 1", "b: x: x0: 2"], "a: x1 | b: x0");
}

#[test]
fn sticky_stays_balanced_whatever_comes() {
    let mut rng = fastrand::Rng::with_seed(7);
    let partition_counts: PartitionCounts =
        [("x", 7), ("y", 4), ("z", 12)].map(|(topic, size)| (topic.into(), size)).into();
    let mut members: Vec<MemberSubscription> = Vec::new();
    for round in 0..300 {
        if members.len() < 2 || (members.len() < 9 && rng.usize(..2) == 0) {
            let topics = ["x", "y", "z"].into_iter().filter(|_| rng.usize(..3) > 0).map(Into::into).collect();
            members.push(MemberSubscription {
                id: format!("{round}"),
                topics,
                generation: -1,
                ..MemberSubscription::default()
            });
        } else {
            members.swap_remove(rng.usize(..members.len()));
        }
        let assignments = Assignor::Sticky.assign(&partition_counts, &members);
        let subscribers =
            |topic: &Arc<str>| members.iter().filter(|member| member.topics.contains(topic)).count();
        let expected: i32 =
            partition_counts.iter().filter(|(topic, _)| subscribers(topic) > 0).map(|(_, size)| size).sum();
        let all: BTreeSet<_> = assignments.values().flatten().collect();
        assert_eq!(
            (all.len(), assignments.values().flatten().count()),
            (expected as usize, expected as usize)
        );
        for member in &members {
            for partition in &assignments[&member.id] {
                assert!(member.topics.contains(&partition.topic));
                let better = members.iter().find(|other| {
                    other.topics.contains(&partition.topic)
                        && assignments[&other.id].len() + 1 < assignments[&member.id].len()
                });
                assert_eq!(better, None, "round {round}: {partition} stays with {}", member.id);
            }
        }
        for member in &mut members {
            (member.owned, member.generation) = (assignments[&member.id].clone(), round);
        }
    }
}
