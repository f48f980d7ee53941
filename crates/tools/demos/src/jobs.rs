//! A job queue: many workers share one partition while they and its leader are killed.
//!
//! ```text
//! jobs, one partition ──► share group of 20 workers (killed) ──► done
//!                                    └─ rejected, or failed five times ──► dead-letter topic
//! ```

mod ledger;
mod worker;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use client::admin::{ConfigChange, NewTopic, ResourceType};
use client::{Admin, AutoOffsetReset, ClientOptions, Consumer, Record, TopicPartition};
use terminal::console::Console;
use terminal::failure::{Failure, Result, failed};
use terminal::flags::{Arguments, Flags, value};
use terminal::progress;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::delivery::deliver;
use super::process::{Origin, OutputLine, Process};
use super::{Common, LocalCluster, MEMBER, QUIET, SEED, count};
use ledger::{Job, Ledger};
pub(super) use worker::run as work;

pub(super) const FLAGS: Flags = Flags::allowing_no_arguments(&[
    value("nodes", "NUMBER", "Number of nodes to start. (default: 3)"),
    SEED,
    QUIET,
    super::KEEP,
    value("jobs", "NUMBER", "Number of jobs; about 2 % are poison. (default: 10000)"),
    value("workers", "NUMBER", "Number of workers. (default: 20)"),
    value("rate", "NUMBER", "Jobs per second; 0 for no limit. (default: 1000)"),
    value("kills", "NUMBER", "Number of kills; every fourth hits the partition's leader. (default: 12)"),
]);

const TOPIC: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.jobs";
const GROUP: &str = "workers";

/// One kill in this many hits the partition's leader; the others hit a worker.
const LEADER_EVERY: u64 = 4;
/// The demo fails after this time without progress.
const TIMEOUT: Duration = Duration::from_secs(90);

const NODE_SETTINGS: &[(&str, &str)] = &[
    ("ottla.http.address", "127.0.0.1:0"),
    ("offsets.topic.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
];

const GROUP_CONFIGS: [(&str, &str); 4] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.redelivery.backoff.ms", "20"),
    ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];

/// The worker processes. A replacement gets a new number.
struct Workers {
    server: String,
    running: BTreeMap<u32, Process>,
    started: u32,
    line_sender: UnboundedSender<OutputLine>,
    lines: UnboundedReceiver<OutputLine>,
}

impl Workers {
    fn start(&mut self) -> Result<()> {
        self.started += 1;
        let process =
            Process::start(Origin::Member(self.started), &[MEMBER, "jobs", &self.server], &self.line_sender)?;
        self.running.insert(self.started, process);
        Ok(())
    }

    /// Kills the longest-running worker and starts another.
    fn replace(&mut self) -> Result<String> {
        let number = self.running.pop_first().map_or(0, |(number, _)| number);
        self.start().map(|()| format!("worker {number}"))
    }

    fn report_to(&mut self, ledger: &mut Ledger) -> Result<()> {
        while let Ok(said) = self.lines.try_recv() {
            match said {
                (Origin::Member(number), Some(line)) => ledger.report(number, &line),
                (Origin::Member(number), None) if self.running.contains_key(&number) => {
                    return failed(format!("Worker {number} exited unexpectedly."));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Runs the demo, and returns whether the ledger of the jobs' outcomes is right.
pub(super) async fn drive(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    // The defaults are three nodes and 1000 jobs per second.
    let common = Common::read(&arguments.or("nodes", "3"), host, 1000)?;
    let total = u64::from(count(arguments, "jobs", 10_000)?);
    let size = count(arguments, "workers", 20)?;
    let kills = u64::from(arguments.parsed::<u32>("kills")?.unwrap_or(12));
    let seed = common.seed;

    let directory = super::directory()?;
    let port = super::ports::first_port(common.nodes)?;
    let mut nodes = (common.host.start_cluster)(directory.path(), common.nodes, port, NODE_SETTINGS).await?;
    let server = nodes.bootstrap_servers();
    let admin = create_queue(&server).await?;

    // With `--keep`, `watch` starts the web console for this cluster.
    let watch = common.host.watch(&server, None)?;

    let (line_sender, lines) = unbounded_channel();
    let mut workers =
        Workers { server: server.clone(), running: BTreeMap::new(), started: 0, line_sender, lines };
    (0..size).try_for_each(|_| workers.start())?;
    let mut dead_letters =
        Consumer::builder(&server).auto_offset_reset(AutoOffsetReset::Earliest).build().await?;
    dead_letters.assign([TopicPartition::new(DEAD_LETTERS, 0)])?;

    let job = move |id| Record::new(TOPIC).value(Job::of(seed, id).to_string());
    let sending = tokio::spawn(deliver(server, total, common.rate, job));
    let (mut ledger, bar, start) = (Ledger::new(seed, total), progress::bar(total, "jobs"), Instant::now());
    let (mut killed, mut last_progress) = (0, start);

    // The run ends once all kills are made, every job has an outcome, and the share group reports no lag.
    while killed < kills || ledger.finished() < total || !is_drained(&admin).await {
        let before = ledger.finished();
        for letter in dead_letters.poll(Duration::from_millis(20)).await? {
            ledger.dead_letter(letter.value.as_deref().unwrap_or_default());
        }
        workers.report_to(&mut ledger)?;
        bar.set_position(ledger.finished());
        if ledger.finished() > before {
            last_progress = Instant::now();
        } else if last_progress.elapsed() > TIMEOUT {
            return failed(format!(
                "WRONG: the queue is stuck with {before} of {total} jobs done or dead-lettered."
            ));
        }

        // The kills are spread evenly over the finished jobs.
        if killed < kills && ledger.finished() * (kills + 1) >= (killed + 1) * total {
            killed += 1;
            let victim = match killed % LEADER_EVERY {
                0 => kill_leader(&admin, nodes.as_mut()).await?,
                _ => workers.replace()?,
            };
            if !common.quiet {
                let time = start.elapsed().as_secs_f64();
                bar.suspend(|| console.line(format_args!("{time:6.2} s  kill -9: {victim}")));
                console.flush();
            }
        }
    }

    bar.finish_and_clear();
    sending.await.map_err(|error| Failure::Error(error.to_string()))??;
    let (seconds, leaders) = (start.elapsed().as_secs_f64(), kills / LEADER_EVERY);
    console.line(format_args!(
        "{total} jobs on one partition in {seconds:.1} s, shared by {size} workers. Kills: {} of a worker, {leaders} of the leader.",
        kills - leaders
    ));
    let verdict = ledger.verdict();
    match &verdict {
        Ok(summary) => console.line(format_args!("{summary}")),
        Err(fault) => {
            console.flush();
            console.error(format_args!("WRONG: {fault}"));
        }
    }

    // With `--keep`, this waits for Ctrl-C.
    watch.hold(console).await;
    Ok(verdict.is_ok())
}

async fn create_queue(server: &str) -> Result<Admin> {
    let admin = Admin::connect(ClientOptions::new(server)).await?;
    let dead_letters =
        NewTopic::new(DEAD_LETTERS).partitions(1).config("errors.deadletterqueue.group.enable", "true");
    for created in admin.create_topics(&[NewTopic::new(TOPIC).partitions(1), dead_letters], false).await? {
        created?;
    }
    let configs = GROUP_CONFIGS.map(|(name, value)| (name.to_owned(), ConfigChange::Set(value.to_owned())));
    admin.alter_config(ResourceType::Group, GROUP, &configs).await?;
    Ok(admin)
}

async fn kill_leader(admin: &Admin, nodes: &mut dyn LocalCluster) -> Result<String> {
    let leader = admin.cluster().retry("finding the leader", || async {
        let leader = admin.describe_topics(&[TOPIC.into()]).await?.remove(0)?.partitions[0].leader;
        leader.ok_or_else(|| client::Error::Unavailable("the partition has no leader".to_owned()))
    });
    let id = leader.await?.0 as u16;
    nodes.kill_and_restart(id)?;
    Ok(format!("node {id}, the leader"))
}

/// Whether the group reports no lag.
async fn is_drained(admin: &Admin) -> bool {
    let mut offsets = admin.list_share_group_offsets(&[GROUP]).await.into_values().flatten().flatten();
    offsets.any(|(_, _, lag)| lag == Some(0))
}
