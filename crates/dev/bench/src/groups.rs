//! What groups cost a broker: a million committed offsets, in memory and at a start, and thousands of groups that only live.
//!
//! ```text
//! commit for every group ─► resident memory ─► stop ─► start ─► until every partition of the offsets topic answers
//! join every group ─► heartbeats, one every three seconds each ─► CPU of the broker
//!                └──── by turns with a bare loop that only answers ───► its CPU
//! ```
//! Contenders come one after the other, each on its own directory.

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
/// Groups that are asked whether their coordinator is there: enough to meet each of the 50 partitions.
const PROBES: usize = 500;
/// Between two heartbeats of a member.
const HEARTBEAT: Duration = Duration::from_secs(3);
/// Connections that heartbeats come through.
const CONNECTIONS: usize = 10;
/// Times that the broker and the bare loop take turns.
const TURNS: u32 = 5;
/// A member that pauses so long is gone.
const SESSION_MS: i32 = 60_000;
const MIB: f64 = (1 << 20) as f64;

/// What is found of one contender, a series for each line of the report.
#[derive(Debug, Default)]
struct Found {
    memory: Series,
    load: Series,
    idle_cpu: Series,
    /// That of the bare loop, by turns with it: what a wake-up costs changes by the minute on a shared machine.
    bare_cpu: Series,
}

/// Measures all of it.
///
/// # Errors
/// When the judged broker does not start, or answers with an error. What the other one does not do stays empty.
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
    // Each on a directory of its own: what is left of a million commits is compacted for a while.
    let dir = |what: &str| arguments.contenders.dir.join(format!("{}-{what}", contender.name));
    let dirs = [dir("offsets"), dir("groups")];
    committed_offsets(contender, arguments.groups, &dirs[0], found)?;
    living_groups(contender, arguments, &dirs[1], found)?;
    for dir in dirs {
        // Nobody looks at it.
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

/// Returns when every coordinator has answered.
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

/// Sends the heartbeats of all members again and again; the broker's CPU, in percent of a core.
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
