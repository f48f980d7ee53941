//! Per-task counters, for `/metrics` and the herder.

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($name:ident $about:literal,)*) => {
        /// A task's counters, which reset when the task restarts.
        #[derive(Debug, Default)]
        pub(crate) struct TaskMetrics {
            $(#[doc = $about] pub $name: AtomicU64,)*
        }

        impl TaskMetrics {
            /// Returns the name, description and value of each counter.
            pub(crate) fn values(&self) -> Vec<(&'static str, &'static str, u64)> {
                vec![$((stringify!($name), $about, self.$name.load(Ordering::Relaxed)),)*]
            }
        }
    };
}

counters! {
    records_read "Records that came from the source or the topics",
    records_written "Records that went to the topics or the sink",
    records_filtered "Records that transforms dropped",
    records_skipped "Records that were skipped after an error",
    dead_letters "Records that went to the dead-letter topic",
    retries "Calls that were retried",
    commits "Successful offset commits",
    commit_failures "Failed offset commits",
}

impl TaskMetrics {
    /// Adds to a counter.
    pub(super) fn add(counter: &AtomicU64, count: usize) {
        counter.fetch_add(count as u64, Ordering::Relaxed);
    }
}
