use base::ids::NodeId;
use client::TopicPartition;
use testkit::Random;

use super::super::cluster_layout::{Broker, Partition};
use super::super::space::Directory;
use super::*;

/// Each broker has its role and the room of each directory; one without directories is down.
fn survey(brokers: &[(Role, &[u64])], partitions: &[(&[usize], u64)]) -> Survey {
    let directory = |(room, number): (&u64, u32)| Directory {
        path: format!("/{number}"),
        has_failed: false,
        is_open: true,
        room: *room,
        sizes: Default::default(),
    };
    let broker = |((_, rooms), id): (&(Role, &[u64]), i32)| Broker {
        id: NodeId(id),
        rack: None,
        is_up: !rooms.is_empty(),
        directories: rooms.iter().zip(0..).map(directory).collect(),
    };
    let partition = |((replicas, _), index): (&(&[usize], u64), i32)| Partition {
        name: TopicPartition::new("t", index),
        replicas: replicas.iter().map(|broker| NodeId(*broker as i32)).collect(),
        is_in_flight: false,
        has_leader: replicas.iter().any(|broker| !brokers[*broker].1.is_empty()),
        lost: Vec::new(),
        may_recreate: true,
    };
    let planned = |(replicas, bytes): &(&[usize], u64)| plan::Partition {
        topic: 0,
        replicas: replicas.to_vec(),
        factor: replicas.len(),
        bytes: *bytes,
        traffic: 0,
        excluded: Vec::new(),
    };
    Survey {
        brokers: brokers.iter().zip(0..).map(broker).collect(),
        partitions: partitions.iter().zip(0..).map(partition).collect(),
        layout: Layout {
            brokers: brokers.iter().map(|(role, _)| plan::Broker { rack: 0, role: *role }).collect(),
            partitions: partitions.iter().map(planned).collect(),
        },
        has_unpreferred_leaders: false,
    }
}

fn replicas(target: &Target) -> Vec<&[usize]> {
    target.layout.partitions.iter().map(|partition| &partition.replicas[..]).collect()
}

#[test]
fn some_lost_replicas_are_replaced_if_not_all_can_be() {
    let (up, down) = ((Role::Active, &[100][..]), (Role::Draining, &[][..]));
    let target = find(&survey(&[up, up, down, down], &[(&[0, 2, 3], 1), (&[2], 1), (&[2, 0], 1)]), false);
    assert_eq!(replicas(&target), [&[0, 1, 2][..], &[2], &[1, 0]]);
    assert_eq!(target.obstacles.len(), 2, "{:?}", target.obstacles);
}

#[test]
fn a_replica_goes_to_a_directory_that_holds_it() {
    let leaving: (Role, &[u64]) = (Role::Draining, &[100]);
    let target = find(&survey(&[leaving, (Role::Active, &[48, 48])], &[(&[0], 55)]), true);
    assert!(replicas(&target) == [[0]] && target.obstacles[0].contains("fits into no log directory"));
    let brokers = [leaving, (Role::Active, &[48, 48]), (Role::Active, &[10, 60])];
    let target = find(&survey(&brokers, &[(&[0], 55)]), true);
    assert_eq!(target.directories, [((0, 2), "/1".to_owned())].into());
}

#[test]
fn a_replica_of_a_failed_directory_stays_on_its_broker_only_if_no_other_is_free() {
    let mut survey = survey(&[(Role::Active, &[100][..]); 3], &[(&[0, 1], 1), (&[0, 1, 2], 1)]);
    survey.partitions.iter_mut().for_each(|partition| partition.lost = vec![1]);
    let target = find(&survey, false);
    assert_eq!(replicas(&target), [&[0, 2][..], &[0, 2, 1]]);
    assert_eq!((target.recreated, target.obstacles), ([(1, 1)].into(), Vec::new()));
}

#[test]
fn no_target_drops_a_replica_overfills_a_directory_or_hides_an_obstacle() {
    let random = &mut Random::seeded();
    for _ in 0..500 {
        let rooms: Vec<Vec<u64>> = (0..1 + random.below(6))
            .map(|_| (0..random.below(3)).map(|_| random.below(300) as u64).collect())
            .collect();
        let roles = [Role::Active, Role::Active, Role::Active, Role::Cordoned, Role::Draining];
        let brokers: Vec<(Role, &[u64])> = rooms
            .iter()
            .map(|rooms| (if rooms.is_empty() { Role::Draining } else { *random.pick(&roles) }, &rooms[..]))
            .collect();
        let assigned: Vec<Vec<usize>> = (0..random.below(20))
            .map(|_| {
                let mut free: Vec<usize> = (0..brokers.len()).collect();
                (0..1 + random.below(free.len()))
                    .map(|_| free.swap_remove(random.below(free.len())))
                    .collect()
            })
            .collect();
        let partitions: Vec<_> =
            assigned.iter().map(|replicas| (&replicas[..], random.below(100) as u64)).collect();
        let mut survey = survey(&brokers, &partitions);
        for (partition, assigned) in survey.partitions.iter_mut().zip(&assigned) {
            partition.lost.extend(assigned[1..].iter().filter(|_| random.below(6) == 0));
            partition.may_recreate = random.below(2) == 0;
        }
        let target = find(&survey, true);
        let mut used = BTreeMap::<(usize, &str), u64>::new();
        for (index, (old, new)) in assigned.iter().zip(replicas(&target)).enumerate() {
            assert_eq!((BTreeSet::from_iter(new).len(), new.len()), (old.len(), old.len()), "{survey:?}");
            let is_recreated = |broker: usize| target.recreated.contains(&(index, broker));
            for &broker in new.iter().filter(|broker| !old.contains(broker) || is_recreated(**broker)) {
                *used.entry((broker, &target.directories[&(index, broker)])).or_default() +=
                    partitions[index].1;
            }
            let is_unfinished = new.iter().any(|broker| {
                brokers[*broker].0 == Role::Draining
                    || survey.partitions[index].lost.contains(broker) && !is_recreated(*broker)
            });
            let is_listed =
                target.obstacles.iter().any(|obstacle| obstacle.starts_with(&format!("t-{index} ")));
            assert_eq!(is_unfinished, is_listed, "t-{index}: {survey:?}");
        }
        for ((broker, path), bytes) in used {
            assert!(bytes < rooms[broker][path[1..].parse::<usize>().unwrap()], "{survey:?}");
        }
    }
}
