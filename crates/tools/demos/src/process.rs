//! A child process of a demo. It runs this binary, its output is read line by line, and it is killed with
//! SIGKILL.
//!
//! Invariant: the child exits when its [`Process`] is dropped, or when the driver dies, which closes its
//! standard input.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};

use terminal::failure::{Failure, Result};
use tokio::sync::mpsc::UnboundedSender;

/// The source of a line of output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The node's log, with the node's incarnation number.
    Node(u32),
    /// The log of the Kafka Connect worker with this number.
    Worker(u32),
    /// The standard output of the member with this number.
    Member(u32),
}

/// A line of output, or `None` at EOF.
pub(super) type OutputLine = (Origin, Option<String>);

pub(super) struct Process {
    child: Child,
    input: Option<ChildStdin>,
}

impl Process {
    /// Starts `demo …` with these arguments, and sends its output to `lines`.
    pub(super) fn start(
        who: Origin,
        arguments: &[&str],
        lines: &UnboundedSender<OutputLine>,
    ) -> Result<Self> {
        let setup_error = |error: std::io::Error| Failure::Error(format!("cannot start a process: {error}"));
        let mut command = Command::new(std::env::current_exe().map_err(setup_error)?);
        command.arg("demo").args(arguments).stdin(Stdio::piped());
        match who {
            Origin::Node(_) | Origin::Worker(_) => {
                command.env("OTTLA_LOG", "info").stdout(Stdio::null()).stderr(Stdio::piped())
            }
            Origin::Member(_) => command.stdout(Stdio::piped()),
        };

        let mut child = command.spawn().map_err(setup_error)?;
        let input = child.stdin.take();
        let log = child.stderr.take().map(|log| Box::new(log) as Box<dyn Read + Send>);
        let output = child.stdout.take().map(|output| Box::new(output) as Box<dyn Read + Send>);
        for stream in log.into_iter().chain(output) {
            listen(stream, who, lines.clone());
        }
        Ok(Self { child, input })
    }

    /// Writes a line to the child's standard input. Does nothing if the child has exited.
    pub(super) fn send_line(&mut self, line: &str) {
        if let Some(input) = &mut self.input {
            let _ = input.write_all(format!("{line}\n").as_bytes());
        }
    }

    /// Closes the child's standard input, so that it shuts down gracefully.
    pub(super) fn close_input(&mut self) {
        self.input = None;
    }
}

/// Sends SIGKILL, unless the child has exited.
impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn listen(stream: impl Read + Send + 'static, who: Origin, lines: UnboundedSender<OutputLine>) {
    std::thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(std::result::Result::ok) {
            if lines.send((who, Some(line))).is_err() {
                return;
            }
        }
        let _ = lines.send((who, None));
    });
}
