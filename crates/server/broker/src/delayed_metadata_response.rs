//! Lets clients find the new leader in their first Metadata response after a broker crashed.
//!
//! A client sees its connection break a few milliseconds before the controller has elected a new leader.
//! librdkafka then waits up to a second for its next scan if that response still names the old leader, and
//! again if it both moves the leader and drops the old broker. So a response is delayed while one of its
//! leaders is suspected to have crashed, and a crashed broker stays listed briefly.
//!
//! On a cluster with transactions, a crashed broker stays listed longer for librdkafka. That library stops the thread
//! of a broker that Metadata omits, even if it has cached that broker as the group coordinator, and then never returns
//! from `send_offsets_to_transaction`. While the broker is listed, a failed reconnect makes librdkafka find the new
//! coordinator.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use base::ids::NodeId;
use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now};
use metadata::delta::Delta;
use metadata::image::Image;

use crate::response_queue::Expire;

/// How long a leader is suspected after the replica fetcher lost its connection.
const SUSPECT_MS: i64 = 400;
/// How long a crashed broker stays listed. Kafka lists it for a whole session.
const LISTED_MS: i64 = 1_000;
/// A broker that crashes this soon after another crash is dropped at once: that resets librdkafka's reconnect
/// backoff, which otherwise grows to 10 s in a series of crashes.
const SERIES_MS: i64 = 30_000;
/// How long a crashed broker stays listed for librdkafka's transactional producers: two reconnects at its largest
/// default backoff, and a margin.
const LISTED_FOR_TRANSACTIONS_MS: i64 = 30_000;

/// Recent crashes of other brokers, as this broker sees them.
#[derive(Default)]
pub struct Failover(Mutex<FailoverState>);

#[derive(Default)]
struct FailoverState {
    suspected_until: BTreeMap<NodeId, MonoTime>,
    last_crash: Option<MonoTime>,
    /// The crashed broker that is still listed, and until when.
    listed: Option<(NodeId, MonoTime)>,
    /// When each broker last crashed.
    crashed_at: BTreeMap<NodeId, MonoTime>,
    delayed: Vec<Weak<dyn Expire>>,
}

impl Failover {
    /// Marks a leader as suspected, because a working connection to it has just broken.
    pub fn suspect_leader(&self, leader: NodeId, now: Now) {
        let mut state = self.state();
        state.delayed.retain(|delayed| delayed.strong_count() > 0);
        state.suspected_until.insert(leader, now.mono.plus_ms(SUSPECT_MS));
    }

    /// Returns until when to delay a response that names these leaders, if any of them is suspected.
    pub(crate) fn suspected_until(
        &self,
        leaders: impl Iterator<Item = NodeId>,
        now: Now,
    ) -> Option<MonoTime> {
        let mut state = self.state();
        state.suspected_until.retain(|_, until| now.mono < *until);
        if state.suspected_until.is_empty() {
            return None;
        }
        leaders.filter_map(|leader| state.suspected_until.get(&leader).copied()).max()
    }

    /// Registers a delayed response, to be sent as soon as the metadata shows a crash.
    pub(crate) fn hold(&self, response: &Arc<dyn Expire>) {
        self.state().delayed.push(Arc::downgrade(response));
    }

    pub(crate) fn is_still_listed(&self, id: NodeId, now: Now) -> bool {
        self.state().listed.is_some_and(|(listed, until)| listed == id && now.mono < until)
    }

    /// Returns whether a librdkafka producer may still have this crashed broker cached as its group coordinator.
    pub(crate) fn may_be_cached(&self, id: NodeId, now: Now) -> bool {
        self.state().crashed_at.get(&id).is_some_and(|at| now.mono < at.plus_ms(LISTED_FOR_TRANSACTIONS_MS))
    }

    /// Records the brokers that `image` fences without a controlled shutdown. Returns the delayed responses to send
    /// once `image` is published.
    pub(crate) fn record_crashes(
        &self,
        before: &Image,
        image: &Image,
        delta: &Delta,
        now: Now,
    ) -> Vec<Arc<dyn Expire>> {
        let has_crashed = |id: &&NodeId| {
            before.broker(**id).is_some_and(|was| was.is_active())
                && image.broker(**id).is_some_and(|is| is.fenced)
        };

        let mut state = self.state();
        let mut released = Vec::new();
        for id in delta.brokers_changed.iter().filter(has_crashed) {
            state.crashed_at.insert(*id, now.mono);
            let is_isolated =
                state.last_crash.replace(now.mono).is_none_or(|last| last.plus_ms(SERIES_MS) < now.mono);
            state.listed = is_isolated.then_some((*id, now.mono.plus_ms(LISTED_MS)));
            released.extend(state.delayed.drain(..).filter_map(|delayed| delayed.upgrade()));
        }
        released
    }

    fn state(&self) -> MutexGuard<'_, FailoverState> {
        self.0.lock()
    }
}
