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

use super::group_processes::{GroupRun, Setup, Step};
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

const SCRIPT: &[(u64, Step)] = &[(25, Step::KillMember), (60, Step::KillNode), (75, Step::Join(1))];

/// Queries are sent in batches, this many times per second.
const TICKS: u64 = 100;

pub(super) fn work(_arguments: &[String]) -> Result<Box<dyn Work>> {
    Ok(Box::new(Table::default()))
}

/// Runs the demo, and returns whether the last position of each driver is served and the topic has all records.
pub(super) async fn drive(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    // The number is the default rate, in records per second.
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
        member_arguments: Vec::new(),
        directory: super::directory()?,
    };
    let mut run = GroupRun::launch(setup, console).await?;

    // `sent_at` has the time at which each record was sent, and 0 until then.
    let sent_at: Arc<[AtomicU64]> = (0..records).map(|_| AtomicU64::new(0)).collect();
    let mut passengers = Passengers { drivers, sent_at: sent_at.clone(), ..Passengers::default() };
    run.deliver(move |topic, index| {
        let (driver, round) = ((index % u64::from(drivers)) as u32, (index / u64::from(drivers)) as u32);
        let now = now_us();
        sent_at[index as usize].store(now, Ordering::Relaxed);
        let place = Place::of(seed, driver, round, now);
        Record::new(topic).key(driver.to_string()).value(place.to_json())
    });

    let mut ticks = tokio::time::interval(Duration::from_millis(1000 / TICKS));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    while !run.is_over() {
        tokio::select! {
            line = run.next_event() => passengers.on_line(line?.as_deref()),
            _ = ticks.tick() => passengers.ask(seed, queries.div_ceil(TICKS), &mut run),
        }
    }

    // `summarise` prints the figures of the run, and returns whether the topic holds exactly the records that were
    // sent.
    let complete = run.summarise("Latency from driver to table").await?;
    passengers.summarise(&mut run);
    print_compaction(&mut run).await?;
    let right = verify(seed, drivers, rounds, &mut run).await?;
    run.finish().await?;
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
    fn ask(&mut self, seed: u64, questions: u64, run: &mut GroupRun<'_>) {
        for _ in 0..questions {
            self.asked += 1;
            let driver = (mix(seed, self.asked, 7) % u64::from(self.drivers)) as u32;
            // Skip drivers that have not reported yet.
            if self.sent_at[driver as usize].load(Ordering::Relaxed) == 0 {
                continue;
            }
            self.unserved += u64::from(!run.ask(partition_of(driver), &format!("where {driver}")));
        }
    }

    fn on_line(&mut self, line: Option<&str>) {
        let Some([driver, round, .., sent_us]) = line.and_then(|line| from_line::<5>("where", line)) else {
            return;
        };
        let now = now_us();
        self.ages.add(now.saturating_sub(sent_us));
        let newer = self.sent_at.get(((round + 1) * u64::from(self.drivers) + driver) as usize);
        let newer = newer.map(|newer| newer.load(Ordering::Relaxed)).filter(|newer| *newer > 0);
        self.staleness.add(newer.map_or(0, |newer| now.saturating_sub(newer)));
    }

    fn summarise(&self, run: &mut GroupRun<'_>) {
        run.line(format_args!(
            "{} queries during the run, {} of them while the driver's partition was unavailable.",
            self.asked, self.unserved
        ));
        run.line(format_args!("Age of the positions served: {}.", self.ages.summary()));
        run.line(format_args!(
            "Staleness, the time for which a newer position had existed: {}.",
            self.staleness.summary()
        ));
    }
}

/// Queries every driver, and compares the response with the last position computed from the seed.
async fn verify(seed: u64, drivers: u32, rounds: u32, run: &mut GroupRun<'_>) -> Result<bool> {
    let (mut answers, mut right) = (0, 0);

    // Counts a response, and returns the number of responses so far.
    let mut on_line = |line: Option<String>| {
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
        // `ask` returns false while no member serves the partition.
        while !run.ask(partition_of(driver), &format!("last {driver}")) {
            on_line(run.next_event().await?);
        }
    }

    // `on_line(None)` only returns the count.
    while on_line(None) < drivers {
        on_line(run.next_event().await?);
    }

    if right == drivers {
        run.line(format_args!(
            "{drivers} drivers were queried at the end: the latest position of each is served."
        ));
    } else {
        run.wrong(format_args!("the latest position of {} drivers is not served.", drivers - right));
    }
    Ok(right == drivers)
}

/// Prints how few records the new owner of a partition had to read, thanks to compaction.
async fn print_compaction(run: &mut GroupRun<'_>) -> Result<()> {
    // The records read and the end offset of the partition in which compaction removed the most.
    let mut least = (0, 0);
    for partition in 0..PARTITIONS.unsigned_abs() as usize {
        while !run.ask(partition, &format!("records {partition}")) {
            run.next_event().await?;
        }
        let (records, next) = loop {
            let line = run.next_event().await?;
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
        run.line(format_args!(
            "Compaction: a partition's new owner read {records} records instead of {next}."
        ));
    }
    Ok(())
}
