//! Balances at intervals, and replaces the replicas of brokers that stay down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use base::config::Properties;
use base::ids::NodeId;
use client::admin::Admin;

use super::{DEFAULT_THROTTLE, Goal, Plan, cluster_layout, parse_rate};
use crate::{Error, Result, take_flag};

const MAX_SAMPLE: Duration = Duration::from_secs(30);

/// The continuous balancer of one broker. Only that of the running broker with the lowest id acts.
#[derive(Clone, Debug)]
pub struct Balancer {
    interval: Duration,
    lost_timeout: Duration,
    throttle: u64,
    down_since: BTreeMap<NodeId, Instant>,
    /// Whether the reassignments in progress are its own.
    is_executing: bool,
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
            is_executing: false,
        }))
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
        let up: BTreeSet<NodeId> =
            admin.describe_cluster().await?.brokers.iter().map(|broker| broker.id).collect();
        let down: BTreeSet<NodeId> =
            cluster_layout::registered(admin).await?.into_iter().filter(|id| !up.contains(id)).collect();
        self.down_since.retain(|id, _| down.contains(id));
        down.iter().for_each(|id| _ = self.down_since.entry(*id).or_insert_with(Instant::now));
        if up.first() != Some(&own)
            || self.down_since.values().any(|since| since.elapsed() < self.lost_timeout)
        {
            return Ok(());
        }
        let plan = Plan::new(admin, &Goal::Drain(down), MAX_SAMPLE.min(self.interval / 10)).await?;
        // An operator's reassignment keeps its throttle, unless it waits for a lost broker.
        if plan.is_resumed() && !self.is_executing && self.down_since.is_empty()
            || plan.moves().is_empty() && !self.is_executing
        {
            return Ok(());
        }
        let lost: Vec<i32> = self.down_since.keys().map(|id| id.0).collect();
        log(&format!(
            "reassigning {} partitions, {} bytes to copy, lost brokers {lost:?}",
            plan.moves().len(),
            plan.bytes()
        ));
        self.is_executing = true;
        plan.execute(admin, self.throttle, |_| {}).await?;
        self.is_executing = false;
        log("the cluster is balanced");
        Ok(())
    }
}
