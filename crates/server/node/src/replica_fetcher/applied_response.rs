//! Collects what the shards make of one Fetch response, so that its fetcher runs once for all partitions.
//!
//! Invariant: the fetcher gets one [`Completion::Applied`] with a result for each partition. If a partition's result
//! is [`Followed::Parked`], one [`Completion::Resumed`] for it follows
//! (`a_response_completes_once_and_its_parked_partitions_afterwards`).

use std::sync::Arc;

use base::ids::NodeId;
use base::sync::Mutex;
use broker::partition::TopicIdPartition;
use broker::shard::{FollowListener, Followed};

use super::Completion;
use crate::fetcher_manager::{Event, FetcherEvent, FetcherQueue};

/// The appends and truncations that one response from `leader` has caused.
pub(crate) struct AppliedResponse {
    events: Arc<FetcherQueue>,
    leader: NodeId,
    replicas: Vec<TopicIdPartition>,
    results: Mutex<Results>,
}

struct Results {
    /// The result of each partition, by position. The results move to the fetcher when none is missing.
    followed: Vec<Option<Followed>>,
    missing: usize,
}

impl AppliedResponse {
    pub(super) fn new(
        events: Arc<FetcherQueue>,
        leader: NodeId,
        replicas: Vec<TopicIdPartition>,
    ) -> Arc<Self> {
        assert!(!replicas.is_empty(), "without a partition, it would never complete");
        let results = Results { followed: vec![None; replicas.len()], missing: replicas.len() };
        Arc::new(Self { events, leader, replicas, results: Mutex::new(results) })
    }

    /// Returns the partitions, by position.
    pub(super) fn replicas(&self) -> &[TopicIdPartition] {
        &self.replicas
    }

    fn event(&self, completion: Completion) -> FetcherEvent {
        FetcherEvent(Event::Completed(self.leader, completion))
    }
}

impl FollowListener for AppliedResponse {
    fn on_followed(&self, position: usize, followed: Followed) {
        let mut results = self.results.lock();
        let completion = if results.missing > 0 {
            // A parked partition may resume before the others are done. Its result then replaces `Parked`.
            if results.followed[position].replace(followed).is_none() {
                results.missing -= 1;
            }
            if results.missing > 0 {
                return;
            }
            let all = std::mem::take(&mut results.followed).into_iter();
            Completion::Applied(all.map(|followed| followed.expect("none is missing")).collect())
        } else if followed == Followed::Parked {
            // The partition was parked again before its turn came.
            return;
        } else {
            Completion::Resumed(self.replicas[position], followed)
        };

        // The event is queued under the lock, which keeps the order of events. The wake-up may run the fetcher, so it
        // comes after the lock is released.
        let must_wake = self.events.push_one(self.event(completion));
        drop(results);
        if must_wake {
            self.events.wake();
        }
    }

    fn on_log_start_advanced(&self, replica: TopicIdPartition) {
        self.events.submit_one(self.event(Completion::LogStartAdvanced(replica)));
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use base::ids::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn a_response_completes_once_and_its_parked_partitions_afterwards() {
        use Followed::{Appended, Parked, Truncated};
        let events = Arc::new(FetcherQueue::new(Waker::noop().clone()));
        let replicas: Vec<_> = (0..3).map(|index| (TopicId::ZERO, PartitionIndex(index))).collect();
        let response = AppliedResponse::new(events.clone(), NodeId(1), replicas.clone());
        for (position, followed) in [(0, Parked), (1, Parked), (1, Parked), (0, Truncated)] {
            response.on_followed(position, followed);
        }
        assert!(events.is_empty());
        for (position, followed) in [(2, Appended), (1, Parked), (1, Appended)] {
            response.on_followed(position, followed);
        }
        let mut queued = Vec::new();
        events.drain(&mut queued);
        let [
            FetcherEvent(Event::Completed(_, Completion::Applied(results))),
            FetcherEvent(Event::Completed(_, Completion::Resumed(resumed, Appended))),
        ] = &queued[..]
        else {
            panic!("{} other events", queued.len());
        };
        assert_eq!(results, &[Truncated, Parked, Appended]);
        assert_eq!(*resumed, replicas[1]);
    }
}
