//! Application metrics, under Kafka Streams' names.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use crate::task::Task;
use crate::topology::Topology;

/// One metric and its current value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metric {
    /// The name, such as `process-total`.
    pub name: &'static str,
    /// The group, such as `stream-thread-metrics`.
    pub group: &'static str,
    /// The processor node, for node-level metrics.
    pub node: Option<String>,
    /// The value.
    pub value: i64,
}

#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) processed: AtomicU64,
    pub(crate) commits: AtomicU64,
    pub(crate) polls: AtomicU64,
    pub(crate) tasks_created: AtomicU64,
    pub(crate) tasks_closed: AtomicU64,
    /// The changelog records that remain to be restored.
    pub(crate) to_restore: AtomicI64,
    pub(crate) restored: AtomicU64,
    pub(crate) misplaced_keys: AtomicU64,
    /// Whether each thread is processing.
    running: Vec<AtomicBool>,
    dropped: Vec<(String, AtomicU64)>,
}

impl Metrics {
    pub(crate) fn new(topology: &Topology, threads: usize) -> Self {
        let dropped = topology.nodes.iter().map(|node| (node.name.to_string(), AtomicU64::new(0)));
        Self {
            processed: AtomicU64::new(0),
            commits: AtomicU64::new(0),
            polls: AtomicU64::new(0),
            tasks_created: AtomicU64::new(0),
            tasks_closed: AtomicU64::new(0),
            to_restore: AtomicI64::new(0),
            restored: AtomicU64::new(0),
            misplaced_keys: AtomicU64::new(0),
            running: (0..threads).map(|_| AtomicBool::new(false)).collect(),
            dropped: dropped.collect(),
        }
    }

    /// Records that a thread started or stopped processing. Threads are numbered from 1.
    pub(crate) fn set_thread_running(&self, number: usize, runs: bool) {
        self.running[number - 1].store(runs, Ordering::Relaxed);
    }

    pub(crate) fn running_threads(&self) -> usize {
        self.running.iter().filter(|runs| runs.load(Ordering::Relaxed)).count()
    }

    /// Adds the records that a task's nodes have dropped beyond those in `reported`.
    pub(crate) fn report_dropped(&self, task: &Task, reported: &mut [u64]) {
        for (node, dropped) in task.state.dropped.iter().enumerate() {
            let records = dropped - std::mem::replace(&mut reported[node], *dropped);
            if records > 0
                && let Some((_, count)) =
                    self.dropped.iter().find(|(name, _)| **name == *task.plan.names[node])
            {
                count.fetch_add(records, Ordering::Relaxed);
            }
        }
    }

    pub(crate) fn all(&self) -> Vec<Metric> {
        let thread = "stream-thread-metrics";
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed) as i64;
        let mut all: Vec<Metric> = [
            ("process-total", thread, count(&self.processed)),
            ("commit-total", thread, count(&self.commits)),
            ("poll-total", thread, count(&self.polls)),
            ("task-created-total", thread, count(&self.tasks_created)),
            ("task-closed-total", thread, count(&self.tasks_closed)),
            ("misplaced-keys-total", thread, count(&self.misplaced_keys)),
            ("alive-stream-threads", "stream-metrics", self.running_threads() as i64),
            ("restore-total", "stream-state-updater-metrics", count(&self.restored)),
            (
                "restore-remaining-records-total",
                "stream-task-metrics",
                self.to_restore.load(Ordering::Relaxed),
            ),
        ]
        .map(|(name, group, value)| Metric { name, group, node: None, value })
        .into();
        all.extend(self.dropped.iter().map(|(node, dropped)| Metric {
            name: "dropped-records-total",
            group: "stream-task-metrics",
            node: Some(node.clone()),
            value: count(dropped),
        }));
        all
    }
}
