//! Finds the stored work that has ended the process of a service, and suspends it once that has happened repeatedly.
//!
//! Invariant: work is blamed only on evidence: either a thread of the work aborted the process, or its threads took
//! more than half of the memory by which the process grew. Any other failure, such as that of a request, suspends
//! nothing.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::thread_events::Event;

const FAILURES_MAX: usize = 3;
const FAILURE_WINDOW: Duration = Duration::from_secs(3600);

/// The failures that stored work has caused. The record outlives the processes of a service, but not the node.
#[derive(Default)]
pub struct Suspensions {
    /// The failures of all work together. Counted separately, each of a user's many queries could end the service
    /// several times.
    failures: Vec<Instant>,
    /// The suspended work, each with the reason.
    pub suspended: BTreeMap<String, String>,
}

impl Suspensions {
    /// Records that `work` has ended the service, and returns whether this failure suspends it.
    pub fn blame(&mut self, work: &str, cause: &str, now: Instant) -> bool {
        self.failures.retain(|at| now.duration_since(*at) < FAILURE_WINDOW);
        self.failures.push(now);
        let count = self.failures.len();
        if count < FAILURES_MAX {
            return false;
        }

        let reason = format!(
            "suspended, because it ended its service, which has happened {count} times within an hour: {cause}"
        );
        self.suspended.insert(work.to_owned(), reason);
        true
    }
}

/// What is known about the threads of one process.
pub struct Evidence {
    process: u32,
    /// By thread id: the work (empty for none), and the thread's page faults at the baseline.
    threads: BTreeMap<u32, (String, u64)>,
    /// The page faults of the process when it last used little memory.
    baseline: u64,
    /// The thread and the size of a refused allocation.
    refused: Option<(u32, u64)>,
    /// The work to blame, once the process is ending.
    pub culprit: Option<String>,
}

impl Evidence {
    pub fn new(process: u32) -> Self {
        Self { process, threads: BTreeMap::new(), baseline: 0, refused: None, culprit: None }
    }

    pub fn record(&mut self, thread: u32, event: Event<'_>) {
        match event {
            Event::Entered(work) if thread != 0 => {
                work.clone_into(&mut self.threads.entry(thread).or_default().0)
            }
            Event::Refused(bytes) => self.refused = Some((thread, bytes)),
            Event::Aborted => {
                self.culprit =
                    self.threads.get(&thread).map(|(work, _)| work.clone()).filter(|work| !work.is_empty())
            }
            Event::Entered(_) | Event::Resumed(_) => {}
        }
    }

    /// Forgets the threads that have exited. `is_low` says that the process uses little memory: the baselines then
    /// move up, because what was taken so far is no evidence.
    pub fn update(&mut self, is_low: bool) {
        if is_low {
            self.baseline = page_faults(self.process, None).unwrap_or(self.baseline);
        }
        self.threads.retain(|thread, (_, baseline)| {
            let faults = page_faults(self.process, Some(*thread));
            if is_low && let Some(faults) = faults {
                *baseline = faults;
            }
            faults.is_some()
        });
    }

    /// Sets the culprit of a process that is still alive, and has exceeded its memory limit.
    pub fn explain_growth(&mut self) {
        let bytes = |thread, baseline| {
            let faults = page_faults(self.process, thread).unwrap_or(0).saturating_sub(baseline);
            let refused = self.refused.filter(|(by, _)| thread.is_none_or(|thread| thread == *by));
            (faults * crate::procfs::page_size()).saturating_add(refused.map_or(0, |(_, bytes)| bytes))
        };

        let mut by_work = BTreeMap::<&str, u64>::new();
        for (thread, (work, baseline)) in self.threads.iter().filter(|(_, (work, _))| !work.is_empty()) {
            *by_work.entry(work).or_default() += bytes(Some(*thread), *baseline);
        }

        let total = bytes(None, self.baseline);
        self.culprit = by_work
            .into_iter()
            .find(|(_, work_bytes)| *work_bytes > total / 2)
            .map(|(work, _)| work.to_owned());
    }
}

/// Returns the minor page faults of a thread, or with `None` of all threads that the process has had.
fn page_faults(process: u32, thread: Option<u32>) -> Option<u64> {
    let task = thread.map(|thread| format!("/task/{thread}")).unwrap_or_default();
    // A thread's name may be any bytes.
    let line = std::fs::read(format!("/proc/{process}{task}/stat")).ok()?;
    String::from_utf8_lossy(&line).rsplit_once(") ")?.1.split(' ').nth(7)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::os::fd::{AsFd, OwnedFd};
    use std::os::unix::net::UnixDatagram;
    use std::process::{Command, Stdio};

    use super::super::thread_events::{DATAGRAM_MAX, connect};
    use super::*;

    #[test]
    fn each_failure_from_the_third_within_an_hour_suspends() {
        let (mut suspensions, start) = (Suspensions::default(), Instant::now());
        let failures = [("a", 0), ("a", 1), ("a", 61), ("b", 62), ("c", 63), ("d", 64), ("a", 124)];
        let outcomes = failures
            .map(|(work, minute)| suspensions.blame(work, "cause", start + Duration::from_secs(60 * minute)));
        assert_eq!(outcomes, [false, false, false, false, true, true, false]);
        assert_eq!(suspensions.suspended.keys().collect::<Vec<_>>(), ["c", "d"]);
    }

    fn recurse(depth: u64) -> u64 {
        if black_box(depth) == u64::MAX { 0 } else { black_box(recurse(depth + 1)) }
    }

    /// Innocent work holds some memory. Then another thread, of work unless it is a request, ends the process.
    fn fail(case: String) {
        connect(std::io::stdin().as_fd().try_clone_to_owned().unwrap().into());
        crate::allocator::set_limit(128 << 20);
        Event::Entered("innocent").send();
        let _held = black_box(vec![1_u8; 30 << 20]);
        let thread = std::thread::spawn(move || {
            if !case.starts_with("request") {
                Event::Entered("guilty").send();
            }
            if case.ends_with("overflows") {
                recurse(0);
            }
            let small = if case.ends_with("grows") { 100 } else { 0 };
            let _held = black_box((0..small).map(|_| vec![1_u8; 1 << 20]).collect::<Vec<_>>());
            black_box(vec![0_u8; if small > 0 { 8 << 20 } else { 1 << 30 }]);
        });
        thread.join().unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn only_the_work_that_ends_the_process_is_blamed() {
        const CASE: &str = "SUSPENSION_TEST_CASE";
        if let Ok(case) = std::env::var(CASE) {
            return fail(case);
        }
        for (thread, expected) in [("work", Some("guilty")), ("request", None)] {
            for fault in ["grows", "jumps", "overflows"] {
                let (own, other) = UnixDatagram::pair().unwrap();
                own.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
                let mut command = Command::new(std::env::current_exe().unwrap());
                command.arg("only_the_work_that_ends").env(CASE, format!("{thread} {fault}"));
                command.stdin(OwnedFd::from(other)).stdout(Stdio::null()).stderr(Stdio::null());
                let mut child = command.spawn().unwrap();
                let (mut evidence, mut buffer) = (Evidence::new(child.id()), vec![0; DATAGRAM_MAX]);
                loop {
                    let length = own.recv(&mut buffer).unwrap();
                    let (thread, event) = Event::decode(&buffer[..length]).unwrap();
                    evidence.record(thread, event);
                    match event {
                        Event::Refused(_) => break evidence.explain_growth(),
                        Event::Aborted => break,
                        _ => {}
                    }
                }
                child.kill().and_then(|()| child.wait()).unwrap();
                assert_eq!(evidence.culprit.as_deref(), expected, "{thread} {fault}");
            }
        }
    }
}
