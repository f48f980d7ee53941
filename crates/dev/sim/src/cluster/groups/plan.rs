//! The parameters that a seed chooses for a run of the groups world: its clients, faults and fault rates.
//!
//! As in [`crate::plan`], each run emphasizes different faults (swarm testing).

use crate::cluster;
use crate::random::Random;

/// A member's group protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The classic protocol: the group leader assigns.
    Classic,
    /// The consumer protocol (KIP-848): the coordinator assigns.
    Consumer,
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// The members of each group.
    pub(super) groups: Vec<Vec<Kind>>,
    pub(super) topics: usize,
    /// How many members in four are static (KIP-345).
    pub(super) statics: u64,
    pub(super) admins: usize,
    /// If set, the offsets topic's `max.message.bytes` is at times lowered to at most this, which fails
    /// appends.
    pub(super) batch_bytes: Option<i64>,
    /// The maximum latency of a request or response, in milliseconds.
    pub(super) way_ms: i64,
    /// How many requests in a thousand are lost, or lose their response.
    pub(super) lost: u64,
    /// The mean interval between changes to topics or to the coordinator's log, in milliseconds.
    pub(super) disturbed_ms: i64,
    pub(super) session_timeout_ms: i64,
}

impl Plan {
    pub(super) fn topic_names(&self) -> Vec<String> {
        (0..self.topics).map(|index| format!("topic{index}")).collect()
    }

    pub(super) fn group_names(&self) -> Vec<String> {
        (0..self.groups.len()).map(|index| format!("group{index}")).collect()
    }

    /// Whether a group has members of both protocols. Classic members know topics only by name, so the owner
    /// of a deleted topic's partition would appear to own that of the recreated topic.
    pub(super) fn is_mixed(&self) -> bool {
        self.groups
            .iter()
            .any(|members| members.contains(&Kind::Classic) && members.contains(&Kind::Consumer))
    }

    /// Draws the cluster's plan. It has fewer faults than other worlds, so that groups stabilize between
    /// failovers.
    pub(super) fn cluster(&self, random: &mut Random) -> cluster::Plan {
        cluster::Plan {
            brokers: 3,
            writers: 0,
            crash_every: *random.pick(&[1500, 5000, 20_000]),
            break_every: *random.pick(&[200, 800, 5000]),
            session_ms: *random.pick(&[2000, 9000]),
            change_every: *random.pick(&[None, Some(1000)]),
            configs: [configs(self.session_timeout_ms, random), cluster::plan::compaction(1000, random)]
                .concat(),
            ..cluster::Plan::draw(random)
        }
    }

    pub(super) fn draw(random: &mut Random) -> Self {
        let session_timeout_ms = *random.pick(&[6000, 12_000]);
        let groups = (0..random.range(1, 3)).map(|_| {
            // One protocol, or both to exercise the online migration of KIP-848.
            let kinds = *random.pick(&[
                &[Kind::Classic][..],
                &[Kind::Consumer],
                &[Kind::Consumer],
                &[Kind::Classic, Kind::Consumer],
            ]);
            (0..random.range(1, 4)).map(|_| *random.pick(kinds)).collect()
        });
        Self {
            groups: groups.collect(),
            topics: random.range(1, 3) as usize,
            statics: random.below(4),
            admins: random.below(3) as usize,
            batch_bytes: *random.pick(&[None, Some(300), Some(800)]),
            way_ms: *random.pick(&[1, 10, 200]),
            lost: *random.pick(&[0, 10, 50]),
            disturbed_ms: *random.pick(&[1000, 4000, 20_000]),
            session_timeout_ms,
        }
    }
}

fn configs(session_timeout_ms: i64, random: &mut Random) -> Vec<(String, String)> {
    let mut configs = vec![
        ("offsets.topic.num.partitions", 1),
        ("offsets.topic.replication.factor", 3),
        ("log.retention.check.interval.ms", 10_000),
        ("log.flush.offset.checkpoint.interval.ms", 3000),
        ("group.consumer.min.session.timeout.ms", session_timeout_ms),
        ("group.consumer.session.timeout.ms", session_timeout_ms),
        ("group.consumer.min.heartbeat.interval.ms", 1000),
        ("group.consumer.heartbeat.interval.ms", 2000),
    ];
    let mut any = |name, values: &[i64]| configs.push((name, *random.pick(values)));
    any("group.initial.rebalance.delay.ms", &[0, 0, 3000]);
    any("offsets.retention.check.interval.ms", &[20_000, 600_000]);
    any("offsets.topic.compression.codec", &[0, 0, 3]);
    any("group.consumer.assignment.interval.ms", &[0, 1000]);
    configs.into_iter().map(|(name, value)| (name.to_owned(), value.to_string())).collect()
}
