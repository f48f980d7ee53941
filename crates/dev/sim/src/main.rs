//! The `sim` command: runs seeds and reports violations.
//!
//! ```text
//! sim --seed 7 --trace                        one run, with its whole transcript
//! sim --seed 7                                one run, with the last lines if it fails
//! sim --seeds 0..2000 --mode durable          many runs of a single node, and a summary
//! sim --seeds 0..10000 --world cluster        a controller and three to five brokers
//! sim --seeds 0..5000 --world groups          a cluster with group members
//! sim --seeds 0..10000 --world transactions   a cluster with transactional producers
//! sim --seeds 0..20000 --world controllers    three or five controllers, with voter changes
//! sim --seeds 0..5000 --world recovery        backups, disasters and restores
//! sim --seeds 0..5000 --world mirrors         a cluster and its mirror
//! sim --seeds 0..2000 --world schemas         a topic with schema validation
//! ```

use std::ops::Range;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use sim::plan::{Mode, Options};
use sim::run::{Outcome, Run, run_in};
use tracing_subscriber::filter::LevelFilter;

/// Runs whole nodes from seeds.
#[derive(Debug, Parser)]
#[command(name = "sim", version)]
struct Arguments {
    /// The seed.
    #[arg(long, conflicts_with = "seeds", required_unless_present = "seeds")]
    seed: Option<u64>,
    /// A range of seeds, excluding the end.
    #[arg(long, value_name = "A..B", value_parser = range)]
    seeds: Option<Range<u64>>,
    /// The system to simulate.
    #[arg(long, default_value = "nodes")]
    world: WorldArgument,
    /// The durability of topics. By default each seed chooses.
    #[arg(long)]
    mode: Option<ModeArgument>,
    /// The number of steps before a run winds down. Each world has its own default.
    #[arg(long)]
    steps: Option<u64>,
    /// Print the transcript while running.
    #[arg(long)]
    trace: bool,
    /// Continue after a seed fails.
    #[arg(long)]
    keep_going: bool,
}

/// The system to simulate.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum WorldArgument {
    /// A single node with producers, consumers and disk faults.
    Nodes,
    /// A cluster whose clients are members of groups.
    Groups,
    /// A controller and brokers on separate machines, with network faults.
    Cluster,
    /// A cluster with transactional producers and a `read_committed` consumer.
    Transactions,
    /// A cluster with three or five controllers.
    Controllers,
    /// A cluster whose clients use a share group with a dead-letter topic.
    Queues,
    /// A cluster with a tiered topic, and an object store that fails.
    Tiering,
    /// Clusters that share a store, and are backed up, lost and restored.
    Recovery,
    /// Two clusters with a mirror, through promotions, failovers and reversals.
    Mirrors,
    /// A topic with schema validation, and a registry that is slow or down.
    Schemas,
    /// Replication through a store that is slow, broken or late, on a healthy cluster.
    Relay,
}

/// The durability of topics.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ModeArgument {
    /// `flush.messages=1`: acknowledged records survive every crash.
    Durable,
    /// The same, with `ottla.log.journal.enable`. It also applies to the worlds with several nodes.
    Journal,
    /// Replication through the store, in the worlds cluster, controllers, groups, queues, tiering and transactions.
    Relay,
    /// Kafka's defaults.
    Default,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // A panic's message is reported with its seed, so print only its location here.
    std::panic::set_hook(Box::new(|panic| {
        if let Some(place) = panic.location() {
            eprintln!("panic at {place}");
        }
    }));
    if arguments.trace {
        // Interleave the node's own log with the transcript.
        tracing_subscriber::fmt().without_time().with_ansi(false).with_max_level(LevelFilter::INFO).init();
    }
    let has_found = match arguments.world {
        WorldArgument::Nodes => run_all::<sim::world::World>(&arguments),
        WorldArgument::Groups => run_all::<sim::groups::World>(&arguments),
        WorldArgument::Cluster => run_all::<sim::cluster::World>(&arguments),
        WorldArgument::Transactions => run_all::<sim::cluster::Transactions>(&arguments),
        WorldArgument::Queues => run_all::<sim::cluster::queues::World>(&arguments),
        WorldArgument::Tiering => run_all::<sim::cluster::tiering::World>(&arguments),
        WorldArgument::Recovery => run_all::<sim::cluster::recovery::World>(&arguments),
        WorldArgument::Mirrors => run_all::<sim::cluster::mirrors::World>(&arguments),
        WorldArgument::Schemas => run_all::<sim::cluster::schemas::World>(&arguments),
        WorldArgument::Relay => run_all::<sim::cluster::relay::World>(&arguments),
        WorldArgument::Controllers => run_all::<sim::cluster::Controllers>(&arguments),
    };
    if has_found { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs the requested seeds. Returns whether any failed.
fn run_all<W: Run>(arguments: &Arguments) -> bool {
    let seeds = match (&arguments.seeds, arguments.seed) {
        (Some(seeds), _) => seeds.clone(),
        (None, seed) => seed.map_or(0..0, |seed| seed..seed + 1),
    };
    let mode = arguments.mode.map(|mode| match mode {
        ModeArgument::Durable => Mode::Durable,
        ModeArgument::Journal => Mode::Journal,
        ModeArgument::Relay => Mode::Relay,
        ModeArgument::Default => Mode::Default,
    });
    let (mut runs, mut counts, mut found) = (0, W::Counts::default(), Vec::new());
    for seed in seeds {
        let steps = arguments.steps.unwrap_or(W::STEPS);
        let outcome: Outcome<W::Counts> = run_in::<W>(&Options { seed, mode, steps, trace: arguments.trace });
        runs += 1;
        counts += outcome.counts;
        if let Some(violation) = &outcome.violation {
            found.push(seed);
            if !arguments.trace {
                outcome.tail.iter().for_each(|(number, line)| println!("{number:6} {line}"));
            }
            println!("seed {seed}: {violation}");
            if !arguments.keep_going {
                break;
            }
        } else if arguments.seeds.is_none() {
            println!("seed {seed}: no violation; transcript {:016x}", outcome.hash);
        }
    }
    println!("{runs} runs, {counts}; {} runs failed", found.len());
    if !found.is_empty() {
        println!("seeds: {found:?}");
    }
    !found.is_empty()
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let bounds = text.split_once("..").and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    let (from, to) = bounds.ok_or_else(|| format!("'{text}' is not A..B"))?;
    Ok(from..to)
}
