//! Reads a cluster into a [`Layout`], and refuses goals that cannot be reached safely.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{Admin, TopicPartitionDescription};

use super::plan::{self, Layout, Role};
use super::space::{self, Directory};
use super::{Goal, recreate, traffic};
use crate::{Error, ErrorKind, Result};

/// The state of a cluster from which a plan is made. `brokers` and `partitions` have the same indexes as in `layout`.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) brokers: Vec<Broker>,
    pub(super) partitions: Vec<Partition>,
    /// The layout as it will be when the reassignments in flight are complete.
    pub(super) layout: Layout,
    pub(super) has_unpreferred_leaders: bool,
}

#[derive(Debug)]
pub(super) struct Broker {
    pub(super) id: NodeId,
    pub(super) rack: Option<String>,
    pub(super) is_up: bool,
    pub(super) directories: Vec<Directory>,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) name: TopicPartition,
    /// The present replicas, without those that a reassignment is adding.
    pub(super) replicas: Vec<NodeId>,
    pub(super) is_in_flight: bool,
    pub(super) has_leader: bool,
    /// The running brokers whose replica was in a log directory that failed.
    pub(super) lost: Vec<usize>,
    /// Whether the lost replicas can be removed before they are replaced: all other replicas are in sync, and none is
    /// moving.
    pub(super) may_recreate: bool,
}

pub(super) type Described = BTreeMap<TopicPartition, TopicPartitionDescription>;

/// Describes those of the topics that exist.
pub(super) async fn describe_topics(
    admin: &Admin,
    names: &[std::sync::Arc<str>],
) -> Result<Vec<client::admin::TopicDescription>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let is_deleted = |error: &client::Error| error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let topics = admin.describe_topics(names).await?.into_iter();
    topics.filter(|topic| !topic.as_ref().is_err_and(is_deleted)).map(|topic| Ok(topic?)).collect()
}

/// Describes the partitions of these topics, or of all. Topics that have been deleted are left out.
pub(super) async fn describe(admin: &Admin, topics: Option<Vec<std::sync::Arc<str>>>) -> Result<Described> {
    let names = match topics {
        Some(names) => names,
        None => admin.list_topics(true).await?,
    };
    let mut described = Described::new();
    for topic in describe_topics(admin, &names).await? {
        described.extend(
            topic
                .partitions
                .into_iter()
                .map(|row| (TopicPartition::new(topic.name.clone(), row.index.0), row)),
        );
    }
    Ok(described)
}

/// The partitions that have a replica on one of these brokers.
pub(super) async fn replicas_on(admin: &Admin, brokers: &BTreeSet<NodeId>) -> Result<Vec<TopicPartition>> {
    let described = describe(admin, None).await?.into_iter();
    Ok(described
        .filter(|(_, row)| row.replicas.iter().any(|id| brokers.contains(id)))
        .map(|(name, _)| name)
        .collect())
}

/// The size of each replica on a broker.
pub(super) async fn sizes_on(admin: &Admin, broker: NodeId) -> Result<HashMap<TopicPartition, u64>> {
    let replicas = admin.describe_log_dirs(broker).await?.into_iter().flat_map(|dir| dir.partitions);
    Ok(replicas
        .filter(|replica| !replica.is_future)
        .map(|replica| (replica.partition, replica.size.max(0).unsigned_abs()))
        .collect())
}

impl Survey {
    /// Reads the brokers, partitions and reassignments of the cluster. `sample` is the time over which the write
    /// traffic is measured.
    pub(super) async fn take(admin: &Admin, sample: Duration) -> Result<Self> {
        let traffic = traffic::measure(admin, sample).await?;

        // An interrupted repair may have left a partition with fewer replicas than its recorded factor.
        let factors = recreate::recorded_factors(admin).await?;
        let up = admin.describe_cluster().await?.brokers;
        let registered = registered(admin).await?;

        // A partition's size is that of its largest replica.
        let mut brokers = BTreeMap::new();
        let mut sizes = HashMap::<TopicPartition, u64>::new();
        for broker in up {
            let directories = space::directories(admin, broker.id).await?;
            for (partition, &size) in directories.iter().flat_map(|dir| &dir.sizes) {
                sizes
                    .entry(partition.clone())
                    .and_modify(|largest| *largest = size.max(*largest))
                    .or_insert(size);
            }
            brokers.insert(broker.id, Broker { id: broker.id, rack: broker.rack, is_up: true, directories });
        }

        // Any other broker that is registered or has replicas is down.
        let (mut in_flight, described) = (admin.list_reassignments().await?, describe(admin, None).await?);
        for name in described.values().flat_map(|row| &row.replicas).chain(&registered) {
            let down = Broker { id: *name, rack: None, is_up: false, directories: Vec::new() };
            brokers.entry(*name).or_insert(down);
        }

        // The planner knows brokers, racks and topics by index. A rack's index is that of its first broker. A running
        // broker counts as cordoned if none of its log directories is open, that is, accepts new replicas.
        let brokers: Vec<Broker> = brokers.into_values().collect();
        let indexes: BTreeMap<NodeId, usize> = brokers.iter().map(|broker| broker.id).zip(0..).collect();
        let mut survey = Self {
            layout: Layout::default(),
            brokers,
            partitions: Vec::new(),
            has_unpreferred_leaders: false,
        };
        for broker in &survey.brokers {
            let rack = survey.brokers.iter().position(|other| other.rack == broker.rack).unwrap_or(0);
            let is_cordoned = broker.is_up && !broker.directories.iter().any(|dir| dir.is_open);
            survey
                .layout
                .brokers
                .push(plan::Broker { rack, role: if is_cordoned { Role::Cordoned } else { Role::Active } });
        }

        let mut topic = 0;
        for (name, row) in described {
            // The partitions are sorted by topic, so partition 0 begins the next topic.
            topic += usize::from(name.partition.0 == 0);
            let reassignment = in_flight.remove(&name);
            let is_in_flight = reassignment.is_some();
            let (all, adding, removing) = reassignment
                .map_or((row.replicas, Vec::new(), Vec::new()), |moving| {
                    (moving.replicas, moving.adding, moving.removing)
                });
            let replicas: Vec<usize> = all
                .iter()
                .filter(|id| !removing.contains(id))
                .filter_map(|id| indexes.get(id).copied())
                .collect();

            // A replica is lost if it is offline, its broker has a failed log directory, and no directory of that
            // broker lists it.
            let is_lost = |index: &usize| {
                let Broker { id, directories, .. } = &survey.brokers[*index];
                row.offline_replicas.contains(id)
                    && directories.iter().any(|dir| dir.has_failed)
                    && !directories.iter().any(|dir| dir.sizes.contains_key(&name))
            };
            let lost: Vec<usize> = replicas.iter().copied().filter(is_lost).collect();

            // A lost replica can be removed before it is replaced only if all other replicas are in sync. So each
            // replica must be either lost or in sync, and not both, and no reassignment may be in flight.
            let may_recreate = !is_in_flight
                && replicas
                    .iter()
                    .all(|broker| lost.contains(broker) != row.isr.contains(&survey.brokers[*broker].id));

            // `survey.layout` gets the replicas that the partition will have once its reassignment ends, and
            // `survey.partitions` those that it had before.
            let of = |values: &HashMap<TopicPartition, u64>| values.get(&name).copied().unwrap_or(0);
            survey.layout.partitions.push(plan::Partition {
                topic,
                factor: replicas.len().max(factors.get(&name).copied().unwrap_or(0)),
                replicas,
                bytes: of(&sizes),
                traffic: of(&traffic),
                excluded: Vec::new(),
            });
            survey.has_unpreferred_leaders |=
                all.first().is_some_and(|first| row.leader != Some(*first) && row.isr.contains(first));
            let replicas = all.into_iter().filter(|id| !adding.contains(id)).collect();
            survey.partitions.push(Partition {
                name,
                replicas,
                is_in_flight,
                has_leader: row.leader.is_some(),
                lost,
                may_recreate,
            });
        }
        Ok(survey)
    }

    /// Sets the roles and replication factors that a goal asks for. The `absent` brokers are down, and keep their replicas.
    pub(super) fn apply(&mut self, goal: &Goal, absent: &BTreeSet<NodeId>) -> Result<()> {
        for (broker, planned) in self.brokers.iter().zip(&mut self.layout.brokers) {
            if absent.contains(&broker.id) {
                planned.role = Role::Cordoned;
            }
        }
        match goal {
            Goal::Balance => {}
            Goal::Drain(ids) => {
                for id in ids {
                    let index = self.brokers.iter().position(|broker| broker.id == *id);
                    let index = index.ok_or_else(|| {
                        Error::new(ErrorKind::NotFound, format!("There is no broker {id}."))
                    })?;
                    self.layout.brokers[index].role = Role::Draining;
                }
            }
            Goal::Replicate { factor, topics } => {
                let mut unknown = topics.clone();
                for (current, partition) in self.partitions.iter_mut().zip(&mut self.layout.partitions) {
                    // This goal only adds replicas, so lost replicas are not repaired.
                    current.lost.clear();
                    let is_named = topics.contains(&*current.name.topic);
                    if is_named && partition.factor > *factor {
                        return refuse(format!(
                            "{} has {} replicas. Use kafka-reassign-partitions to remove some.",
                            current.name, partition.factor
                        ));
                    }
                    if is_named || topics.is_empty() {
                        partition.factor = partition.factor.max(*factor);
                        unknown.remove(&*current.name.topic);
                    }
                }
                if let Some(topic) = unknown.first() {
                    return Err(Error::new(ErrorKind::NotFound, format!("There is no topic {topic}.")));
                }
            }
        }

        self.check()
    }

    /// Refuses a layout that cannot be planned safely. A broker that is down and has no replicas is marked as
    /// draining.
    fn check(&mut self) -> Result<()> {
        let totals = self.layout.totals();
        for ((broker, planned), total) in self.brokers.iter().zip(&mut self.layout.brokers).zip(totals) {
            if !broker.is_up && planned.role == Role::Active {
                if total.replicas > 0 {
                    return refuse(format!(
                        "Broker {0} is down. Start it, or replace its replicas with ottla cluster decommission {0}.",
                        broker.id
                    ));
                }
                planned.role = Role::Draining;
            }
        }

        let active = || {
            self.brokers
                .iter()
                .zip(&self.layout.brokers)
                .filter(|(_, planned)| planned.role == Role::Active)
                .map(|(broker, _)| broker)
        };
        if active().next().is_none() {
            return refuse("No broker would be left that accepts replicas.".to_owned());
        }

        // A mix of brokers with and without a rack is refused, unless lost replicas must be repaired.
        if let Some((with, without)) =
            active().find(|broker| broker.rack.is_some()).zip(active().find(|broker| broker.rack.is_none()))
            && !self.needs_repair()
        {
            return refuse(format!(
                "Broker {} has a broker.rack and broker {} has none. Set it on all or on none.",
                with.id, without.id
            ));
        }
        Ok(())
    }

    /// Whether a partition has a replica in a failed log directory, or on a broker that is down and must be drained.
    pub(super) fn has_lost_replica(&self, partition: usize) -> bool {
        let is_gone = |broker: &usize| {
            !self.brokers[*broker].is_up && self.layout.brokers[*broker].role == Role::Draining
        };
        !self.partitions[partition].lost.is_empty()
            || self.layout.partitions[partition].replicas.iter().any(is_gone)
    }

    /// Whether any partition has a lost replica.
    pub(super) fn needs_repair(&self) -> bool {
        (0..self.partitions.len()).any(|partition| self.has_lost_replica(partition))
    }
}

fn refuse(message: String) -> Result<()> {
    Err(Error::new(ErrorKind::Conflict, message))
}

/// The ids of all brokers, fenced ones included if the cluster can list them.
pub(super) async fn registered(admin: &Admin) -> Result<Vec<NodeId>> {
    let endpoints = match admin.list_endpoints(true).await {
        Err(client::Error::Unsupported(_)) => admin.list_endpoints(false).await,
        endpoints => endpoints,
    };
    Ok(endpoints?.into_iter().map(|endpoint| endpoint.node.id).collect())
}
