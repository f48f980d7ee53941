//! Event sourcing: each order command becomes exactly one event, while processes are killed.
//!
//! ```text
//! commands ─► clerks (killed) ─► events and offsets in one transaction ─► the orders, rebuilt from zero
//!     └─────────── the expected orders, computed from the seed ───────────────► compared, byte by byte
//! ```

mod clerk;
mod rules;

use std::time::{Duration, Instant};

use base::ids::Offset;
use client::admin::NewTopic;
use client::{Consumer, IsolationLevel, Record, TopicPartition};
use indicatif::ProgressBar;
use terminal::console::Console;
use terminal::failure::{Failure, Result, failed};
use terminal::flags::{Arguments, Flags, value};
use terminal::progress;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::cluster::LocalCluster;
use super::delivery::deliver;
use super::process::{Origin, OutputLine, Process};
use super::{Common, MEMBER, NODES, QUIET, SEED, count};
pub(super) use clerk::run as work;
use rules::{COMMANDS_PER_ORDER, Command, Orders};

pub(super) const FLAGS: Flags = Flags::of(&[
    NODES,
    SEED,
    QUIET,
    super::KEEP,
    value("orders", "NUMBER", "Number of orders; each gets four commands. (default: 10000)"),
    value("rate", "NUMBER", "Commands per second in total; 0 for no limit. (default: 1500)"),
    value("kills", "NUMBER", "Number of kills of a clerk or a node. (default: 20)"),
]);

const PARTITIONS: i32 = 6;
const CLERKS: u32 = 3;
/// One kill in this many hits a node; the others hit a clerk.
const NODE_EVERY: u64 = 4;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Overrides of the nodes' default settings.
const SETTINGS: &[(&str, &str)] = &[
    ("ottla.http.address", "127.0.0.1:0"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "1000"),
];

/// The clerk processes, by their numbers.
struct Clerks {
    processes: Vec<Process>,
    arguments: [String; 3],
    line_sender: UnboundedSender<OutputLine>,
}

impl Clerks {
    /// Starts all clerks, which send their output to `line_sender`.
    fn start_all(server: &str, line_sender: UnboundedSender<OutputLine>) -> Result<Self> {
        let arguments = [server.to_owned(), "commands".to_owned(), "events".to_owned()];
        let mut clerks = Self { processes: Vec::new(), arguments, line_sender };
        for number in 0..CLERKS {
            let clerk = clerks.start(number)?;
            clerks.processes.push(clerk);
        }
        Ok(clerks)
    }

    fn start(&self, number: u32) -> Result<Process> {
        let [server, commands, events] = &self.arguments;
        let name = number.to_string();
        Process::start(
            Origin::Member(number),
            &[MEMBER, "orders", server, commands, events, &name],
            &self.line_sender,
        )
    }

    /// Kills a clerk with SIGKILL and starts a replacement.
    fn restart(&mut self, number: u32) -> Result<()> {
        let new = self.start(number)?;
        self.processes[number as usize] = new;
        Ok(())
    }
}

/// Runs the demo, and returns whether the rebuilt orders are right.
pub(super) async fn drive(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    // The number is the default rate, in records per second.
    let common = Common::read(arguments, host, 1500)?;
    let orders = u64::from(count(arguments, "orders", 10_000)?);
    let kills: u64 = arguments.parsed("kills")?.unwrap_or(20);
    let (seed, total) = (common.seed, orders * COMMANDS_PER_ORDER);

    let directory = super::directory()?;
    let port = super::ports::first_port(common.nodes)?;
    let mut nodes = (common.host.start_cluster)(directory.path(), common.nodes, port, SETTINGS).await?;
    let server = nodes.bootstrap_servers();
    let admin = client::Admin::connect(client::ClientOptions::new(&server)).await?;

    // With `--keep`, `watch` starts the web console for this cluster.
    let watch = common.host.watch(&server, None)?;

    create_topics(&admin, common.nodes).await?;
    let (line_sender, mut lines) = unbounded_channel();
    let mut clerks = Clerks::start_all(&server, line_sender)?;

    let start = Instant::now();
    let sending = tokio::spawn(deliver(server.clone(), total, common.rate, move |index| {
        let (order, command) = Command::at(seed, index, orders);
        Record::new("commands").key(order.to_string()).value(command.to_json())
    }));
    let bar = progress::bar(total, "commands");
    let mut reader = reader(&server).await?;
    let (mut done, mut killed, mut last_progress) = (0, 0, Instant::now());

    while done < total {
        let found = reader.poll(Duration::from_millis(50)).await?.len() as u64;
        done += found;
        bar.set_position(done);
        if found > 0 {
            last_progress = Instant::now();
        } else if last_progress.elapsed() > TIMEOUT {
            return failed(format!("{done} of {total} commands became events before progress stopped."));
        }

        print_clerk_output(&mut lines, common.quiet, &bar, console);

        // The kills are spread evenly over the processed commands.
        if killed < kills && done * (kills + 1) >= (killed + 1) * total {
            killed += 1;
            let who = kill(killed, &mut *nodes, common.nodes, &mut clerks)?;
            if !common.quiet {
                let time = start.elapsed().as_secs_f64();
                bar.suspend(|| console.line(format_args!("{time:6.2} s  kill -9: {who}")));
                console.flush();
            }
        }
    }

    bar.finish_and_clear();
    sending.await.map_err(|error| Failure::Error(error.to_string()))??;
    let seconds = start.elapsed().as_secs_f64();
    console.line(format_args!(
        "{total} commands to {orders} orders in {seconds:.1} s; {killed} kills of a clerk or a node."
    ));

    let right = verify(&server, seed, orders, done, console).await?;

    // With `--keep`, this waits for Ctrl-C.
    watch.hold(console).await;
    Ok(right)
}

async fn create_topics(admin: &client::Admin, nodes: u16) -> Result<()> {
    let copies = i16::try_from(nodes.min(3)).unwrap_or(3);
    let topic = |name: &str| NewTopic::new(name).partitions(PARTITIONS).replication_factor(copies);
    for made in admin.create_topics(&[topic("commands"), topic("events")], false).await? {
        made?;
    }
    Ok(())
}

/// Prints the lines that the clerks have written since the last call, or discards them if `is_quiet`.
fn print_clerk_output(
    lines: &mut UnboundedReceiver<OutputLine>,
    is_quiet: bool,
    bar: &ProgressBar,
    console: &mut Console,
) {
    while let Ok((who, line)) = lines.try_recv() {
        if let (Origin::Member(number), Some(line)) = (who, line)
            && !is_quiet
        {
            bar.suspend(|| console.line(format_args!("clerk {number}: {line}")));
        }
    }
}

/// Kills and restarts the node or the clerk whose turn it is at kill number `ordinal`. Returns the victim's name.
fn kill(ordinal: u64, nodes: &mut dyn LocalCluster, node_count: u16, clerks: &mut Clerks) -> Result<String> {
    if ordinal.is_multiple_of(NODE_EVERY) {
        let id = 1 + u16::try_from(ordinal / NODE_EVERY).unwrap_or(0) % node_count;
        nodes.kill_and_restart(id)?;
        Ok(format!("node {id}"))
    } else {
        let number = (ordinal % u64::from(CLERKS)) as u32;
        clerks.restart(number)?;
        Ok(format!("clerk {number}"))
    }
}

/// Rebuilds the orders twice, compares both results with the expected orders, and prints the verdict. `done` is the
/// number of events that were read during the run.
async fn verify(server: &str, seed: u64, orders: u64, done: u64, console: &mut Console) -> Result<bool> {
    let total = orders * COMMANDS_PER_ORDER;
    let (first, faults) = rebuild(server).await?;
    let (second, _) = rebuild(server).await?;
    let bytes = [&first, &second, &rules::expected(seed, orders)].map(rules::bytes);
    let right = faults == 0 && done == total && bytes[0] == bytes[1] && bytes[0] == bytes[2];

    if right {
        console.line(format_args!(
            "Every order's events are numbered without a gap. Two rebuilds from offset 0 are byte-identical and match the expected orders."
        ));
    } else {
        console.flush();
        console.error(format_args!(
            "WRONG: {done} events for {total} commands, {faults} out of order; rebuilds identical: {}; as expected: {}",
            bytes[0] == bytes[1],
            bytes[0] == bytes[2]
        ));
    }
    Ok(right)
}

/// Returns a `read_committed` consumer of the events.
async fn reader(server: &str) -> Result<Consumer> {
    let options = Consumer::builder(server).isolation_level(IsolationLevel::ReadCommitted);
    let mut reader = options.max_poll_records(5000).build().await?;
    let partitions: Vec<_> = (0..PARTITIONS).map(|index| TopicPartition::new("events", index)).collect();
    reader.assign(partitions.clone())?;
    partitions.iter().try_for_each(|partition| reader.seek(partition, Offset(0)))?;
    Ok(reader)
}

/// Rebuilds the orders from all events. Also returns the number of out-of-sequence events.
async fn rebuild(server: &str) -> Result<(Orders, u64)> {
    let (mut all, mut all_faults) = (Orders::new(), 0);
    for partition in 0..PARTITIONS {
        let (orders, faults) = clerk::read(server, "events", partition).await?;
        all.extend(orders);
        all_faults += faults;
    }
    Ok((all, all_faults))
}
