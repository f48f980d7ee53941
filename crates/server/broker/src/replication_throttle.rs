//! Replication throttling during partition reassignments (KIP-73).
//!
//! Invariant: the leader and follower throttles apply only to a follower that is outside the partition's ISR
//! in this broker's metadata. An in-sync follower's traffic does not count toward the rate either. A fetch
//! delay that began before the follower joined the ISR still runs to its end. This module only decides who is
//! throttled: `fetch::read` applies it on the leader, and `node::replica_fetcher` on the follower.
//!
//! The `ottla` test `an_in_sync_follower_is_not_throttled` checks the follower side, and
//! `a_leader_throttles_only_a_follower_outside_the_isr` the leader side.

use base::ids::NodeId;
use base::sync::Mutex;
use base::time::Now;
use metadata::image::Image;
use replication::throttle::Throttle;

use crate::broker::Broker;
use crate::partition::{PartitionHandle, TopicIdPartition};

/// The topic config that lists the replicas that are throttled on the leader side.
const LEADER_THROTTLED_REPLICAS: &str = "leader.replication.throttled.replicas";
/// The topic config that lists the replicas that are throttled on the follower side.
const FOLLOWER_THROTTLED_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The leader-side replication throttle, shared by all partitions of a broker.
#[derive(Debug, Default)]
pub(crate) struct LeaderThrottle(Mutex<Throttle>);

impl LeaderThrottle {
    /// Returns the rate limit for this follower's fetches of a partition, if they are throttled.
    pub(crate) fn rate(&self, broker: &Broker, handle: &PartitionHandle, follower: NodeId) -> Option<i64> {
        let rate = (follower.0 >= 0).then(|| broker.config().leader_replication_throttled_rate)??;
        let (image, replica) = (broker.image(), handle.shared.replica());
        let is_in_sync = image.partition(replica.0, replica.1)?.isr.contains(&follower);
        (!is_in_sync && is_listed(&image, LEADER_THROTTLED_REPLICAS, replica, broker.node())).then_some(rate)
    }

    /// Returns whether the quota is currently exceeded.
    pub(crate) fn is_exceeded(&self, rate: i64, now: Now) -> bool {
        self.0.lock().next_check(Some(rate), now).is_some()
    }

    /// Records `bytes` sent against a limit of `rate` bytes per second.
    pub(crate) fn record(&self, bytes: usize, rate: i64, now: Now) {
        self.0.lock().take(bytes, rate, now);
    }
}

/// Returns whether `node`'s replica of a partition is throttled on the follower side.
pub fn is_follower_throttled(image: &Image, replica: TopicIdPartition, node: NodeId) -> bool {
    let is_in_sync =
        image.partition(replica.0, replica.1).is_some_and(|partition| partition.isr.contains(&node));
    !is_in_sync && is_listed(image, FOLLOWER_THROTTLED_REPLICAS, replica, node)
}

/// Returns whether the topic config lists a broker's replica, as `PARTITION:BROKER` or `*`.
fn is_listed(image: &Image, config: &str, (topic, index): TopicIdPartition, node: NodeId) -> bool {
    let Some(topic) = image.topic_by_id(topic) else { return false };
    let configs = image.topic_config(&topic.name);
    let own = format!("{index}:{node}");
    let listed = configs.get(config);
    listed.is_some_and(|listed| listed.split(',').map(str::trim).any(|entry| entry == "*" || entry == own))
}

#[cfg(test)]
mod tests {
    use base::ids::{LeaderEpoch, PartitionIndex};
    use machine::Stamp;
    use protocol::metadata_record::MetadataRecord;
    use protocol::records::config_record::ConfigRecord;

    use super::*;
    use crate::testing;

    #[test]
    fn only_listed_replicas_are_throttled() {
        let mut image = testing::image(&[("t", 12)]);
        let id = image.topic_by_name("t").expect("the topic exists").id;
        for (value, listed) in [
            ("", [false, false, false]),
            ("1:7", [true, false, false]),
            ("0:1, 11:7,1:17", [false, true, false]),
            ("*", [true, true, true]),
        ] {
            let record = ConfigRecord {
                resource_type: 2,
                resource_name: "t".to_owned(),
                name: FOLLOWER_THROTTLED_REPLICAS.to_owned(),
                value: Some(value.to_owned()),
                ..Default::default()
            };
            let stamp = Stamp::new(image.offset().next(), LeaderEpoch(0));
            image.replay(stamp, &MetadataRecord::Config(record)).expect("the record is valid");
            let found = [(1, 7), (11, 7), (0, 7)].map(|(index, node)| {
                is_follower_throttled(&image, (id, PartitionIndex(index)), NodeId(node))
            });
            assert_eq!(found, listed, "{value}");
            assert!(
                !is_listed(&image, LEADER_THROTTLED_REPLICAS, (id, PartitionIndex(1)), NodeId(7)),
                "another config"
            );
        }
    }
}
