use std::collections::BTreeSet;

use testkit::Random;

use super::*;

const MIB: u64 = 1 << 20;

fn brokers(count: usize, racks: usize) -> Vec<Broker> {
    (0..count).map(|index| Broker { rack: index % racks, role: Role::Active }).collect()
}

/// Partitions of random sizes, assigned round-robin to the first `used` brokers.
fn partitions(random: &mut Random, count: usize, used: usize, factor: usize) -> Vec<Partition> {
    let partition = |index: usize| Partition {
        topic: index / 12,
        replicas: (0..factor).map(|replica| (index + replica) % used).collect(),
        factor,
        bytes: (1 + random.below(100) as u64) * MIB,
        traffic: 0,
        excluded: Vec::new(),
    };
    (0..count).map(partition).collect()
}

fn solved(layout: &Layout) -> Layout {
    let mut target = layout.clone();
    solve(&mut target, true);
    target
}

fn copied(before: &Layout, after: &Layout) -> u64 {
    let added = |(old, new): (&Partition, &Partition)| {
        new.replicas.iter().filter(|broker| !old.replicas.contains(broker)).count() as u64 * new.bytes
    };
    before.partitions.iter().zip(&after.partitions).map(added).sum()
}

#[track_caller]
fn assert_even(layout: &Layout, of: fn(&Totals) -> u64, tolerance: f64) {
    let totals = layout.totals();
    let values: Vec<f64> = layout.active().into_iter().map(|broker| of(&totals[broker]) as f64).collect();
    let mean = values.iter().sum::<f64>() / values.len() as f64;
    assert!(values.iter().all(|value| (value - mean).abs() <= tolerance * mean), "{values:?}");
}

fn racks(layout: &Layout, partition: &Partition) -> usize {
    partition.replicas.iter().map(|broker| layout.brokers[*broker].rack).collect::<BTreeSet<_>>().len()
}

#[test]
fn growing_and_shrinking_end_even_and_copy_little_more_than_necessary() {
    let random = &mut Random::seeded();
    for (used, count, rack_count, partition_count) in
        [(3, 6, 1, 120), (3, 6, 3, 120), (9, 12, 3, 360), (90, 99, 3, 3000)]
    {
        let before = Layout {
            brokers: brokers(count, rack_count),
            partitions: partitions(random, partition_count, used, 3),
        };
        let mut grown = solved(&before);
        assert_even(&grown, |total| total.bytes, 0.1);
        assert_even(&grown, |total| total.leaders, 0.1);
        assert!(grown.partitions.iter().all(|partition| racks(&grown, partition) == rack_count));
        let totals = before.totals();
        let mean = totals.iter().map(|total| total.bytes).sum::<u64>() / count as u64;
        let necessary: u64 = totals.iter().map(|total| mean.saturating_sub(total.bytes)).sum();
        assert!(copied(&before, &grown) <= necessary * 5 / 4, "{} for {necessary}", copied(&before, &grown));
        assert_eq!(solved(&grown), grown, "a second plan is empty");

        grown.brokers[used..].iter_mut().for_each(|broker| broker.role = Role::Draining);
        let shrunk = solved(&grown);
        assert_even(&shrunk, |total| total.bytes, 0.1);
        assert_even(&shrunk, |total| total.leaders, 0.1);
        assert!(shrunk.totals()[used..].iter().all(|total| total.replicas == 0));
    }
}

#[test]
fn busy_partitions_are_spread_although_sizes_are_even() {
    let partition = |index: usize| Partition {
        topic: 0,
        replicas: vec![index % 4],
        factor: 1,
        bytes: 100 * MIB,
        traffic: if index.is_multiple_of(4) { 10 * MIB } else { 0 },
        excluded: Vec::new(),
    };
    let after = solved(&Layout { brokers: brokers(4, 1), partitions: (0..32).map(partition).collect() });
    assert_even(&after, |total| total.traffic, 0.2);
    assert_even(&after, |total| total.bytes, 0.05);
}

#[test]
fn raising_the_factor_only_adds_replicas_in_other_racks() {
    let mut before =
        Layout { brokers: brokers(6, 3), partitions: partitions(&mut Random::seeded(), 50, 1, 1) };
    before.partitions.iter_mut().for_each(|partition| partition.factor = 3);
    let mut after = before.clone();
    solve(&mut after, false);
    assert!(
        after.partitions.iter().all(|partition| partition.replicas[0] == 0 && racks(&after, partition) == 3)
    );
}

#[test]
fn any_layout_gets_a_valid_and_stable_plan() {
    let random = &mut Random::seeded();
    for _ in 0..300 {
        let (count, rack_count) = (1 + random.below(9), 1 + random.below(4));
        let roles = [Role::Active, Role::Active, Role::Active, Role::Cordoned, Role::Draining];
        let brokers = (0..count)
            .map(|_| Broker { rack: random.below(rack_count), role: *random.pick(&roles) })
            .collect();
        let mut before = Layout { brokers, partitions: Vec::new() };
        for _ in 0..random.below(30) {
            let mut free: Vec<usize> = (0..count).collect();
            let replicas: Vec<usize> = (0..1 + random.below(count.min(4)))
                .map(|_| free.swap_remove(random.below(free.len())))
                .collect();
            let (bytes, traffic) = (1 << random.below(36), (1 << random.below(26)) - 1);
            let partition = Partition {
                topic: random.below(3),
                factor: replicas.len() + random.below(2),
                replicas,
                bytes,
                traffic,
                excluded: Vec::new(),
            };
            before
                .partitions
                .extend((before.candidates(&partition) >= partition.factor).then_some(partition));
        }
        let after = solved(&before);
        let active_racks: BTreeSet<usize> =
            after.active().into_iter().map(|broker| after.brokers[broker].rack).collect();
        for (old, new) in before.partitions.iter().zip(&after.partitions) {
            let on = |partition: &Partition, role| {
                partition
                    .replicas
                    .iter()
                    .copied()
                    .filter(|broker| after.brokers[*broker].role == role)
                    .collect::<BTreeSet<_>>()
            };
            assert_eq!(on(new, Role::Cordoned), on(old, Role::Cordoned));
            assert_eq!(on(new, Role::Active).len() + on(new, Role::Cordoned).len(), old.factor);
            assert!(racks(&after, new) >= on(new, Role::Active).len().min(active_racks.len()), "{after:?}");
        }
        assert_eq!(copied(&after, &solved(&after)), 0, "{before:?}");
    }
}
