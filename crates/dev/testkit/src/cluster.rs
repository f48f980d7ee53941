//! A cluster of `ottla` processes, which a test starts, stops and tampers with one by one.
//!
//! The constructors configure the nodes without starting them. All nodes run in one temporary folder:
//!
//! | | A single node, with id 1 | Node `N` of several |
//! |---|---|---|
//! | Configuration | `server.properties` | `N.properties` |
//! | Log of its latest process | `log` | `N.log` |
//! | Data | `ottla-data` | `N` |
//!
//! Invariant: a node keeps its ports and its data across restarts.

mod configure;
mod observe;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::{Port, Process, ottla, ottla_path};

/// The id of the first node that is only a controller. Brokers are numbered from 1.
pub const CONTROLLER: i32 = 100;
/// The id that [`Cluster::format`] gives a cluster.
pub const CLUSTER_ID: &str = "b3R0bGEtb3JhY2xlLTAwMQ";

/// When this is dropped, the nodes are killed and their data is deleted. A failed test prints their logs.
#[derive(Debug)]
pub struct Cluster {
    /// Kept for their logs.
    ended: Vec<Process>,
    /// Declared before the ports and the folder, so that it is dropped first.
    running: BTreeMap<i32, Process>,
    nodes: BTreeMap<i32, NodePorts>,
    named_ports: BTreeMap<String, Port>,
    servers: String,
    /// Without a configuration file, settings are passed with `--override`.
    has_files: bool,
    /// The working directory of the nodes.
    pub folder: TempDir,
    /// The last arguments of each node's command.
    pub arguments: Vec<String>,
    /// Shell commands that run before a node, such as `ulimit`. The node's command is `"$0" "$@"`.
    pub prelude: &'static str,
    /// Further flags of `ottla storage format`.
    pub format_flags: &'static str,
}

#[derive(Debug)]
struct NodePorts {
    kafka: Port,
    http: Port,
}

impl Cluster {
    /// Formats and starts all nodes. A single node formats itself.
    #[track_caller]
    pub fn started(mut self) -> Self {
        let ids: Vec<i32> = self.nodes.keys().rev().copied().collect();
        if ids.len() > 1 {
            for id in &ids {
                self.format(*id);
            }
        }
        self.start(&ids);
        self
    }

    /// Formats a node's directories.
    pub fn format(&self, id: i32) {
        let line = format!("storage format -t {CLUSTER_ID} -c {} {}", self.file(id), self.format_flags);
        let (is_ok, output) = ottla(&line);
        assert!(is_ok, "{output}");
    }

    /// Starts nodes, and waits until they serve.
    #[track_caller]
    pub fn start(&mut self, ids: &[i32]) {
        for id in ids {
            self.spawn(*id);
        }
        for id in ids {
            self.await_log(*id, "serving node=");
        }
    }

    /// Starts a node without waiting for it.
    pub fn spawn(&mut self, id: i32) {
        self.spawn_with(id, &mut self.server_command(id));
    }

    /// Starts a node with a command that the test has adapted.
    pub fn spawn_with(&mut self, id: i32, command: &mut Command) {
        assert!(!self.is_running(id), "node {id} is running");
        let log = self.log_file(id);
        // The previous process keeps its log open.
        let _ = fs::remove_file(&log);
        self.running.insert(id, Process::spawn_logging_to(command, &log));
    }

    /// Returns the command with which [`Cluster::spawn`] starts a node.
    pub fn server_command(&self, id: i32) -> Command {
        if self.has_files { self.command(&["server", &self.file(id)]) } else { self.command(&["server"]) }
    }

    /// Returns the command `ottla WORDS ARGUMENTS`.
    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(if self.prelude.is_empty() { ottla_path() } else { "sh" });
        if !self.prelude.is_empty() {
            command.args(["-c", &format!("{}\nexec \"$0\" \"$@\"", self.prelude), ottla_path()]);
        }
        command.args(words).args(&self.arguments).current_dir(&self.folder).stdin(Stdio::null());
        command
    }

    /// Runs a node that must refuse to start, and returns its log.
    #[track_caller]
    pub fn refusal(&self, id: i32) -> String {
        Process::spawn(&mut self.server_command(id)).await_failure()
    }

    /// Returns whether the test has started the node, and not ended it since.
    pub fn is_running(&self, id: i32) -> bool {
        self.running.contains_key(&id)
    }

    /// Returns the process of a running node.
    #[track_caller]
    pub fn process(&self, id: i32) -> &Process {
        self.running.get(&id).expect("the node is running")
    }

    /// Sends a signal, such as `-STOP`, to a node.
    pub fn signal(&self, id: i32, signal: &str) {
        self.process(id).signal(signal);
    }

    /// Sends SIGTERM, and returns whether the node exited successfully.
    #[track_caller]
    pub fn stop(&mut self, id: i32) -> bool {
        let is_clean = self.process(id).stop();
        self.ended.extend(self.running.remove(&id));
        is_clean
    }

    /// Sends SIGKILL if the node is running, and waits for the exit.
    pub fn kill(&mut self, id: i32) {
        if let Some(process) = self.running.remove(&id) {
            process.kill();
            self.ended.push(process);
        }
    }

    /// Sends a signal, and waits for the exit.
    #[track_caller]
    pub fn end(&mut self, id: i32, signal: &str) {
        self.signal(id, signal);
        self.process(id).await_exit();
        self.ended.extend(self.running.remove(&id));
    }

    /// Returns the addresses of all brokers, as `bootstrap.servers` takes them.
    pub fn servers(&self) -> &str {
        &self.servers
    }

    /// Returns the `host:port` of a node's first listener.
    pub fn address(&self, id: i32) -> String {
        self.nodes[&id].kafka.address()
    }

    /// Returns the `host:port` of a node's metrics and health checks.
    pub fn http_address(&self, id: i32) -> String {
        self.nodes[&id].http.address()
    }

    /// Returns the `host:port` of a service or a further listener. It is reserved when it is first named.
    pub fn named_address(&mut self, name: &str) -> String {
        self.named_ports.entry(name.to_owned()).or_insert_with(Port::reserve).address()
    }

    /// Returns the path of a node's configuration file.
    pub fn file(&self, id: i32) -> String {
        self.node_path("server.properties", &format!("{id}.properties")).display().to_string()
    }

    /// Returns a node's log directory, unless the test has set another.
    pub fn dir(&self, id: i32) -> PathBuf {
        self.node_path("ottla-data", &id.to_string())
    }

    fn log_file(&self, id: i32) -> PathBuf {
        self.node_path("log", &format!("{id}.log"))
    }

    fn node_path(&self, if_single: &str, if_several: &str) -> PathBuf {
        self.path(if self.nodes.len() == 1 { if_single } else { if_several })
    }

    /// Returns the path of a file in the folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns the text of a file in the folder, which is empty if there is no such file.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Writes a file in the folder.
    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }
}
