//! A child process and its log.
//!
//! Invariant: the process ends with its test, and a test that fails prints the end of the log.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::sync::Mutex;
use std::time::Duration;

use crate::eventually;

const LINES_PRINTED: usize = 30;

/// A server, a worker or a tool that runs beside a test. It is killed when this is dropped.
#[derive(Debug)]
pub struct Process {
    command_line: String,
    id: u32,
    child: Mutex<Child>,
    /// Standard output and standard error. It stays readable after its directory is deleted.
    log: File,
}

impl Process {
    /// Starts a command.
    pub fn spawn(command: &mut Command) -> Self {
        Self::with_log(command, tempfile::tempfile().expect("a temporary file"))
    }

    /// Starts a command whose log is appended to a file.
    pub fn spawn_logging_to(command: &mut Command, path: &Path) -> Self {
        let log = File::options().create(true).read(true).append(true).open(path);
        Self::with_log(command, log.expect("a writable folder"))
    }

    fn with_log(command: &mut Command, log: File) -> Self {
        let words = [command.get_program()].into_iter().chain(command.get_args());
        let command_line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
        command.stdout(log.try_clone().unwrap()).stderr(log.try_clone().unwrap());
        let child = command.spawn().unwrap_or_else(|error| panic!("{command_line}: {error}"));
        Self { command_line, id: child.id(), child: Mutex::new(child), log }
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// Returns all that the process has printed.
    pub fn log(&self) -> String {
        let mut bytes = vec![0; self.log.metadata().unwrap().len() as usize];
        self.log.read_exact_at(&mut bytes, 0).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Waits until the log has `text`, and returns the log.
    ///
    /// # Panics
    /// As soon as the process has exited without it.
    #[track_caller]
    pub fn await_log(&self, text: &str) -> String {
        let is_over = || self.status().is_some() || self.log().contains(text);
        eventually(&format!("process {} logs '{text}'", self.id), is_over, |is_over| *is_over);
        let log = self.log();
        assert!(log.contains(text), "process {} exited before it logged '{text}'", self.id);
        log
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn status(&self) -> Option<ExitStatus> {
        self.child.lock().unwrap().try_wait().unwrap()
    }

    /// Waits until the process exits.
    #[track_caller]
    pub fn await_exit(&self) -> ExitStatus {
        eventually(&format!("process {} exits", self.id), || self.status(), Option::is_some).unwrap()
    }

    /// Waits until the process exits, asserts that it failed, and returns its log.
    #[track_caller]
    pub fn await_failure(&self) -> String {
        assert!(!self.await_exit().success(), "process {} should have failed", self.id);
        self.log()
    }

    /// Sends a signal, such as `-TERM`, unless the process has exited. After `-STOP`, no thread runs.
    pub fn signal(&self, signal: &str) {
        if self.status().is_some() {
            return;
        }
        send_signal(self.id, signal);
        // One thread handles the signal and then stops the others, which run until it is scheduled.
        let running_threads = || {
            let threads = fs::read_dir(format!("/proc/{}/task", self.id)).into_iter().flatten().flatten();
            let states = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
            states.filter(|stat| !stat.contains(") T ")).count()
        };
        if signal == "-STOP" {
            eventually("every thread has stopped", running_threads, |count| *count == 0);
        }
    }

    /// Sends SIGTERM, and returns whether the process exited successfully.
    #[track_caller]
    pub fn stop(&self) -> bool {
        self.signal("-TERM");
        self.await_exit().success()
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&self) {
        let mut child = self.child.lock().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Returns the CPU time so far, with a resolution of 10 ms.
    pub fn cpu_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.id)).unwrap();
        let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
        let ticks: u64 = fields.skip(11).take(2).map(|field| field.parse::<u64>().unwrap()).sum();
        Duration::from_millis(10 * ticks)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let state = self.status().map_or("running".to_owned(), |status| status.to_string());
            println!("--- process {} ({state}): {:.300}", self.id, self.command_line);
            let log = self.log();
            for line in log.lines().skip(log.lines().count().saturating_sub(LINES_PRINTED)) {
                println!("{line:.500}");
            }
        }
        self.kill();
    }
}

/// Uses the shell's `kill`, because a minimal system has no such program.
pub(crate) fn send_signal(id: u32, signal: &str) {
    let line = format!("kill {signal} {id}");
    assert!(Command::new("sh").args(["-c", &line]).status().unwrap().success(), "{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Process {
        Process::spawn(Command::new("sh").args(["-c", script]))
    }

    #[test]
    fn the_log_has_both_streams() {
        assert_eq!(shell("echo output; echo error >&2; exit 3").await_failure(), "output\nerror\n");
    }

    #[test]
    #[should_panic(expected = "exited before it logged 'serving'")]
    fn a_wait_for_the_log_ends_with_the_process() {
        shell("echo refused").await_log("serving");
    }
}
