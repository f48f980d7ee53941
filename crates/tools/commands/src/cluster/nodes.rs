//! The nodes of a cluster on this machine: their configurations, their directories, their processes.
//!
//! ```text
//!  DIR/1.properties  DIR/1/ (data)  DIR/1.log
//!  DIR/2.properties  DIR/2/         DIR/2.log
//! ```
//! The first three nodes are also controllers, so the quorum survives the loss of any one. With fewer nodes,
//! only the first is a controller. Invariant: an existing configuration file is never overwritten, since the
//! user may have edited it.

use std::fmt::Write;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base::config::{Properties, properties};
use base::uuid::Uuid;
use metadata::format::draw_id;
use rustix::process::{Pid, Signal, kill_process};
use terminal::console::Console;
use terminal::failure::{Failure, Result, failed};
use tokio::time::sleep;

use super::control::{Request, Response};
use super::{NODE, RunTool, TO_CONTROLLER, TO_INTERNAL};
use crate::random::SystemRandom;
use crate::security::bundle::{Bundle, create_file};

/// The default number of nodes.
const NODES: u16 = 3;
/// The number of controllers in a new cluster that has at least this many nodes.
const CONTROLLERS: u16 = 3;
/// The directory of a secured cluster's keys and client files.
pub(super) const SECURITY: &str = "security";

/// The node processes of a local cluster.
pub struct Nodes {
    dir: PathBuf,
    nodes: Vec<Node>,
    /// The addresses of the services, once they run.
    service_urls: Option<String>,
}

/// The controllers of a cluster: its first nodes.
struct Quorum {
    /// The controllers' addresses, in node order.
    servers: Vec<String>,
}

pub(super) struct Node {
    pub(super) id: u16,
    pub(super) port: u16,
    process: Option<Child>,
}

/// Returns how many of the first nodes of a new cluster are controllers.
pub fn controller_count(nodes: u16) -> u16 {
    if nodes < CONTROLLERS { 1 } else { CONTROLLERS }
}

impl Quorum {
    fn new(first_port: u16, count: u16) -> Self {
        let controllers = controller_count(count);
        let server = |index| format!("127.0.0.1:{}", first_port + TO_CONTROLLER + index);
        Self { servers: (0..controllers).map(server).collect() }
    }

    /// Reads the quorum of an existing cluster from its first node's configuration.
    fn read(file: &Path) -> Result<Self> {
        let settings = read_properties(file)?;
        let servers =
            settings.get("controller.quorum.bootstrap.servers").map(String::as_str).unwrap_or_default();
        Ok(Self { servers: servers.split(',').map(|server| server.trim().to_owned()).collect() })
    }

    fn has(&self, id: u16) -> bool {
        usize::from(id) <= self.servers.len()
    }

    /// Returns the `format` arguments for the initial voters. Directory ids are derived from the cluster id,
    /// so a node that is formatted later agrees with the others.
    fn first_voters(&self, id: u16, cluster_id: &str) -> Result<Vec<String>> {
        if !self.has(id) {
            return Ok(Vec::new());
        }
        if self.servers.len() == 1 {
            return Ok(vec!["--standalone".to_owned()]);
        }
        let Ok(cluster) = cluster_id.parse::<Uuid>() else {
            return failed(format!("{cluster_id} is not a valid cluster id."));
        };
        let voters = (1_u128..).zip(&self.servers).map(|(id, server)| {
            let directory = Uuid::from_u128(cluster.as_u128() ^ (id << 64));
            format!("{id}@{server}:{directory}")
        });
        Ok(vec!["--initial-controllers".to_owned(), voters.collect::<Vec<_>>().join(",")])
    }
}

impl Node {
    /// The process id, if the node is running.
    pub(super) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Writes the services' addresses to the node's standard input.
    fn publish(&mut self, service_urls: &str) {
        if let Some(input) = self.process.as_mut().and_then(|process| process.stdin.as_mut()) {
            // This fails only if the process has exited.
            let _ = writeln!(input, "{service_urls}");
        }
    }
}

impl Nodes {
    /// Configures and formats the missing ones of `count` nodes (default: the existing nodes). New nodes also
    /// get `settings`.
    pub fn prepare(
        run_tool: RunTool,
        dir: &Path,
        count: Option<u16>,
        port: u16,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let existing_count = (1..).take_while(|id| file(dir, *id).exists()).last().unwrap_or(0);
        let count = count.unwrap_or(if existing_count > 0 { existing_count } else { NODES });
        if count < existing_count {
            return failed(format!(
                "The cluster in {} has {existing_count} nodes: without some of them its partitions may be unavailable.",
                dir.display()
            ));
        }

        std::fs::create_dir_all(dir)
            .map_err(|error| Failure::Error(format!("{} cannot be created: {error}", dir.display())))?;
        let cluster_id = cluster_id(dir)?;
        let quorum = match existing_count {
            0 => Quorum::new(port, count),
            _ => Quorum::read(&file(dir, 1))?,
        };

        let mut nodes = Vec::new();
        for id in 1..=count {
            let file = file(dir, id);
            if !file.exists() {
                // Only a secured cluster has an admin file. Its nodes get certificates and security settings from the
                // bundle.
                let bundle = super::admin_file(dir).map(|_| bundle(dir, port, count)).transpose()?;
                let security =
                    bundle.map(|bundle| bundle.node_settings(id, &["127.0.0.1", "localhost"])).transpose()?;
                let text = configuration(dir, id, port, count, &quorum, settings, security.is_some());
                create_file(&file, &(text + security.as_deref().unwrap_or_default()), security.is_some())?;
            }

            // Formatting skips a node that is formatted already. `first_voters` gives a controller the arguments that
            // name the initial quorum, and other nodes none.
            format(run_tool, &file, &cluster_id, quorum.first_voters(id, &cluster_id)?)?;
            nodes.push(Node { id, port: port_of(&file)?, process: None });
        }
        Ok(Self { dir: dir.to_owned(), nodes, service_urls: None })
    }

    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    /// Returns the bootstrap servers.
    pub fn servers(&self) -> String {
        let address = |node: &Node| format!("127.0.0.1:{}", node.port);
        self.nodes.iter().map(address).collect::<Vec<_>>().join(",")
    }

    /// Starts a process for each node.
    pub fn start_all(&mut self) -> Result<()> {
        (0..self.nodes.len()).try_for_each(|index| self.start(index))
    }

    fn start(&mut self, index: usize) -> Result<()> {
        let node = &mut self.nodes[index];
        let cannot =
            |error: std::io::Error| Failure::Error(format!("node {} cannot be started: {error}", node.id));
        let log = log(&self.dir, node.id).map_err(cannot)?;
        let mut command = Command::new(std::env::current_exe().map_err(cannot)?);
        command.args(["demo", NODE]).arg(file(&self.dir, node.id));
        // The node exits at EOF on its input, that is, when this process dies. A process group of its own shields the
        // node from Ctrl-C.
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        node.process = Some(command.spawn().map_err(cannot)?);
        if let Some(urls) = &self.service_urls {
            node.publish(urls);
        }
        Ok(())
    }

    /// Makes every node tell its clients where the services are, also after a restart.
    pub(super) fn publish(&mut self, service_urls: String) {
        for node in &mut self.nodes {
            node.publish(&service_urls);
        }
        self.service_urls = Some(service_urls);
    }

    /// Kills a node with SIGKILL and restarts it.
    pub fn restart(&mut self, id: u16) -> Result<()> {
        self.handle_request(Request::Kill(id))?;
        self.handle_request(Request::Start(id)).map(drop)
    }

    /// Kills, stops or starts a node.
    pub(super) fn handle_request(&mut self, request: Request) -> Response {
        let (Request::Kill(id) | Request::Stop(id) | Request::Start(id)) = request else {
            return failed("this command does not apply to a node");
        };

        self.reap_exited();
        let Some(index) = self.nodes.iter().position(|node| node.id == id) else {
            return failed(format!("There is no node {id}: the cluster has {}.", self.nodes.len()));
        };

        match (request, self.nodes[index].process.take()) {
            (Request::Start(_), None) => {
                self.start(index)?;
                Ok(format!("Node {id} starts."))
            }
            (Request::Start(_), running) => {
                self.nodes[index].process = running;
                failed(format!("Node {id} is already running."))
            }
            (_, None) => failed(format!("Node {id} is not running.")),
            (Request::Stop(_), Some(process)) => {
                terminate(&process);
                self.nodes[index].process = Some(process);
                Ok(format!("Node {id} is shutting down."))
            }

            // The remaining request is a kill.
            (_, Some(mut process)) => {
                let killed = process.kill().and_then(|()| process.wait());
                killed.map_err(|error| Failure::Error(format!("node {id} cannot be killed: {error}")))?;
                Ok(format!("Node {id} was killed."))
            }
        }
    }

    /// Reaps the processes that have exited.
    fn reap_exited(&mut self) {
        for node in &mut self.nodes {
            node.process.take_if(|process| !matches!(process.try_wait(), Ok(None)));
        }
    }

    /// Returns when a node has exited.
    pub(super) async fn ended(&mut self) {
        while self.nodes.iter().all(|node| node.process.is_some()) {
            sleep(Duration::from_millis(50)).await;
            self.reap_exited();
        }
    }

    /// Returns a message with the last log line of the node that exited.
    pub(super) fn why_ended(&self) -> String {
        let ended = self.nodes.iter().find(|node| node.process.is_none()).map_or(0, |node| node.id);
        let log = std::fs::read_to_string(self.dir.join(format!("{ended}.log"))).unwrap_or_default();
        let last = log.lines().last().unwrap_or("it said nothing");
        format!("Node {ended} exited: {last}")
    }

    /// Stops the nodes in reverse order, each with a controlled shutdown.
    pub(super) async fn stop_all(&mut self) {
        for index in (0..self.nodes.len()).rev() {
            if let Some(process) = &self.nodes[index].process {
                terminate(process);
            }
            while self.nodes[index].process.is_some() {
                sleep(Duration::from_millis(10)).await;
                self.reap_exited();
            }
        }
    }
}

/// Sends SIGKILL to the nodes that are still running.
impl Drop for Nodes {
    fn drop(&mut self) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Creates the keys and client files that make a new cluster use TLS, SASL and ACLs. Fails if the cluster exists
/// without them.
pub fn secure(dir: &Path, port: u16, count: Option<u16>) -> Result<()> {
    if file(dir, 1).exists() && super::admin_file(dir).is_none() {
        return failed(format!(
            "The cluster in {} was created without --secure; choose another --dir.",
            dir.display()
        ));
    }
    bundle(dir, port, count.unwrap_or(NODES)).map(drop)
}

fn bundle(dir: &Path, port: u16, count: u16) -> Result<Bundle> {
    Bundle::create(
        &dir.join(SECURITY),
        &(port..).take(count.into()).map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(","),
    )
}

fn terminate(process: &Child) {
    let pid = i32::try_from(process.id()).ok().and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // This fails only if the process has already exited.
        let _ = kill_process(pid, Signal::TERM);
    }
}

fn file(dir: &Path, id: u16) -> PathBuf {
    dir.join(format!("{id}.properties"))
}

fn log(dir: &Path, id: u16) -> std::io::Result<File> {
    OpenOptions::new().create(true).append(true).open(dir.join(format!("{id}.log")))
}

/// Returns the cluster id from the first node's `meta.properties`, or a new one.
fn cluster_id(dir: &Path) -> Result<String> {
    let Ok(meta) = std::fs::read(dir.join("1/meta.properties")) else {
        let id: Uuid = draw_id(&mut SystemRandom);
        return Ok(id.to_string());
    };
    let meta = properties::read(&meta).map_err(|error| Failure::Error(error.to_string()))?;
    meta.get("cluster.id").cloned().ok_or_else(|| {
        Failure::Error(format!("{}: cluster.id is missing", dir.join("1/meta.properties").display()))
    })
}

/// Returns the text of a new node's properties file.
fn configuration(
    dir: &Path,
    id: u16,
    first_port: u16,
    count: u16,
    quorum: &Quorum,
    extra_settings: &[(&str, &str)],
    is_secure: bool,
) -> String {
    let port = first_port + id - 1;
    let replicas = count.min(3);
    let mut text = format!("# Node {id} of a cluster on this machine.\nnode.id={id}\n");
    let (roles, listener) = match quorum.has(id) {
        true => ("broker,controller", format!(",CONTROLLER://{}", quorum.servers[usize::from(id) - 1])),
        false => ("broker", String::new()),
    };
    let for_brokers = match is_secure {
        true => format!("CLIENT://127.0.0.1:{port},INTERNAL://127.0.0.1:{}", port + TO_INTERNAL),
        false => format!("PLAINTEXT://127.0.0.1:{port}"),
    };

    let settings = [
        ("process.roles", roles.to_owned()),
        ("listeners", format!("{for_brokers}{listener}")),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        ("controller.quorum.bootstrap.servers", quorum.servers.join(",")),
        ("log.dirs", dir.join(id.to_string()).display().to_string()),
        ("default.replication.factor", replicas.to_string()),
        ("min.insync.replicas", (replicas / 2 + 1).to_string()),
        ("offsets.topic.replication.factor", replicas.to_string()),
        ("transaction.state.log.replication.factor", replicas.to_string()),
        ("transaction.state.log.min.isr", (replicas / 2 + 1).to_string()),
        ("share.coordinator.state.topic.replication.factor", replicas.to_string()),
        ("share.coordinator.state.topic.min.isr", (replicas / 2 + 1).to_string()),
        ("group.initial.rebalance.delay.ms", "0".to_owned()),
    ];

    let extra_settings = extra_settings.iter().map(|(name, value)| (*name, (*value).to_owned()));
    for (name, value) in settings.into_iter().chain(extra_settings) {
        let _ = writeln!(text, "{name}={value}");
    }
    text
}

fn format(run_tool: RunTool, file: &Path, cluster_id: &str, first_voters: Vec<String>) -> Result<()> {
    let arguments = ["format", "--ignore-formatted", "--cluster-id", cluster_id, "--config"];
    let mut arguments: Vec<String> = arguments.into_iter().map(str::to_owned).collect();
    arguments.push(file.display().to_string());
    arguments.extend(first_voters);
    let mut quiet = Console::new(std::io::empty(), std::io::sink(), std::io::stderr());
    if run_tool("kafka-storage", &arguments, &mut quiet) == 0 { Ok(()) } else { Err(Failure::Said) }
}

fn read_properties(file: &Path) -> Result<Properties> {
    let read = std::fs::read(file).map_err(|error| error.to_string());
    let read = read.and_then(|bytes| properties::read(&bytes).map_err(|error| error.to_string()));
    read.map_err(|error| Failure::Error(format!("{}: {error}", file.display())))
}

/// The port that clients of a node use.
fn port_of(file: &Path) -> Result<u16> {
    let settings = read_properties(file)?;
    let listeners = settings.get("listeners").map(String::as_str).unwrap_or_default();
    let port = listeners.split(',').find_map(|listener| {
        let (name, address) = listener.split_once("://")?;
        (name != "CONTROLLER").then(|| address.rsplit(':').next()?.trim().parse().ok()).flatten()
    });
    port.ok_or_else(|| Failure::Error(format!("{}: listeners has no client port", file.display())))
}
