//! Starts a three-node cluster for a measurement and stops it afterwards.
//!
//! Ottla's nodes are started by `ottla cluster`, Apache Kafka's by the oracle script's `cluster`. Both run
//! combined nodes (broker and controller).

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::stop::Stop;
use super::{Contender, ERRORS, Launch, PRINTED, free_port};
use crate::control::Control;
use crate::error::{Error, Result, Tried};
use crate::frames;
use crate::process::Process;

/// The number of nodes in a cluster.
pub const NODES: u16 = 3;
/// How long to wait for a node's process to appear.
const PATIENCE: Duration = Duration::from_secs(120);

/// A running cluster.
pub struct Cluster {
    /// The nodes' addresses, starting with node 1.
    pub addresses: Vec<SocketAddr>,
    /// When the nodes were started.
    pub started: Instant,
    dir: PathBuf,
    launch: Launch,
    _stop: Stop,
}

impl Contender {
    /// Recreates `dir` empty and starts three nodes in it. Returns without waiting for the quorum to form.
    pub fn start_cluster(&self, dir: &Path) -> Result<Cluster> {
        if dir.exists() {
            fs::remove_dir_all(dir).tried(|| format!("empty {}", dir.display()))?;
        }
        fs::create_dir_all(dir).tried(|| format!("create {}", dir.display()))?;
        let dir = dir.canonicalize().tried(|| format!("find {}", dir.display()))?;
        let port = free_port()?;
        let cluster = self.launch_cluster(dir.clone(), port)?;
        if self.settings.is_empty() || matches!(self.launch, Launch::Oracle(_)) {
            return Ok(cluster);
        }
        // `ottla cluster` takes no settings, but starts again from the files that it has written.
        for address in &cluster.addresses {
            Control::connect_when_up(*address, || cluster.started.elapsed() < PATIENCE)?
                .call(&frames::api_versions())?;
        }
        drop(cluster);
        for id in 1..=NODES {
            let path = dir.join(format!("{id}.properties"));
            let added =
                fs::read_to_string(&path).and_then(|text| fs::write(&path, text + &self.settings_text()));
            added.tried(|| format!("add settings to {}", path.display()))?;
        }
        self.launch_cluster(dir, port)
    }

    fn launch_cluster(&self, dir: PathBuf, port: u16) -> Result<Cluster> {
        let mut command = match &self.launch {
            Launch::Command(words) => {
                let mut command = Command::new(&words[0]);
                command.args(["cluster", &NODES.to_string(), "--port", &port.to_string(), "--dir"]).arg(&dir);
                command
            }
            Launch::Oracle(script) => {
                let mut command = Command::new(script);
                command.arg("cluster").arg(&dir).args([port.to_string(), NODES.to_string()]);
                command.args(self.settings.iter().map(|(key, value)| format!("{key}={value}")));
                command
            }
            Launch::Limit => return Err(Error::Usage("the bare loop has no cluster".to_owned())),
        };
        let log = |name: &str| File::create(dir.join(name)).tried(|| format!("write in {}", dir.display()));
        command.stdin(Stdio::null()).stdout(log(PRINTED)?).stderr(log(ERRORS)?);
        let started = Instant::now();
        let child = command.spawn().tried(|| format!("start {:?}", command.get_program()))?;
        let stop = Stop::of(child, &self.launch, &dir)?;
        let addresses =
            (0..NODES).map(|place| SocketAddr::from((Ipv4Addr::LOCALHOST, port + place))).collect();
        Ok(Cluster { addresses, started, dir, launch: self.launch.clone(), _stop: stop })
    }
}

impl Cluster {
    /// Returns all addresses as a `bootstrap.servers` value.
    pub fn servers(&self) -> String {
        self.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    /// Waits for the process of node `id` (from 1) and returns it.
    pub fn process(&self, id: u16) -> Result<Process> {
        let begin = Instant::now();
        loop {
            if let Some(process) = self.find(id) {
                return Ok(process);
            }
            if begin.elapsed() > PATIENCE {
                return Err(Error::Usage(format!("node {id} in {} does not run", self.dir.display())));
            }
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn find(&self, id: u16) -> Option<Process> {
        if let Launch::Oracle(_) = &self.launch {
            let pid = fs::read_to_string(self.dir.join(id.to_string()).join("pid")).ok()?;
            return pid.trim().parse().ok().map(Process);
        }
        // A node's command line contains its own properties file.
        let file = self.dir.join(format!("{id}.properties"));
        let pids = fs::read_dir("/proc").ok()?.flatten();
        let mut pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.find(|pid: &u32| {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.split(|byte| *byte == 0).any(|word| word == file.as_os_str().as_encoded_bytes())
        })
        .map(Process)
    }

    /// Returns the total CPU time of all nodes.
    pub fn cpu(&self) -> Result<Duration> {
        (1..=NODES).map(|id| self.process(id)?.cpu()).sum()
    }

    /// Kills a node and starts its command line again as soon as it has exited, as a supervisor does.
    pub(crate) fn restart_node(&self, id: u16) -> Result<Restarted> {
        let process = self.process(id)?;
        let proc = PathBuf::from(format!("/proc/{}", process.0));
        let line =
            fs::read_to_string(proc.join("cmdline")).tried(|| format!("read the command of node {id}"))?;
        let mut words = line.split_terminator('\0');
        process.kill()?;
        // The last thread to exit closes the sockets and releases the lock.
        while fs::read_dir(proc.join("task")).is_ok_and(|threads| threads.count() > 1) {
            thread::sleep(Duration::from_millis(1));
        }
        let mut command = Command::new(words.next().unwrap_or_default());
        // A node of `ottla cluster` exits when its standard input closes.
        command.args(words).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().map(Restarted).tried(|| format!("restart node {id}"))
    }

    /// Sends SIGTERM to a node, for a controlled shutdown.
    pub fn stop_node(&self, id: u16) -> Result<()> {
        let Process(pid) = self.process(id)?;
        let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| Error::Usage(format!("node {id} has no process")))?;
        kill_process(pid, Signal::TERM).tried(|| format!("stop node {id}"))
    }
}

/// A restarted node, killed when this is dropped.
pub(crate) struct Restarted(Child);

impl Restarted {
    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.0.try_wait(), Ok(None))
    }
}

impl Drop for Restarted {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
