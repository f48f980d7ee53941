//! Bounds the threads and the memory of heavy checks, so that slow ones do not keep out the others.
//!
//! A check first runs for a moment in the quick lane. If that is not enough, the check starts again in the slow lane.
//! One topic never has all permits of the quick lane, and the topic's other checks wait outside.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use base::sync::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Semaphore;

/// How much CPU time a check may use in the quick lane.
const QUICK_DURATION_MAX: Duration = Duration::from_millis(200);
const CHECKS_PER_TOPIC_MAX: usize = 3;

pub(super) static QUICK_LANE: Semaphore = Semaphore::const_new(4);
pub(super) static SLOW_LANE: Semaphore = Semaphore::const_new(2);
static TOPICS: Mutex<BTreeMap<String, Weak<Semaphore>>> = Mutex::new(BTreeMap::new());

/// When a check must end.
#[derive(Clone, Copy)]
pub(super) struct TimeLimit {
    deadline: Instant,
    /// When the check entered the quick lane, and its thread's CPU time then. CPU time counts too, because waiting for
    /// a core does not make a check slow.
    quick_since: Option<(Instant, Duration)>,
}

impl TimeLimit {
    pub(super) fn until(deadline: Instant) -> Self {
        Self { deadline, quick_since: None }
    }

    /// For a check that this thread is about to run in the quick lane.
    pub(super) fn quick(deadline: Instant) -> Self {
        Self { deadline, quick_since: Some((Instant::now(), thread_cpu_time())) }
    }

    pub(super) fn is_exceeded(self, now: Instant) -> bool {
        let is_slow = |(since, cpu_time): (Instant, Duration)| {
            now > since + QUICK_DURATION_MAX && thread_cpu_time() > cpu_time + QUICK_DURATION_MAX
        };
        now > self.deadline || self.quick_since.is_some_and(is_slow)
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("it is not negative")
}

/// Returns the permits that the checks of one topic share, in either lane.
pub(super) fn of_topic(topic: &str) -> Arc<Semaphore> {
    let mut topics = TOPICS.lock();
    if let Some(permits) = topics.get(topic).and_then(Weak::upgrade) {
        return permits;
    }
    topics.retain(|_, permits| permits.strong_count() > 0);
    let permits = Arc::new(Semaphore::new(CHECKS_PER_TOPIC_MAX));
    topics.insert(topic.to_owned(), Arc::downgrade(&permits));
    permits
}
