//! End-to-end tests of Kafka Connect, with workers as separate processes against a node.

mod capture;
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

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use testkit::{Process, eventually, ottla_path};

use crate::shared::QUICK_HEARTBEATS;

/// A worker in a process of its own.
pub struct Worker {
    process: Process,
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
        let file = tempfile::NamedTempFile::with_suffix_in(".properties", folder).unwrap().keep().unwrap().1;
        std::fs::write(&file, text).unwrap();
        let process = Process::spawn(Command::new(ottla_path()).arg(command).arg(&file).args(files));
        let announcement = "REST API is on http://";
        process.await_log(announcement);
        // The rest of the line may be written separately.
        let address =
            || Some(process.log().split_once(announcement)?.1.split_once('\n')?.0.trim().to_owned());
        let address = eventually("the address is logged", address, Option::is_some).unwrap();
        Self { process, address }
    }

    /// Kills the worker with SIGKILL.
    pub fn kill(self) {
        self.process.kill();
    }

    /// Sends SIGTERM and returns whether the worker exited successfully.
    pub fn stop(self) -> bool {
        self.process.stop()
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
        eventually(&what, || self.ask(method, path, body), |(_, body)| wanted(body))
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
    stream.set_read_timeout(Some(testkit::timeout()))?;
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
