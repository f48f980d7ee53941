//! Runs seeds and says what they found.
//!
//! ```text
//! sim --seed 7 --trace                     one run, every line
//! sim --seed 7                             one run, the last lines if it found something
//! sim --seeds 0..2000 --mode durable       many, and a summary
//! sim --seeds 0..10000 --world cluster     the same of a controller and three to five brokers
//! sim --seeds 0..5000 --world groups       the same with members of groups
//! sim --seeds 0..10000 --world transactions   the same with transactions
//! sim --seeds 0..20000 --world controllers    the same with three or five controllers, which come and go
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
    /// Many seeds, the last one exclusive.
    #[arg(long, value_name = "A..B", value_parser = range)]
    seeds: Option<Range<u64>>,
    /// What is simulated.
    #[arg(long, default_value = "nodes")]
    world: WorldArgument,
    /// What topics promise; each seed says if it is left out.
    #[arg(long)]
    mode: Option<ModeArgument>,
    /// Steps before a run is brought to its end; each world has its own default.
    #[arg(long)]
    steps: Option<u64>,
    /// Print every line as it comes.
    #[arg(long)]
    trace: bool,
    /// Go on after a seed that found something.
    #[arg(long)]
    keep_going: bool,
}

/// What is simulated.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum WorldArgument {
    /// A whole node with producers and consumers, and its disk.
    Nodes,
    /// A cluster whose clients are members of groups.
    Groups,
    /// A controller and brokers on machines of their own, and the ways between them.
    Cluster,
    /// The same with producers of transactions, and a reader of committed records.
    Transactions,
    /// The same with three or five controllers instead of one.
    Controllers,
    /// A cluster whose clients use a share group with a dead-letter topic.
    Queues,
    /// A cluster with a tiered topic, and an object store that fails.
    Tiering,
}

/// What topics promise.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ModeArgument {
    /// `flush.messages=1`: what is acked survives every crash.
    Durable,
    /// Kafka's defaults.
    Default,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // A panic is told with its seed; the place is what is missing then.
    std::panic::set_hook(Box::new(|panic| {
        if let Some(place) = panic.location() {
            eprintln!("panic at {place}");
        }
    }));
    if arguments.trace {
        // What the node itself logs stands between the lines of the transcript.
        tracing_subscriber::fmt().without_time().with_ansi(false).with_max_level(LevelFilter::INFO).init();
    }
    let has_found = match arguments.world {
        WorldArgument::Nodes => run_all::<sim::world::World>(&arguments),
        WorldArgument::Groups => run_all::<sim::groups::World>(&arguments),
        WorldArgument::Cluster => run_all::<sim::cluster::World>(&arguments),
        WorldArgument::Transactions => run_all::<sim::cluster::Transactions>(&arguments),
        WorldArgument::Queues => run_all::<sim::cluster::queues::World>(&arguments),
        WorldArgument::Tiering => run_all::<sim::cluster::tiering::World>(&arguments),
        WorldArgument::Controllers => run_all::<sim::cluster::Controllers>(&arguments),
    };
    if has_found { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs all seeds that are asked for. Whether one found something.
fn run_all<W: Run>(arguments: &Arguments) -> bool {
    let seeds = match (&arguments.seeds, arguments.seed) {
        (Some(seeds), _) => seeds.clone(),
        (None, seed) => seed.map_or(0..0, |seed| seed..seed + 1),
    };
    let mode = arguments.mode.map(|mode| match mode {
        ModeArgument::Durable => Mode::Durable,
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
            println!("seed {seed}: nothing found; transcript {:016x}", outcome.hash);
        }
    }
    println!("{runs} runs, {counts}; {} runs found something", found.len());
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
