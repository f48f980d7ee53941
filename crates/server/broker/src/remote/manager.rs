//! The rounds of tiered storage: every `remote.log.manager.task.interval.ms`, each replica applies retention,
//! and each leader starts the tasks that its partition needs. A round never waits for the store.

use std::collections::BTreeMap;

use base::config::remote::METADATA_TOPIC;
use base::ids::PartitionIndex;

use super::metadata_cache::metadata_partition;
use super::{Activity, Context, Failure, Kind, Replica, lock};
use crate::partition::TopicIdPartition;

/// The minimum interval between two rounds.
const PAUSE_MS: i64 = 100;
/// The interval while the metadata topic is missing or a topic is being restored.
const URGENT_INTERVAL_MS: i64 = 500;

/// Runs rounds for the lifetime of the broker.
pub(super) async fn run(context: Context) {
    loop {
        let due = context.tiers.due.listen();
        let is_urgent = context.begin_round();
        let interval_ms = context.broker.config().remote_log_manager_task_interval_ms.min(if is_urgent {
            URGENT_INTERVAL_MS
        } else {
            i64::MAX
        });
        let next = context.now().mono.plus_ms(interval_ms);
        context.clock.sleep_ms(PAUSE_MS.min(interval_ms)).await;
        context.clock.until(next, due).await;
    }
}

impl Context {
    /// Returns whether the next round should follow soon.
    fn begin_round(&self) -> bool {
        let (tiers, config) = (&self.tiers, self.broker.config());
        let count = |count: i32| usize::try_from(count).unwrap_or(1);
        *lock(&tiers.downloads_max) =
            (count(config.remote_log_reader_threads), count(config.remote_log_reader_max_pending_tasks));
        lock(&tiers.cache).expire(tiers.settings.cache_retention_ms, self.now().mono);
        let (mut tiered, mut rounds) = (BTreeMap::new(), BTreeMap::<PartitionIndex, Vec<Replica>>::new());
        for handle in self.broker.partitions().into_iter().filter(|handle| !handle.shared.is_offline()) {
            if handle.shared.reader().tiering().is_some() {
                tiered.insert(handle.shared.replica(), Replica::new(handle));
            } else if *handle.shared.topic == *METADATA_TOPIC && handle.shared.leads() {
                rounds.entry(handle.shared.index).or_default();
            }
        }
        let leads = |partition: &TopicIdPartition| {
            tiered.get(partition).is_some_and(|replica| replica.shared().leads())
        };
        lock(&self.limits.reconcile_at).retain(|partition, _| leads(partition));
        lock(&tiers.starts).retain(|partition, _| tiered.contains_key(partition) && !leads(partition));
        lock(&tiers.failures).retain(|(partition, kind), _| match kind {
            Kind::ReadMetadata | Kind::Download => tiered.contains_key(partition),
            Kind::StartFollower => tiered.contains_key(partition) && !leads(partition),
            Kind::Upload | Kind::Delete | Kind::Reconcile => leads(partition),
        });
        if tiered.is_empty() && rounds.is_empty() {
            return false;
        }
        let shape = self.metadata_shape();
        let Ok((_, count)) = shape else {
            tiered
                .values()
                .for_each(|replica| tiers.record_outcome(replica.shared(), Kind::ReadMetadata, &shape));
            return true;
        };
        let is_restoring = tiered
            .values()
            .any(|replica| replica.shared().reader().tiering().is_some_and(|tiering| tiering.is_restoring));
        tiered.into_iter().for_each(|(partition, replica)| {
            rounds.entry(metadata_partition(partition, count)).or_default().push(replica)
        });
        for (index, replicas) in rounds {
            tiers.spawn_once(Activity::Round(index), move |context| async move {
                context.round(index, replicas).await
            });
        }
        is_restoring
    }

    async fn round(&self, index: PartitionIndex, replicas: Vec<Replica>) {
        let mut caught_up = self.catch_up(index).await;
        if caught_up.is_err() {
            // Most often the partition's leader has just changed.
            self.back_off(1).await;
            caught_up = self.catch_up(index).await;
        }
        for replica in replicas {
            self.tiers.record_outcome(replica.shared(), Kind::ReadMetadata, &caught_up);
            if let Err(failure) = self.apply_retention(&replica).await {
                tracing::debug!(partition = %replica.shared().name(), %failure, "retention is skipped");
            }
            if caught_up.is_ok() && replica.check_leads(&self.broker).is_ok() {
                self.start_leader_tasks(replica);
            }
        }
        if caught_up.is_ok() {
            self.tiers.spawn_once(Activity::Cleanup(index), move |context| async move {
                context.clean_up(index).await
            });
        }
    }

    fn start_leader_tasks(&self, replica: Replica) {
        let (tiers, partition) = (&self.tiers, replica.shared().replica());
        let [uploading, deleting, reconciling] = [(); 3].map(|()| replica.clone());
        tiers.spawn_once(Activity::Of(partition, Kind::Upload), move |context| async move {
            context.upload_all(&uploading).await
        });
        tiers.spawn_once(Activity::Of(partition, Kind::Delete), move |context| async move {
            context.tiers.record_outcome(
                deleting.shared(),
                Kind::Delete,
                &context.delete_expired(&deleting).await,
            );
        });
        if self.is_reconciliation_due(&replica) {
            tiers.spawn_once(Activity::Of(partition, Kind::Reconcile), move |context| async move {
                context.tiers.record_outcome(
                    reconciling.shared(),
                    Kind::Reconcile,
                    &context.reconcile(&reconciling).await,
                );
            });
        }
    }

    pub(super) async fn apply_retention(&self, replica: &Replica) -> Result<(), Failure> {
        let (remote, shared) = (self.remote_log(replica.shared())?, replica.handle.shared.clone());
        if !shared.reader().is_tiered_retention_due(&remote, shared.leads(), self.now())? {
            return Ok(());
        }
        let log_start = shared.reader().ends().log_start;
        let leads = move || shared.leads();
        replica.visit(move |log, now| log.apply_tiered_retention(&remote, leads(), now)).await?;
        if replica.shared().reader().ends().log_start != log_start {
            replica.shared().wake_all();
        }
        Ok(())
    }
}
