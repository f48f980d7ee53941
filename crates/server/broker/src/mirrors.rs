//! What a broker shares with the task that runs its cluster mirrors: a wake-up, and that task's latest reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use base::sync::Mutex;
use futures_util::task::AtomicWaker;
use reports::findings::{Code, Finding, Kind, Subject};
use reports::mirrors::{PartitionState, Report};

/// The maximum number of problems that the health checks list for one mirror.
const PROBLEMS_MAX: usize = 10;
/// The size of one value of the status config, which is below the longest string that the protocol can carry.
const CHUNK_BYTES: usize = 32_000;

/// The state that a broker shares with the task that runs its cluster mirrors.
#[derive(Default)]
pub struct Mirrors {
    is_notified: AtomicBool,
    waker: AtomicWaker,
    reports: Mutex<Arc<[Report]>>,
}

impl Mirrors {
    /// Makes the task read the metadata and publish new reports.
    pub fn notify(&self) {
        self.is_notified.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Waits for [`Mirrors::notify`]. Only one task may wait.
    pub async fn notified(&self) {
        std::future::poll_fn(|context| {
            self.waker.register(context.waker());
            if self.is_notified.swap(false, Ordering::AcqRel) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Replaces the reports.
    pub fn publish(&self, reports: Vec<Report>) {
        *self.reports.lock() = reports.into();
    }

    /// Returns a report for each mirror.
    pub fn reports(&self) -> Arc<[Report]> {
        self.reports.lock().clone()
    }

    /// Returns the values of the config [`reports::mirrors::STATUS`].
    pub(crate) fn status_chunks(&self) -> Vec<String> {
        let text = reports::mirrors::encode(&&*self.reports());
        let (mut rest, mut chunks) = (text.as_str(), Vec::new());
        while !rest.is_empty() {
            let chunk;
            (chunk, rest) = rest.split_at(rest.floor_char_boundary(CHUNK_BYTES));
            chunks.push(chunk.to_owned());
        }
        chunks
    }

    /// Returns a finding for each problem of a mirror. Partitions with the same cause share one finding.
    pub(crate) fn problems(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for report in self.reports().iter() {
            let mut partitions_by_cause = BTreeMap::<_, Vec<_>>::new();
            for partition in &report.partitions {
                if let Some(cause) = partition.problem() {
                    let name = format!("{}-{}", partition.topic, partition.partition);
                    partitions_by_cause.entry(cause).or_default().push(name);
                }
            }

            let coordinator_problems =
                report.coordinator.iter().flat_map(|coordinator| coordinator.problems.clone());
            let partition_problems = partitions_by_cause
                .into_iter()
                .filter_map(|(cause, names)| crate::health::name_examples(names, &cause));
            for text in coordinator_problems.chain(partition_problems).take(PROBLEMS_MAX) {
                let mirror = Subject::new(Kind::Mirror, &report.name);
                findings.push(Finding::new(mirror, Code::MirrorFailing, format!("{text:.1000}")));
            }
        }
        findings
    }

    /// Returns a sentence with the lag of each mirror that has partitions on this broker.
    pub(crate) fn notices(&self) -> Vec<String> {
        let notice = |report: &Report| {
            let open =
                || report.partitions.iter().filter(|partition| partition.state != PartitionState::Stopped);
            let age = open().map(|partition| partition.fetch_age_ms).max()? / 1000;
            let paused = open().filter(|partition| partition.state == PartitionState::Paused).count();
            let seconds = open().filter_map(|partition| partition.lag_ms).max().unwrap_or(0) / 1000;
            let lag = match open().map(|partition| partition.lag()).sum::<Option<i64>>() {
                Some(records) => format!("{records} records and {seconds} s"),
                None => "unknown".to_owned(),
            };
            Some(format!(
                "mirror {}: {} partitions, {paused} paused; lag {lag}; last fetch {age} s ago",
                report.name,
                open().count()
            ))
        };
        self.reports().iter().filter_map(notice).collect()
    }
}
