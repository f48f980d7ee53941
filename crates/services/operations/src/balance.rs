//! Moves replicas between brokers: balancing, decommissioning and raising a replication factor.
//!
//! The balancer uses only Kafka's admin APIs and stores no plan, so an interrupted run is resumed by planning again.
//! `cluster_layout` reads the cluster, `target` and `plan` choose the new layout, and `execute` runs the moves under a
//! `throttle`.
//!
//! Invariant: a replica that has records is removed only by a reassignment, which the controller completes after the new
//! replicas are in sync.

mod cluster_layout;
mod continuous;
mod execute;
mod plan;
mod recreate;
mod space;
mod target;
mod throttle;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::admin::{Admin, ConfigChange, ResourceType};
use serde::Serialize;

use crate::{Error, ErrorKind, Result};
use cluster_layout::Survey;
pub use continuous::Balancer;
pub use execute::{Progress, cancel};
use plan::Role;
use space::CORDONED;
use target::Target;

/// The default limit of each broker's replication traffic for moves, in bytes per second.
pub const DEFAULT_THROTTLE: u64 = 50 << 20;

/// The most partitions that one error lists.
const OBSTACLES_SHOWN: usize = 10;

/// What a plan must achieve.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Goal {
    /// Even out bytes, traffic, replicas and leaders.
    Balance,
    /// Move all replicas off these brokers, and even out the others.
    Drain(BTreeSet<NodeId>),
    /// Add replicas, and move nothing else.
    Replicate {
        /// The replication factor to reach.
        factor: usize,
        /// The topics; all of them, internal ones included, if it is empty.
        topics: BTreeSet<String>,
    },
}

/// The reassignments that reach a [`Goal`].
#[derive(Debug)]
pub struct Plan {
    survey: Survey,
    target: Target,
}

/// What a [`Plan`] changes.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PlanReport {
    /// The load of each broker.
    pub brokers: Vec<BrokerChange>,
    /// The reassignments.
    pub moves: Vec<PlannedMove>,
    /// The number of replicas that the moves add.
    pub new_replicas: usize,
    /// The bytes that the moves copy.
    pub bytes: u64,
    /// Why some partitions cannot be moved.
    pub left_out: Vec<String>,
    /// The number of moves that are in flight already.
    pub in_progress: usize,
}

/// A broker before and after a plan.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct BrokerChange {
    /// The broker's node id.
    pub id: i32,
    /// The broker's `broker.rack`.
    pub rack: Option<String>,
    /// `active`, `cordoned` or `draining`.
    pub state: &'static str,
    /// The broker's present load.
    pub before: Load,
    /// The broker's load after the plan.
    pub after: Load,
}

/// What a broker holds and receives.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Load {
    /// The number of replicas on the broker.
    pub replicas: u64,
    /// The number of partitions whose preferred leader it is.
    pub leaders: u64,
    /// The total size of the broker's replicas.
    pub bytes: u64,
    /// The rate at which those replicas are written.
    pub bytes_per_second: u64,
}

/// The reassignment of one partition.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PlannedMove {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The brokers of the present replicas.
    pub from: Vec<i32>,
    /// The brokers of the planned replicas.
    pub to: Vec<i32>,
    /// The bytes to copy.
    pub bytes: u64,
}

impl Plan {
    /// Plans from the cluster's current state. Traffic is measured for the duration of `sample`, unless that is zero.
    ///
    /// # Errors
    /// The cluster cannot be described, or the goal cannot be reached safely. The message says why. A plan that replaces lost
    /// replicas is not refused for the partitions that it must leave out, as long as it moves others.
    pub async fn new(admin: &Admin, goal: &Goal, sample: Duration) -> Result<Self> {
        let plan = Self::closest(admin, goal, &BTreeSet::new(), sample).await?;
        if !plan.survey.needs_repair() || plan.moves().is_empty() {
            refuse(&plan.target.obstacles)?;
        }
        Ok(plan)
    }

    /// Plans as much of the goal as is possible. While there are `absent` brokers, which are down and keep their
    /// replicas, the plan only repairs and does not balance.
    async fn closest(
        admin: &Admin,
        goal: &Goal,
        absent: &BTreeSet<NodeId>,
        sample: Duration,
    ) -> Result<Self> {
        let mut survey = Survey::take(admin, sample).await?;
        survey.apply(goal, absent)?;
        let target = target::find(&survey, absent.is_empty() && !matches!(goal, Goal::Replicate { .. }));
        Ok(Self { survey, target })
    }

    /// Whether there is nothing to move, to wait for or to elect.
    pub fn is_empty(&self) -> bool {
        self.moves().is_empty() && !self.survey.has_unpreferred_leaders
    }

    /// Whether reassignments were in progress when the plan was made.
    pub fn is_resumed(&self) -> bool {
        self.survey.partitions.iter().any(|partition| partition.is_in_flight)
    }

    /// The bytes that the moves copy.
    pub fn bytes(&self) -> u64 {
        self.moves().iter().map(execute::Move::bytes).sum()
    }

    /// The brokers before and after, the moves, and their totals.
    pub fn report(&self) -> PlanReport {
        let before = self.survey.layout.totals();
        let after = self.target.layout.totals();
        let brokers = self.survey.brokers.iter().enumerate().map(|(index, broker)| {
            let state = match self.target.layout.brokers[index].role {
                Role::Active => "active",
                Role::Cordoned => "cordoned",
                Role::Draining => "draining",
            };
            let totals = |totals: &plan::Totals| Load {
                replicas: totals.replicas,
                leaders: totals.leaders,
                bytes: totals.bytes,
                bytes_per_second: totals.traffic,
            };
            BrokerChange {
                id: broker.id.0,
                rack: broker.rack.clone(),
                state,
                before: totals(&before[index]),
                after: totals(&after[index]),
            }
        });

        let moves = self.moves();
        let ids = |ids: &[NodeId]| ids.iter().map(|id| id.0).collect();
        let rows = moves.iter().map(|planned| PlannedMove {
            topic: planned.partition.topic.to_string(),
            partition: planned.partition.partition.0,
            from: ids(&planned.from),
            to: ids(&planned.to),
            bytes: planned.bytes(),
        });

        PlanReport {
            brokers: brokers.collect(),
            moves: rows.collect(),
            new_replicas: moves.iter().map(|planned| planned.added().count()).sum::<usize>(),
            bytes: self.bytes(),
            left_out: self.target.obstacles.clone(),
            in_progress: moves.iter().filter(|planned| planned.is_in_flight).count(),
        }
    }

    /// Runs the moves, elects the preferred leaders and removes the throttle. `throttle` is in bytes per second; 0 is no limit.
    ///
    /// # Errors
    /// The moves were cancelled, cannot finish, or were refused; those in flight continue. Or all others have finished, and
    /// the message lists the partitions that were left out.
    pub async fn execute(&self, admin: &Admin, throttle: u64, report: impl FnMut(&Progress)) -> Result<()> {
        self.check_throttle(throttle)?;
        let left_out = execute::run(admin, self.moves(), throttle, report, || true).await?;
        refuse(&[self.target.obstacles.clone(), left_out].concat())
    }

    /// Refuses a throttle under which a replica could never catch up, unless that would hold up a repair.
    fn check_throttle(&self, throttle: u64) -> Result<()> {
        match self.moves().iter().find_map(|planned| planned.outruns(throttle)) {
            Some(reason) if !self.survey.needs_repair() => Err(Error::invalid(reason)),
            _ => Ok(()),
        }
    }

    /// Returns a move for each partition whose replicas change or whose reassignment is in flight. A partition without
    /// a leader cannot be copied, and gets none.
    fn moves(&self) -> Vec<execute::Move> {
        let (survey, id) = (&self.survey, |broker: &usize| self.survey.brokers[*broker].id);

        // `current` is the partition as the cluster has it. `submitted` has the replicas that it will have once a
        // reassignment in flight ends, and `target` has those of this plan.
        let rows =
            survey.partitions.iter().zip(&survey.layout.partitions).zip(&self.target.layout.partitions);
        let moves = rows.enumerate().filter_map(|(index, ((current, submitted), target))| {
            let to: Vec<NodeId> = target.replicas.iter().map(id).collect();
            let recreated =
                target.replicas.iter().filter(|broker| self.target.recreated.contains(&(index, **broker)));
            let recreated: Vec<NodeId> = recreated.map(id).collect();

            // A log directory is named only for a broker that has several to choose from.
            let directories =
                target.replicas.iter().filter(|broker| survey.brokers[**broker].directories.len() > 1);
            let directories = directories.filter_map(|broker| {
                Some((id(broker), self.target.directories.get(&(index, *broker))?.clone()))
            });

            let is_changed = current.is_in_flight || to != current.replicas || !recreated.is_empty();
            (current.has_leader && is_changed).then(|| execute::Move {
                partition: current.name.clone(),
                from: current.replicas.clone(),
                to,
                recreated,
                directories: directories.collect(),
                size: target.bytes,
                traffic: target.traffic,
                is_repair: survey.has_lost_replica(index),
                is_in_flight: current.is_in_flight,
                is_submitted: current.is_in_flight && submitted.replicas == target.replicas,
            })
        });
        moves.collect()
    }
}

/// Fails with a line for each of the first obstacles, if there are any.
fn refuse(obstacles: &[String]) -> Result<()> {
    let mut lines: Vec<String> = obstacles.iter().take(OBSTACLES_SHOWN).cloned().collect();
    if obstacles.len() > lines.len() {
        lines.push(format!("{} more partitions cannot be moved.", obstacles.len() - lines.len()));
    }
    if lines.is_empty() { Ok(()) } else { Err(Error::new(ErrorKind::Conflict, lines.join("\n"))) }
}

/// Drains brokers and unregisters them. `plan` is that of [`Goal::Drain`] for the same brokers.
///
/// # Errors
/// Those of [`Plan::execute`]. The brokers then stay cordoned, so that they get no new replicas.
pub async fn decommission(
    admin: &Admin,
    brokers: &BTreeSet<NodeId>,
    plan: Plan,
    throttle: u64,
    mut report: impl FnMut(&Progress),
) -> Result<()> {
    let goal = Goal::Drain(brokers.clone());
    plan.check_throttle(throttle)?;

    // Cordoning all log directories (`*`) keeps new replicas off the brokers.
    set_cordon(admin, brokers, ConfigChange::Set("*".to_owned())).await?;
    plan.execute(admin, throttle, &mut report).await?;

    // A topic may have been created between the plan and the cordon, so the brokers are drained until they are empty.
    while !cluster_layout::replicas_on(admin, brokers).await?.is_empty() {
        // A sample time of zero plans without measuring the write traffic.
        Plan::new(admin, &goal, Duration::ZERO).await?.execute(admin, throttle, &mut report).await?;
    }

    // The cordon is removed first, because it would outlive the registration and apply to the next broker with this
    // id.
    set_cordon(admin, brokers, ConfigChange::Delete).await?;
    for id in brokers {
        match admin.cluster().retry("unregistering a broker", || admin.unregister_broker(*id)).await {
            Err(error) if error.code() != Some(ErrorCode::BROKER_ID_NOT_REGISTERED) => {
                return Err(error.into());
            }

            // A broker that is not registered needs no unregistering, so that error counts as success.
            _ => {}
        }
    }

    match cluster_layout::replicas_on(admin, brokers).await?.first() {
        None => Ok(()),
        Some(partition) => Err(Error::new(
            ErrorKind::Conflict,
            format!(
                "{partition} was created on a broker just before it was unregistered. Restart the broker, and decommission it again."
            ),
        )),
    }
}

/// Changes `cordoned.log.dirs` of those of the brokers that are running, if the cluster has that feature.
async fn set_cordon(admin: &Admin, brokers: &BTreeSet<NodeId>, change: ConfigChange) -> Result<()> {
    let changes = [(CORDONED.to_owned(), change)];
    for broker in admin.describe_cluster().await?.brokers.iter().filter(|broker| brokers.contains(&broker.id))
    {
        match admin.alter_config(ResourceType::Broker, &broker.id.to_string(), &changes).await {
            Err(error) if error.code() != Some(ErrorCode::INVALID_CONFIG) => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Parses a rate such as `50MiB`, `200 MB/s` or `1000000` as bytes per second.
///
/// # Errors
/// The text is not a whole number with a known unit.
pub fn parse_rate(text: &str) -> Result<u64> {
    let lower = text.trim().to_lowercase();
    let lower = lower.trim_end_matches("/s");
    let (number, unit) =
        lower.split_at(lower.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(lower.len()));
    let units = BTreeMap::from([
        ("", 1),
        ("b", 1),
        ("kb", 1_000),
        ("mb", 1_000_000),
        ("gb", 1_000_000_000),
        ("kib", 1 << 10),
        ("mib", 1 << 20),
        ("gib", 1 << 30),
    ]);

    let rate = number
        .parse::<i64>()
        .ok()
        .zip(units.get(unit.trim()))
        .and_then(|(number, unit)| number.checked_mul(*unit));
    rate.map(i64::unsigned_abs)
        .ok_or_else(|| Error::invalid(format!("'{text}' is not a rate such as 50MiB, 200MB or 1000000.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates() {
        for (text, rate) in [("0", 0), ("1000", 1000), ("50MiB", 50 << 20), (" 2 mb/s", 2_000_000)] {
            assert_eq!(parse_rate(text), Ok(rate));
        }
        for text in ["", "-1", "1.5MB", "5Mbit", "MiB", "99999999999GiB"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
    }
}
