//! Why a command fails. `Display` gives the whole message for the user, with its cause.
//!
//! ```text
//!  CommandError ─┬─ UsageError
//!                ├─ SettingsError ─┬─ EnvironmentError
//!                │                 └─ FormatError
//!                ├─ StartError
//!                └─ ServiceError
//! ```
//! An error becomes a `String` only where another crate's interface, or another process, takes one.

#![cfg_attr(not(feature = "services"), expect(dead_code, reason = "the services return some of these"))]

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use base::config::ConfigError;

use crate::arguments::{EPHEMERAL_USAGE, SERVER_USAGE, USAGE};
use crate::environment::{EnvironmentError, FormatError};

/// An error of a crate that not every build has, or one of several types.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The failure of a command, which then exits with 1.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Usage(#[from] UsageError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(transparent)]
    Ephemeral(crate::ephemeral::EphemeralError),
    #[error("cannot print: {0}")]
    Print(io::Error),
    #[error("cannot write {path}: {source}; set LOG_DIR")]
    DaemonLog { path: PathBuf, source: io::Error },
    #[error("cannot start the node: {0}")]
    SpawnDaemon(io::Error),
    #[error("cannot list processes without /proc: send SIGTERM to the node")]
    NoProcessList,
    #[error("cannot stop process {pid}: {source}")]
    Stop { pid: i32, source: rustix::io::Errno },
    #[error("No kafka server to stop")]
    NothingToStop,
    #[cfg(feature = "services")]
    #[error(transparent)]
    Connect(#[from] connect::Error),
    /// A request to Connect's REST API failed.
    #[error("{0}")]
    ConnectRequest(String),
    #[error("{file}: {source}")]
    SubmitConnector { file: String, source: Box<CommandError> },
}

/// An invalid command line.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum UsageError {
    #[error("the argument '{0}' is not valid UTF-8; set the terminal to UTF-8")]
    NotUnicode(String),
    #[error("unknown command '{name}'{hint}\n\n{USAGE}")]
    UnknownCommand { name: String, hint: String },
    #[error("unknown option '{0}' of ottla server\n\n{SERVER_USAGE}")]
    UnknownServerOption(String),
    #[error("unknown option '{0}' of ottla --ephemeral\n\n{EPHEMERAL_USAGE}")]
    UnknownEphemeralOption(String),
    #[error("put -- before the command: ottla --ephemeral -- {0} …")]
    CommandWithoutDashes(String),
    #[error("{flag} needs {expected}")]
    InvalidValue { flag: String, expected: &'static str },
    #[error("unknown option '{0}' of ottla connect")]
    UnknownConnectOption(String),
    #[error("unknown option {0}; there are --listen and --set, and --registry for sql server")]
    UnknownServiceOption(String),
    #[error("{0} needs a value: {0} name=value")]
    MissingValue(String),
    #[error("{0} needs an address, HOST:PORT")]
    MissingAddress(String),
    #[error("--set needs NAME=VALUE")]
    MissingSetting,
    #[error("unexpected argument '{0}': only one properties file is allowed")]
    SecondFile(String),
    #[error("USAGE: kafka-server-start.sh [-daemon] server.properties [--override property=value]*")]
    ServerStart,
    #[error("unexpected argument '{0}'\nUSAGE: kafka-server-stop.sh [--node-id=ID] [--process-role=ROLES]")]
    ServerStop(String),
    #[error("usage: ottla connect new source|sink DIRECTORY [--rust]")]
    ConnectNew,
    /// The SQL prompt rejects its arguments.
    #[error("{0}")]
    Sql(String),
}

/// The configuration of a node or a service cannot be read, or is invalid.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("the configuration {path} cannot be read: {source}")]
    UnreadableFile { path: PathBuf, source: io::Error },
    #[error("{path}: {source}")]
    InvalidFile { path: PathBuf, source: ConfigError },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Provider(security::Error),
    #[error(transparent)]
    Environment(#[from] EnvironmentError),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("--listen is for a node without listeners and process.roles; set the address in listeners")]
    ListenWithListeners,
    /// A setting or a command needs something that this build does not have.
    #[error("{0}")]
    NotBuilt(String),
    #[error("{name}: {source}")]
    Rejected { name: String, source: Cause },
    #[error("invalid value {value} for {name}")]
    InvalidValue { name: String, value: String },
    #[error("{0} is not supported and cannot be ignored safely")]
    Unsupported(String),
    #[error("ottla.services: '{0}' is not one of registry, connect, sql, proxy, console, all and none")]
    UnknownService(String),
    #[error("ottla.services.{name}={text} must be a number of at least {least}")]
    InvalidLimit { name: &'static str, text: String, least: u64 },
    #[error("ottla.services.{0} is not a setting; there are memory.bytes and stall.timeout.ms")]
    UnknownLimit(String),
    #[error("ottla.http.{0} is not a setting")]
    UnknownHttpSetting(String),
    #[error(
        "ottla.http.metrics.compatibility={0}: use kafka_exporter, one of strimzi and confluent, or both"
    )]
    MetricNames(String),
}

/// A node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Security(#[from] security::Error),
    #[error("listener {listener}: the host '{host}' cannot be resolved: {source}")]
    Resolve { listener: String, host: String, source: io::Error },
    #[error("listener {listener} cannot bind {address}: {source}; {advice}")]
    Bind { listener: String, address: SocketAddr, source: io::Error, advice: &'static str },
    #[error(
        "{dirs}: not formatted, and the cluster {cluster_id} already runs at {address}. Mount this node's volume, or join with an \
         empty one: ottla storage format --cluster-id {cluster_id} --config server.properties --no-initial-controllers"
    )]
    ClusterExists { dirs: String, address: String, cluster_id: String },
    /// The log directories or the metadata log cannot be opened.
    #[error("{0}")]
    Open(String),
    #[error("cannot spawn {threads}: {source}")]
    Spawn { threads: &'static str, source: io::Error },
    #[error("cannot install signal handlers: {0}")]
    Signals(io::Error),
    #[error("the node stopped before it joined the cluster")]
    Stopped,
    #[error("stopped before this node joined the cluster")]
    Interrupted,
    #[error(transparent)]
    ObjectStore(Cause),
    #[error("tiered storage cannot start: {0}")]
    TieredStorage(io::Error),
    #[error("the balancer cannot start: {0}")]
    Balancer(Cause),
    #[error(transparent)]
    Metrics(Cause),
    #[error("ottla.http.address={address} cannot be used: {source}")]
    HttpAddress { address: String, source: security::Error },
}

impl StartError {
    /// Returns a function for `map_err` that names the threads that could not be spawned.
    pub fn spawning(threads: &'static str) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::Spawn { threads, source }
    }
}

/// A service cannot start or stop.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// Names the service that has failed.
    #[error("{title}: {source}")]
    Named { title: &'static str, source: Box<ServiceError> },
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Security(#[from] security::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The service's own message.
    #[error("{0}")]
    Failed(String),
    #[error("cannot bind 127.0.0.1:{port}: {source}")]
    Bind { port: u16, source: io::Error },
    #[error("the service did not stop in time")]
    StopTimeout,
    #[error("{0} is not a service")]
    Unknown(String),
    #[error("the service {name} has no connection to a node: {source}")]
    NoParent { name: &'static str, source: io::Error },
    #[error("it inherited no listener")]
    NoListener,
    #[cfg(target_os = "linux")]
    #[error("Landlock cannot confine it: {0}")]
    Sandbox(Cause),
}
