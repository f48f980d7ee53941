//! The one binary: a node, and Kafka's command-line tools.
//!
//! ```text
//! ottla                          a node on 127.0.0.1:9092, data in ./ottla-data, no configuration
//! ottla server [FILE] [--override NAME=VALUE]…
//! ottla cluster                  three nodes on this machine, a process each
//! ottla demo meters              a use case that checks itself; `ottla demo` lists them all
//! ottla connect [FILE …]         a node with Kafka Connect in it; also: connect validate, connect-standalone
//! ottla sql                      SQL over streams: a prompt, with its server and a node where none is there
//! ottla kafka-topics …           each of Kafka's tools; also under its own name: kafka-topics.sh …
//! ottla install-aliases DIR      makes those names
//! ```

#![expect(unreachable_pub, reason = "a binary has no callers: pub says what a file shows to the others")]

mod arguments;
mod connect;
mod demo;
mod node;
mod services;
mod sql;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

use arguments::Command;
use base::text::decode;

fn main() -> ExitCode {
    service::panics::abort_by_default();
    // Typed in a terminal of another encoding: what is wrong with it is for the command to say.
    let text = |word: OsString| word.into_string().unwrap_or_else(|word| decode(word.as_bytes()));
    let arguments: Vec<String> = std::env::args_os().map(text).collect();
    match Command::parse(&arguments) {
        Ok(command) => run(command),
        Err(usage) => {
            eprintln!("{usage}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> ExitCode {
    match command {
        Command::Help => {
            println!("{}", arguments::USAGE);
            ExitCode::SUCCESS
        }
        Command::Version => {
            println!("ottla {} (Apache Kafka 4.3.0)", env!("CARGO_PKG_VERSION"));
            ExitCode::SUCCESS
        }
        Command::Server(server) => node::run(&server),
        Command::Cluster(arguments) => {
            ExitCode::from(cli::cluster::run_with(&arguments, &services::beside_cluster))
        }
        Command::Registry(arguments) => match services::alone::registry(&arguments) {
            Ok(()) => ExitCode::SUCCESS,
            Err(message) => {
                eprintln!("ottla: {message}");
                ExitCode::FAILURE
            }
        },
        Command::Connect { name, arguments } => connect::run(&name, &arguments),
        Command::Sql(arguments) => sql::run(&arguments),
        Command::Demo(arguments) => demo::run(&arguments),
        Command::Tool { name, arguments } => ExitCode::from(cli::run(&name, &arguments)),
    }
}
