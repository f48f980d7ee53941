//! `ottla --ephemeral`: a temporary cluster that lives as long as a command runs, or as a test holds its standard input open.
//!
//! ```text
//!  test ──stdin──► this process ──stdin──► supervisor ──stdin──► nodes
//!                       └──► or the command
//! ```
//! Invariant: no process or directory remains when the test or this process ends, even by SIGKILL to their process
//! group. For that, this process owns nothing, and the supervisor has a process group of its own.

mod cluster;
mod command;
pub mod node;
pub mod supervisor;

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};

use tokio::sync::mpsc::unbounded_channel;

use crate::arguments::{EPHEMERAL_SUPERVISOR, EphemeralArguments};
use crate::error::CommandError;
use crate::node::StopSignals;

/// Why an ephemeral cluster cannot start, or cannot carry out a command.
#[derive(Debug, thiserror::Error)]
pub enum EphemeralError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot create a directory: {0}; TMPDIR names another place")]
    Directory(io::Error),
    #[error("{0}")]
    Prepare(String),
    #[error("cannot create the topic {name}: {reason}")]
    Topic { name: String, reason: String },
    #[error("node {id} exited:\n{log}")]
    Exited { id: u16, log: String },
    #[error("node {id} did not start in time:\n{log}")]
    Timeout { id: u16, log: String },
    #[error("'{0}' is not a command; there are kill ID, pause ID, resume ID and restart ID")]
    UnknownCommand(String),
    #[error("there is no node {id}; the ids are 1 to {count}")]
    UnknownNode { id: u16, count: usize },
    #[error("node {0} is not running")]
    NotRunning(u16),
}

/// Runs the cluster, and returns when it has been removed.
pub fn run(arguments: &EphemeralArguments) -> ExitCode {
    if arguments.command_words > 0 {
        return command::run(arguments);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    match runtime.and_then(|runtime| runtime.block_on(forward_input())) {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        // The supervisor has printed the reason.
        Ok(_) => ExitCode::FAILURE,
        Err(error) => crate::exit_code(Err(CommandError::Ephemeral(error.into()))),
    }
}

/// Starts the supervisor with the options of this process.
fn spawn_supervisor(output: Stdio) -> io::Result<Child> {
    Command::new(crate::procfs::own_program()?)
        .arg(EPHEMERAL_SUPERVISOR)
        .args(std::env::args_os().skip(1).take_while(|word| word != "--"))
        .stdin(Stdio::piped())
        .stdout(output)
        .process_group(0)
        .spawn()
}

/// Passes standard input on to the supervisor. At its end, or at a signal, closes the supervisor's input and waits for
/// it.
async fn forward_input() -> io::Result<ExitStatus> {
    let mut signals = StopSignals::install()?;
    let mut supervisor = spawn_supervisor(Stdio::inherit())?;
    let mut input = supervisor.stdin.take().expect("it is piped");
    let mut exited = tokio::task::spawn_blocking(move || supervisor.wait());

    let (sender, mut lines) = unbounded_channel();
    std::thread::spawn(move || {
        io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });

    loop {
        let line = tokio::select! {
            status = &mut exited => return status?,
            () = signals.received() => None,
            line = lines.recv() => line,
        };
        let Some(line) = line else { break };
        if writeln!(input, "{line}").is_err() {
            break;
        }
    }

    drop(input);
    exited.await?
}
