//! Drivers report their positions, and queries return the latest position of any driver.
//!
//! ```text
//! 100,000 drivers ──► compacted topic ──► 4 members: latest position per driver, in memory ◄── queries
//!        └────── each driver's last position, from the seed ──────► compared with the responses at the end
//! ```
//! The topic is the table's changelog. A partition's new owner reads it from the beginning, where compaction
//! has left little more than the latest position of each driver.

mod places;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use client::Record;
use client::producer::partition_of_key;
use tokio::time::MissedTickBehavior;

use super::group_processes::{Cast, Scene, Setup};
use super::latencies::{Latencies, now_us};
use super::member::Work;
use super::numbers::{from_line, mix};
use super::{BOOTSTRAP, Common, NODES, QUIET, SEED, count};
use places::{Place, Table};
use terminal::console::Console;
use terminal::failure::Result;
use terminal::flags::{Arguments, Flags, value};

pub(super) const FLAGS: Flags = Flags::of(&[
    BOOTSTRAP,
    NODES,
    SEED,
    QUIET,
    super::KEEP,
    value("drivers", "NUMBER", "Number of drivers. (default: 100000)"),
    value("places", "NUMBER", "Position reports per driver. (default: 3)"),
    value("rate", "NUMBER", "Reports per second in total; 0 for no limit. (default: 30000)"),
    value("queries", "NUMBER", "Queries per second. (default: 1000)"),
]);

const PARTITIONS: i32 = 8;

/// Segments roll quickly, so that they can be compacted soon.
const COMPACTED: &[(&str, &str)] =
    &[("cleanup.policy", "compact"), ("segment.ms", "1000"), ("min.cleanable.dirty.ratio", "0.01")];

const SCRIPT: &[(u64, Scene)] = &[(25, Scene::KillMember), (60, Scene::KillNode), (75, Scene::Join(1))];

/// Queries are sent in batches, this many times per second.
const TICKS: u64 = 100;

pub(super) fn work(_told: &[String]) -> Result<Box<dyn Work>> {
    Ok(Box::new(Table::default()))
}

pub(super) async fn play(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    let common = Common::read(arguments, host, 30_000)?;
    let (drivers, rounds) = (count(arguments, "drivers", 100_000)?, count(arguments, "places", 3)?);
    let queries = u64::from(count(arguments, "queries", 1000)?);
    let seed = common.seed;
    let records = u64::from(drivers) * u64::from(rounds);
    let setup = Setup {
        demo: "rides",
        common,
        members: 4,
        partitions: PARTITIONS,
        topic_configs: COMPACTED,
        records,
        noun: "places",
        script: SCRIPT,
        told: Vec::new(),
        directory: super::directory()?,
    };
    let mut cast = Cast::assemble(setup, console).await?;
    let sent_at: Arc<[AtomicU64]> = (0..records).map(|_| AtomicU64::new(0)).collect();
    let mut passengers = Passengers { drivers, sent_at: sent_at.clone(), ..Passengers::default() };
    cast.deliver(move |topic, index| {
        let (driver, round) = ((index % u64::from(drivers)) as u32, (index / u64::from(drivers)) as u32);
        let now = now_us();
        sent_at[index as usize].store(now, Ordering::Relaxed);
        let place = Place::of(seed, driver, round, now);
        Record::new(topic).key(driver.to_string()).value(place.to_json())
    });
    let mut ticks = tokio::time::interval(Duration::from_millis(1000 / TICKS));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    while !cast.is_over() {
        tokio::select! {
            line = cast.heard() => passengers.hear(line?.as_deref()),
            _ = ticks.tick() => passengers.ask(seed, queries.div_ceil(TICKS), &mut cast),
        }
    }
    let complete = cast.summarise("Latency from driver to table").await?;
    passengers.summarise(&mut cast);
    tell_compaction(&mut cast).await?;
    let right = judge(seed, drivers, rounds, &mut cast).await?;
    cast.finish().await?;
    Ok(right && complete)
}

/// Returns the partition of a driver's records.
fn partition_of(driver: u32) -> usize {
    let partitions = PARTITIONS.unsigned_abs() as usize;
    partition_of_key(driver.to_string().as_bytes(), partitions).0.unsigned_abs() as usize
}

/// The queries that are sent while records are being produced.
#[derive(Default)]
struct Passengers {
    drivers: u32,
    /// When each position was sent, by record index; 0 if not yet sent.
    sent_at: Arc<[AtomicU64]>,
    asked: u64,
    /// Queries for a partition that no member was serving.
    unserved: u64,
    /// The age of the returned positions.
    ages: Latencies,
    /// For how long a newer position than the returned one had existed.
    staleness: Latencies,
}

impl Passengers {
    fn ask(&mut self, seed: u64, questions: u64, cast: &mut Cast<'_>) {
        for _ in 0..questions {
            self.asked += 1;
            let driver = (mix(seed, self.asked, 7) % u64::from(self.drivers)) as u32;
            // Skip drivers that have not reported yet.
            if self.sent_at[driver as usize].load(Ordering::Relaxed) == 0 {
                continue;
            }
            self.unserved += u64::from(!cast.ask(partition_of(driver), &format!("where {driver}")));
        }
    }

    fn hear(&mut self, line: Option<&str>) {
        let Some([driver, round, .., sent_us]) = line.and_then(|line| from_line::<5>("where", line)) else {
            return;
        };
        let now = now_us();
        self.ages.add(now.saturating_sub(sent_us));
        let newer = self.sent_at.get(((round + 1) * u64::from(self.drivers) + driver) as usize);
        let newer = newer.map(|newer| newer.load(Ordering::Relaxed)).filter(|newer| *newer > 0);
        self.staleness.add(newer.map_or(0, |newer| now.saturating_sub(newer)));
    }

    fn summarise(&self, cast: &mut Cast<'_>) {
        cast.line(format_args!(
            "{} queries during the run, {} of them while the driver's partition was unavailable.",
            self.asked, self.unserved
        ));
        cast.line(format_args!("Age of the positions served: {}.", self.ages.summary()));
        cast.line(format_args!(
            "Staleness, the time for which a newer position had existed: {}.",
            self.staleness.summary()
        ));
    }
}

/// Queries every driver, and compares the response with the last position computed from the seed.
async fn judge(seed: u64, drivers: u32, rounds: u32, cast: &mut Cast<'_>) -> Result<bool> {
    let (mut answers, mut right) = (0, 0);
    let mut hear = |line: Option<String>| {
        // Responses to earlier queries may still arrive.
        let Some(line) = line.filter(|line| line.starts_with("last ")) else { return answers };
        answers += 1;
        if let Some([driver, round, latitude, longitude, sent_us]) = from_line("last", &line) {
            let found = Place { round: round as u32, latitude, longitude, sent_us };
            right += u32::from(found == Place::of(seed, driver as u32, rounds - 1, sent_us));
        }
        answers
    };
    for driver in 0..drivers {
        while !cast.ask(partition_of(driver), &format!("last {driver}")) {
            hear(cast.heard().await?);
        }
    }
    while hear(None) < drivers {
        hear(cast.heard().await?);
    }
    if right == drivers {
        cast.line(format_args!(
            "{drivers} drivers were queried at the end: the latest position of each is served."
        ));
    } else {
        cast.wrong(format_args!("the latest position of {} drivers is not served.", drivers - right));
    }
    Ok(right == drivers)
}

/// Prints how few records the new owner of a partition had to read, thanks to compaction.
async fn tell_compaction(cast: &mut Cast<'_>) -> Result<()> {
    let mut least = (0, 0);
    for partition in 0..PARTITIONS.unsigned_abs() as usize {
        while !cast.ask(partition, &format!("records {partition}")) {
            cast.heard().await?;
        }
        let (records, next) = loop {
            let line = cast.heard().await?;
            if let Some([_, records, next]) = line.and_then(|line| from_line("records", &line)) {
                break (records, next);
            }
        };
        if next - records > least.1 - least.0 {
            least = (records, next);
        }
    }
    let (records, next) = least;
    if next > 0 {
        cast.line(format_args!(
            "Compaction: a partition's new owner read {records} records instead of {next}."
        ));
    }
    Ok(())
}
