//! A node and two Connect workers for a demo, and the script that kills them.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use base::config::Properties;
use indicatif::ProgressBar;
use terminal::console::Console;
use terminal::failure::{Failure, Result, failed};
use terminal::progress;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::group_processes::{configuration, configure_node};
use super::ports::free_address;
use super::process::{Origin, OutputLine, Process};
use super::{NODE, WORKER};

/// How long a demo waits without progress.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// A process that the script kills.
#[derive(Clone, Copy, Debug)]
enum Victim {
    Worker(usize),
    Node,
}

/// Each kill with the percentage of the total after which it comes.
const SCRIPT: [(u32, Victim); 3] = [(25, Victim::Worker(0)), (50, Victim::Node), (75, Victim::Worker(1))];

/// The running processes of a Connect demo, with its progress bar and output.
pub(super) struct ConnectCluster<'a> {
    pub(super) console: &'a mut Console,
    pub(super) bar: ProgressBar,
    total: u32,
    quiet: bool,
    start: Instant,
    pub(super) server: String,
    /// The node's properties file and process.
    node: (String, Option<Process>),
    /// Each worker's properties file, address and process.
    workers: Vec<(String, String, Option<Process>)>,
    lines: UnboundedReceiver<OutputLine>,
    line_sender: UnboundedSender<OutputLine>,
    pub(super) killed: Vec<&'static str>,
}

pub(super) fn setup_error(error: impl std::fmt::Display) -> Failure {
    Failure::Error(format!("cannot prepare the demo: {error}"))
}

/// Writes a properties file and returns its path.
fn write(folder: &Path, name: &str, properties: &Properties) -> Result<String> {
    let lines: String = properties.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    let file = folder.join(name);
    std::fs::write(&file, lines).map_err(setup_error)?;
    Ok(file.display().to_string())
}

fn properties(entries: &[(&str, &str)]) -> Properties {
    entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

impl<'a> ConnectCluster<'a> {
    /// Starts the node and the workers. `total` is how much the demo produces, with its unit.
    pub(super) async fn launch(
        folder: &Path,
        quiet: bool,
        total: (u32, &'static str),
        exactly_once: bool,
        console: &'a mut Console,
    ) -> Result<Self> {
        let server = configure_node(folder)?;
        let node = configuration(folder).display().to_string();

        let mut workers = Vec::new();
        for number in 0..2 {
            let address = free_address()?.to_string();
            let json = "org.apache.kafka.connect.json.JsonConverter";
            let settings = properties(&[
                ("bootstrap.servers", &server),
                ("group.id", "pipeline"),
                ("listeners", &format!("http://{address}")),
                ("key.converter", json),
                ("value.converter", json),
                ("config.storage.topic", "pipeline-configs"),
                ("offset.storage.topic", "pipeline-offsets"),
                ("status.storage.topic", "pipeline-status"),
                ("config.storage.replication.factor", "1"),
                ("offset.storage.replication.factor", "1"),
                ("status.storage.replication.factor", "1"),
                ("offset.flush.interval.ms", "500"),
                ("exactly.once.source.support", if exactly_once { "enabled" } else { "disabled" }),
                ("consumer.isolation.level", "read_committed"),
                // A killed worker restarts at the same address, so only its session timeout removes the old
                // member.
                ("session.timeout.ms", "2000"),
                ("heartbeat.interval.ms", "200"),
            ]);
            workers.push((write(folder, &format!("worker-{number}.properties"), &settings)?, address, None));
        }

        let (line_sender, lines) = unbounded_channel();
        let mut cluster = Self {
            console,
            bar: progress::bar(total.0.into(), total.1),
            total: total.0,
            quiet,
            start: Instant::now(),
            server,
            node: (node, None),
            workers,
            lines,
            line_sender,
            killed: Vec::new(),
        };

        cluster.start(Victim::Node)?;

        // The node logs this word once it is ready.
        cluster.wait_for(" serving ").await?;
        cluster.start(Victim::Worker(0))?;
        cluster.start(Victim::Worker(1))?;
        Ok(cluster)
    }

    pub(super) fn worker_address(&self) -> &str {
        &self.workers[0].1
    }

    /// Shows the progress, and makes the kills that are due.
    pub(super) fn advance(&mut self, done: u32) -> Result<()> {
        self.bar.set_position(done.into());
        let Some((percent, victim)) = SCRIPT.get(self.killed.len()) else { return Ok(()) };
        let is_due = u64::from(done) * 100 >= u64::from(self.total) * u64::from(*percent);
        if is_due { self.kill(*victim) } else { Ok(()) }
    }

    /// Prints the kills and the result of the check, and returns whether the check passed.
    pub(super) fn conclude(&mut self, result: std::result::Result<String, String>) -> bool {
        self.bar.finish_and_clear();
        self.console.line(format_args!("Killed: {}.", self.killed.join(", ")));
        match &result {
            Ok(summary) => self.console.line(format_args!("{summary}")),
            Err(difference) => {
                self.console.flush();
                self.console.error(format_args!("WRONG: {difference}"));
            }
        }
        result.is_ok()
    }

    fn start(&mut self, who: Victim) -> Result<()> {
        match who {
            Victim::Node => {
                self.node.1 = Some(Process::start(Origin::Node(0), &[NODE, &self.node.0], &self.line_sender)?)
            }
            Victim::Worker(number) => {
                let (file, _, process) = &mut self.workers[number];
                let who = Origin::Worker(u32::try_from(number).unwrap_or(0));
                *process = Some(Process::start(who, &[WORKER, file], &self.line_sender)?);
            }
        }
        Ok(())
    }

    /// Kills a process with SIGKILL and restarts it.
    fn kill(&mut self, who: Victim) -> Result<()> {
        let name = match who {
            Victim::Node => "the node",
            Victim::Worker(0) => "the first worker",
            Victim::Worker(_) => "the second worker",
        };
        match who {
            Victim::Node => self.node.1 = None,
            Victim::Worker(number) => self.workers[number].2 = None,
        }
        self.print_progress(format_args!("kill -9: {name}"));
        self.killed.push(name);
        self.start(who)
    }

    /// Waits until a process prints a line that contains `text`.
    async fn wait_for(&mut self, text: &str) -> Result<()> {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        let mut last = String::new();
        loop {
            match tokio::time::timeout_at(deadline, self.lines.recv()).await {
                Ok(Some((_, Some(line)))) if line.contains(text) => return Ok(()),
                Ok(Some((_, Some(line)))) => last = line,
                _ => return failed(format!("The node did not start: {last}")),
            }
        }
    }

    /// Prints a progress line, unless `--quiet` is set.
    pub(super) fn print_progress(&mut self, text: std::fmt::Arguments<'_>) {
        if !self.quiet {
            let time = self.start.elapsed().as_secs_f64();
            self.bar.suspend(|| self.console.line(format_args!("{time:6.2} s  {text}")));
            self.console.flush();
        }
    }

    /// Submits a connector to any worker that accepts it.
    pub(super) async fn connect(&mut self, name: &str, config: serde_json::Value) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let last_error =
                match put(&self.workers[0].1, &format!("/connectors/{name}/config"), &config.to_string())
                    .await
                {
                    Ok((200 | 201, _)) => return Ok(()),
                    Ok((400, text)) => return failed(format!("The connector {name} was rejected: {text}")),
                    Ok((status, text)) => format!("{status}: {text}"),
                    Err(error) => error.to_string(),
                };
            if Instant::now() > deadline {
                return failed(format!("No worker accepted the connector {name}: {last_error}"));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Returns the response's status and body.
async fn put(address: &str, path: &str, body: &str) -> io::Result<(u16, String)> {
    let request = http_server::client()
        .put(format!("http://{address}{path}"))
        .header("content-type", "application/json");
    let response = request.body(body.to_owned()).send().await.map_err(io::Error::other)?;
    Ok((response.status().as_u16(), response.text().await.map_err(io::Error::other)?))
}
