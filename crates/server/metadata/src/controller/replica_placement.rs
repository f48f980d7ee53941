//! Rack-aware replica placement for new partitions, like Kafka's `StripedReplicaPlacer`.
//!
//! Racks are used round-robin, and so are the brokers in each rack. Consecutive partitions therefore start on
//! different racks, and a partition's replicas span as many racks as possible. Within a rack, fenced brokers
//! come last, and a fenced broker is never the preferred leader. The first rack and the first broker of each
//! rack are random. A leader's followers shift each time it leads again, so that its partitions fail over to
//! all other brokers.

use std::collections::{BTreeMap, VecDeque};

use base::ids::{DirectoryId, NodeId};

use super::request::Random;
use crate::image::{Broker, Image};

/// Returns the replicas of each new partition.
///
/// # Errors
/// Kafka's error message, if the replication factor is invalid or too few brokers are usable.
pub(crate) fn place(
    image: &Image,
    partition_count: usize,
    replication_factor: i16,
    random: &mut dyn Random,
) -> Result<Vec<Vec<NodeId>>, String> {
    let usable: Vec<&Broker> = image.brokers().filter(|broker| has_usable_directory(broker)).collect();
    check(&usable, replication_factor)?;
    let usable = usable.iter().map(|broker| (broker.id, broker.rack.as_deref(), broker.fenced));
    let mut racks = Racks::new(usable, random);
    Ok((0..partition_count).map(|_| racks.place(replication_factor as usize)).collect())
}

/// Places replicas on the given brokers and racks, treating all of them as unfenced.
///
/// # Errors
/// Kafka's error message, if there are too few brokers.
pub fn spread(
    brokers: &[(NodeId, Option<String>)],
    partition_count: usize,
    replication_factor: usize,
    random: &mut dyn Random,
) -> Result<Vec<Vec<NodeId>>, String> {
    if brokers.is_empty() || brokers.len() < replication_factor {
        return Err(format!(
            "The target replication factor of {replication_factor} cannot be reached because only {} broker(s) are \
             registered.",
            brokers.len()
        ));
    }
    let brokers = brokers.iter().map(|(id, rack)| (*id, rack.as_deref(), false));
    let mut racks = Racks::new(brokers, random);
    Ok((0..partition_count).map(|_| racks.place(replication_factor)).collect())
}

fn check(usable: &[&Broker], replication_factor: i16) -> Result<(), String> {
    if replication_factor <= 0 {
        return Err(format!(
            "Invalid replication factor {replication_factor}: the replication factor must be positive."
        ));
    }
    if usable.iter().all(|broker| broker.fenced) {
        return Err(
            "All brokers are currently fenced, or have all their log directories cordoned.".to_owned()
        );
    }
    if usable.len() < replication_factor as usize {
        return Err(format!(
            "The target replication factor of {replication_factor} cannot be reached because only {} broker(s) are \
             registered or some brokers have all their log directories cordoned.",
            usable.len()
        ));
    }
    Ok(())
}

fn has_usable_directory(broker: &Broker) -> bool {
    let cordoned = broker.cordoned_directories.as_deref().unwrap_or_default();
    broker.directories.is_empty() || broker.directories.iter().any(|directory| !cordoned.contains(directory))
}

/// Returns the directory of a new replica: the broker's only usable one, or `UNASSIGNED` to let it choose.
pub(crate) fn default_directory(image: &Image, broker: NodeId) -> DirectoryId {
    let Some(broker) = image.broker(broker) else { return DirectoryId::UNASSIGNED };
    if broker.directories.is_empty() {
        return DirectoryId::MIGRATING;
    }
    let cordoned = broker.cordoned_directories.as_deref().unwrap_or_default();
    let mut usable = broker.directories.iter().filter(|directory| !cordoned.contains(directory));
    match (usable.next(), usable.next()) {
        (Some(only), None) => *only,
        _ => DirectoryId::UNASSIGNED,
    }
}

/// The round-robin state over racks and their brokers.
struct Racks {
    racks: Vec<Rack>,
    /// The rack that the next partition starts with.
    next: usize,
    /// The shift of the followers in the first round.
    first_shift: usize,
}

#[derive(Default)]
struct Rack {
    unfenced: VecDeque<NodeId>,
    fenced: VecDeque<NodeId>,
    /// How many of the partitions placed so far are led by this rack's brokers.
    led: usize,
}

impl Racks {
    /// Takes each broker's id, its rack, and whether it is fenced.
    fn new<'a>(
        brokers: impl Iterator<Item = (NodeId, Option<&'a str>, bool)>,
        random: &mut dyn Random,
    ) -> Self {
        let mut racks: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
        for (id, rack, is_fenced) in brokers {
            let rack = racks.entry(rack).or_default();
            let list = if is_fenced { &mut rack.fenced } else { &mut rack.unfenced };
            list.push_back(id);
        }

        let mut racks: Vec<Rack> = racks.into_values().collect();
        for rack in &mut racks {
            rotate(&mut rack.unfenced, random);
            rotate(&mut rack.fenced, random);
        }

        let next = below(racks.len(), random);
        let brokers: usize = racks.iter().map(|rack| rack.unfenced.len()).sum();
        let first_shift = if brokers > 2 { below(1 << 20, random) } else { 0 };
        Self { racks, next, first_shift }
    }

    /// Returns the replicas of one partition. Each round takes one broker from every rack, unfenced ones
    /// first.
    fn place(&mut self, count: usize) -> Vec<NodeId> {
        let racks = self.racks.len();
        let first = (0..racks).map(|step| (self.next + step) % racks);
        let first = first.into_iter().find(|rack| !self.racks[*rack].unfenced.is_empty());
        let first = first.expect("a broker is unfenced");
        self.next = (first + 1) % racks;

        // The leader comes from the home rack. `shift` varies the followers each time the same broker leads again.
        let home = &self.racks[first];
        let (turn, size) = (home.led, home.unfenced.len());
        let shift = self.first_shift + turn / size;
        let at_home = |round: usize| match round {
            0 => home.broker(turn, 0),
            _ if round < size => home.broker(turn, 1 + (shift + round) % (size - 1)),
            _ => home.broker(turn, round),
        };
        let elsewhere = |round: usize, step: usize| {
            let rack = &self.racks[(first + 1 + (shift + step) % (racks - 1)) % racks];
            rack.broker(turn + shift / (racks - 1), round)
        };

        let rounds = (0..count).flat_map(|round| {
            at_home(round).into_iter().chain((1..racks).filter_map(move |step| elsewhere(round, step)))
        });
        let replicas = rounds.take(count).collect();
        self.racks[first].led += 1;
        replicas
    }
}

impl Rack {
    /// Returns the broker at `index` after `turn` rotations. Fenced brokers come last.
    fn broker(&self, turn: usize, index: usize) -> Option<NodeId> {
        let (list, index) = match index.checked_sub(self.unfenced.len()) {
            None => (&self.unfenced, index),
            Some(index) => (&self.fenced, index),
        };
        (index < list.len()).then(|| list[(turn + index) % list.len()])
    }
}

fn rotate(list: &mut VecDeque<NodeId>, random: &mut dyn Random) {
    if list.len() > 1 {
        let by = below(list.len(), random);
        list.rotate_left(by);
    }
}

/// Returns a random number below `count`. It consumes no random bits if there is only one choice.
fn below(count: usize, random: &mut dyn Random) -> usize {
    if count > 1 { (random.bits() % count as u128) as usize } else { 0 }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use base::ids::{BrokerEpoch, DirectoryId};
    use base::uuid::Uuid;

    use super::*;

    struct Counting(u128);

    impl Random for Counting {
        fn bits(&mut self) -> u128 {
            self.0 += 1;
            self.0
        }
    }

    /// Brokers 0, 1 … with these racks; `!` before a rack fences the broker.
    fn image(racks: &[&str]) -> Image {
        let mut image = Image::empty("cluster");
        for (id, rack) in racks.iter().enumerate() {
            let id = NodeId(id as i32);
            let directory = DirectoryId(Uuid::from_u128(1000 + id.0 as u128));
            let broker = Broker {
                id,
                epoch: BrokerEpoch(1),
                incarnation_id: Uuid::ONE,
                endpoints: Vec::new(),
                features: BTreeMap::new(),
                rack: Some(rack.trim_start_matches('!').to_owned()),
                fenced: rack.starts_with('!'),
                in_controlled_shutdown: false,
                is_migrating_zk_broker: false,
                directories: vec![directory],
                cordoned_directories: (*rack == "cordoned").then(|| vec![directory]),
            };
            image.brokers.insert(id, Arc::new(broker));
        }
        image
    }

    #[test]
    fn replicas_spread_over_racks_and_leaders_over_brokers() {
        let image = image(&["a", "a", "b", "b", "c", "c"]);
        let placed = place(&image, 12, 3, &mut Counting(0)).expect("enough brokers");
        let rack = |id: &NodeId| image.broker(*id).unwrap().rack.clone();
        for replicas in &placed {
            assert_eq!(replicas.iter().map(rack).collect::<BTreeSet<_>>().len(), 3, "{replicas:?}");
        }
        let leaders: BTreeSet<_> = placed.iter().map(|replicas| replicas[0]).collect();
        assert_eq!(leaders.len(), 6);
    }

    #[test]
    fn one_partition_never_has_a_broker_twice() {
        for factor in 1..=5 {
            let placed = place(&image(&["a", "a", "a", "b", "!b"]), 20, factor, &mut Counting(7)).unwrap();
            for replicas in placed {
                let distinct: BTreeSet<_> = replicas.iter().collect();
                assert_eq!((distinct.len(), replicas.len()), (factor as usize, factor as usize));
                assert_ne!(replicas[0], NodeId(4), "a fenced broker does not lead");
            }
        }
    }

    #[test]
    fn impossible_placements_get_kafkas_error_messages() {
        let check = |racks: &[&str], factor: i16, expect: &str| {
            assert_eq!(place(&image(racks), 1, factor, &mut Counting(0)), Err(expect.to_owned()));
        };
        let fenced = "All brokers are currently fenced, or have all their log directories cordoned.";
        check(&[], 1, fenced);
        check(&["!a"], 1, fenced);
        check(&["cordoned"], 1, fenced);
        check(&["a"], 0, "Invalid replication factor 0: the replication factor must be positive.");
        check(
            &["a", "!b", "cordoned"],
            3,
            "The target replication factor of 3 cannot be reached because only 2 broker(s) are registered or some \
             brokers have all their log directories cordoned.",
        );
    }
}
