//! A process of a demo: started from this very binary, heard line by line, killed with kill -9.
//!
//! Invariant: it ends with its [`Process`], and when the driver is gone, because its standard input ends then.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};

use terminal::failure::{Failure, Result};
use tokio::sync::mpsc::UnboundedSender;

/// Who says something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Who {
    /// The node, in its log; with the number of its life.
    Node(u32),
    /// The worker of Kafka Connect with this number, in its log.
    Worker(u32),
    /// The member with this number, on its standard output.
    Member(u32),
}

/// A line, or nothing when there will be no more.
pub(super) type Said = (Who, Option<String>);

pub(super) struct Process {
    child: Child,
    input: Option<ChildStdin>,
}

impl Process {
    /// Starts `demo …` with these arguments; what it says goes to `lines`.
    pub(super) fn start(who: Who, arguments: &[&str], lines: &UnboundedSender<Said>) -> Result<Self> {
        let cannot = |error: std::io::Error| Failure::Error(format!("a process cannot be started: {error}"));
        let mut command = Command::new(std::env::current_exe().map_err(cannot)?);
        command.arg("demo").args(arguments).stdin(Stdio::piped());
        match who {
            Who::Node(_) | Who::Worker(_) => {
                command.env("OTTLA_LOG", "info").stdout(Stdio::null()).stderr(Stdio::piped())
            }
            Who::Member(_) => command.stdout(Stdio::piped()),
        };
        let mut child = command.spawn().map_err(cannot)?;
        let input = child.stdin.take();
        let log = child.stderr.take().map(|log| Box::new(log) as Box<dyn Read + Send>);
        let output = child.stdout.take().map(|output| Box::new(output) as Box<dyn Read + Send>);
        for stream in log.into_iter().chain(output) {
            listen(stream, who, lines.clone());
        }
        Ok(Self { child, input })
    }

    /// Gives it a line; one that is gone does not hear it.
    pub(super) fn tell(&mut self, line: &str) {
        if let Some(input) = &mut self.input {
            let _ = input.write_all(format!("{line}\n").as_bytes());
        }
    }

    /// Lets it end well.
    pub(super) fn dismiss(&mut self) {
        self.input = None;
    }
}

/// kill -9, unless it has ended.
impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn listen(stream: impl Read + Send + 'static, who: Who, lines: UnboundedSender<Said>) {
    std::thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(std::result::Result::ok) {
            if lines.send((who, Some(line))).is_err() {
                return;
            }
        }
        let _ = lines.send((who, None));
    });
}
