//! Supermarket counters produce invoices. A consumer group stores each exactly once while its members join,
//! leave and are killed.
//!
//! ```text
//! 2,000 counters ──► topic ──► 4 members ──► 8 ──► one killed, then the node ──► 3 ──► SQLite
//!       └────────────────── the expected invoices, computed from the seed ─────────────► compared one by one
//! ```
//! Invoices and their partition's next offset are written in one database transaction. A member resumes from
//! that offset, not from the group's committed offset, so the two cannot diverge.

mod clerk;
mod store;

use std::path::PathBuf;

use client::Record;

use super::group_processes::{GroupRun, Setup, Step};
use super::latencies::now_us;
use super::member::Work;
use super::numbers::{self, mix};
use super::{BOOTSTRAP, Common, NODES, QUIET, SEED, count};
use clerk::Clerk;
use store::Store;
use terminal::console::Console;
use terminal::failure::{Result, failed};
use terminal::flags::{Arguments, Flags, value};

pub(super) const FLAGS: Flags = Flags::of(&[
    BOOTSTRAP,
    NODES,
    SEED,
    QUIET,
    super::KEEP,
    value("counters", "NUMBER", "Number of counters. (default: 2000)"),
    value("invoices", "NUMBER", "Invoices per counter. (default: 50)"),
    value("rate", "NUMBER", "Invoices per second in total; 0 for no limit. (default: 10000)"),
    value("database", "FILE", "Where to create and keep the database; by default it is temporary."),
]);

const PARTITIONS: i32 = 12;

const SCRIPT: &[(u64, Step)] =
    &[(10, Step::Join(4)), (25, Step::KillMember), (55, Step::KillNode), (70, Step::LeaveAllBut(3))];

/// An invoice, encoded in a record as `{"counter":2,"number":3,"cents":1999,"sent_us":5}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Invoice {
    counter: u32,
    /// Counted from 0 at each counter.
    number: u32,
    cents: u32,
    /// When the invoice was sent, in microseconds since the epoch.
    sent_us: u64,
}

impl Invoice {
    const FIELDS: [&str; 4] = ["counter", "number", "cents", "sent_us"];

    fn to_json(self) -> String {
        let Self { counter, number, cents, sent_us } = self;
        numbers::to_json(Self::FIELDS, [counter.into(), number.into(), cents.into(), sent_us])
    }

    fn from_json(bytes: &[u8]) -> Option<Self> {
        let [counter, number, cents, sent_us] = numbers::from_json(Self::FIELDS, bytes)?;
        let small = |number: u64| u32::try_from(number).ok();
        Some(Self { counter: small(counter)?, number: small(number)?, cents: small(cents)?, sent_us })
    }
}

/// Returns an invoice's amount in cents: 0.99 to 120.98.
fn cents(seed: u64, counter: u32, number: u32) -> u32 {
    99 + (mix(seed, u64::from(counter) << 32 | u64::from(number), 5) % 12_000) as u32
}

/// Creates a member's handler. The only argument is the path of the database.
pub(super) fn work(member_arguments: &[String]) -> Result<Box<dyn Work>> {
    match member_arguments {
        [database] => Ok(Box::new(Clerk::new(Store::open(database.as_ref())?))),
        _ => failed("members can be started only by their demo"),
    }
}

/// Runs the demo, and returns whether the database has each invoice exactly once.
pub(super) async fn drive(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    // The number is the default rate, in records per second.
    let common = Common::read(arguments, host, 10_000)?;
    let (seed, counters) = (common.seed, count(arguments, "counters", 2000)?);
    let per_counter = count(arguments, "invoices", 50)?;

    let directory = super::directory()?;
    let kept = arguments.get("database").map(PathBuf::from);
    let database = kept.clone().unwrap_or_else(|| directory.path().join("invoices.db"));
    let store = Store::create(&database, PARTITIONS)?;

    let setup = Setup {
        demo: "invoices",
        common,
        members: 4,
        partitions: PARTITIONS,
        topic_configs: &[],
        records: u64::from(counters) * u64::from(per_counter),
        noun: "invoices",
        script: SCRIPT,
        member_arguments: vec![database.to_string_lossy().into_owned()],
        directory,
    };
    let mut run = GroupRun::launch(setup, console).await?;

    run.deliver(move |topic, index| {
        let all = u64::from(counters);
        let (counter, number) = ((index % all) as u32, (index / all) as u32);
        let invoice = Invoice { counter, number, cents: cents(seed, counter, number), sent_us: now_us() };
        Record::new(topic).key(counter.to_string()).value(invoice.to_json())
    });

    // A member's only demo-specific line reports an unreadable record.
    let mut unreadable = 0;
    while !run.is_over() {
        unreadable += u64::from(run.next_event().await?.is_some());
    }

    // `summarise` prints the figures of the run, and returns whether the topic holds exactly the records that were
    // sent.
    let complete = run.summarise("Latency from counter to database").await?;
    let right = verify(&store, seed, (counters, per_counter), &mut run)? && complete && unreadable == 0;
    if let Some(kept) = kept {
        run.line(format_args!("They are in {}.", kept.display()));
    }
    run.finish().await?;
    Ok(right)
}

/// Compares each row with the invoice computed from the seed.
fn verify(
    store: &Store,
    seed: u64,
    (counters, per_counter): (u32, u32),
    run: &mut GroupRun<'_>,
) -> Result<bool> {
    let mut times = vec![0_u32; counters as usize * per_counter as usize];
    let (mut unexpected, mut sum) = (0_u64, 0_u64);
    store.each_invoice(|counter, number, stored| {
        sum += u64::from(stored);
        if counter < counters && number < per_counter && stored == cents(seed, counter, number) {
            times[counter as usize * per_counter as usize + number as usize] += 1;
        } else {
            unexpected += 1;
        }
    })?;

    let missing = times.iter().filter(|times| **times == 0).count();
    let repeated = times.iter().filter(|times| **times > 1).count();
    let right = (missing, repeated, unexpected) == (0, 0, 0);
    if right {
        run.line(format_args!(
            "{} invoices of {counters} counters are in the database, each exactly once: {}.{:02} in total.",
            times.len(),
            sum / 100,
            sum % 100
        ));
    } else {
        run.wrong(format_args!(
            "of {} invoices {missing} are missing, {repeated} are duplicated, {unexpected} are unexpected.",
            times.len()
        ));
    }
    Ok(right)
}
