//! The directory and the node processes of an ephemeral cluster. The directory has the layout of `ottla cluster`.
//!
//! Invariant: dropping the cluster kills its processes and deletes its directory.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::{Duration, Instant};

use base::config::properties;
use commands::cluster::{Nodes, TO_CONTROLLER, controller_count, ports, secure};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tempfile::TempDir;
use terminal::failure::Failure;

use super::EphemeralError;
use super::node::{RefusedTopic, Report, Serving, Task};
use crate::arguments::{EPHEMERAL_NODE, EphemeralArguments};
use crate::initial_topic::InitialTopic;
use crate::node::NOTIFY_SOCKET;
use crate::services::{SERVICE_COUNT, lock_directory};

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The node that runs the services.
const SERVICES_NODE: u16 = 1;
const DEFAULT_PORT: u16 = 9092;
const LOG_LINES_SHOWN: usize = 100;

/// The settings of every node. No assignment waits, and few internal partitions make the first use of each quick.
const SETTINGS: [(&str, &str); 7] = [
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
    ("ottla.http.address", "127.0.0.1:0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
];

pub(super) struct Cluster {
    directory: TempDir,
    overrides: Vec<String>,
    first_service_port: Option<u16>,
    /// The addresses of the services, which every node publishes.
    service_urls: Option<String>,
    /// The node processes, in the order of their ids from 1. `None` is a node that is not running.
    processes: Vec<Option<Process>>,
}

/// A node's process, which is killed when this value is dropped.
struct Process {
    child: Child,
    is_paused: bool,
    /// The channel for the node's report, until the node serves. The channel disconnects if the node exits.
    starting: Option<Receiver<Report>>,
}

impl Cluster {
    /// Reserves the ports, and configures the nodes in a new directory.
    pub(super) fn create(arguments: &EphemeralArguments) -> Result<Self, EphemeralError> {
        let port = match (arguments.has_default_ports, arguments.is_secure) {
            (true, _) => DEFAULT_PORT,
            (false, true) => ports::first_secured_port(arguments.nodes).map_err(cannot_prepare)?,
            (false, false) => ports::first_port(arguments.nodes).map_err(cannot_prepare)?,
        };
        let first_service_port = (!arguments.has_default_ports).then(|| ports::consecutive(SERVICE_COUNT));
        let cluster = Self {
            directory: create_directory().map_err(EphemeralError::Directory)?,
            overrides: arguments.overrides.clone(),
            first_service_port: first_service_port.transpose().map_err(cannot_prepare)?,
            service_urls: None,
            processes: (0..arguments.nodes).map(|_| None).collect(),
        };

        storage::disk::os::skip_syncs();
        if arguments.is_secure {
            secure(cluster.directory(), port, Some(arguments.nodes)).map_err(cannot_prepare)?;
        }
        if arguments.nodes == 1 && !arguments.is_secure {
            cluster.configure_single_node(port)?;
        } else {
            Nodes::prepare(kafka_tools::run_on, cluster.directory(), Some(arguments.nodes), port, &SETTINGS)
                .map_err(cannot_prepare)?;
        }
        Ok(cluster)
    }

    /// Writes the configuration of a single node. That node has no roles and formats itself, so that a test may
    /// override its listeners, id or directory.
    fn configure_single_node(&self, port: u16) -> io::Result<()> {
        let controller = format!("127.0.0.1:{}", port + TO_CONTROLLER);
        let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://{controller}");
        let data = self.directory().join("1").display().to_string();
        let own = [
            ("listeners", listeners.as_str()),
            ("controller.quorum.bootstrap.servers", &controller),
            ("log.dirs", &data),
        ];
        fs::write(self.directory().join("1.properties"), properties::write(own.into_iter().chain(SETTINGS)))
    }

    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Starts all nodes, and returns their addresses when each knows all the others and the topics.
    pub(super) fn start(&mut self, topics: &[InitialTopic]) -> Result<Vec<Serving>, EphemeralError> {
        let brokers = self.processes.len();
        for id in 1..=brokers as u16 {
            let task = Task { brokers, topics: topics.to_vec(), creates_topics: id == 1, ..self.task() };
            self.spawn(id, &task)?;
        }

        let serving = self.wait_until_serving()?;
        assert_eq!(serving.len(), self.processes.len());

        let urls = &serving[0].published;
        for process in self.processes.iter_mut().flatten() {
            process.publish(urls);
        }
        self.service_urls = Some(urls.clone());
        Ok(serving)
    }

    pub(super) fn kill(&mut self, id: u16) -> Result<(), EphemeralError> {
        *self.slot(id)? = None;
        Ok(())
    }

    pub(super) fn pause(&mut self, id: u16) -> Result<(), EphemeralError> {
        self.set_paused(id, true)
    }

    pub(super) fn resume(&mut self, id: u16) -> Result<(), EphemeralError> {
        self.set_paused(id, false)
    }

    /// Kills a node and starts it again. Returns when the node serves, or at once if too few controllers run for that.
    pub(super) fn restart(&mut self, id: u16) -> Result<(), EphemeralError> {
        self.kill(id)?;
        self.spawn(id, &self.task())?;
        if self.has_quorum() {
            self.wait_until_serving()?;
        }
        Ok(())
    }

    /// Returns the nodes that have exited without a command to do so.
    pub(super) fn crashes(&mut self) -> Vec<EphemeralError> {
        let mut crashes = Vec::new();
        for (id, slot) in (1..).zip(&mut self.processes) {
            if slot.take_if(|process| matches!(process.child.try_wait(), Ok(Some(_)))).is_some() {
                crashes.push(EphemeralError::Exited { id, log: end_of_log(self.directory.path(), id) });
            }
        }
        crashes
    }

    /// Returns the task of a node that waits for nothing.
    fn task(&self) -> Task {
        Task {
            directory: self.directory().to_owned(),
            first_service_port: self.first_service_port,
            brokers: 0,
            topics: Vec::new(),
            creates_topics: false,
        }
    }

    fn slot(&mut self, id: u16) -> Result<&mut Option<Process>, EphemeralError> {
        let count = self.processes.len();
        let slot = usize::from(id).checked_sub(1).and_then(|index| self.processes.get_mut(index));
        slot.ok_or(EphemeralError::UnknownNode { id, count })
    }

    fn set_paused(&mut self, id: u16, is_paused: bool) -> Result<(), EphemeralError> {
        let process = self.slot(id)?.as_mut().ok_or(EphemeralError::NotRunning(id))?;
        let signal = if is_paused { Signal::STOP } else { Signal::CONT };
        let pid = Pid::from_child(&process.child);
        kill_process(pid, signal).map_err(io::Error::from)?;
        if is_paused {
            // Wait until the process has stopped: until one of its threads has handled the signal, the others still
            // serve requests.
            let events = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            retry_on_intr(|| waitid(WaitId::Pid(pid), events)).map_err(io::Error::from)?;
        }
        process.is_paused = is_paused;
        Ok(())
    }

    fn has_quorum(&self) -> bool {
        let controllers = &self.processes[..controller_count(self.processes.len() as u16).into()];
        let running = controllers.iter().flatten().filter(|process| !process.is_paused).count();
        2 * running > controllers.len()
    }

    /// Starts the process of node `id` without waiting for it. `task` is the node's instruction, passed as JSON. A
    /// thread reads the node's report from its standard output, for `wait_until_serving`.
    fn spawn(&mut self, id: u16, task: &Task) -> Result<(), EphemeralError> {
        let mut overrides = self.overrides.clone();

        // Only one node runs the services. Their default goes first, so that the user's overrides win.
        if id != SERVICES_NODE {
            overrides.push("ottla.services=none".to_owned());
        } else if cfg!(feature = "services") {
            overrides.insert(0, "ottla.services=all".to_owned());
        }

        let mut log =
            OpenOptions::new().create(true).append(true).open(log_path(self.directory.path(), id))?;

        // Without `NOTIFY_SOCKET`, the node does not report to a systemd that supervises this process. Its standard
        // input is a pipe, whose closing ends the node.
        let mut child = Command::new(crate::procfs::own_program()?)
            .args([EPHEMERAL_NODE, &serde_json::to_string(task).map_err(io::Error::from)?])
            .arg(self.directory().join(format!("{id}.properties")))
            .args(overrides.iter().map(|setting| format!("--override={setting}")))
            .env_remove(NOTIFY_SOCKET)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.try_clone()?)
            .spawn()?;

        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let (sender, receiver) = channel();
        std::thread::spawn(move || {
            for line in output.split(b'\n').map_while(Result::ok) {
                // Errors mean that the cluster no longer waits for this node.
                match serde_json::from_slice(&line) {
                    Ok(report) => _ = sender.send(report),
                    // A line that is no report goes to the log. A connector may print such lines.
                    Err(_) => _ = log.write_all(&[&line[..], b"\n"].concat()),
                }
            }
        });

        let mut process = Process { child, is_paused: false, starting: Some(receiver) };

        // The node learns the addresses of the cluster's services on its standard input.
        if let Some(urls) = &self.service_urls {
            process.publish(urls);
        }
        *self.slot(id)? = Some(process);
        Ok(())
    }

    /// Waits for the nodes that are starting, and returns their addresses in the order of their ids.
    fn wait_until_serving(&mut self) -> Result<Vec<Serving>, EphemeralError> {
        let deadline = Instant::now() + START_TIMEOUT;
        let log = |id| end_of_log(self.directory.path(), id);
        let mut started = BTreeMap::new();
        loop {
            let mut waiting_for = None;
            for (id, slot) in (1..).zip(&mut self.processes) {
                // A paused node cannot report, so it is not waited for.
                let Some(process) = slot.as_mut().filter(|process| !process.is_paused) else { continue };
                let Some(starting) = &process.starting else { continue };
                match starting.try_recv() {
                    Ok(Ok(serving)) => {
                        process.starting = None;
                        started.insert(id, serving);
                    }
                    Ok(Err(RefusedTopic { name, reason })) => {
                        return Err(EphemeralError::Topic { name, reason });
                    }
                    Err(TryRecvError::Empty) => waiting_for = Some(id),

                    // The node's output has ended without a report, which means that the node has exited.
                    Err(TryRecvError::Disconnected) => {
                        *slot = None;
                        return Err(EphemeralError::Exited { id, log: log(id) });
                    }
                }
            }

            let Some(id) = waiting_for else { return Ok(started.into_values().collect()) };
            if Instant::now() > deadline {
                return Err(EphemeralError::Timeout { id, log: log(id) });
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.processes.clear();
        // The services exit after their node. Taking their directory's lock waits for that, so that they write nothing
        // into a deleted directory.
        drop(lock_directory(&self.directory().join(SERVICES_NODE.to_string())));
    }
}

impl Process {
    /// Tells the node the addresses of the cluster's services.
    fn publish(&mut self, service_urls: &str) {
        // This fails only if the node has exited.
        let _ = writeln!(self.child.stdin.as_mut().expect("it is piped"), "{service_urls}");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if the node has exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn create_directory() -> io::Result<TempDir> {
    tempfile::Builder::new().prefix("ottla-").permissions(Permissions::from_mode(0o700)).tempdir()
}

fn log_path(directory: &Path, id: u16) -> PathBuf {
    directory.join(format!("{id}.log"))
}

fn end_of_log(directory: &Path, id: u16) -> String {
    let log = fs::read(log_path(directory, id)).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let lines: Vec<_> = log.trim_end().lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
}

fn cannot_prepare(failure: Failure) -> EphemeralError {
    match failure {
        Failure::Error(message) | Failure::Usage(message) => EphemeralError::Prepare(message),
        Failure::Said => EphemeralError::Prepare("the nodes cannot be formatted".to_owned()),
    }
}
