//! A node in a child process, on its own port.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// The startup timeout, long enough for a loaded machine.
const START: Duration = Duration::from_secs(60);
const STOP: Duration = Duration::from_secs(120);

pub struct Node {
    child: Child,
    pub address: String,
    /// The log lines from before the node was ready.
    pub said: Vec<String>,
    log: Receiver<String>,
}

/// A cluster for tests that do not interfere with each other: the Ottla or Apache Kafka cluster that
/// `BOOTSTRAP_SERVERS` names, or else one shared node.
pub struct Cluster {
    pub servers: String,
    _node: Option<Arc<Mutex<Running>>>,
}

/// The node comes first, so that it is killed before its directory is deleted.
type Running = (Node, TempDir);

impl Cluster {
    pub fn shared() -> Self {
        static RUNNING: Mutex<Weak<Mutex<Running>>> = Mutex::new(Weak::new());
        if let Ok(servers) = std::env::var("BOOTSTRAP_SERVERS") {
            return Self { servers, _node: None };
        }
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let node = running.upgrade().unwrap_or_else(|| {
            let dir = tempfile::tempdir().unwrap();
            Arc::new(Mutex::new((Node::start(dir.path(), free_port(), &[]), dir)))
        });
        *running = Arc::downgrade(&node);
        let servers = node.lock().unwrap_or_else(PoisonError::into_inner).0.address.clone();
        Self { servers, _node: Some(node) }
    }
}

/// Returns an unused port that a node can keep across restarts. It is below the ephemeral range, so no
/// outgoing connection takes it while the node is down. Successive ports are spaced apart, because a cluster
/// also uses the adjacent ones.
pub fn free_port() -> u16 {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let next =
        || 10_000 + ((std::process::id() + 211 * GIVEN.fetch_add(1, Ordering::Relaxed)) % 16_000) as u16;
    std::iter::repeat_with(next).find(|port| TcpStream::connect(("127.0.0.1", *port)).is_err()).unwrap()
}

/// Returns the command for a single-node cluster, with the overrides in `more`.
pub fn command(dir: &Path, port: u16, more: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.arg("server");
    let own = [
        format!("log.dirs={}", dir.display()),
        format!("listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:9093"),
        "ottla.http.address=127.0.0.1:0".to_owned(),
    ];
    for setting in own.iter().map(String::as_str).chain(more.iter().copied()) {
        command.args(["--override", setting]);
    }
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

impl Node {
    /// Starts a node and waits until it logs that it is ready.
    pub fn start(dir: &Path, port: u16, more: &[&str]) -> Self {
        Self::run(command(dir, port, more), port)
    }

    /// Like [`Node::start`], with a custom command.
    pub fn run(mut command: Command, port: u16) -> Self {
        let mut child = command.spawn().expect("the binary starts");
        let lines = BufReader::new(child.stderr.take().expect("the stream is piped"));
        let (sender, log) = channel();
        std::thread::spawn(move || {
            for line in lines.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        let mut said = Vec::new();
        loop {
            let line =
                log.recv_timeout(START).unwrap_or_else(|_| panic!("the node never became ready: {said:#?}"));
            if line.contains("serving") {
                break;
            }
            said.push(line);
        }
        Self { child, address: format!("127.0.0.1:{port}"), said, log }
    }

    /// Returns the node's CPU time, with a resolution of 10 ms.
    pub fn cpu_time(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap();
        let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
        let ticks: u64 = fields.skip(11).take(2).map(|field| field.parse::<u64>().unwrap()).sum();
        Duration::from_millis(10 * ticks)
    }

    /// Waits until the node exits on its own, asserts that it failed, and returns its log.
    pub fn wait_for_end(mut self) -> String {
        let said: Vec<String> = std::iter::from_fn(|| self.log.recv_timeout(START).ok()).collect();
        assert!(!self.child.wait().unwrap().success(), "it should have failed: {said:#?}");
        said.join("\n")
    }

    /// Kills the node with SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends SIGTERM and returns whether the node exited successfully.
    pub fn stop(self) -> bool {
        self.terminate();
        self.await_exit()
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        let id = self.child.id().to_string();
        assert!(Command::new("kill").args(["-TERM", &id]).status().unwrap().success());
    }

    /// Returns whether the node exited successfully.
    pub fn await_exit(mut self) -> bool {
        let deadline = Instant::now() + STOP;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status.success();
            }
            assert!(Instant::now() < deadline, "it did not exit: {:#?}", Vec::from_iter(self.log.try_iter()));
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command that must refuse to start, and returns its standard error.
pub fn refusal(mut command: Command) -> String {
    let mut child = command.spawn().unwrap();
    let mut said = String::new();
    child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    assert!(!child.wait().unwrap().success(), "it should not have started: {said}");
    said
}
