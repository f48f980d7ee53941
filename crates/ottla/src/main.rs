//! The one binary: a node, and Kafka's command-line tools.
//!
//! ```text
//! ottla                          a node on 127.0.0.1:9092, data in ./ottla-data, no configuration
//! ottla server [FILE] [--override NAME=VALUE]…     without a file, configured by KAFKA_* variables
//! ottla --ephemeral -- COMMAND   a temporary cluster for a test suite
//! ottla cluster                  three nodes on this machine, a process each
//! ottla demo meters              a use case that checks itself; `ottla demo` lists them all
//! ottla connect [FILE …]         a node with Kafka Connect in it; also: connect validate, connect-standalone
//! ottla sql                      the streaming SQL prompt; starts a server and a node if needed
//! ottla topic list               and group, queue, produce, consume, schema, connector, user, acl, console, proxy
//! ottla kafka-topics …           each of Kafka's tools; also under its own name: kafka-topics.sh …
//! ottla install-aliases DIR      creates symlinks with those names
//! ```
//! Without the feature `services`, the binary has only the broker and its tools, and refuses the other commands.
//!
//! Read `arguments` first, which turns the command line into a `Command`, and then `run` below, which dispatches it.
//! `node` assembles a broker and a controller from the other crates, and its
//! `startup_shutdown` shows the order. `services` starts the schema registry, Connect, SQL, the REST proxy and the
//! console beside a node. `environment` reads a container's variables, and `ephemeral` runs temporary clusters for
//! tests.

#![expect(unreachable_pub, reason = "in a binary, pub marks what a module offers to the other modules")]

mod allocator;
mod arguments;
#[cfg(feature = "services")]
mod connect;
#[cfg(feature = "services")]
mod demo;
mod environment;
mod ephemeral;
mod error;
mod heap;
mod initial_topic;
mod memory_limit;
mod name_service;
mod node;
mod procfs;
mod server_scripts;
mod services;
#[cfg(feature = "services")]
mod sql;
#[cfg(not(feature = "services"))]
mod without_services;

use std::io::Write;
use std::process::ExitCode;

use arguments::{Command, ServerArguments};
use error::{CommandError, UsageError};
#[cfg(feature = "services")]
use services::standalone;
#[cfg(not(feature = "services"))]
use without_services::{connect, demo, sql, standalone};
// The crate has no code, and is a dependency only for the features that it turns on.
use workspace_hack as _;

fn main() -> ExitCode {
    heap::limit_arenas();
    name_service::use_built_in_sources();
    service_runtime::panics::abort_by_default();
    node::terminate_on_hangup();

    let arguments = Vec::from_iter(std::env::args_os().map(|word| word.to_string_lossy().into_owned()));
    match Command::parse(&arguments).and_then(refuse_other_encodings) {
        Ok(command) => run(command),
        Err(usage) => {
            eprintln!("{usage}");
            // Kafka's scripts exit with 1 after a usage error, and our own commands with 2.
            let is_kafka_script = arguments.iter().take(2).any(|word| word.contains("kafka-server-"));
            ExitCode::from(if is_kafka_script { 1 } else { 2 })
        }
    }
}

/// Returns whether this process runs a Connect worker or a SQL server, and no broker. Such a process decodes records
/// into many small allocations.
#[cfg(feature = "services")]
fn decodes_records(command: &Command) -> bool {
    match command {
        Command::ChildService(name) => name == "connect" || name == "sql",
        Command::Sql(arguments) => arguments.first().is_some_and(|word| word == "server"),
        Command::Connect { name, .. } => name != "connect",
        _ => false,
    }
}

/// Refuses an argument that is not UTF-8. The command after `--ephemeral --` belongs to another program, and gets its bytes unchanged.
fn refuse_other_encodings(command: Command) -> Result<Command, UsageError> {
    let foreign_words = match &command {
        Command::Ephemeral(arguments) => arguments.command_words,
        _ => 0,
    };
    let words = std::env::args_os();
    let own_words = words.len() - foreign_words;

    match words.take(own_words).skip(1).find(|word| word.to_str().is_none()) {
        Some(word) => Err(UsageError::NotUnicode(word.display().to_string())),
        None => Ok(command),
    }
}

/// Runs the command, and returns the exit code of the process. A Connect worker or SQL server first turns on the
/// allocator's small blocks, because decoding records makes many small allocations.
fn run(command: Command) -> ExitCode {
    #[cfg(feature = "services")]
    #[expect(unsafe_code, reason = "the allocator reads its switch without synchronization")]
    if decodes_records(&command) {
        // SAFETY: no other thread exists yet.
        unsafe { allocator::small_blocks::enable() };
    }

    match command {
        Command::Help => {
            println!("{}", arguments::USAGE);
            ExitCode::SUCCESS
        }
        Command::Usage(usage) => {
            println!("{usage}");
            ExitCode::SUCCESS
        }
        Command::Version => {
            println!("ottla {} (Apache Kafka 4.4.0)", env!("CARGO_PKG_VERSION"));
            ExitCode::SUCCESS
        }
        Command::Server(server) => node::run(&server, None),

        // The `Child…` commands, the ephemeral supervisor and its nodes are processes that `ottla` starts for itself.
        // A child node belongs to a local cluster or a demo, and runs until its parent closes its standard input.
        Command::ChildNode(file) => {
            let server = ServerArguments { file: Some(file), ..ServerArguments::default() };
            node::run(&server, Some(node::Parent::watch()))
        }
        Command::Ephemeral(arguments) => ephemeral::run(&arguments),
        Command::EphemeralSupervisor(arguments) => {
            exit_code(ephemeral::supervisor::run(&arguments).map_err(CommandError::Ephemeral))
        }
        Command::EphemeralNode { task, server } => exit_code(ephemeral::node::run(&server, &task)),
        Command::ChildService(name) => exit_code(services::run_child(&name).map_err(CommandError::Service)),

        // The closure starts the services, such as the registry and the console, beside the local cluster.
        Command::Cluster(arguments) => {
            ExitCode::from(kafka_tools::cluster::run_with(&arguments, &|servers, directory| {
                services::beside_cluster(servers, directory).map_err(|error| error.to_string())
            }))
        }
        Command::Daemon(server) => exit_code(server_scripts::start_daemon(&server)),
        Command::Stop(filter) => exit_code(server_scripts::stop(&filter)),
        Command::PrintConfig(server) => exit_code(print_config(&server)),
        Command::Registry(arguments) => exit_code(standalone::registry(&arguments)),
        Command::Connect { name, arguments } => connect::run(&name, &arguments),

        // These are `ottla topic`, `ottla group` and their kind. They are given the means to run a service without a
        // node, and to review a node's configuration.
        Command::Commands(arguments) => commands::run(
            &arguments,
            |name, properties| standalone::web(name, properties).map_err(|error| error.to_string()),
            node::review,
        ),
        Command::Sql(arguments) => sql::run(&arguments),
        Command::Demo(arguments) => demo::run(&arguments),
        Command::Tool { name, arguments } => ExitCode::from(kafka_tools::run(&name, &arguments)),
    }
}

fn print_config(server: &ServerArguments) -> Result<(), CommandError> {
    node::logging::start();
    let deployment = node::Settings::configured(server)?;
    let pairs = deployment.properties.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let text = base::config::properties::write(pairs);
    std::io::stdout().write_all(text.as_bytes()).map_err(CommandError::Print)
}

fn exit_code(outcome: Result<(), CommandError>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::FAILURE
        }
    }
}
