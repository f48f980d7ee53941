//! `ottla --ephemeral -- COMMAND`: runs a command beside the cluster.
//!
//! Invariant: standard input, standard output, signals and the exit status belong to the command.

mod signals;

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};

use terminal::configuration::EPHEMERAL_SERVERS;

use super::spawn_supervisor;
use super::supervisor::Ready;
use crate::arguments::EphemeralArguments;

/// The exit statuses for our own failures. They are those of `env` and `timeout`, which a test suite is unlikely to
/// have.
const NO_CLUSTER: u8 = 125;
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

const ADDRESS_VARIABLES: [&str; 4] = [
    "KAFKA_BOOTSTRAP_SERVERS",
    "SPRING_KAFKA_BOOTSTRAP_SERVERS",
    "OTTLA_BOOTSTRAP_SERVER",
    EPHEMERAL_SERVERS,
];

/// Returns when the command has ended and the cluster has been removed.
pub(super) fn run(arguments: &EphemeralArguments) -> ExitCode {
    let mut supervisor = match spawn_supervisor(Stdio::piped()) {
        Ok(supervisor) => supervisor,
        Err(error) => {
            eprintln!("ottla: cannot start the cluster: {error}");
            return ExitCode::from(NO_CLUSTER);
        }
    };
    let outcome = read_ready(&mut supervisor).map(|ready| run_command(arguments, &ready));

    // `wait` closes the supervisor's input, which ends the cluster. The supervisor has printed any failure itself.
    let _ = supervisor.wait();

    match outcome {
        None => ExitCode::from(NO_CLUSTER),
        Some(Ok(status)) => exit_like(status),
        Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => ExitCode::from(NOT_FOUND),
        Some(Err(_)) => ExitCode::from(NOT_EXECUTABLE),
    }
}

/// Reads the supervisor's first line. Returns `None` if the cluster does not start.
fn read_ready(supervisor: &mut Child) -> Option<Ready> {
    let mut line = String::new();
    BufReader::new(supervisor.stdout.as_mut().expect("it is piped")).read_line(&mut line).ok()?;
    serde_json::from_str(&line).ok()
}

fn run_command(arguments: &EphemeralArguments, ready: &Ready) -> io::Result<ExitStatus> {
    let all: Vec<OsString> = std::env::args_os().collect();
    let words = &all[all.len() - arguments.command_words..];
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]);

    // A variable for something that this cluster lacks is removed, so that the command does not reach another cluster.
    let optional = [
        ("SCHEMA_REGISTRY_URL", ready.urls.schema_registry_url.as_ref()),
        ("OTTLA_COMMAND_CONFIG", ready.command_config.as_ref()),
        ("OTTLA_PROFILE", None),
    ];
    for (name, value) in optional {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    for name in ADDRESS_VARIABLES.into_iter().chain(arguments.address_variables.iter().map(String::as_str)) {
        command.env(name, &ready.bootstrap_servers);
    }

    signals::run_with_our_signals(&mut command)
        .inspect_err(|error| eprintln!("ottla: cannot run {}: {error}", words[0].display()))
}

fn exit_like(status: ExitStatus) -> ExitCode {
    if status.signal() == Some(libc::SIGINT) {
        // A shell ends its script after Ctrl-C only if the running program died of it.
        signals::die_of_interrupt();
    }
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}
