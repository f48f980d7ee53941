//! The jobs derived from the seed, and the check of each job's outcome. No I/O.

use std::collections::BTreeSet;
use std::fmt;

use crate::numbers::mix;

/// What happens when a worker runs a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Healthy,
    /// Fails on its first delivery only.
    Flaky,
    /// Poison that a worker recognizes and rejects.
    Invalid,
    /// Poison that fails on every delivery.
    Failing,
}

/// A record's value, such as `17 Flaky`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Job {
    pub(super) id: u64,
    pub(super) kind: Kind,
}

impl Job {
    pub(super) fn of(seed: u64, id: u64) -> Self {
        let kind = match mix(seed, id, 9) % 100 {
            0 => Kind::Invalid,
            1 => Kind::Failing,
            2..7 => Kind::Flaky,
            _ => Kind::Healthy,
        };
        Self { id, kind }
    }

    pub(super) fn parse(value: &[u8]) -> Option<Self> {
        let (id, name) = str::from_utf8(value).ok()?.split_once(' ')?;
        let kind = [Kind::Healthy, Kind::Flaky, Kind::Invalid, Kind::Failing]
            .into_iter()
            .find(|kind| format!("{kind:?}") == name)?;
        Some(Self { id: id.parse().ok()?, kind })
    }

    fn is_poison(self) -> bool {
        matches!(self.kind, Kind::Invalid | Kind::Failing)
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.id, self.kind)
    }
}

/// What has happened to one job.
#[derive(Clone, Copy, Default)]
struct Entry {
    done: u32,
    /// How often the leader confirmed an accept.
    accepted: u32,
    is_dead: bool,
}

pub(super) struct Ledger {
    seed: u64,
    entries: Vec<Entry>,
    finished: u64,
    /// The workers that did a job.
    workers: BTreeSet<u32>,
    /// Reports and dead letters that are about none of the jobs.
    unknown: u64,
}

impl Ledger {
    pub(super) fn new(seed: u64, jobs: u64) -> Self {
        Self {
            seed,
            entries: vec![Entry::default(); jobs as usize],
            finished: 0,
            workers: BTreeSet::new(),
            unknown: 0,
        }
    }

    /// The number of jobs that are done or dead-lettered.
    pub(super) fn finished(&self) -> u64 {
        self.finished
    }

    /// Takes a worker's line: `done JOB` or `accepted JOB`.
    pub(super) fn report(&mut self, worker: u32, line: &str) {
        self.workers.insert(worker);
        match line.split_once(' ') {
            Some(("done", job)) => self.update(job.as_bytes(), |entry| entry.done += 1),
            Some(("accepted", job)) => self.update(job.as_bytes(), |entry| entry.accepted += 1),
            _ => self.unknown += 1,
        }
    }

    pub(super) fn dead_letter(&mut self, value: &[u8]) {
        self.update(value, |entry| entry.is_dead = true);
    }

    fn update(&mut self, value: &[u8], change: impl FnOnce(&mut Entry)) {
        let job = Job::parse(value).filter(|job| *job == Job::of(self.seed, job.id));
        let Some(entry) = job.and_then(|job| self.entries.get_mut(job.id as usize)) else {
            self.unknown += 1;
            return;
        };
        let is_finished = |entry: &Entry| u64::from(entry.done > 0 || entry.is_dead);
        let before = is_finished(entry);
        change(entry);
        self.finished += is_finished(entry) - before;
    }

    /// Returns a summary, or the failed checks.
    pub(super) fn verdict(&self) -> Result<String, String> {
        let count = |test: fn(Job, &Entry) -> bool| {
            (0..).zip(&self.entries).filter(|(id, entry)| test(Job::of(self.seed, *id), entry)).count()
        };
        let faults = [
            (count(|_, entry| entry.done == 0 && !entry.is_dead), "jobs were dropped"),
            (count(|job, entry| job.is_poison() && entry.done > 0), "poison jobs were done"),
            (
                count(|_, entry| entry.accepted + u32::from(entry.is_dead) > 1),
                "jobs came back after their accept was confirmed",
            ),
            (self.unknown as usize, "reports or dead letters match no job"),
        ];
        if let Some((count, fault)) = faults.into_iter().find(|(count, _)| *count > 0) {
            return Err(format!("{count} {fault}."));
        }
        Ok(format!(
            "Every job is done or dead-lettered: {} done by {} worker processes, and {} dead letters, of which {} are poison. {} jobs \
             ran again because a kill lost their acknowledgement.",
            count(|_, entry| entry.done > 0 && !entry.is_dead),
            self.workers.len(),
            count(|_, entry| entry.is_dead),
            count(|job, _| job.is_poison()),
            count(|_, entry| entry.done > 1),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_fault_is_found() {
        let jobs: Vec<_> = (0..300).map(|id| Job::of(7, id)).collect();
        let [poison, healthy] =
            [true, false].map(|is_poison| *jobs.iter().find(|job| job.is_poison() == is_poison).unwrap());
        let verdict = |dropped: Option<Job>, line: String| {
            let mut ledger = Ledger::new(7, 300);
            for job in jobs.iter().filter(|job| Some(**job) != dropped) {
                match job.is_poison() {
                    true => ledger.dead_letter(job.to_string().as_bytes()),
                    false => ["done", "accepted"]
                        .iter()
                        .for_each(|word| ledger.report(1, &format!("{word} {job}"))),
                }
            }
            ledger.report(2, &line);
            ledger.verdict().err()
        };
        let fault = |text: &str| Some(text.to_owned());
        assert_eq!(verdict(None, format!("done {healthy}")), None);
        assert_eq!(verdict(Some(poison), format!("done {healthy}")), fault("1 jobs were dropped."));
        assert_eq!(verdict(None, format!("done {poison}")), fault("1 poison jobs were done."));
        assert_eq!(
            verdict(None, format!("accepted {healthy}")),
            fault("1 jobs came back after their accept was confirmed.")
        );
        assert_eq!(
            verdict(None, "done 300 Healthy".to_owned()),
            fault("1 reports or dead letters match no job.")
        );
    }
}
