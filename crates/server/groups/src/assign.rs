//! How partitions are shared out among the members of a consumer group.
//!
//! ```text
//!  topics       [4, 3]                                 how many partitions each has
//!  subscribers  [{reads: [0, 1], had: [(0, 0), …]}, …]  which topics each reads, and what it had until now
//!       ▼
//!  shares       [[(0, 0), (0, 1)], …]                  topic and partition, for each subscriber
//! ```
//! Pure functions. Invariant: every partition of a topic that somebody reads goes to exactly one of its readers.

mod even;
pub(crate) mod order;
mod range;
mod uneven;

/// A topic by its place among the topics, and a partition of it.
pub type Partition = (usize, i32);

/// Who gets partitions.
#[derive(Clone, Debug)]
pub struct Subscriber<'a> {
    /// The member's id.
    pub id: &'a str,
    /// Its `group.instance.id`, if it has one.
    pub instance_id: Option<&'a str>,
    /// The topics it reads, ascending.
    pub reads: &'a [usize],
    /// What it was given the last time, of topics that it still reads. Where it must give up some, it keeps the first.
    pub had: Vec<Partition>,
}

/// What is shared out among whom.
#[derive(Clone, Debug)]
pub struct Group<'a> {
    /// How many partitions each topic has.
    pub topics: &'a [i32],
    /// In the order in which they are served.
    pub subscribers: &'a [Subscriber<'a>],
    /// Whether all of them read the same.
    pub is_alike: bool,
}

/// How partitions are shared out: `group.consumer.assignors`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// The same number for everybody, and as few moves as that allows.
    Uniform,
    /// Topic by topic in one piece for each member, so that equal partitions of two topics meet at one member.
    Range,
}

impl Assignor {
    /// All that there are. Where members are divided on which to take, it is the first.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// The assignor of this name.
    pub fn of(name: &str) -> Option<Self> {
        let class = name
            .strip_prefix("org.apache.kafka.coordinator.group.assignor.")
            .and_then(|class| class.strip_suffix("Assignor"));
        let name = class.map_or_else(|| name.to_owned(), str::to_lowercase);
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// What configs and members call it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The share of each subscriber, topic by topic. What it gets next time it keeps in this order.
    pub fn share_out(self, group: &Group<'_>) -> Vec<Vec<Partition>> {
        let mut shares = match self {
            _ if group.subscribers.is_empty() => return Vec::new(),
            Self::Range => return range::share_out(group),
            Self::Uniform if group.is_alike => even::share_out(group),
            Self::Uniform => uneven::share_out(group),
        };
        for (share, subscriber) in shares.iter_mut().zip(group.subscribers) {
            order::sort_share(share, &subscriber.had);
        }
        shares
    }
}

#[cfg(test)]
mod tests;
