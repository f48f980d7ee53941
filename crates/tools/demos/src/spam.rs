//! Users post, like and log in; a stream application detects the bots.
//!
//! ```text
//! crowd (seeded) ──► activities, key = user ──► two instances of an application with state (`rules.rs`) ──► alerts
//!        └────────── the expected alerts, computed from the seed alone ────────────────► compared at the end
//! ```
//! An instance and the node are killed. Reprocessed records do not change the result, because the rules keep
//! sets of ids instead of counts.

mod crowd;
mod rules;

use std::collections::BTreeSet;
use std::fmt;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use client::admin::{NewTopic, TopicName};
use client::{Admin, AutoOffsetReset, ClientOptions, Consumer, Record, TopicPartition};
use indicatif::ProgressBar;
use streams::Streams;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::delivery::deliver;
use super::group_processes::{configuration, configure_node};
use super::latencies::{Latencies, now_us};
use super::process::{Origin, OutputLine, Process};
use super::{BOOTSTRAP, Common, MEMBER, NODE, QUIET, SEED, count};
use crowd::Crowd;
use terminal::console::Console;
use terminal::failure::{Failure, Result, failed};
use terminal::flags::{Arguments, Flags, value};
use terminal::runtime::block_on;
use terminal::{progress, time};

pub(super) const FLAGS: Flags = Flags::of(&[
    BOOTSTRAP,
    SEED,
    QUIET,
    super::KEEP,
    value("users", "NUMBER", "Number of users. (default: 2000)"),
    value("activities", "NUMBER", "Total number of activities. (default: 200000)"),
    value("rate", "NUMBER", "Activities per second; 0 for no limit. (default: 20000)"),
]);

const PARTITIONS: i32 = 4;
const INSTANCES: u32 = 2;

/// The percentages of activities after which an instance and the node are killed.
const KILLS: [u64; 2] = [30, 60];

/// Time without any progress after which the demo gives up.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Runs an application instance until its input ends. Arguments: `server topic directory session.timeout.ms`.
pub(super) fn member(arguments: &[String]) -> Result<()> {
    let [server, topic, state, session_ms] = arguments else {
        return failed("members can be started only by their demo");
    };
    block_on(run(server, topic, state, session_ms))
}

async fn run(server: &str, topic: &str, state: &str, session_ms: &str) -> Result<()> {
    let application = async {
        let options = Streams::builder(topic, server).threads(2).state_dir(state).standby_replicas(1);
        let options = options
            .commit_interval(Duration::from_millis(200))
            .set("session.timeout.ms", session_ms)?
            .set("heartbeat.interval.ms", "200")?;
        let application = options.start(rules::topology(topic, &alerts_of(topic))?).await?;
        let (end, ended) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || {
            let _ = std::io::stdin().read_to_end(&mut Vec::new());
            let _ = end.send(());
        });
        tokio::select! {
            failed = application.wait() => return failed,
            _ = ended => {}
        }
        application.close().await
    };
    application.await.map_err(|error: streams::Error| Failure::Error(error.to_string()))
}

fn alerts_of(topic: &str) -> String {
    format!("{topic}-alerts")
}

/// Runs the demo, and returns whether the alerts are the expected ones.
pub(super) async fn drive(arguments: &Arguments, host: crate::Host, console: &mut Console) -> Result<bool> {
    // The number is the default rate, in records per second.
    let common = Common::read(arguments, host, 20_000)?;
    let (users, activities) = (count(arguments, "users", 2000)?, count(arguments, "activities", 200_000)?);
    // Event time covers the last ten minutes, aligned to a window, so that a seed always gives the same
    // alerts.
    let begin = (time::now_ms().unsigned_abs() - crowd::DURATION) / crowd::COPY_WINDOW * crowd::COPY_WINDOW;
    let crowd =
        Arc::new(Crowd { seed: common.seed, begin, users: users.into(), activities: activities.into() });

    let directory = super::directory()?;
    let mut processes = Processes::open(&common, directory.path(), console).await?;

    // With `--keep`, `watch` starts the web console for this cluster.
    let watch = common.host.watch(&processes.server, None)?;

    let (sent, rate) = (Arc::new(AtomicU64::new(0)), common.rate);
    let (people, topic, counted) = (crowd.clone(), Arc::<str>::from(processes.topic.as_str()), sent.clone());
    let sending = deliver(processes.server.clone(), crowd.activities, rate, move |index| {
        counted.store(index + 1, Ordering::Relaxed);
        let (user, activity) = people.activity(index, now_us());
        let value = serde_json::to_vec(&activity).unwrap_or_default();
        Record::new(topic.clone()).key(user.to_string()).value(value).timestamp(people.time(index))
    });
    let mut sending = tokio::spawn(sending);

    let (mut found, mut latencies, mut sent_in) = (BTreeSet::new(), Latencies::default(), None);
    let options = Consumer::builder(&processes.server).auto_offset_reset(AutoOffsetReset::Earliest);
    let mut alerts = options.build().await?;
    alerts.assign([TopicPartition::new(alerts_of(&processes.topic), 0)])?;
    let mut last_progress = Instant::now();

    loop {
        tokio::select! {
            records = alerts.poll(Duration::from_millis(200)) => {
                for record in records? {
                    let text = |bytes: Option<bytes::Bytes>| String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned();
                    let alert = text(record.key);
                    latencies.add(now_us().saturating_sub(text(record.value).parse().unwrap_or_default()));
                    if found.insert(alert.clone()) {
                        last_progress = Instant::now();
                        processes.print_progress(format_args!("{alert}"));
                    }
                }
            }
            result = &mut sending, if sent_in.is_none() => {
                sent_in = Some(result.map_err(|error| Failure::Error(error.to_string()))??);
                last_progress = Instant::now();
            }
        }

        processes.kill_if_due(sent.load(Ordering::Relaxed), crowd.activities)?;

        // The run is over once all activities are sent, the application has committed them all, and every alert has
        // been read.
        if sent_in.is_some()
            && processes.is_settled().await?
            && alerts.lag(&alerts.assignment()[0]) == Some(0)
        {
            break;
        }
        if sent_in.is_some() && last_progress.elapsed() > TIMEOUT {
            return failed(format!("The application has made no progress for {} s.", TIMEOUT.as_secs()));
        }
    }

    processes.bar.finish_and_clear();
    let (activities, sent_in) = (crowd.activities, sent_in.unwrap_or_default().as_secs_f64());
    let rate = activities as f64 / sent_in;
    processes.console.line(format_args!("{activities} activities in {sent_in:.1} s, {rate:.0} per second."));
    processes.console.line(format_args!("Latency from activity to alert, overall: {}.", latencies.summary()));
    processes.console.line(format_args!("Killed: {}.", processes.killed.join(" and ")));
    let right = verify(&found, &crowd.expected(), processes.console);

    // With `--keep`, this waits for Ctrl-C.
    watch.hold(processes.console).await;
    processes.close().await?;
    Ok(right)
}

/// Returns whether the alerts match `expected`.
fn verify(found: &BTreeSet<String>, expected: &BTreeSet<String>, console: &mut Console) -> bool {
    let of = |rule: &str| expected.iter().filter(|alert| alert.starts_with(rule)).count();
    let [floods, copies, journeys] = [crowd::FLOOD, crowd::COPY, crowd::JOURNEY].map(of);
    if found == expected {
        console.line(format_args!(
            "{floods} users who post too often, {copies} texts posted by many users, {journeys} users in two countries at once, exactly as expected."
        ));
    } else {
        console.flush();
        let (missing, wrong) = (expected.difference(found).count(), found.difference(expected).count());
        let all = expected.len();
        console.error(format_args!("WRONG: of {all} alerts {missing} are missing; {wrong} are unexpected."));
    }
    found == expected
}

/// The node and the instances.
struct Processes<'a> {
    console: &'a mut Console,
    bar: ProgressBar,
    quiet: bool,
    start: Instant,
    server: String,
    topic: String,
    directory: &'a Path,
    node: Option<Process>,
    instances: Vec<Process>,
    killed: Vec<String>,
    /// The number of instances ever started, including killed ones.
    started: u32,
    line_sender: UnboundedSender<OutputLine>,
    offsets: Consumer,
}

impl<'a> Processes<'a> {
    /// Starts a node unless a cluster was given, creates the topics, and starts the instances of the application.
    async fn open(common: &Common, directory: &'a Path, console: &'a mut Console) -> Result<Self> {
        // The processes' output is discarded, because liveness is judged by their progress.
        let (line_sender, mut lines) = unbounded_channel::<OutputLine>();
        tokio::spawn(async move { while lines.recv().await.is_some() {} });
        let topic = format!("demo-spam-{}", time::now_ms());
        let (mut node, mut server) = (None, common.bootstrap_server.clone().unwrap_or_default());
        if server.is_empty() {
            server = configure_node(directory)?;
            node = Some(start_node(directory, 1, &line_sender)?);
        }

        let admin = Admin::connect(ClientOptions::new(&server)).await?;
        let topics =
            [NewTopic::new(&topic).partitions(PARTITIONS), NewTopic::new(alerts_of(&topic)).partitions(1)];
        for created in admin.create_topics(&topics, false).await? {
            created?;
        }

        // This consumer never subscribes. It only looks up the offsets of the application's group.
        let offsets = Consumer::builder(&server).group_id(topic.as_str()).auto_commit(false).build().await?;

        let mut processes = Self {
            bar: progress::bar(0, "activities"),
            quiet: common.quiet,
            start: Instant::now(),
            instances: Vec::new(),
            killed: Vec::new(),
            started: 0,
            console,
            server,
            topic,
            directory,
            node,
            line_sender,
            offsets,
        };

        processes.print_progress(format_args!(
            "{INSTANCES} instances of application {} start on {}",
            processes.topic.clone(),
            processes.server.clone()
        ));
        for place in 0..INSTANCES {
            let instance = processes.start_instance(place)?;
            processes.instances.push(instance);
        }
        Ok(processes)
    }

    /// Starts an instance in slot `place`, reusing the state directory of its predecessor.
    fn start_instance(&mut self, place: u32) -> Result<Process> {
        self.started += 1;
        let state = self.directory.join(format!("state-{place}"));
        // The minimum session timeout of the demo's own node, or Kafka's default minimum.
        let session_ms = if self.node.is_some() { "2000" } else { "6000" };
        let arguments = [MEMBER, "spam", &self.server, &self.topic, &state.to_string_lossy(), session_ms];
        Process::start(Origin::Member(self.started), &arguments, &self.line_sender)
    }

    /// Prints a progress line, unless `--quiet` is set.
    fn print_progress(&mut self, text: fmt::Arguments<'_>) {
        if !self.quiet {
            let time = self.start.elapsed().as_secs_f64();
            self.bar.suspend(|| self.console.line(format_args!("{time:6.2} s  {text}")));
            self.console.flush();
        }
    }

    /// Performs the kills that are due.
    fn kill_if_due(&mut self, sent: u64, all: u64) -> Result<()> {
        self.bar.set_length(all);
        self.bar.set_position(sent);
        let Some(due) = KILLS.get(self.killed.len()) else { return Ok(()) };
        if sent * 100 < all * due {
            return Ok(());
        }
        if self.killed.is_empty() {
            self.print_progress(format_args!("kill -9: an instance"));
            self.killed.push("an instance".to_owned());
            drop(self.instances.remove(0));
            let next = self.start_instance(0)?;
            self.instances.insert(0, next);
        } else if self.node.is_some() {
            self.print_progress(format_args!("kill -9: the node"));
            self.killed.push("the node".to_owned());
            self.node = None;
            self.node = Some(start_node(self.directory, 2, &self.line_sender)?);
        }
        Ok(())
    }

    /// Whether the application has committed the end offsets of all its input.
    async fn is_settled(&self) -> Result<bool> {
        let admin = Admin::of(self.offsets.cluster().clone());
        let mut partitions = Vec::new();
        for name in self.topics(&admin).await? {
            if name == self.topic || name.ends_with("-repartition") {
                partitions.extend((0..PARTITIONS).map(|index| TopicPartition::new(name.as_str(), index)));
            }
        }

        let ends = self.offsets.end_offsets(&partitions).await?;
        let committed = self.offsets.committed(&partitions).await?;
        Ok(partitions.iter().all(|partition| {
            let committed =
                committed.get(partition).and_then(Option::as_ref).map_or(0, |committed| committed.offset.0);
            ends.get(partition).is_some_and(|end| end.0 <= committed)
        }))
    }

    /// All topics of this run.
    async fn topics(&self, admin: &Admin) -> Result<Vec<String>> {
        let all = admin.list_topics(false).await?.into_iter().map(|name| name.to_string());
        Ok(all.filter(|name| name.starts_with(&self.topic)).collect())
    }

    /// Ends the demo, and removes what it created in an external cluster.
    async fn close(mut self) -> Result<()> {
        if self.node.is_some() {
            return Ok(());
        }
        self.instances.clear();
        let admin = Admin::of(self.offsets.cluster().clone());
        let topics: Vec<_> =
            self.topics(&admin).await?.into_iter().map(|name| TopicName::Name(name.into())).collect();
        for deleted in admin.delete_topics(&topics).await? {
            deleted?;
        }
        Ok(())
    }
}

fn start_node(directory: &Path, life: u32, line_sender: &UnboundedSender<OutputLine>) -> Result<Process> {
    Process::start(Origin::Node(life), &[NODE, &configuration(directory).to_string_lossy()], line_sender)
}
