//! A plugin's process: one request at a time on its standard input, and one response on its standard output, each a line of JSON.
//!
//! Invariant: a call can be cancelled at any point. The next call finishes its request and discards its response.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use base::sync::Mutex;
use bytes::{Buf, BytesMut};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;

use super::{External, java};
use crate::config::Properties;
use crate::error::{Error, ErrorKind, Result};

const LINE_MAX: usize = 256 << 20;
const LOG_LINE_MAX: u64 = 8192;
/// The number of log lines that the status of a crashed plugin shows.
const LOG_LINES: usize = 10;
/// The timeout of the calls that no task's deadline covers.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(90);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How a plugin is started.
pub(super) enum Command {
    /// A program and its arguments.
    Manifest(Vec<std::ffi::OsString>),
    Java(java::Launch),
}

pub(super) struct Process {
    child: Child,
    input: pipe::Sender,
    output: pipe::Receiver,
    unsent: BytesMut,
    received: BytesMut,
    /// How many bytes of `received` are known to have no line break.
    searched: usize,
    /// The number of requests whose responses have not been read.
    outstanding: usize,
    log: Arc<Mutex<VecDeque<String>>>,
    timeout: Duration,
    /// Why the process is unusable.
    failure: Option<Error>,
}

#[derive(Deserialize)]
struct Response<'a> {
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    error: Option<Failure>,
}

#[derive(Deserialize)]
struct Failure {
    #[serde(default)]
    kind: String,
    message: String,
}

impl Process {
    /// Starts the plugin that a configuration names, with the connector's deadline for each call.
    pub(super) async fn of(config: &Properties) -> Result<(Self, External)> {
        let external = super::find(config)?;
        // Time out shortly before the worker abandons the task, which would leave the process running.
        let timeout = crate::worker::deadline(config).mul_f64(0.9);
        let name = config.get("name").map_or(external.plugin.class, String::as_str);
        Ok((Self::start(&external.command, name, timeout).await?, external))
    }

    /// Starts a plugin's process. `name` labels the process's lines in the worker's log, and `timeout` limits each
    /// call.
    pub(super) async fn start(command: &Command, name: &str, timeout: Duration) -> Result<Self> {
        let mut command = match command {
            Command::Java(launch) => launch.command().await?,
            Command::Manifest(words) => {
                let mut command = std::process::Command::new(&words[0]);
                command.args(&words[1..]);
                command
            }
        };

        // The plugin gets its own process group, so that Ctrl-C does not kill it before the worker has stopped it.
        let spawned = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn();
        let failed =
            |error| Error::fatal(format!("cannot start {}: {error}", command.get_program().display()));
        let mut child = spawned.map_err(failed)?;

        let (Some(input), Some(output), Some(errors)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            unreachable!("all three are piped")
        };
        let log = Arc::default();
        forward_log(errors, name.to_owned(), Arc::clone(&log)).map_err(failed)?;
        Ok(Self {
            input: pipe::Sender::from_owned_fd(OwnedFd::from(input)).map_err(failed)?,
            output: pipe::Receiver::from_owned_fd(OwnedFd::from(output)).map_err(failed)?,
            child,
            unsent: BytesMut::new(),
            received: BytesMut::new(),
            searched: 0,
            outstanding: 0,
            log,
            timeout,
            failure: None,
        })
    }

    /// Makes a call and parses its result. `request` is a JSON object, to which the name of the call is added.
    pub(super) async fn call<T: DeserializeOwned>(&mut self, name: &str, mut request: Json) -> Result<T> {
        request["call"] = name.into();
        self.call_with(name, request.to_string().as_bytes(), |result| serde_json::from_str(result)).await
    }

    /// Sends a whole request, and passes the text of its result to `read`. `name` names the call in error messages.
    /// Once the process has failed, every later call returns the same error.
    pub(super) async fn call_with<T>(
        &mut self,
        name: &str,
        request: &[u8],
        read: impl FnOnce(&str) -> serde_json::Result<T>,
    ) -> Result<T> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }

        self.unsent.extend_from_slice(request);
        self.unsent.extend_from_slice(b"\n");
        self.outstanding += 1;
        let line = match tokio::time::timeout(self.timeout, self.exchange()).await {
            Ok(Ok(line)) => line,
            Ok(Err(why)) => return Err(self.fail(name, &why).await),
            Err(_) => {
                return Err(self
                    .fail(name, &format!("did not respond for {} s", self.timeout.as_secs()))
                    .await);
            }
        };

        // The outer error is a response that breaks the protocol, and fails the process. The inner error is one that
        // the plugin reports, and fails only this call.
        let outcome = serde_json::from_slice(&line).and_then(|response| match response {
            Response { error: Some(Failure { kind, message }), .. } => {
                Ok(Err(Error::new(error_kind(&kind), message)))
            }
            Response { result: Some(result), .. } => read(result.get()).map(Ok),
            _ => Err(serde::de::Error::missing_field("result")),
        });
        match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                let start = String::from_utf8_lossy(&line[..line.len().min(200)]);
                Err(self
                    .fail(name, &format!("sent an invalid response ({error}): {}", start.trim_end()))
                    .await)
            }
        }
    }

    /// Writes what is unsent, and returns the response to the last request.
    async fn exchange(&mut self) -> std::result::Result<BytesMut, String> {
        loop {
            // Responses to earlier, cancelled calls come first, and are discarded.
            if let Some(at) = memchr::memchr(b'\n', &self.received[self.searched..]) {
                let line = self.received.split_to(std::mem::take(&mut self.searched) + at + 1);
                self.outstanding -= 1;
                if self.outstanding == 0 {
                    return Ok(line);
                }
                continue;
            }

            self.searched = self.received.len();
            if self.searched > LINE_MAX {
                return Err(format!("sent a line of more than {} MiB", LINE_MAX >> 20));
            }
            self.received.reserve(64 << 10);
            tokio::select! {
                read = self.output.read_buf(&mut self.received) => if read.unwrap_or(0) == 0 {
                    return Err("ended".to_owned());
                },
                // A failed write is ignored, because the end of the plugin's output follows and reports the failure.
                written = self.input.write(&self.unsent), if !self.unsent.is_empty() => {
                    let count = written.unwrap_or(self.unsent.len());
                    self.unsent.advance(count);
                }
            }
        }
    }

    /// Kills the process, and returns the error of this and all later calls.
    async fn fail(&mut self, call: &str, why: &str) -> Error {
        // The pause gives the plugin time to write its last log lines, and to exit without being killed.
        tokio::time::sleep(Duration::from_millis(200)).await;
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let is_running = matches!(waitid(WaitId::Pid(Pid::from_child(&self.child)), options), Ok(None));
        self.kill();

        let status = match self.child.wait() {
            Ok(status) if is_running && status.signal() == Some(Signal::KILL.as_raw()) => {
                "it closed its output, and was killed".to_owned()
            }
            status => status.map(|status| status.to_string()).unwrap_or_default(),
        };
        let log: String = self.log.lock().iter().map(|line| format!("\n{line}")).collect();
        let status = if why == "ended" { format!(" ({status})") } else { String::new() };
        self.failure.insert(Error::fatal(format!("during {call}, the plugin {why}{status}{log}"))).clone()
    }

    /// Asks the plugin to stop, and then kills what is left of it.
    pub(super) async fn stop(mut self) {
        self.timeout = STOP_TIMEOUT;
        if self.failure.is_none()
            && let Err(error) = self.call::<Json>("stop", json!({})).await
        {
            tracing::warn!(%error, "a plugin did not stop cleanly");
        }
    }

    /// Kills the plugin's process group. Call this only before the child is reaped, because its id may be reused
    /// afterwards.
    fn kill(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.kill();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.failure.is_none() {
            self.kill();
            let _ = self.child.wait();
        }
    }
}

fn error_kind(name: &str) -> ErrorKind {
    match name {
        "retriable" => ErrorKind::Retriable,
        "config" => ErrorKind::Config,
        _ => ErrorKind::Fatal,
    }
}

/// Copies standard error to the worker's log, and keeps its last lines.
fn forward_log(
    errors: impl Read + Send + 'static,
    name: String,
    last: Arc<Mutex<VecDeque<String>>>,
) -> std::io::Result<()> {
    let forward = move || {
        let (mut errors, mut line) = (BufReader::new(errors), Vec::new());
        while errors.by_ref().take(LOG_LINE_MAX).read_until(b'\n', &mut line).is_ok_and(|count| count > 0) {
            let text = String::from_utf8_lossy(&line).trim_end().to_owned();
            tracing::info!(plugin = name, "{text}");
            let mut last = last.lock();
            if last.len() == LOG_LINES {
                last.pop_front();
            }
            last.push_back(text);
            line.clear();
        }
    };
    std::thread::Builder::new().name("plugin-log".to_owned()).spawn(forward).map(drop)
}
