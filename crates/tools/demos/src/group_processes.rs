//! The processes of a consumer group demo (a node and the members), their output, and the script that starts,
//! stops and kills them.
//!
//! Invariant: a [`Step`] of the script begins only when all partitions are served again after the previous
//! one, so each kill hits a stable group and its downtime can be measured.

use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::config::{NodeConfig, Properties};
use client::admin::{NewTopic, TopicName};
use client::{Admin, ClientOptions, OffsetSpec, Record, TopicPartition};
use indicatif::ProgressBar;
use tempfile::TempDir;
use terminal::console::Console;
use terminal::failure::{Failure, Result, failed};
use terminal::{progress, time};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

use super::delivery::deliver;
use super::group_view::GroupView;
use super::latencies::Latencies;
use super::member::{CLASSIC, CONSUMER};
use super::process::{Origin, OutputLine, Process};
use super::{Common, LocalCluster, MEMBER, NODE};

/// A step of the script.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// This many new members join.
    Join(u32),
    /// All but this many members leave.
    LeaveAllBut(usize),
    /// kill -9 of a member that owns a partition.
    KillMember,
    /// kill -9 and restart of the node. Skipped on an external cluster.
    KillNode,
}

/// The parameters of a demo.
pub(super) struct Setup {
    pub(super) demo: &'static str,
    pub(super) common: Common,
    /// Holds the demo's temporary files.
    pub(super) directory: TempDir,
    pub(super) members: u32,
    pub(super) partitions: i32,
    pub(super) topic_configs: &'static [(&'static str, &'static str)],
    /// The number of records; `noun` names them in the output.
    pub(super) records: u64,
    pub(super) noun: &'static str,
    /// Each step with the percentage of records after which it runs.
    pub(super) script: &'static [(u64, Step)],
    /// Extra arguments for the members.
    pub(super) member_arguments: Vec<String>,
}

/// Overrides of the node's defaults: short session timeouts and frequent compaction.
const SETTINGS: [(&str, &str); 8] = [
    ("ottla.http.address", "127.0.0.1:0"),
    ("group.min.session.timeout.ms", "2000"),
    ("group.consumer.min.session.timeout.ms", "2000"),
    ("group.consumer.session.timeout.ms", "2000"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.consumer.heartbeat.interval.ms", "200"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("log.cleaner.backoff.ms", "500"),
];

/// The demo fails if the group makes no progress for this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The running processes of a consumer group demo, and what the driver knows about them.
pub(super) struct GroupRun<'a> {
    console: &'a mut Console,
    bar: ProgressBar,
    start: Instant,
    server: String,
    /// The name of both the topic and the consumer group, unique to this run.
    topic: String,
    watch: crate::host::Watch,
    node: Option<Process>,
    /// A multi-node cluster and the node to kill: a partition leader that is not the active controller.
    cluster: Option<(Box<dyn LocalCluster>, u16)>,
    /// How many times the node has been started.
    node_starts: u32,
    /// When the node was killed; `None` once it has restarted.
    node_killed: Option<Duration>,
    /// When the node was killed; set from its restart until a member consumes again.
    silent_since: Option<Duration>,
    members: BTreeMap<u32, Process>,
    leaving: BTreeMap<u32, Process>,
    /// The number of members ever started. Member numbers are not reused.
    members_started: u32,
    killed: Vec<String>,
    view: GroupView,
    /// Whether the assignment has changed since it was last printed.
    changed: bool,
    lines: UnboundedReceiver<OutputLine>,
    line_sender: UnboundedSender<OutputLine>,
    sending: Option<JoinHandle<Result<Duration>>>,
    sent_in: Duration,
    latencies: Latencies,
    /// The latencies before the first script step.
    undisturbed_latencies: Option<Latencies>,
    last_progress: Instant,
    /// Dropped last, so that its directory is removed after all processes have exited.
    setup: Setup,
}

/// Writes the properties file of a node with its data in `directory`, and returns its address. The port stays
/// the same across restarts.
pub(super) fn configure_node(directory: &Path) -> Result<String> {
    let setup_error = |error: std::io::Error| Failure::Error(format!("cannot configure the node: {error}"));
    let server = super::ports::free_address()?.to_string();
    let given = [("listeners", format!("PLAINTEXT://{server}"))].into_iter();
    let settings = SETTINGS.iter().map(|(name, value)| (*name, (*value).to_owned()));
    let given = given.chain(settings).map(|(name, value)| (name.to_owned(), value));
    let data = directory.join("data");
    let properties = NodeConfig::without_file(&data.to_string_lossy(), given.collect::<Properties>());
    let lines: String = properties.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    std::fs::write(configuration(directory), lines).map_err(setup_error)?;
    Ok(server)
}

/// Returns the path of the node's properties file.
pub(super) fn configuration(directory: &Path) -> PathBuf {
    directory.join("server.properties")
}

impl<'a> GroupRun<'a> {
    /// Starts a node unless a cluster was given, creates the topic, and starts the members.
    pub(super) async fn launch(setup: Setup, console: &'a mut Console) -> Result<Self> {
        let (line_sender, lines) = unbounded_channel();
        let mut run = Self {
            bar: progress::bar(setup.records, setup.noun),
            start: Instant::now(),
            server: setup.common.bootstrap_server.clone().unwrap_or_default(),
            topic: format!("demo-{}-{}", setup.demo, time::now_ms()),
            watch: Default::default(),
            node: None,
            cluster: None,
            node_starts: 0,
            node_killed: None,
            silent_since: None,
            members: BTreeMap::new(),
            leaving: BTreeMap::new(),
            members_started: 0,
            killed: Vec::new(),
            view: GroupView::new(usize::try_from(setup.partitions).unwrap_or(0)),
            changed: false,
            lines,
            line_sender,
            sending: None,
            sent_in: Duration::ZERO,
            latencies: Latencies::default(),
            undisturbed_latencies: None,
            last_progress: Instant::now(),
            setup,
            console,
        };

        // An empty `server` means that the user has given no cluster.
        if run.server.is_empty() && run.setup.common.nodes > 1 {
            run.start_cluster().await?;
        } else if run.server.is_empty() {
            run.server = configure_node(run.setup.directory.path())?;
            run.start_node()?;
        }

        let admin = Admin::connect(ClientOptions::new(&run.server)).await?;

        // With `--keep`, `watch` starts the web console for this cluster. Otherwise it does nothing.
        run.watch = run.setup.common.host.watch(&run.server, None)?;
        let mut topic = NewTopic::new(&run.topic).partitions(run.setup.partitions);
        for (name, value) in run.setup.topic_configs {
            topic = topic.config(*name, *value);
        }

        // The `false` creates the topic, and does not only validate the request.
        admin.create_topics(&[topic], false).await?.remove(0)?;
        if let Some((_, killed)) = &mut run.cluster {
            // The new topic's metadata may not have reached every broker yet.
            let described = loop {
                match admin.describe_topics(&[run.topic.as_str().into()]).await?.remove(0) {
                    Err(error) if error.retriable() => tokio::time::sleep(Duration::from_millis(20)).await,
                    described => break described?,
                }
            };
            let leaders = described.partitions.iter().filter_map(|partition| partition.leader);

            // The node to kill is a partition leader other than node 1, or else node 2.
            *killed = leaders.filter_map(|id| u16::try_from(id.0).ok()).find(|id| *id != 1).unwrap_or(2);
        }

        let (server, topic, members) = (run.server.clone(), run.topic.clone(), run.setup.members);
        run.print_progress(format_args!("{members} members join group {topic} on {server}"));
        for _ in 0..run.setup.members {
            run.start_member()?;
        }
        while !run.view.is_settled(run.members.len()) {
            run.next_event().await?;
        }
        Ok(run)
    }

    /// Starts the requested number of nodes, and waits until the cluster has formed.
    async fn start_cluster(&mut self) -> Result<()> {
        let port = super::ports::first_port(self.setup.common.nodes)?;
        let (dir, count) = (self.setup.directory.path().join("cluster"), self.setup.common.nodes);
        let nodes = (self.setup.common.host.start_cluster)(&dir, count, port, &SETTINGS).await?;
        self.server = nodes.bootstrap_servers();
        self.cluster = Some((nodes, 0));
        Ok(())
    }

    fn start_node(&mut self) -> Result<()> {
        self.node_starts += 1;
        let (who, file) = (Origin::Node(self.node_starts), configuration(self.setup.directory.path()));
        self.node = Some(Process::start(who, &[NODE, &file.to_string_lossy()], &self.line_sender)?);
        Ok(())
    }

    fn start_member(&mut self) -> Result<()> {
        self.members_started += 1;
        let is_own = self.node.is_some() || self.cluster.is_some();
        let protocol = if is_own { CONSUMER } else { CLASSIC };
        let mut arguments = vec![MEMBER, self.setup.demo, &self.server, &self.topic, protocol];
        arguments.extend(self.setup.member_arguments.iter().map(String::as_str));
        let member = Process::start(Origin::Member(self.members_started), &arguments, &self.line_sender)?;
        self.members.insert(self.members_started, member);
        Ok(())
    }

    /// Starts producing all records in the background. `record` builds each from the topic and its index.
    pub(super) fn deliver(&mut self, record: impl Fn(Arc<str>, u64) -> Record + Send + 'static) {
        let (server, topic) = (self.server.clone(), Arc::<str>::from(self.topic.as_str()));
        let (records, rate) = (self.setup.records, self.setup.common.rate);
        let sending = deliver(server, records, rate, move |index| record(topic.clone(), index));
        self.sending = Some(tokio::spawn(sending));
    }

    /// Whether the script has finished and a stable group has consumed all records.
    pub(super) fn is_over(&self) -> bool {
        let all = self.setup.script.is_empty() && self.node_killed.is_none() && self.sending.is_none();
        all && self.view.records() >= self.setup.records && self.view.is_settled(self.members.len())
    }

    /// Waits for the next event, and returns it if it is a demo-specific line. Cancel safe.
    pub(super) async fn next_event(&mut self) -> Result<Option<String>> {
        let sending = &mut self.sending;
        let sent = async {
            match sending {
                Some(sending) => sending.await,
                None => std::future::pending().await,
            }
        };

        let deadline = tokio::time::Instant::from_std(self.last_progress + TIMEOUT);
        let said = tokio::select! {
            said = self.lines.recv() => said,
            sent = sent => {
                self.sending = None;
                self.sent_in = sent.map_err(|error| Failure::Error(error.to_string()))??;
                None
            }
            () = tokio::time::sleep_until(deadline) => {
                return failed(format!("The group has made no progress for {} s.", TIMEOUT.as_secs()));
            }
        };

        // A line of `None` means that the process has ended. `life` counts the starts of the node, and `own` is a line
        // that only the demo understands.
        let own = match said {
            Some((Origin::Node(life), line)) => self.on_node_line(life, line.as_deref())?,
            Some((Origin::Member(member), Some(line))) => self.on_member_line(member, line),
            Some((Origin::Member(member), None)) => self.on_member_exit(member)?,
            Some((Origin::Worker(_), _)) | None => None,
        };
        if own.is_none() {
            self.print_assignment();
            self.run_due_steps()?;
        }
        Ok(own)
    }

    /// Handles a line of the node's log, or with `None` its exit. `life` counts the node's starts, so that the output
    /// of a killed process is ignored.
    fn on_node_line(&mut self, life: u32, line: Option<&str>) -> Result<Option<String>> {
        match line {
            _ if life != self.node_starts => {}
            None => return failed("The node exited unexpectedly."),
            Some(line) if line.contains(" serving ") => {
                if let Some(killed) = self.node_killed.take() {
                    self.silent_since = Some(killed);
                    let after = (self.start.elapsed() - killed).as_secs_f64();
                    self.print_progress(format_args!("the node restarted with its data after {after:.2} s"));
                }
            }
            Some(line) if line.contains(" ERROR ") || line.starts_with("ottla: ") => {
                self.console.error(format_args!("{line}"));
            }
            Some(_) => {}
        }
        Ok(None)
    }

    /// Applies a line of a member to the view of the group. Returns the line if it is specific to the demo.
    fn on_member_line(&mut self, member: u32, line: String) -> Option<String> {
        let now = self.start.elapsed();
        let (word, rest) = line.split_once(' ').unwrap_or((&line, ""));
        let places = rest.split_ascii_whitespace().filter_map(|place| {
            let (partition, next) = place.split_once('@').unwrap_or((place, "0"));
            Some((partition.parse().ok()?, next.parse().ok()?))
        });
        // Output of a killed member may still arrive, but that member must not get partitions again.
        let alive = self.members.contains_key(&member) || self.leaving.contains_key(&member);
        let before = self.view.records();

        // A member prints `late` with latencies, `read` with its positions, `has` with assigned partitions, and `gone`
        // with revoked ones.
        match word {
            "late" => self.latencies.add_all(rest),
            "read" => places.for_each(|(partition, next)| self.view.read(member, partition, next, now)),
            "has" if alive => {
                places.for_each(|(partition, next)| self.view.has(member, partition, next, now));
                self.changed = true;
            }
            "gone" => {
                places.for_each(|(partition, _)| self.view.gone(member, partition, now));
                self.changed = true;
            }
            "has" => {}
            _ => return Some(line),
        }

        if self.view.records() > before {
            self.last_progress = Instant::now();
            self.bar.set_position(self.view.records());
            if let Some(killed) = self.silent_since.take() {
                let after = (now - killed).as_secs_f64();
                self.print_progress(format_args!("the group resumed consuming after {after:.2} s"));
            }
        }
        None
    }

    fn on_member_exit(&mut self, member: u32) -> Result<Option<String>> {
        if self.members.contains_key(&member) {
            return failed(format!("Member {member} exited unexpectedly."));
        }
        if self.leaving.remove(&member).is_some() {
            self.view.dead(member, self.start.elapsed());
            self.changed = true;
        }
        Ok(None)
    }

    /// Prints the assignment once it is stable.
    fn print_assignment(&mut self) {
        let members = self.members.len();
        if !self.changed || !self.view.is_settled(members) {
            return;
        }
        self.changed = false;
        self.last_progress = Instant::now();
        let (readers, gap) = (self.view.readers(), self.view.take_gap().as_secs_f64());
        let after = if gap < 0.01 { String::new() } else { format!("; unavailable for up to {gap:.2} s") };
        let partitions = self.setup.partitions;
        self.print_progress(format_args!("{members} members read {partitions} partitions: {readers}{after}"));
    }

    /// Runs every step that is due, and not only the first: after the last record, no member output would trigger the
    /// next step.
    fn run_due_steps(&mut self) -> Result<()> {
        while let Some(((percent, step), rest)) = self.setup.script.split_first() {
            let due = self.view.records() * 100 >= self.setup.records * percent;
            if !due || self.node_killed.is_some() || !self.view.is_settled(self.members.len()) {
                break;
            }
            self.setup.script = rest;
            self.undisturbed_latencies.get_or_insert_with(|| self.latencies.clone());
            self.run_step(step)?;
        }
        Ok(())
    }

    /// Carries out one step of the script.
    fn run_step(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Join(members) => {
                self.print_progress(format_args!("{members} more join"));
                (0..*members).try_for_each(|_| self.start_member())
            }
            Step::LeaveAllBut(members) => {
                let stay = self.members.keys().nth(*members).copied().unwrap_or(u32::MAX);
                let mut leaving = self.members.split_off(&stay);
                leaving.values_mut().for_each(Process::close_input);
                self.print_progress(format_args!("{} leave", leaving.len()));
                self.leaving.append(&mut leaving);
                Ok(())
            }
            Step::KillMember => {
                self.kill_member();
                Ok(())
            }
            Step::KillNode if self.node.is_some() => {
                self.print_progress(format_args!("kill -9: the node"));
                self.killed.push("the node".to_owned());
                self.node_killed = Some(self.start.elapsed());

                // Dropping the process kills it.
                self.node = None;
                self.start_node()
            }
            Step::KillNode if self.cluster.is_some() => {
                let Some((nodes, id)) = &mut self.cluster else { return Ok(()) };
                nodes.kill_and_restart(*id)?;
                let killed = format!("node {id}, a leader");
                self.print_progress(format_args!("kill -9: {killed}"));
                self.killed.push(killed);
                self.silent_since = Some(self.start.elapsed());
                Ok(())
            }
            Step::KillNode => {
                self.print_progress(format_args!("external cluster: no node is killed"));
                Ok(())
            }
        }
    }

    /// Kills a member that owns a partition, chosen by the seed.
    fn kill_member(&mut self) {
        let partitions = self.setup.partitions.unsigned_abs() as usize;
        let partition = self.setup.common.seed as usize % partitions.max(1);
        let Some(member) = self.view.reader(partition) else { return };
        self.members.remove(&member);
        let had = self.view.dead(member, self.start.elapsed());
        let had: Vec<String> = had.iter().map(ToString::to_string).collect();
        self.print_progress(format_args!("kill -9: member {member}, owner of partitions {}", had.join(" ")));
        self.killed.push(format!("member {member}"));
        self.changed = true;
    }

    /// Sends a query to the member that serves the partition. Returns false if there is none.
    pub(super) fn ask(&mut self, partition: usize, question: &str) -> bool {
        let reader = self.view.reader(partition).and_then(|reader| self.members.get_mut(&reader));
        reader.map(|member| member.send_line(question)).is_some()
    }

    /// Prints a progress line, unless `--quiet` is set.
    pub(super) fn print_progress(&mut self, text: Arguments<'_>) {
        if !self.setup.common.quiet {
            let time = self.start.elapsed().as_secs_f64();
            self.bar.suspend(|| self.console.line(format_args!("{time:6.2} s  {text}")));
            self.console.flush();
        }
    }

    /// Prints a line of the summary.
    pub(super) fn line(&mut self, text: Arguments<'_>) {
        self.console.line(text);
    }

    /// Prints a summary line that reports a failed check.
    pub(super) fn wrong(&mut self, text: Arguments<'_>) {
        self.console.flush();
        self.console.error(format_args!("WRONG: {text}"));
    }

    /// Prints the summary that all demos share; `way` labels the latencies. Returns whether the topic holds
    /// exactly the records sent, which together with in-order consumption shows that the results are
    /// complete.
    pub(super) async fn summarise(&mut self, way: &str) -> Result<bool> {
        self.bar.finish_and_clear();
        let (records, noun, sent_in) = (self.setup.records, self.setup.noun, self.sent_in.as_secs_f64());
        self.line(format_args!(
            "{records} {noun} in {sent_in:.1} s, {:.0} per second.",
            records as f64 / sent_in
        ));

        if let Some(before) = &self.undisturbed_latencies {
            self.console.line(format_args!("{way}, undisturbed: {}.", before.summary()));
        }
        let latencies = self.latencies.summary();
        self.line(format_args!("{way}, overall: {latencies}."));
        let (killed, gap) = (self.killed.join(" and "), self.view.longest_gap().as_secs_f64());
        self.line(format_args!(
            "Killed: {killed}. No partition was without a consumer for longer than {gap:.2} s."
        ));

        let stored = self.stored().await?;
        if stored != records {
            self.wrong(format_args!("the topic holds {stored} {noun} instead of {records}."));
        }
        Ok(stored == records)
    }

    /// Returns the number of records in the topic.
    async fn stored(&self) -> Result<u64> {
        let admin = Admin::connect(ClientOptions::new(&self.server)).await?;
        let partition = |index| (TopicPartition::new(self.topic.as_str(), index), OffsetSpec::Latest);
        let partitions: Vec<_> = (0..self.setup.partitions).map(partition).collect();
        let mut stored = 0;
        for end in admin.list_offsets(&partitions).await?.into_values() {
            stored += end?.offset.0.unsigned_abs();
        }
        Ok(stored)
    }

    /// Ends the demo, and removes what it created in an external cluster.
    pub(super) async fn finish(mut self) -> Result<()> {
        std::mem::take(&mut self.watch).hold(self.console).await;
        if self.node.is_some() || self.cluster.is_some() {
            return Ok(());
        }

        self.members.values_mut().for_each(Process::close_input);
        self.leaving.append(&mut self.members);
        while !self.leaving.is_empty() {
            self.next_event().await?;
        }

        let admin = Admin::connect(ClientOptions::new(&self.server)).await?;
        admin
            .delete_consumer_groups(&[self.topic.as_str()])
            .await
            .into_values()
            .collect::<client::error::Result<()>>()?;
        admin.delete_topics(&[TopicName::Name(self.topic.as_str().into())]).await?.remove(0)?;
        Ok(())
    }
}
