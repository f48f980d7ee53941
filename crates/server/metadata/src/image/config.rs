//! Resources and the configs set on them.

use std::sync::Arc;

use imbl::OrdMap;

/// The configs set on one resource, by name. Names and values are kept as the log has them, known or not.
pub type ConfigOverrides = OrdMap<Arc<str>, Arc<str>>;

/// A config resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource {
    /// The resource type.
    pub kind: ResourceType,
    /// The resource's name: a topic's name, a broker's id in digits, or a group's id. Empty for the default of all
    /// brokers.
    pub name: Arc<str>,
}

/// The types of config resource, with Kafka's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ResourceType {
    /// A topic.
    Topic = 2,
    /// A broker, or all brokers.
    Broker = 4,
    /// A client metrics subscription.
    ClientMetrics = 16,
    /// A group.
    Group = 32,
}

impl Resource {
    /// Returns the resource of a topic.
    pub fn topic(name: impl Into<Arc<str>>) -> Self {
        Self { kind: ResourceType::Topic, name: name.into() }
    }

    /// Returns the resource of a broker. An empty name is the cluster-wide default.
    pub fn broker(name: impl Into<Arc<str>>) -> Self {
        Self { kind: ResourceType::Broker, name: name.into() }
    }
}

impl ResourceType {
    /// Returns the type with this code, or `None` for one whose configs are not in the metadata log.
    pub fn from_number(number: i8) -> Option<Self> {
        [Self::Topic, Self::Broker, Self::ClientMetrics, Self::Group]
            .into_iter()
            .find(|kind| kind.number() == number)
    }

    /// Returns the code used in records and requests.
    pub fn number(self) -> i8 {
        self as i8
    }
}
