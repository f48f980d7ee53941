//! End-to-end tests of Kafka Connect, with workers as separate processes against a node.

pub mod databases;
mod docs;
mod errors;
mod exactly_once;
mod guarantees;
mod lines;
mod mirror;
mod offset_identity;
mod owners;
mod published;
mod rest;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use testkit::eventually;

/// The timeout of every wait, long enough for a loaded machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A worker in a process of its own.
pub struct Worker {
    child: Child,
    pub address: String,
}

impl Worker {
    /// Starts `command WORKER.properties files…` and waits until its REST API listens.
    pub fn start(
        folder: &Path,
        command: &str,
        bootstrap: &str,
        more: &[(&str, &str)],
        files: &[&str],
    ) -> Self {
        let json = "org.apache.kafka.connect.json.JsonConverter";
        let mut text = format!(
            "bootstrap.servers={bootstrap}\nkey.converter={json}\nvalue.converter={json}\nlisteners=http://127.0.0.1:0\n\
             offset.flush.interval.ms=200\n"
        );
        for (key, value) in more {
            text.push_str(&format!("{key}={value}\n"));
        }
        let file = folder.join(format!("worker-{}.properties", crate::node::free_port()));
        std::fs::write(&file, text).unwrap();
        let mut child = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .arg(command)
            .arg(&file)
            .args(files)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary starts");
        let mut lines =
            BufReader::new(child.stderr.take().expect("the stream is piped")).lines().map_while(Result::ok);
        let mut said = Vec::new();
        let address = loop {
            let line = lines.next().unwrap_or_else(|| panic!("the worker never listened: {said:#?}"));
            if let Some((_, address)) = line.split_once("REST API is on http://") {
                break address.trim().to_owned();
            }
            said.push(line);
        };
        std::thread::spawn(move || lines.for_each(|line| eprintln!("worker: {line}")));
        Self { child, address }
    }

    /// Kills the worker with SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends SIGTERM and returns whether the worker exited successfully.
    pub fn stop(mut self) -> bool {
        let id = self.child.id().to_string();
        assert!(Command::new("kill").args(["-TERM", &id]).status().unwrap().success());
        let status =
            eventually("the worker exits", PATIENCE, || self.child.try_wait().unwrap(), Option::is_some);
        status.unwrap().success()
    }

    /// Sends a REST request and returns the response's status and body.
    pub fn ask(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        ask(&self.address, method, path, body).unwrap()
    }

    /// Returns the status of all connectors, for failure messages.
    pub fn statuses(&self) -> String {
        let response = ask(&self.address, "GET", "/connectors?expand=status", "");
        response.map_or_else(|error| error.to_string(), |(_, body)| body)
    }

    /// Repeats a REST request until the body satisfies `wanted`, and returns that response. Panics on
    /// timeout.
    pub fn ask_until(
        &self,
        method: &str,
        path: &str,
        body: &str,
        wanted: impl Fn(&str) -> bool,
    ) -> (u16, String) {
        let what = format!("{method} {path} returns the expected body");
        eventually(&what, PATIENCE, || self.ask(method, path, body), |(_, body)| wanted(body))
    }

    /// Waits until the connector has `count` tasks, all RUNNING, and returns its status.
    pub fn wait_for_tasks(&self, connector: &str, count: usize) -> Value {
        let running = |body: &str| {
            let status: Value = serde_json::from_str(body).unwrap_or_default();
            let tasks = status["tasks"].as_array().cloned().unwrap_or_default();
            tasks.len() == count && tasks.iter().all(|task| task["state"] == "RUNNING")
        };
        let (_, body) = self.ask_until("GET", &format!("/connectors/{connector}/status"), "", running);
        serde_json::from_str(&body).unwrap()
    }
}

/// Sends an HTTP request and returns the response's status and body, or the I/O error.
pub fn ask(address: &str, method: &str, path: &str, body: &str) -> std::io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: worker\r\nConnection: close\r\nContent-Type: application/json\r\n"
    );
    stream.write_all(format!("{head}Content-Length: {length}\r\n\r\n{body}").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    Ok((status, body.to_owned()))
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Broker settings for tests whose sinks start before their topics exist. A sink learns of a new topic at its
/// next heartbeat.
const QUICK_HEARTBEATS: &[&str] = &[
    "group.consumer.min.heartbeat.interval.ms=200",
    "group.consumer.heartbeat.interval.ms=200",
    "group.consumer.assignment.interval.ms=0",
];

/// The additional settings of a distributed worker.
pub const SHARED: &[(&str, &str)] = &[
    ("group.id", "workers"),
    ("config.storage.topic", "connect-configs"),
    ("offset.storage.topic", "connect-offsets"),
    ("status.storage.topic", "connect-status"),
    ("config.storage.replication.factor", "1"),
    ("offset.storage.replication.factor", "1"),
    ("status.storage.replication.factor", "1"),
];
