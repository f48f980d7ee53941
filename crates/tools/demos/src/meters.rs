//! Smart meters: consumers sum the readings of each house, and a house that draws more than 2 kW gets an SMS.
//!
//! ```text
//! population (seeded) ──► producer, key = house ──► topic ──► a group of four: last reading per meter, sum per house ──► SMS
//!        └────────── the expected alerts, computed from the seed alone ─────────────────► compared
//! ```
//! Readings are keyed by house, so those of one house are in one partition, in order, and the results are
//! exact. A partition's new owner rebuilds the loads by reading it from the beginning.

mod population;
mod reader;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;

use client::Record;

use super::group_processes::{GroupRun, Setup, Step};
use super::latencies::now_us;
use super::member::Work;
use super::{BOOTSTRAP, Common, NODES, QUIET, SEED, count, numbers};
use population::{Alert, Population};
use reader::Reader;
use terminal::console::Console;
use terminal::failure::{Result, failed};
use terminal::flags::{Arguments, Flags, value};
use watch::Reading;

pub(super) const FLAGS: Flags = Flags::of(&[
    BOOTSTRAP,
    NODES,
    SEED,
    QUIET,
    super::KEEP,
    value("meters", "NUMBER", "Number of meters. (default: 50000)"),
    value("readings", "NUMBER", "Readings per meter. (default: 5)"),
    value("rate", "NUMBER", "Readings per second in total; 0 for no limit. (default: 25000)"),
    value("limit-watts", "WATTS", "The load above which a house gets an SMS. (default: 2000)"),
]);

const SCRIPT: &[(u64, Step)] = &[(20, Step::KillMember), (55, Step::KillNode), (75, Step::Join(1))];

/// Creates a member's handler. The only argument is the limit in watts.
pub(super) fn work(member_arguments: &[String]) -> Result<Box<dyn Work>> {
    match member_arguments.first().and_then(|limit| limit.parse().ok()) {
        Some(limit_watts) => Ok(Box::new(Reader::new(limit_watts))),
        None => failed("members can be started only by their demo"),
    }
}

/// Runs the demo, and returns whether the alerts are the expected ones and the topic has all readings.
pub(super) async fn drive(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    // The number is the default rate, in records per second.
    let common = Common::read(arguments, host, 25_000)?;
    let population = Arc::new(Population::new(common.seed, count(arguments, "meters", 50_000)?));
    let rounds = count(arguments, "readings", 5)?;
    let limit_watts = arguments.parsed("limit-watts")?.unwrap_or(2000);

    let setup = Setup {
        demo: "meters",
        common,
        members: 4,
        partitions: 8,
        topic_configs: &[],
        records: u64::from(population.meters()) * u64::from(rounds),
        noun: "readings",
        script: SCRIPT,
        member_arguments: vec![limit_watts.to_string()],
        directory: super::directory()?,
    };
    let mut run = GroupRun::launch(setup, console).await?;

    let meters = population.clone();
    run.deliver(move |topic, index| {
        let all = u64::from(meters.meters());
        let (meter, round) = ((index % all) as u32, (index / all) as u32);
        let watts = meters.watts(meter, round, rounds);
        let reading = Reading { meter, round, watts, sent_us: now_us() };
        Record::new(topic).key(meters.house_of(meter).to_string()).value(reading.to_json())
    });

    let mut found = Found::default();
    while !run.is_over() {
        if let Some(alert) = run.next_event().await?.and_then(|line| found.take(&line)) {
            run.print_progress(format_args!("{}", sms(&alert, &population, limit_watts)));
        }
    }

    // `summarise` prints the figures of the run, and returns whether the topic holds exactly the records that were
    // sent.
    let complete = run.summarise("Latency from meter to consumer").await?;
    let expected = population.expected(rounds, limit_watts);
    let right = found.verify(&expected, &mut run);
    run.finish().await?;
    Ok(right && complete)
}

/// The results that the members reported.
#[derive(Debug, Default)]
struct Found {
    alerts: BTreeMap<u32, Alert>,
    /// Alerts that a new owner raised again, because their offsets had not been committed.
    repeated: u64,
    /// Duplicate or out-of-order readings.
    disorder: u64,
}

impl Found {
    /// Handles a member's line, and returns its alert unless that is a duplicate.
    fn take(&mut self, line: &str) -> Option<Alert> {
        let Some([house, round, meter, watts]) = numbers::from_line("alert", line) else {
            self.disorder += 1;
            return None;
        };
        let [house, round, meter, watts] = [house, round, meter, watts].map(|number| number as u32);
        let alert = Alert { house, round, meter, watts };
        match self.alerts.insert(house, alert) {
            None => return Some(alert),
            Some(before) if before == alert => self.repeated += 1,
            Some(_) => self.disorder += 1,
        }
        None
    }

    /// Returns whether the alerts match `expected`.
    fn verify(&self, expected: &[Alert], run: &mut GroupRun<'_>) -> bool {
        let found: Vec<Alert> = self.alerts.values().copied().collect();
        let right = found == expected && self.disorder == 0;
        if right {
            let repeated = match self.repeated {
                0 => String::new(),
                repeated => format!(" ({repeated} were detected twice because of the kills, but sent once)"),
            };
            run.line(format_args!(
                "Each meter's readings arrived in order, and none is missing. {} houses got an SMS, exactly as expected{repeated}.",
                found.len()
            ));
        } else {
            let missing = expected.iter().filter(|alert| !found.contains(alert)).count();
            let wrong = found.iter().filter(|alert| !expected.contains(alert)).count();
            run.wrong(format_args!(
                "{} alerts expected, {} found, {missing} missing or different, {wrong} unexpected; {} readings duplicated or out of order.",
                expected.len(),
                found.len(),
                self.disorder
            ));
        }
        right
    }
}

fn sms(alert: &Alert, population: &Population, limit_watts: u32) -> String {
    let meters = population.meters_of(alert.house).len();
    let on = if meters == 1 { "1 meter".to_owned() } else { format!("{meters} meters") };
    let (watts, limit) = (f64::from(alert.watts) / 1000.0, f64::from(limit_watts) / 1000.0);
    format!("SMS to house {}: you draw {watts:.2} kW on {on}, more than {limit} kW.", alert.house)
}
