//! The partitions of a follower's fetch session that changed since they were looked at, and who waits for one.
//!
//! ```text
//!  a log grew ─► add ─► wakes the fetch that waits ─► take ─► these alone are read
//! ```
//! Invariant: what changes after a look is in the next one: a fetch costs what changed, whatever the session holds.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use base::ids::{PartitionIndex, TopicId};

/// News of one session.
#[derive(Debug, Default)]
pub struct News {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    changed: BTreeSet<(TopicId, PartitionIndex)>,
    waker: Option<Waker>,
}

impl News {
    /// A partition changed. What `is_urgent` ends the wait; the rest goes along with the next answer.
    pub fn add(&self, topic: TopicId, index: PartitionIndex, is_urgent: bool) {
        let waker = {
            let mut state = self.state();
            state.changed.insert((topic, index));
            state.waker.take_if(|_| is_urgent)
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// What changed since the last look.
    pub fn take(&self) -> BTreeSet<(TopicId, PartitionIndex)> {
        std::mem::take(&mut self.state().changed)
    }

    /// Wakes `waker` once something urgent comes.
    pub fn wait(&self, waker: Waker) {
        self.state().waker = Some(waker);
    }

    /// Whether the one who waits has not been woken yet.
    pub fn is_awaited(&self) -> bool {
        self.state().waker.is_some()
    }

    /// Nobody waits any more.
    pub fn stop_waiting(&self) {
        self.state().waker = None;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_changed_is_told_once_and_urgent_news_wake() {
        let news = News::default();
        let id = |index| (TopicId::ZERO, PartitionIndex(index));
        news.wait(Waker::noop().clone());
        news.add(TopicId::ZERO, PartitionIndex(2), false);
        assert!(news.is_awaited());
        news.add(TopicId::ZERO, PartitionIndex(1), true);
        news.add(TopicId::ZERO, PartitionIndex(1), true);
        assert!(!news.is_awaited());
        assert_eq!(news.take(), BTreeSet::from([id(1), id(2)]));
        assert!(news.take().is_empty());
    }
}
