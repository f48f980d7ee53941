//! End-to-end examples that verify their own results.
//!
//! ```text
//! driver, this process ──records──► node ──records──► members of a group, a process each
//!    │  ▲                            ▲                  ▲  │
//!    │  │                         kill -9            kill -9, queries
//!    └──┼────────────────────────────┴──────────────────┘  │
//!       └────────── lines: progress, results, responses ──┘
//! ```
//! Invariant: the exit code is 0 only if the results match those computed from the seed and every scripted kill took
//! place.
//!
//! Read `meters` first, the simplest demo. The demos of consumer groups share `group_processes` (the driver's side)
//! and `member`, and those of Connect share `connect_cluster`. `process` starts and kills child processes.

mod cluster;
mod connect_cluster;
mod delivery;
mod group_processes;
mod group_view;
mod host;
mod invoices;
mod jobs;
mod latencies;
mod logs;
mod member;
mod meters;
mod metrics;
mod numbers;
mod orders;
mod pipeline;
mod process;
mod rides;
mod spam;

use std::pin::Pin;

use commands::cluster::ports;
use terminal::console::Console;
use terminal::failure::{Failure, Result, failed, usage};
use terminal::flags::{Arguments, Flag, Flags, switch, value};
use terminal::runtime::{block_on, shutdown_signal};

pub use cluster::{LocalCluster, StartCluster, TO_CONTROLLER, start_local_cluster};
pub use commands::cluster::NODE;
use host::Host;
pub use host::StartConsole;

/// The subcommand with which a demo starts its members: `ottla demo member …`.
const MEMBER: &str = "member";
/// Like [`NODE`], for the configuration of a Connect worker.
pub const WORKER: &str = "worker";
/// The name and description of a demo that is implemented elsewhere, because it needs SQL.
pub const SHOP: (&str, &str) =
    ("shop", "A supermarket's invoices are compared with its bills, and summed by the hour, in SQL alone.");

/// A use case.
struct Demo {
    name: &'static str,
    about: &'static str,
    flags: Flags,
    /// The driver. Returns whether the results were correct.
    drive: for<'a> fn(&'a Arguments, Host, &'a mut Console) -> Pending<'a, bool>,
    /// A process that the driver starts, with these arguments.
    member: fn(&[String]) -> Result<()>,
}

/// A boxed future that may fail.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + 'a>>;

const DEMOS: [Demo; 9] = [
    Demo {
        name: "meters",
        about: "Smart meters send readings; houses that draw more than 2 kW get an SMS.",
        flags: meters::FLAGS,
        drive: |arguments, host, console| Box::pin(meters::drive(arguments, host, console)),
        member: |arguments| member::run(meters::work, arguments),
    },
    Demo {
        name: "invoices",
        about: "Supermarket counters write invoices; each is stored in a database exactly once.",
        flags: invoices::FLAGS,
        drive: |arguments, host, console| Box::pin(invoices::drive(arguments, host, console)),
        member: |arguments| member::run(invoices::work, arguments),
    },
    Demo {
        name: "rides",
        about: "Drivers report their positions; queries return each driver's latest position.",
        flags: rides::FLAGS,
        drive: |arguments, host, console| Box::pin(rides::drive(arguments, host, console)),
        member: |arguments| member::run(rides::work, arguments),
    },
    Demo {
        name: "orders",
        about: "Order commands become events, each exactly once, while clerks and nodes are killed.",
        flags: orders::FLAGS,
        drive: |arguments, host, console| Box::pin(orders::drive(arguments, host, console)),
        member: orders::work,
    },
    Demo {
        name: "jobs",
        about: "20 workers share one partition; every job is done or dead-lettered, while processes are killed.",
        flags: jobs::FLAGS,
        drive: |arguments, host, console| Box::pin(jobs::drive(arguments, host, console)),
        member: jobs::work,
    },
    Demo {
        name: "spam",
        about: "Users post, like and log in; a stream application detects the bot accounts.",
        flags: spam::FLAGS,
        drive: |arguments, host, console| Box::pin(spam::drive(arguments, host, console)),
        member: spam::member,
    },
    Demo {
        name: "pipeline",
        about: "Rows are copied between two databases through topics, while processes are killed.",
        flags: pipeline::FLAGS,
        drive: |arguments, host, console| Box::pin(pipeline::drive(arguments, host, console)),
        member: |_| failed("this demo has no members"),
    },
    Demo {
        name: "logs",
        about: "Rotating log files are gathered into a data lake, while processes are killed.",
        flags: logs::FLAGS,
        drive: |arguments, host, console| Box::pin(logs::drive(arguments, host, console)),
        member: |_| failed("this demo has no members"),
    },
    Demo {
        name: "metrics",
        about: "A Prometheus endpoint is scraped into a database, while processes are killed.",
        flags: metrics::FLAGS,
        drive: |arguments, host, console| Box::pin(metrics::drive(arguments, host, console)),
        member: |_| failed("this demo has no members"),
    },
];

const BOOTSTRAP: Flag =
    value("bootstrap-server", "host:port", "An existing cluster; by default the demo starts its own node.");
const NODES: Flag =
    value("nodes", "NUMBER", "Number of nodes to start; with several, a leader is killed. (default: 1)");
const SEED: Flag =
    value("seed", "NUMBER", "Random seed; the same seed produces the same records. (default: 2000)");
const KEEP: Flag = switch("keep", "Start the web console, and keep the demo running until Ctrl-C.");
const QUIET: Flag = switch("quiet", "Print the summary only.");

/// The options that all demos share.
#[derive(Clone, Debug)]
struct Common {
    bootstrap_server: Option<String>,
    nodes: u16,
    host: Host,
    seed: u64,
    /// Records per second; `None` for no limit.
    rate: Option<u64>,
    quiet: bool,
}

impl Common {
    fn read(arguments: &Arguments, host: Host, rate: u64) -> Result<Self> {
        Ok(Self {
            bootstrap_server: arguments.get("bootstrap-server").map(str::to_owned),
            nodes: arguments.parsed("nodes")?.unwrap_or(1).clamp(1, 100),
            host,
            seed: arguments.parsed("seed")?.unwrap_or(2000),
            rate: Some(arguments.parsed("rate")?.unwrap_or(rate)).filter(|rate| *rate > 0),
            quiet: arguments.has("quiet"),
        })
    }
}

/// Parses a flag whose value must be a positive count.
fn count(arguments: &Arguments, name: &str, default: u32) -> Result<u32> {
    match arguments.parsed(name)?.unwrap_or(default) {
        0 => usage(format!("--{name} must be at least 1.")),
        count => Ok(count),
    }
}

/// Creates the demo's temporary directory, which is removed on drop.
fn directory() -> Result<tempfile::TempDir> {
    let made = tempfile::Builder::new().prefix("ottla-demo-").tempdir();
    made.map_err(|error| Failure::Error(format!("cannot create a temporary directory: {error}")))
}

/// Runs `demo NAME …` and returns the exit code, which is 0 if the results were correct.
pub fn run(arguments: &[String], start_cluster: StartCluster, start_console: StartConsole) -> u8 {
    let mut console = Console::standard();
    let code = match run_demo(arguments, start_cluster, start_console, &mut console) {
        Ok(right) => u8::from(!right),
        Err(failure) => {
            console.flush();
            if let Failure::Error(text) | Failure::Usage(text) = failure {
                console.error(format_args!("{}", text.trim_end()));
            }
            1
        }
    };
    console.flush();
    code
}

/// Runs the demo that the first argument names, and returns whether its results were right. `MEMBER` as the first
/// argument runs one of a demo's child processes instead.
fn run_demo(
    arguments: &[String],
    start_cluster: StartCluster,
    start_console: StartConsole,
    console: &mut Console,
) -> Result<bool> {
    let Some((name, rest)) = arguments.split_first() else { return failed(list_demos()) };
    if name == MEMBER {
        let Some((name, rest)) = rest.split_first() else { return failed(list_demos()) };
        return (find(name)?.member)(rest).map(|()| true);
    }
    if name == "--help" || name == "-h" {
        console
            .line(format_args!("Each demo checks its own result, and has its own --help. {}", list_demos()));
        return Ok(true);
    }

    let demo = find(name)?;
    let parsed = demo.flags.parse(demo.name, rest)?;
    if parsed.has("help") {
        return usage(format!("{}\n{}", demo.about, demo.flags.help()));
    }

    let host = Host {
        start_cluster,
        start_console: parsed.has("keep").then_some(start_console),
        is_holding: Default::default(),
    };
    let interrupted = async {
        shutdown_signal().await;
        // The first signal ends the wait of `--keep`, after which the demo cleans up.
        if host.is_holding.get() {
            shutdown_signal().await;
        }
    };

    block_on(async {
        tokio::select! {
            played = (demo.drive)(&parsed, host.clone(), console) => played,
            // Dropping the demo's future stops its child processes and removes the temporary directory.
            () = interrupted => failed("Interrupted."),
        }
    })
}

fn find(name: &str) -> Result<&'static Demo> {
    match DEMOS.iter().find(|demo| demo.name == name) {
        Some(demo) => Ok(demo),
        None => failed(format!("There is no demo {name}. {}", list_demos())),
    }
}

fn list_demos() -> String {
    let mut text = "There are:".to_owned();
    for (name, about) in DEMOS.iter().map(|demo| (demo.name, demo.about)).chain([SHOP]) {
        text.push_str(&format!("\n  ottla demo {name:<10}{about}"));
    }
    text
}
