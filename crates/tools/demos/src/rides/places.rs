//! Driver positions: derived from the seed, and the table in which a member keeps them. No I/O.

use std::collections::HashMap;

use client::ConsumerRecord;
use client::error::Result;

use super::super::member::{Report, Work};
use super::super::numbers::{self, mix};

/// A driver's position. The record's key is the driver's number, and its value is
/// `{"round":2,"latitude":48208200,"longitude":16373800,"sent_us":5}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// How many places the driver has reported before.
    pub(super) round: u32,
    /// In millionths of a degree, as is the longitude.
    pub(super) latitude: u64,
    pub(super) longitude: u64,
    /// When the position was sent, in microseconds since the epoch.
    pub(super) sent_us: u64,
}

impl Place {
    const FIELDS: [&str; 4] = ["round", "latitude", "longitude", "sent_us"];

    /// Every driver starts within 10 km of the centre of Vienna and moves in a straight line, up to 200 m per
    /// report.
    pub(super) fn of(seed: u64, driver: u32, round: u32, sent_us: u64) -> Self {
        let way = |centre: u64, purpose| {
            let bits = mix(seed, driver.into(), purpose);
            centre - 90_000 + bits % 180_000 + u64::from(round) * (bits >> 32) % 1800
        };
        Self { round, latitude: way(48_208_200, 8), longitude: way(16_373_800, 9), sent_us }
    }

    pub(super) fn to_json(self) -> String {
        let Self { round, latitude, longitude, sent_us } = self;
        numbers::to_json(Self::FIELDS, [round.into(), latitude, longitude, sent_us])
    }

    fn from_json(bytes: &[u8]) -> Option<Self> {
        let [round, latitude, longitude, sent_us] = numbers::from_json(Self::FIELDS, bytes)?;
        Some(Self { round: u32::try_from(round).ok()?, latitude, longitude, sent_us })
    }
}

/// The latest place of each driver, by partition.
#[derive(Default)]
pub(super) struct Table(HashMap<i32, Part>);

#[derive(Default)]
struct Part {
    places: HashMap<u32, Place>,
    /// Records below this offset were already processed by a previous owner.
    committed: i64,
    /// The number of records read; `next` is the offset after the last one.
    records: u64,
    next: i64,
}

impl Work for Table {
    fn begin(&mut self, partition: i32, committed: i64) -> Result<i64> {
        self.0.insert(partition, Part { committed, ..Part::default() });
        Ok(0)
    }

    fn end(&mut self, partition: i32) {
        self.0.remove(&partition);
    }

    fn take(&mut self, records: &[ConsumerRecord], report: &mut Report) -> Result<()> {
        for record in records {
            let Some(part) = self.0.get_mut(&record.partition.0) else { continue };
            let driver = record.key.as_deref().and_then(|key| std::str::from_utf8(key).ok()?.parse().ok());
            let place = record.value.as_deref().and_then(Place::from_json);
            let (Some(driver), Some(place)) = (driver, place) else { continue };
            part.places.insert(driver, place);
            (part.records, part.next) = (part.records + 1, record.offset.0 + 1);
            if record.offset.0 >= part.committed {
                report.done(place.sent_us);
            }
        }
        Ok(())
    }

    /// Responds to `where 17` (or any other word and a driver) with `where 17 ROUND LATITUDE LONGITUDE SENT`,
    /// and to `records 3` with the number of records read from partition 3 and the next offset.
    fn answer(&mut self, question: &str) -> String {
        let Some((word, number)) = question.split_once(' ') else { return question.to_owned() };
        if word == "records" {
            let part = number.parse().ok().and_then(|partition: i32| self.0.get(&partition));
            return part
                .map_or(question.to_owned(), |part| format!("{question} {} {}", part.records, part.next));
        }
        let place =
            number.parse().ok().and_then(|driver| self.0.values().find_map(|part| part.places.get(&driver)));
        place.map_or(question.to_owned(), |place| {
            let Place { round, latitude, longitude, sent_us } = place;
            format!("{question} {round} {latitude} {longitude} {sent_us}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_survives_its_record_and_drivers_move() {
        let place = Place::of(7, 17, 2, 5);
        assert_eq!(Place::from_json(place.to_json().as_bytes()), Some(place));
        let moved = Place::of(7, 17, 3, 5);
        assert_ne!((place.latitude, place.longitude), (moved.latitude, moved.longitude));
    }
}
