//! The server-side partition assignors of consumer groups (KIP-848).
//!
//! ```text
//!  topics       [4, 3]                          the partition count of each topic
//!  subscribers  [([0, 1], [(0, 0), …]), …]      each member's subscribed topics and previous target
//!       ▼
//!  assignments  [[(0, 0), (0, 1)], …]           each member's new target, as (topic, partition)
//! ```
//! The assignors are pure functions. Invariant: every partition of a subscribed topic is in the new target
//! assignment of exactly one member, and that member subscribes to the topic. The test
//! `every_partition_goes_to_one_subscriber` checks it.

pub(crate) mod java_order;
mod range;
mod uniform_heterogeneous;
mod uniform_homogeneous;

/// An index into [`Group::topics`] and a partition index.
pub type Partition = (usize, i32);

/// A member's subscription, as input to an assignor.
#[derive(Clone, Debug)]
pub struct Subscriber<'a> {
    /// The member id.
    pub id: &'a str,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The subscribed topics, as ascending indexes into [`Group::topics`].
    pub subscribed_topics: &'a [usize],
    /// The previous target assignment, limited to subscribed topics. A member over its quota keeps the first
    /// entries.
    pub previous_target: Vec<Partition>,
}

/// The input of an assignor (Kafka's `GroupSpec`).
#[derive(Clone, Debug)]
pub struct Group<'a> {
    /// The partition count of each topic.
    pub topics: &'a [i32],
    /// The members, in the order in which the assignor visits them.
    pub subscribers: &'a [Subscriber<'a>],
    /// Whether the subscriptions are homogeneous: all members subscribe to the same topics.
    pub is_homogeneous: bool,
}

/// A server-side assignor, as listed in `group.consumer.assignors`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Balances partition counts across members, and moves as few partitions as possible.
    Uniform,
    /// Gives each member a contiguous range of each topic, so that co-partitioned topics stay together.
    Range,
}

impl Assignor {
    /// All assignors. A tie in the members' vote goes to the assignor that is listed first.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Returns the assignor with this short name or Java class name.
    pub fn of(name: &str) -> Option<Self> {
        let class = name
            .strip_prefix("org.apache.kafka.coordinator.group.assignor.")
            .and_then(|class| class.strip_suffix("Assignor"));
        let name = class.map_or_else(|| name.to_owned(), str::to_lowercase);
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Returns the short name used in configs and heartbeats.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Computes each subscriber's target assignment, grouped by topic. The order decides which partitions the
    /// member keeps in the next assignment.
    pub fn assign(self, group: &Group<'_>) -> Vec<Vec<Partition>> {
        let mut assignments = match self {
            _ if group.subscribers.is_empty() => return Vec::new(),
            Self::Range => return range::assign(group),
            Self::Uniform if group.is_homogeneous => uniform_homogeneous::assign(group),
            Self::Uniform => uniform_heterogeneous::assign(group),
        };

        // The partitions are put in Apache Kafka's order, so that the next assignment moves the same ones as Kafka
        // would.
        for (assignment, subscriber) in assignments.iter_mut().zip(group.subscribers) {
            java_order::sort_assignment(assignment, &subscriber.previous_target);
        }
        assignments
    }
}

#[cfg(test)]
mod tests;
