//! Ottla's own command line. Each command of [`run`] is one call of [`operations`].
//!
//! [`cluster`], [`connect`], [`security`] and [`status`] parse their own arguments, and exit with 1 for any failure.
//!
//! Invariant: standard output carries data only. The exit code of [`run`] is 0 for success, 1 for a failure and 2 for wrong arguments.
//! `ottla migrate check` exits with 1 for a blocker. `ottla restore` exits with 3 if its result differs from the
//! backed-up cluster.
//!
//! Start with [`run`]. Then read `profile`, which turns flags and saved profiles into a connection, and `output`,
//! which prints tables and JSON. Most other modules implement the command of their name; `topic` is a typical example.

mod acl;
mod broker;
pub mod cluster;
#[cfg(feature = "services")]
pub mod connect;
#[cfg(feature = "services")]
mod connector;
#[cfg(feature = "services")]
mod console_proxy;
mod consume;
#[cfg(feature = "services")]
mod discovery;
mod group;
pub mod migrate;
pub mod mirror;
mod output;
mod produce;
mod profile;
mod proto_file;
mod queue;
#[doc(hidden)]
pub mod random;
mod restore;
#[cfg(feature = "services")]
mod schema;
pub mod security;
pub mod status;
mod top;
mod topic;
mod user;

use std::process::ExitCode;

use base::config::Properties;
use clap::{CommandFactory, Parser, Subcommand};
pub use operations::needs_services;
use operations::{Error, Result, Session};
#[cfg(feature = "services")]
use operations::{Need, Service};

#[cfg(feature = "services")]
pub use crate::discovery::local_service;
use crate::output::Output;
use crate::profile::Connection;
#[cfg(feature = "services")]
pub use crate::profile::SqlConnection;

/// The first words of the commands.
pub const NAMES: [&str; 18] = [
    "topic",
    "group",
    "broker",
    "top",
    "queue",
    "produce",
    "consume",
    "schema",
    "connector",
    "user",
    "acl",
    "profile",
    "completion",
    "console",
    "proxy",
    "restore",
    "mirror",
    "migrate",
];

/// The commands in [`NAMES`] that need the feature `services`.
const SERVICE_NAMES: [&str; 4] = ["schema", "connector", "console", "proxy"];

/// Whether the feature `services` is on. Flags that need it are hidden without it, and their use is an error.
const HAS_SERVICES: bool = cfg!(feature = "services");

/// The commands after `ottla cluster` that [`run`] takes. The others are for [`cluster::run`].
pub const CLUSTER_COMMANDS: [&str; 4] = ["balance", "decommission", "replicate", "tiers"];

/// Runs the console or the proxy, by name, with these settings until a signal ends it.
pub type Serve = fn(&str, Properties) -> Result<(), String>;

#[derive(Parser)]
#[command(name = "ottla", about = "Apache Kafka in one binary")]
struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand)]
enum Command {
    /// List, describe, create, configure and delete topics
    #[command(subcommand)]
    Topic(topic::Command),
    /// List and describe groups, reset their offsets, and delete them
    #[command(subcommand)]
    Group(group::Command),
    /// List the brokers, and show their configs
    #[command(subcommand)]
    Broker(broker::Command),
    /// Show the busiest clients or topics of the cluster
    Top(top::Command),
    /// Redrive the dead letters of a share group
    #[command(subcommand)]
    Queue(queue::Command),
    /// Write records from standard input, an argument or a file
    Produce(Box<produce::Command>),
    /// Read, search, follow or export a topic
    Consume(Box<consume::Command>),
    /// Work with the schema registry
    #[cfg(feature = "services")]
    #[command(subcommand)]
    Schema(schema::Command),
    /// Work with Kafka Connect
    #[cfg(feature = "services")]
    #[command(subcommand)]
    Connector(connector::Command),
    /// Manage SCRAM users
    #[command(subcommand)]
    User(user::Command),
    /// Manage ACLs
    #[command(subcommand)]
    Acl(acl::Command),
    /// Save connections under a name
    #[command(subcommand)]
    Profile(profile::Command),
    /// Print a completion script for a shell
    Completion { shell: clap_complete::Shell },
    /// Serve the web console for any Kafka cluster
    #[cfg(feature = "services")]
    Console {
        #[command(flatten)]
        server: console_proxy::Server,
        /// Refuse all changes
        #[arg(long)]
        read_only: bool,
    },
    /// Serve HTTP produce and consume for any Kafka cluster
    #[cfg(feature = "services")]
    Proxy(console_proxy::Server),
    /// Rebuild topics, configs, ACLs, schemas and group offsets from tiered storage in an empty cluster
    Restore(restore::Command),
    /// Copy another cluster with its offsets, for a migration or as a standby
    #[command(subcommand)]
    Mirror(mirror::Command),
    /// Prepare to replace the nodes of an Apache Kafka cluster
    #[command(subcommand)]
    Migrate(migrate::Command),
    /// Balance a cluster, decommission brokers, raise replication factors and inspect tiered storage
    #[command(subcommand)]
    Cluster(cluster::balance::Command),
}

/// Runs a command line, without the program's name.
pub fn run(arguments: &[String], serve: Serve, review: migrate::Review) -> ExitCode {
    if let Some(name) = arguments.first().filter(|name| !is_built(name)) {
        eprintln!("ottla: {}", needs_services(format_args!("ottla {name}")));
        return ExitCode::FAILURE;
    }
    let cli = Cli::parse_from(["ottla"].into_iter().chain(arguments.iter().map(String::as_str)));

    // The command runs on a thread with a large stack, because a record filter is parsed and evaluated recursively.
    #[cfg(feature = "services")]
    let stack_bytes = ksql_language::STACK_BYTES;
    #[cfg(not(feature = "services"))]
    let stack_bytes = 8 << 20;
    let thread =
        std::thread::Builder::new().stack_size(stack_bytes).spawn(move || dispatch(cli, serve, review));
    match thread
        .map_err(|error| Error::invalid(error.to_string()))
        .and_then(|thread| thread.join().expect("a panic ends the process"))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla: {}", output::printable(&error.message, true));
            ExitCode::FAILURE
        }
    }
}

fn is_built(name: &str) -> bool {
    HAS_SERVICES || !SERVICE_NAMES.contains(&name)
}

#[cfg_attr(not(feature = "services"), expect(unused_variables, reason = "there is nothing to serve"))]
fn dispatch(Cli { command, connection, output }: Cli, serve: Serve, review: migrate::Review) -> Result<()> {
    match command {
        #[cfg(feature = "services")]
        Command::Console { server, read_only } => server.run("console", read_only, &connection, serve),
        #[cfg(feature = "services")]
        Command::Proxy(server) => server.run("proxy", false, &connection, serve),
        Command::Profile(command) => profile::run(command, &connection, &output),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "ottla", &mut script);
            output::write(&script)
        }
        command => {
            let mut session = Session::new(connection.target()?);
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .map_err(|error| Error::invalid(error.to_string()))?;
            let result = runtime.block_on(on_cluster(command, &mut session, &output, review));
            runtime.shutdown_background();
            result
        }
    }
}

/// Runs a command that needs a cluster, after finding the services that the command uses.
async fn on_cluster(
    command: Command,
    session: &mut Session,
    output: &Output,
    review: migrate::Review,
) -> Result<()> {
    #[cfg(feature = "services")]
    let command = match command {
        Command::Schema(command) => {
            discovery::discover(session, &[Service::Registry], Need::Required).await?;
            return schema::run(command, session, output).await;
        }
        Command::Connector(command) => {
            discovery::discover(session, &[Service::Connect], Need::Required).await?;
            return connector::run(command, session, output).await;
        }
        Command::Topic(topic::Command::Iceberg(_)) => {
            discovery::discover(session, &[Service::Connect], Need::Required).await?;
            command
        }
        command => command,
    };

    // `restore --verify` reads only the store, and needs no broker.
    if !matches!(&command, Command::Restore(restore) if restore.verify) {
        profile::check_reachable(session.target()).await?;
    }
    #[cfg(feature = "services")]
    if handles_records(&command) {
        discovery::discover(session, &[Service::Registry], Need::Optional).await?;
    }

    match command {
        Command::Topic(command) => topic::run(command, session, output).await,
        Command::Group(command) => group::run(command, session, output).await,
        Command::Broker(command) => broker::run(command, session, output).await,
        Command::Top(command) => top::run(command, session, output).await,
        Command::Mirror(command) => mirror::run(command, session, output).await,
        Command::Migrate(command) => migrate::run(command, session, output, review).await,
        Command::Queue(command) => queue::run(command, session, output).await,
        Command::Cluster(command) => cluster::balance::run(command, session, output).await,
        Command::Restore(command) => restore::run(command, session, output).await,
        Command::Produce(command) => produce::run(*command, session, output).await,
        Command::Consume(command) => consume::run(*command, session, output).await,
        Command::User(command) => user::run(command, session, output).await,
        Command::Acl(command) => acl::run(command, session, output).await,
        _ => unreachable!("the other commands need no broker"),
    }
}

#[cfg(feature = "services")]
fn handles_records(command: &Command) -> bool {
    use topic::Command::{Consume, Iceberg, Produce, Replay};
    matches!(
        command,
        Command::Produce(_)
            | Command::Consume(_)
            | Command::Topic(Produce(_) | Consume(_) | Replay(_) | Iceberg(_))
    )
}

/// Parses `NAME=VALUE`.
fn pair(text: &str) -> Result<(String, String), String> {
    text.split_once('=')
        .filter(|(name, _)| !name.is_empty())
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .ok_or_else(|| "expected NAME=VALUE".to_owned())
}

/// Parses the text between a key and a value. `\t` is a tab.
fn separator(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("it is empty") } else { Ok(text.replace("\\t", "\t")) }
}

fn io_error(path: &std::path::Path) -> impl Fn(std::io::Error) -> Error {
    move |error| Error::invalid(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_those_of_the_commands() {
        Cli::command().debug_assert();
        let names = |command: &clap::Command| {
            command.get_subcommands().map(|subcommand| subcommand.get_name().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(
            names(&Cli::command()),
            Vec::from_iter(NAMES.into_iter().filter(|name| is_built(name)).chain(["cluster"]))
        );
        assert_eq!(names(Cli::command().find_subcommand("cluster").unwrap()), CLUSTER_COMMANDS);
    }
}
