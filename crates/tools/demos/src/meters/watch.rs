//! The consumer's state: the latest reading of each meter and the load of each house. No I/O.
//!
//! Invariant: a house's load is the sum of its meters' last readings, at any moment; a house alerts once.

use std::collections::{HashMap, HashSet};

use super::super::numbers;
use super::population::Alert;

/// A reading, encoded in a record as `{"meter":2,"round":3,"watts":4,"sent_us":5}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reading {
    pub(super) meter: u32,
    pub(super) round: u32,
    pub(super) watts: u32,
    /// When the reading was sent, in microseconds since the epoch.
    pub(super) sent_us: u64,
}

impl Reading {
    const FIELDS: [&str; 4] = ["meter", "round", "watts", "sent_us"];

    pub(super) fn to_json(self) -> String {
        let Self { meter, round, watts, sent_us } = self;
        numbers::to_json(Self::FIELDS, [meter.into(), round.into(), watts.into(), sent_us])
    }

    /// Parses exactly the format that `to_json` writes.
    pub(super) fn from_json(bytes: &[u8]) -> Option<Self> {
        let [meter, round, watts, sent_us] = numbers::from_json(Self::FIELDS, bytes)?;
        let small = |number: u64| u32::try_from(number).ok();
        Some(Self { meter: small(meter)?, round: small(round)?, watts: small(watts)?, sent_us })
    }
}

/// The state of all houses seen so far.
#[derive(Debug, Default)]
pub(super) struct Watch {
    limit_watts: u32,
    /// By meter: round and watts of its last reading.
    last: HashMap<u32, (u32, u32)>,
    loads: HashMap<u32, u32>,
    /// Houses that have alerted.
    alerted: HashSet<u32>,
    /// The number of duplicate or out-of-order readings.
    disorder: u64,
}

impl Watch {
    pub(super) fn new(limit_watts: u32) -> Self {
        Self { limit_watts, ..Self::default() }
    }

    /// Applies a reading of a meter in `house`, and returns the alert that it triggers.
    pub(super) fn take(&mut self, house: u32, reading: Reading) -> Option<Alert> {
        let before = self.last.get(&reading.meter).copied();
        if reading.round != before.map_or(0, |(round, _)| round + 1) {
            self.disorder += 1;
            return None;
        }
        self.last.insert(reading.meter, (reading.round, reading.watts));
        let load = self.loads.entry(house).or_default();
        *load = *load - before.map_or(0, |(_, watts)| watts) + reading.watts;
        let alert = Alert { house, round: reading.round, meter: reading.meter, watts: *load };
        (*load > self.limit_watts && self.alerted.insert(house)).then_some(alert)
    }

    /// Returns the number of duplicate or out-of-order readings.
    pub(super) fn disorder(&self) -> u64 {
        self.disorder
    }
}

#[cfg(test)]
mod tests {
    use super::super::population::Population;
    use super::*;

    fn reading(meter: u32, round: u32, watts: u32) -> Reading {
        Reading { meter, round, watts, sent_us: 9 }
    }

    #[test]
    fn a_reading_survives_its_record() {
        let sent = reading(4_000_000_000, 2, 3);
        assert_eq!(sent.to_json(), r#"{"meter":4000000000,"round":2,"watts":3,"sent_us":9}"#);
        assert_eq!(Reading::from_json(sent.to_json().as_bytes()), Some(sent));
        assert_eq!(Reading::from_json(br#"{"meter":5000000000,"round":2,"watts":3,"sent_us":9}"#), None);
    }

    #[test]
    fn the_load_is_the_sum_of_the_last_readings_and_alerts_once() {
        let mut watch = Watch::new(2000);
        assert_eq!(watch.take(1, reading(10, 0, 1500)), None);
        assert_eq!(watch.take(1, reading(11, 0, 400)), None);
        assert_eq!(watch.take(1, reading(10, 1, 1600)), None, "2000 is not above 2000");
        let alert = watch.take(1, reading(11, 1, 500)).unwrap();
        assert_eq!((alert.watts, alert.meter, alert.round), (2100, 11, 1));
        assert_eq!(watch.take(1, reading(10, 2, 3000)), None);
        assert_eq!(watch.take(1, reading(10, 2, 3000)), None, "a duplicate");
        assert_eq!(watch.disorder(), 1);
    }

    #[test]
    fn it_finds_what_the_population_expects() {
        let population = Population::new(3, 20_000);
        let (mut watch, mut alerts) = (Watch::new(2000), Vec::new());
        for round in 0..5 {
            for meter in 0..population.meters() {
                let watts = population.watts(meter, round, 5);
                alerts.extend(watch.take(population.house_of(meter), reading(meter, round, watts)));
            }
        }
        alerts.sort_unstable();
        assert!(!alerts.is_empty());
        assert_eq!(alerts, population.expected(5, 2000));
    }
}
