//! Consumer group membership: partition assignment and committed offsets.
//!
//! ```text
//! Consumer ──subscribe, poll──► member (state machine, either protocol) ◄──► driver task ──► coordinator
//!          ──commit───────────► commit task, in order ─────────────────────────────────────► coordinator
//! ```
//! Invariant: for a subscribed consumer, the result of `Consumer::assignment` changes only inside `poll`,
//! `unsubscribe` and `close`. The background task only queues rebalance events, which `poll` applies. The
//! test `an_eager_member_gives_up_everything_before_it_joins_again` checks only the queued events.
//!
//! That local assignment can be stale. If the member is removed from the group between two polls, the
//! coordinator reassigns its partitions while `assignment` still lists them.

mod assignor;
mod classic;
mod commit_queue;
mod consumer_protocol;
mod embedded_protocol;
mod leave_on_drop;
mod member;
mod membership_driver;
mod offset_requests;
mod options;
mod poll_timer_and_events;
mod rebalance_listener;

use base::sync::{Mutex, MutexGuard};
use protocol::api::ApiKey;
use tokio::sync::Notify;

pub use assignor::Assignor;
pub(super) use commit_queue::{CommitCallback, CommitTask, PendingCommit};
pub use member::Membership;
pub(super) use member::{MemberStatus, Subscription};
pub(super) use membership_driver::MembershipDriver;
pub use offset_requests::OffsetAndMetadata;
pub(super) use offset_requests::{Offsets, TopicOffsets};
pub use options::{GroupOptions, GroupProtocol};
pub(super) use poll_timer_and_events::RebalanceEvent;
pub use rebalance_listener::{ListenerFuture, RebalanceListener};

use crate::cluster::Cluster;
use crate::coordinator_lookup::{Coordinator, CoordinatorType};
use crate::error::Result;
use crate::random::new_member_id;
use classic::ClassicMember;
use consumer_protocol::ConsumerMember;
use member::Member;

use super::options::ConsumerOptions;

/// A consumer's group membership, which a transactional producer needs to commit offsets (KIP-447).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    /// The group ID.
    pub group_id: String,
    /// The member ID; empty if the consumer is not a member, or is rebalancing.
    pub member_id: String,
    /// The generation (classic protocol) or member epoch. Without a member ID, the value is 0 for a subscribed
    /// consumer, so that the coordinator rejects its offsets, and -1 for a consumer that is not subscribed.
    pub generation_id: i32,
    /// The `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
}

/// Group state shared by the consumer, the membership driver and the commit task.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) group_id: String,
    options: ConsumerOptions,
    coordinator: Coordinator,
    member: Mutex<Member>,
    /// Wakes the driver after a change to the member.
    wakeup: Notify,
}

/// The first ConsumerGroupHeartbeat version that is not a preview (Apache Kafka 4.0).
const FIRST_STABLE_VERSION: i16 = 1;

impl Group {
    /// Chooses the group protocol and creates a member that has not joined yet. Returns `None` without a
    /// `group.id`.
    ///
    /// # Errors
    /// If the protocol is `Auto` and no broker can be reached to learn its API versions.
    pub(super) async fn new(cluster: &Cluster, options: &ConsumerOptions) -> Result<Option<Self>> {
        let Some(group_id) = options.group.group_id.clone() else { return Ok(None) };

        let use_consumer_protocol = match options.group.protocol {
            GroupProtocol::Classic => false,
            GroupProtocol::Consumer => true,
            GroupProtocol::Auto if options.group.classic_only().is_some() => false,
            GroupProtocol::Auto => {
                let versions = cluster.any_connection().await?.versions(ApiKey::CONSUMER_GROUP_HEARTBEAT);
                versions.is_some_and(|range| range.max >= FIRST_STABLE_VERSION)
            }
        };

        let member = if use_consumer_protocol {
            let id = new_member_id();
            Member::consumer(ConsumerMember::new(options.group.clone(), &options.client_rack, id))
        } else {
            let age = options.client.metadata_max_age;
            Member::classic(ClassicMember::new(options.group.clone(), &options.client_rack, age))
        };

        Ok(Some(Self {
            coordinator: Coordinator::new(cluster.clone(), CoordinatorType::Group, group_id.clone()),
            group_id,
            options: options.clone(),
            member: Mutex::new(member),
            wakeup: Notify::new(),
        }))
    }

    fn member(&self) -> MutexGuard<'_, Member> {
        self.member.lock()
    }

    /// Runs `update` on the member, then wakes the driver.
    pub(super) fn update_member<T>(&self, update: impl FnOnce(&mut Member) -> T) -> T {
        let result = update(&mut self.member());
        self.wakeup.notify_one();
        result
    }

    /// Runs a read-only closure on the member, without waking the driver.
    pub(super) fn with_member<T>(&self, read: impl FnOnce(&mut Member) -> T) -> T {
        read(&mut self.member())
    }

    /// Returns the membership that a transaction commits offsets with.
    pub(super) fn metadata(&self, is_subscribed: bool) -> GroupMetadata {
        let (member_id, generation_id) = match self.member().status() {
            MemberStatus::Member { member_id, epoch } => (member_id, epoch),
            // Generation 0 makes the coordinator reject the offsets, because another member may own the partitions by
            // now. It would accept generation -1 without validation.
            _ if is_subscribed => (String::new(), 0),
            MemberStatus::Rebalancing | MemberStatus::Unjoined => (String::new(), -1),
        };
        let group_instance_id = self.options.group.group_instance_id.clone();
        GroupMetadata { group_id: self.group_id.clone(), member_id, generation_id, group_instance_id }
    }

    /// Under `GroupProtocol::Auto`, switches to the classic protocol if the consumer protocol was rejected.
    fn fall_back(&self) {
        if self.options.group.protocol == GroupProtocol::Auto {
            self.member().fall_back(self.options.client.metadata_max_age);
        }
    }
}

#[cfg(test)]
mod tests;
