//! Reads a cluster into a [`Layout`], and refuses goals that cannot be reached safely.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{Admin, OffsetSpec, TopicPartitionDescription};

use super::Goal;
use super::plan::{self, Layout, Role};
use crate::{Error, ErrorKind, Result};

pub(super) const CORDONED: &str = "cordoned.log.dirs";

/// The brokers and partitions have the same indexes as in `layout`.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) brokers: Vec<Broker>,
    pub(super) partitions: Vec<Partition>,
    /// As it will be when the reassignments in flight are complete.
    pub(super) layout: Layout,
    pub(super) has_unpreferred_leaders: bool,
}

#[derive(Debug)]
pub(super) struct Broker {
    pub(super) id: NodeId,
    pub(super) rack: Option<String>,
    is_up: bool,
    is_cordoned: bool,
    usable_bytes: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Partition {
    pub(super) name: TopicPartition,
    /// Without those that a reassignment is adding.
    pub(super) replicas: Vec<NodeId>,
    pub(super) is_in_flight: bool,
    has_leader: bool,
}

pub(super) type Described = BTreeMap<TopicPartition, TopicPartitionDescription>;

/// Describes the partitions of these topics, or of all. Topics that have been deleted are left out.
pub(super) async fn describe(admin: &Admin, topics: Option<Vec<std::sync::Arc<str>>>) -> Result<Described> {
    let names = match topics {
        Some(names) => names,
        None => admin.list_topics(true).await?,
    };
    let mut described = Described::new();
    if names.is_empty() {
        return Ok(described);
    }
    for topic in admin.describe_topics(&names).await? {
        let topic = match topic {
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => continue,
            topic => topic?,
        };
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
    pub(super) async fn take(admin: &Admin, sample: Duration) -> Result<Self> {
        let (up, registered) = (admin.describe_cluster().await?.brokers, registered(admin).await?);
        let (mut brokers, mut sizes) = (BTreeMap::new(), HashMap::<TopicPartition, u64>::new());
        for broker in up {
            for (partition, size) in sizes_on(admin, broker.id).await? {
                sizes.entry(partition).and_modify(|largest| *largest = size.max(*largest)).or_insert(size);
            }
            brokers.insert(broker.id, Broker::describe(admin, broker.id, broker.rack).await?);
        }
        let traffic = measure_traffic(admin, &sizes, sample).await?;
        let (mut in_flight, described) = (admin.list_reassignments().await?, describe(admin, None).await?);
        for name in described.values().flat_map(|row| &row.replicas).chain(&registered) {
            let down = Broker { id: *name, rack: None, is_up: false, is_cordoned: false, usable_bytes: None };
            brokers.entry(*name).or_insert(down);
        }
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
            survey.layout.brokers.push(plan::Broker {
                rack,
                role: if broker.is_cordoned { Role::Cordoned } else { Role::Active },
            });
        }
        let mut topic = 0;
        for (name, row) in described {
            topic += usize::from(name.partition.0 == 0);
            let reassignment = in_flight.remove(&name);
            let is_in_flight = reassignment.is_some();
            let (all, adding, removing) = reassignment
                .map_or((row.replicas, Vec::new(), Vec::new()), |one| {
                    (one.replicas, one.adding, one.removing)
                });
            let replicas: Vec<usize> = all
                .iter()
                .filter(|id| !removing.contains(id))
                .filter_map(|id| indexes.get(id).copied())
                .collect();
            let of = |values: &HashMap<TopicPartition, u64>| values.get(&name).copied().unwrap_or(0);
            survey.layout.partitions.push(plan::Partition {
                topic,
                factor: replicas.len(),
                replicas,
                bytes: of(&sizes),
                traffic: of(&traffic),
            });
            survey.has_unpreferred_leaders |=
                all.first().is_some_and(|first| row.leader != Some(*first) && row.isr.contains(first));
            let replicas = all.into_iter().filter(|id| !adding.contains(id)).collect();
            survey.partitions.push(Partition {
                name,
                replicas,
                is_in_flight,
                has_leader: row.leader.is_some(),
            });
        }
        Ok(survey)
    }

    /// Sets the roles and replication factors that a goal asks for.
    pub(super) fn apply(&mut self, goal: &Goal) -> Result<()> {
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
                for (now, partition) in self.partitions.iter().zip(&mut self.layout.partitions) {
                    let is_named = topics.contains(&*now.name.topic);
                    if is_named && partition.factor > *factor {
                        return refuse(format!(
                            "{} has {} replicas. Use kafka-reassign-partitions to remove some.",
                            now.name, partition.factor
                        ));
                    }
                    if is_named || topics.is_empty() {
                        partition.factor = partition.factor.max(*factor);
                        unknown.remove(&*now.name.topic);
                    }
                }
                if let Some(topic) = unknown.first() {
                    return Err(Error::new(ErrorKind::NotFound, format!("There is no topic {topic}.")));
                }
            }
        }
        self.check()
    }

    fn check(&mut self) -> Result<()> {
        let totals = self.layout.totals();
        for ((broker, planned), total) in self.brokers.iter().zip(&mut self.layout.brokers).zip(totals) {
            if !broker.is_up && planned.role != Role::Draining {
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
        if let Some((with, without)) =
            active().find(|broker| broker.rack.is_some()).zip(active().find(|broker| broker.rack.is_none()))
        {
            return refuse(format!(
                "Broker {} has a broker.rack and broker {} has none. Set it on all or on none.",
                with.id, without.id
            ));
        }
        for (now, partition) in self.partitions.iter().zip(&self.layout.partitions) {
            if !now.has_leader {
                return refuse(format!(
                    "{} has no leader, so its records cannot be copied. Start one of its brokers, or delete the topic.",
                    now.name
                ));
            }
            let candidates = self.layout.candidates(partition);
            if candidates < partition.factor {
                return refuse(format!(
                    "{} needs {} replicas, and only {candidates} brokers would be available.",
                    now.name, partition.factor
                ));
            }
        }
        Ok(())
    }

    /// Refuses a layout in which a broker grows by more than its free space.
    pub(super) fn check_space(&self, target: &Layout) -> Result<()> {
        for (broker, (before, after)) in
            self.brokers.iter().zip(self.layout.totals().into_iter().zip(target.totals()))
        {
            let growth = after.bytes.saturating_sub(before.bytes);
            if let Some(usable) = broker.usable_bytes.filter(|usable| growth > *usable) {
                return refuse(format!(
                    "Broker {} would get {} MiB more, and has {} MiB free.",
                    broker.id,
                    growth >> 20,
                    usable >> 20
                ));
            }
        }
        Ok(())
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

impl Broker {
    async fn describe(admin: &Admin, id: NodeId, rack: Option<String>) -> Result<Self> {
        let configs = admin.describe_broker_configs(id, &[CORDONED]).await?;
        let cordoned = configs
            .into_iter()
            .find(|entry| entry.name == CORDONED)
            .and_then(|entry| entry.value)
            .unwrap_or_default();
        let mut volumes = admin.describe_volumes(id).await?;
        volumes.retain(|volume| {
            volume.error.is_none()
                && !cordoned.split(',').any(|dir| ["*", &volume.path].contains(&dir.trim()))
        });
        let usable_bytes = volumes.iter().map(|volume| volume.usable_bytes.map(i64::unsigned_abs)).sum();
        Ok(Self { id, rack, is_up: true, is_cordoned: volumes.is_empty(), usable_bytes })
    }
}

/// Estimates bytes per second from the growth of each end offset and the average size of a record. Retention does not distort that.
async fn measure_traffic(
    admin: &Admin,
    sizes: &HashMap<TopicPartition, u64>,
    sample: Duration,
) -> Result<HashMap<TopicPartition, u64>> {
    if sample.is_zero() {
        return Ok(HashMap::new());
    }
    let described = describe(admin, None).await?;
    let led: Vec<_> = described
        .iter()
        .filter(|(name, row)| row.leader.is_some() && sizes.get(name).is_some_and(|size| *size > 0))
        .collect();
    if led.is_empty() {
        return Ok(HashMap::new());
    }
    let list = async |spec: OffsetSpec| {
        let listed = admin
            .list_offsets(&led.iter().map(|(name, _)| ((*name).clone(), spec)).collect::<Vec<_>>())
            .await?;
        Ok::<_, Error>(
            listed
                .into_iter()
                .filter_map(|(name, listed)| Some((name, listed.ok()?.offset.0)))
                .collect::<HashMap<_, _>>(),
        )
    };
    let (start, first, since) =
        (list(OffsetSpec::Earliest).await?, list(OffsetSpec::Latest).await?, Instant::now());
    tokio::time::sleep(sample).await;
    let (last, seconds) = (list(OffsetSpec::Latest).await?, since.elapsed().as_secs_f64());
    let rate = |(name, last): (TopicPartition, i64)| {
        let record_bytes = *sizes.get(&name)? as f64 / (first.get(&name)? - start.get(&name)?).max(1) as f64;
        let rate = (last - first.get(&name)?) as f64 * record_bytes / seconds;
        Some((name, rate as u64))
    };
    Ok(last.into_iter().filter_map(rate).collect())
}
