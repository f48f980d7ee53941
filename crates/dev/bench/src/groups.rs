//! The cost of consumer groups: memory and load time of a million committed offsets, and CPU of thousands of
//! idle groups.
//!
//! ```text
//! commit for every group ─► resident memory ─► restart ─► until every offsets partition responds
//! join every group ─► one heartbeat per member every three seconds ─► CPU of the broker
//!                └──── alternating with a bare loop that only responds ─► its CPU
//! ```
//! Contenders are measured one after the other, each in its own directory.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use base::uuid::Uuid;

use crate::args::GroupsArguments;
use crate::broker::{Broker, Contender};
use crate::compare::goals;
use crate::compare::report::{Line, Report, Series};
use crate::control::Control;
use crate::error::Result;
use crate::frames;

/// Partitions that each group commits.
const PARTITIONS: i32 = 100;
/// The number of groups that probe for their coordinator: enough to hit all 50 offsets partitions.
const PROBES: usize = 500;
/// The heartbeat interval.
const HEARTBEAT: Duration = Duration::from_secs(3);
/// The number of connections that carry the heartbeats.
const CONNECTIONS: usize = 10;
/// How often the broker and the bare loop alternate.
const TURNS: u32 = 5;
/// The session timeout.
const SESSION_MS: i32 = 60_000;
const MIB: f64 = (1 << 20) as f64;

/// The results of one contender, with a series for each line of the report.
#[derive(Debug, Default)]
struct Found {
    memory: Series,
    load: Series,
    idle_cpu: Series,
    /// The bare loop's CPU. It alternates with the broker, because the cost of a wake-up varies by the minute
    /// on a shared machine.
    bare_cpu: Series,
}

/// Runs the group benchmarks and returns the report.
///
/// # Errors
/// If the broker under test does not start or returns an error. A failure of the baseline leaves its results
/// empty.
pub fn groups(arguments: &GroupsArguments) -> Result<Report> {
    let measure = |contender: &Contender, found: &mut Found| measure(contender, arguments, found);
    Report::of_each(&arguments.contenders, measure, |a, b| lines(arguments, a, b))
}

fn lines(arguments: &GroupsArguments, a: Found, b: Found) -> Vec<Line> {
    let line = Line::of_brokers;
    let offsets = arguments.groups * PARTITIONS as usize;
    vec![
        line(
            format!("{offsets} committed offsets, resident"),
            "MiB",
            a.memory,
            b.memory,
            goals::OFFSETS_MEMORY,
        ),
        line(
            format!("{offsets} committed offsets, start to the last coordinator"),
            "ms",
            a.load,
            b.load,
            goals::OFFSETS_LOAD,
        ),
        Line {
            limit: a.bare_cpu,
            ..line(
                format!("{} groups of one member, idle", arguments.groups),
                "% of a core",
                a.idle_cpu,
                b.idle_cpu,
                goals::GROUPS_CPU,
            )
        },
    ]
}

fn measure(contender: &Contender, arguments: &GroupsArguments, found: &mut Found) -> Result<()> {
    // Use separate directories, because compacting a million commits keeps the broker busy for a while.
    let dir = |what: &str| arguments.contenders.dir.join(format!("{}-{what}", contender.name));
    let dirs = [dir("offsets"), dir("groups")];
    committed_offsets(contender, arguments.groups, &dirs[0], found)?;
    living_groups(contender, arguments, &dirs[1], found)?;
    for dir in dirs {
        // Cleanup is best effort.
        let _ = std::fs::remove_dir_all(dir);
    }
    Ok(())
}

fn committed_offsets(contender: &Contender, groups: usize, dir: &Path, found: &mut Found) -> Result<()> {
    let broker = contender.start(dir)?;
    let address = broker.address;
    let mut control = Control::connect(address)?;
    let topic = control.create_topic("read", PARTITIONS, &[])?;
    for group in 0..groups {
        control.commit(&format!("group-{group}"), topic, PARTITIONS)?;
    }
    found.memory.0.push(broker.process.memory()?.resident as f64 / MIB);
    broker.quiet_disk()?;
    broker.stop();
    let broker = contender.start_again(dir, address, (topic, 0))?;
    let serving = Instant::now();
    probe(&mut Control::connect(address)?, topic)?;
    found.load.note(contender, "start with committed offsets", broker.first_ack + serving.elapsed());
    Ok(())
}

/// Waits until every coordinator has responded.
fn probe(control: &mut Control, topic: Uuid) -> Result<()> {
    (0..PROBES).try_for_each(|probe| control.commit(&format!("probe-{probe}"), topic, 1))
}

fn living_groups(
    contender: &Contender,
    arguments: &GroupsArguments,
    dir: &Path,
    found: &mut Found,
) -> Result<()> {
    let contender = Contender {
        settings: vec![("group.initial.rebalance.delay.ms".to_owned(), "0".to_owned())],
        ..contender.clone()
    };
    let broker = contender.start(dir)?;
    let mut control = Control::connect(broker.address)?;
    let mut join = |group| {
        let group = format!("group-{group}");
        let (generation, member) = control.join(&group, SESSION_MS)?;
        frames::synced(control.call(&frames::sync(&group, generation, &member))?)?;
        Ok(frames::heartbeat(&group, generation, &member))
    };
    let heartbeats = (0..arguments.groups).map(&mut join).collect::<Result<Vec<_>>>()?;
    let bare = Contender::limit().start(&arguments.contenders.dir.join("limit-groups"))?;
    for _ in 0..TURNS {
        found.idle_cpu.0.push(live(&broker, &heartbeats, arguments.seconds / TURNS)?);
        found.bare_cpu.0.push(live(&bare, &heartbeats, arguments.seconds / TURNS)?);
    }
    Ok(())
}

/// Sends all members' heartbeats for `time`, and returns the broker's CPU usage in percent of a core.
fn live(broker: &Broker, heartbeats: &[Vec<u8>], time: Duration) -> Result<f64> {
    let connect = |_| Control::connect(broker.address);
    let mut connections = (0..CONNECTIONS).map(connect).collect::<Result<Vec<_>>>()?;
    let interval = HEARTBEAT / heartbeats.len().max(1) as u32;
    let (begin, before) = (Instant::now(), broker.process.cpu()?);
    for (number, heartbeat) in heartbeats.iter().cycle().enumerate() {
        if begin.elapsed() >= time {
            break;
        }
        thread::sleep((begin + interval * number as u32).saturating_duration_since(Instant::now()));
        frames::heard(connections[number % CONNECTIONS].call(heartbeat)?)?;
    }
    let used = broker.process.cpu()?.saturating_sub(before);
    Ok(100.0 * used.as_secs_f64() / begin.elapsed().as_secs_f64())
}
