//! What an operator sees of a cluster: logs, files, the output of tools, and metrics.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;

use super::Cluster;
use crate::{eventually, ottla, timeout};

impl Cluster {
    /// Returns the log of a node's latest process.
    pub fn log(&self, id: i32) -> String {
        fs::read_to_string(self.log_file(id)).unwrap_or_default()
    }

    /// Waits until a node's latest process has logged `text`.
    #[track_caller]
    pub fn await_log(&self, id: i32, text: &str) {
        if !self.log(id).contains(text) {
            self.process(id).await_log(text);
        }
    }

    /// Returns the entries of a folder in a node's log directory whose names end with `suffix`, sorted.
    pub fn files(&self, id: i32, folder: &str, suffix: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.dir(id).join(folder)).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> = all.filter(|path| path.to_string_lossy().ends_with(suffix)).collect();
        files.sort();
        files
    }

    /// Returns the lowest id of a running node.
    pub fn any_broker(&self) -> i32 {
        *self.running.keys().next().expect("a node is running")
    }

    /// Runs a tool against a running broker. Returns whether it succeeded, and all that it printed.
    pub fn try_tool(&self, line: &str) -> (bool, String) {
        let (tool, rest) = line.split_once(' ').unwrap_or((line, ""));
        ottla(&format!("{tool} --bootstrap-server {} {rest}", self.address(self.any_broker())))
    }

    /// Runs a tool that must succeed, and returns all that it printed.
    #[track_caller]
    pub fn tool(&self, line: &str) -> String {
        let (is_ok, output) = self.try_tool(line);
        assert!(is_ok, "{line}: {output}");
        output
    }

    /// Waits until `ottla status` has this verdict and prints `text`.
    #[track_caller]
    pub fn await_status(&self, is_healthy: bool, text: &str) {
        let holds = |(is_ok, output): &(bool, String)| *is_ok == is_healthy && output.contains(text);
        eventually(&format!("the status says '{text}'"), || self.try_tool("status"), holds);
    }

    /// Returns a node's response to the readiness check, with its status line.
    pub fn readyz(&self, id: i32) -> String {
        self.get(id, "/readyz")
    }

    /// Returns the value of a series, which is named with its labels.
    pub fn metric(&self, id: i32, series: &str) -> Option<f64> {
        let page = self.get(id, "/metrics");
        page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }

    /// Waits until a node's metrics count problems of a health check.
    #[track_caller]
    pub fn await_problems(&self, id: i32, check: &str) {
        let series = format!(r#"ottla_health_problems{{check="{check}"}}"#);
        eventually(&series, || self.metric(id, &series), |count| *count > Some(0.0));
    }

    /// Returns the whole response to a GET request on a node's metrics port.
    pub fn get(&self, id: i32, path: &str) -> String {
        let mut stream = TcpStream::connect(self.http_address(id)).unwrap();
        stream.set_read_timeout(Some(timeout())).unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }
}
