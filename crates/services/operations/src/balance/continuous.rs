//! Balances at intervals, and replaces the replicas of failed log directories and of brokers that stay down.
//!
//! Invariant: a round is recorded in the cluster's configs from before its first move until its throttles are removed. So a
//! broker that restarts in between finishes or reverts its round, and another one finishes it if that broker stays down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use base::config::Properties;
use base::config::balancer_records::ROUND;
use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{Admin, ConfigChange, ResourceType};

use super::{DEFAULT_THROTTLE, Goal, Plan, cluster_layout, execute, parse_rate, recreate, refuse, throttle};
use crate::{Error, Result, take_flag};

const MAX_SAMPLE: Duration = Duration::from_secs(30);

/// The continuous balancer of one broker. Only the balancer of the running broker with the lowest id starts rounds.
#[derive(Clone, Debug)]
pub struct Balancer {
    interval: Duration,
    lost_timeout: Duration,
    throttle: u64,
    down_since: BTreeMap<NodeId, Instant>,
    /// The partitions that this balancer is moving in a round that has not ended.
    executing: Option<Vec<TopicPartition>>,
}

impl Balancer {
    /// Reads `enable`, `interval.ms`, `lost.broker.timeout.ms` and `throttle`. Returns `None` unless it is enabled.
    ///
    /// # Errors
    /// An unknown setting or an invalid value.
    pub fn configure(mut properties: Properties) -> Result<Option<Self>> {
        let is_enabled = take_flag(&mut properties, "enable")?.unwrap_or(false);
        let mut duration = |name: &str, default_ms: u32| match properties
            .remove(name)
            .map_or(Ok(default_ms), |text| text.trim().parse())
        {
            Ok(ms @ 1..) => Ok(Duration::from_millis(ms.into())),
            _ => Err(Error::invalid(format!("{name} must be a positive number of milliseconds."))),
        };
        let (interval, lost_timeout) =
            (duration("interval.ms", 300_000)?, duration("lost.broker.timeout.ms", 900_000)?);
        let throttle =
            properties.remove("throttle").map_or(Ok(DEFAULT_THROTTLE), |text| parse_rate(&text))?;

        if let Some(name) = properties.keys().next() {
            return Err(Error::invalid(format!(
                "{name} is not one of enable, interval.ms, lost.broker.timeout.ms and throttle."
            )));
        }
        Ok(is_enabled.then_some(Self {
            interval,
            lost_timeout,
            throttle,
            down_since: BTreeMap::new(),
            executing: None,
        }))
    }

    /// Takes the settings of `other`, and keeps this balancer's observations of the cluster.
    pub fn reconfigure(&mut self, other: &Self) {
        self.interval = other.interval;
        self.lost_timeout = other.lost_timeout;
        self.throttle = other.throttle;
    }

    /// Whether the last round failed, and may have left moves in flight.
    pub fn is_interrupted(&self) -> bool {
        self.executing.is_some()
    }

    /// Reverts the moves that a failed round left in flight, and removes their throttle.
    ///
    /// # Errors
    /// Those of [`cancel`](super::cancel).
    pub async fn revert(self, admin: &Admin) -> Result<()> {
        let own = BTreeSet::from_iter(self.executing.into_iter().flatten());
        execute::cancel_where(admin, |partition| own.contains(partition)).await.map(drop)
    }

    /// Reverts the moves of the round that the broker `own` has left unfinished, also before a restart.
    ///
    /// # Errors
    /// Those of [`cancel`](super::cancel).
    pub async fn revert_unfinished(admin: &Admin, own: NodeId) -> Result<()> {
        if unfinished_rounds(admin).await?.contains(&own) {
            let marked = throttle::marked_moves(admin).await?;
            execute::cancel_where(admin, |partition| marked.contains(partition)).await?;
            record_rounds(admin, &[own], ConfigChange::Delete).await?;
        }
        Ok(())
    }

    /// The time between two rounds.
    pub fn interval(&self) -> Duration {
        self.interval
    }

    /// Runs one round as the broker `own`, and tells `log` what it does.
    ///
    /// # Errors
    /// Those of [`Plan::new`] and [`Plan::execute`].
    pub async fn round(&mut self, admin: &Admin, own: NodeId, log: impl Fn(&str)) -> Result<()> {
        self.round_while(admin, own, log, || true).await
    }

    /// Runs one round like [`Balancer::round`]. Once `is_enabled` returns false, the round reverts its moves in flight
    /// and ends.
    ///
    /// # Errors
    /// Those of [`Plan::new`] and [`Plan::execute`]. The partitions that it had to leave out are listed after it has moved
    /// all others.
    pub async fn round_while(
        &mut self,
        admin: &Admin,
        own: NodeId,
        log: impl Fn(&str),
        is_enabled: impl Fn() -> bool,
    ) -> Result<()> {
        let up: BTreeSet<NodeId> =
            admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).collect();
        let down: BTreeSet<NodeId> =
            cluster_layout::registered(admin).await?.into_iter().filter(|id| !up.contains(id)).collect();
        self.down_since.retain(|id, _| down.contains(id));
        for id in &down {
            self.down_since.entry(*id).or_insert_with(Instant::now);
        }

        // A broker acts if it has the lowest id, or if it must finish a round of its own. `own` is this broker's id,
        // and `unfinished` has the brokers whose round is recorded and which are this one or down.
        let mut unfinished = unfinished_rounds(admin).await?;
        unfinished.retain(|id| *id == own || !up.contains(id));
        if up.first() != Some(&own) && !unfinished.contains(&own) {
            return Ok(());
        }

        // A broker that has been down for the timeout is lost, and is drained. Until then it is absent, and keeps its
        // replicas.
        let (lost, absent): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            down.iter().partition(|id| self.down_since[id].elapsed() >= self.lost_timeout);

        // `sample` is the time for which the plan measures the write traffic: at most a tenth of the interval between
        // rounds.
        let (lost_ids, sample) =
            (Vec::from_iter(lost.iter().map(|id| id.0)), MAX_SAMPLE.min(self.interval / 10));
        let goal = Goal::Drain(lost);
        // Planning is abandoned if a broker fails meanwhile, because requests to it would be retried until they time
        // out.
        let plan = tokio::select! {
            plan = Plan::closest(admin, &goal, &absent, sample) => plan?,
            () = execute::until_any_down(admin, &up) => return Ok(()),
        };

        let (moves, mut obstacles) = (plan.moves(), plan.target.obstacles.clone());
        // Lost replicas are always repaired. Other moves wait while a broker is absent, and while an operator's
        // reassignment is in flight (`is_resumed`), which keeps its own throttle. With an unfinished round, the
        // reassignments in flight are taken to be that round's, and are continued.
        let needs_repair = moves.iter().any(|planned| planned.is_repair);
        let has_other_work = !unfinished.is_empty() || (!moves.is_empty() && !plan.is_resumed());
        let is_due = needs_repair || (absent.is_empty() && has_other_work);
        if is_due && is_enabled() {
            log(&format!(
                "reassigning {} partitions, {} bytes to copy, lost brokers {lost_ids:?}",
                moves.len(),
                plan.bytes()
            ));

            // This broker's round is recorded by a marker config. The markers of the rounds that it takes over are
            // deleted together with its own.
            record_rounds(admin, &[own], recreate::present()).await?;
            unfinished.retain(|id| *id != own);
            unfinished.push(own);
            self.executing = Some(moves.iter().map(|planned| planned.partition.clone()).collect());
            obstacles.extend(execute::run(admin, moves, self.throttle, |_| {}, &is_enabled).await?);
            self.executing = None;
            record_rounds(admin, &unfinished, ConfigChange::Delete).await?;

            if !is_enabled() {
                log("disabled: its moves in flight were reverted");
            } else if obstacles.is_empty() {
                log("the cluster is balanced");
            }
        }
        refuse(&obstacles)
    }
}

/// Returns the brokers whose round has begun and not ended.
async fn unfinished_rounds(admin: &Admin) -> Result<Vec<NodeId>> {
    let configs = admin.describe_config(ResourceType::Broker, "", false).await?;
    Ok(configs.iter().filter_map(|entry| entry.name.strip_prefix(ROUND)?.parse().ok().map(NodeId)).collect())
}

async fn record_rounds(admin: &Admin, brokers: &[NodeId], change: ConfigChange) -> Result<()> {
    let changes: Vec<_> = brokers.iter().map(|id| (format!("{ROUND}{id}"), change.clone())).collect();
    Ok(admin.alter_config(ResourceType::Broker, "", &changes).await?)
}
