//! A temporary Kafka-compatible cluster for tests, on free loopback ports. It works with any Kafka client.
//!
//! [`Builder::start`] runs `ottla --ephemeral` and returns a [`Cluster`], which sends commands to that process. The
//! process deletes the cluster when its standard input closes, which also happens if the test is killed.
//!
//! ```no_run
//! let mut cluster = ephemeral::Cluster::builder().nodes(3).config("num.partitions", 6).start()?;
//! println!("connect to {}", cluster.bootstrap_servers());
//! cluster.kill(2)?;
//! # Ok::<(), ephemeral::Error>(())
//! ```

use std::fmt::{self, Display};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Why a cluster did not start, or did not run a command.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The binary is missing, or cannot be run.
    #[error(
        "cannot run {0}: {1}. Install it with `cargo install --locked --path crates/ottla` in a clone of Ottla, \
         or set OTTLA to its path"
    )]
    Spawn(PathBuf, io::Error),
    /// The binary exited with this message.
    #[error("ottla exited: {0}")]
    Exited(String),
    /// A command failed for this reason.
    #[error("{0}")]
    Command(String),
    /// A pipe or a log could not be used.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Formats the message instead of the variant, because `unwrap` and a test's `?` show the `Debug` form.
impl fmt::Debug for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, formatter)
    }
}

/// The options of a [`Cluster`].
#[derive(Clone, Debug)]
#[must_use]
pub struct Builder {
    binary: PathBuf,
    nodes: u32,
    overrides: Vec<String>,
}

impl Builder {
    /// Sets the number of nodes, by default one. Node IDs start at 1.
    pub fn nodes(mut self, count: u32) -> Self {
        self.nodes = count;
        self
    }

    /// Sets a broker config by its Kafka name.
    pub fn config(mut self, name: &str, value: impl Display) -> Self {
        self.overrides.push(format!("{name}={value}"));
        self
    }

    /// Sets the binary. The default is the variable `OTTLA`, or else `ottla` on the path.
    pub fn binary(mut self, path: impl Into<PathBuf>) -> Self {
        self.binary = path.into();
        self
    }

    /// Starts the cluster, and blocks until it accepts clients.
    pub fn start(self) -> Result<Cluster, Error> {
        let mut command = Command::new(&self.binary);
        command.args(["--ephemeral", "--nodes", &self.nodes.to_string()]);
        for setting in &self.overrides {
            command.args(["--override", setting]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let mut child = command.spawn().map_err(|error| Error::Spawn(self.binary, error))?;
        let stdout = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut process = Process { child, stdout };

        let ready = process.read()?;
        Ok(Cluster { process, ready })
    }
}

/// The URLs of a cluster's services. A service that is switched off has `None`.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Services {
    /// The schema registry.
    pub schema_registry_url: Option<String>,
    /// Kafka Connect's REST API.
    pub connect_url: Option<String>,
    /// The SQL server.
    pub sql_url: Option<String>,
    /// The REST proxy.
    pub rest_proxy_url: Option<String>,
    /// The web console.
    pub console_url: Option<String>,
}

/// A running cluster. Dropping the cluster ends the nodes and deletes their data.
#[derive(Debug)]
pub struct Cluster {
    process: Process,
    ready: Ready,
}

impl Cluster {
    /// Returns the default options.
    pub fn builder() -> Builder {
        let named = std::env::var_os("OTTLA").filter(|path| !path.is_empty());
        Builder { binary: named.unwrap_or_else(|| "ottla".into()).into(), nodes: 1, overrides: Vec::new() }
    }

    /// Returns each node's `host:port`, separated by commas, in the order of their ids.
    pub fn bootstrap_servers(&self) -> &str {
        &self.ready.bootstrap_servers
    }

    /// Returns the URLs of the services, which run in node 1.
    pub fn services(&self) -> &Services {
        &self.ready.services
    }

    /// Returns what a node has logged.
    pub fn log(&self, node: u32) -> Result<String, Error> {
        Ok(std::fs::read_to_string(self.ready.directory.join(format!("{node}.log")))?)
    }

    /// Ends a node as a crash would.
    pub fn kill(&mut self, node: u32) -> Result<(), Error> {
        self.process.run("kill", node)
    }

    /// Freezes a node. Its connections stay open.
    pub fn pause(&mut self, node: u32) -> Result<(), Error> {
        self.process.run("pause", node)
    }

    /// Lets a paused node continue.
    pub fn resume(&mut self, node: u32) -> Result<(), Error> {
        self.process.run("resume", node)
    }

    /// Kills a node if it runs, and starts it with the same ports and data.
    pub fn restart(&mut self, node: u32) -> Result<(), Error> {
        self.process.run("restart", node)
    }
}

/// The line of JSON that the process prints once the cluster accepts clients.
#[derive(Debug, Deserialize)]
struct Ready {
    bootstrap_servers: String,
    directory: PathBuf,
    #[serde(flatten)]
    services: Services,
}

/// The line of JSON that answers a command.
#[derive(Deserialize)]
struct Response {
    error: Option<String>,
}

/// The `ottla --ephemeral` process, which reads one command per line and answers each with a line of JSON.
#[derive(Debug)]
struct Process {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl Process {
    fn run(&mut self, command: &str, node: u32) -> Result<(), Error> {
        writeln!(self.child.stdin.as_mut().expect("it is piped"), "{command} {node}")?;
        match self.read::<Response>()?.error {
            Some(reason) => Err(Error::Command(format!("{command} {node}: {reason}"))),
            None => Ok(()),
        }
    }

    /// Reads one line of JSON. If the process has exited, returns its standard error as the error.
    fn read<T: DeserializeOwned>(&mut self) -> Result<T, Error> {
        let mut line = String::new();
        if self.stdout.read_line(&mut line)? == 0 {
            let mut reason = String::new();
            self.child.stderr.as_mut().expect("it is piped").read_to_string(&mut reason)?;
            return Err(Error::Exited(reason.trim().to_owned()));
        }
        Ok(serde_json::from_str(&line).map_err(io::Error::from)?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Closing the standard input tells the process to delete the cluster and exit.
        drop(self.child.stdin.take());
        _ = self.child.wait();
    }
}
