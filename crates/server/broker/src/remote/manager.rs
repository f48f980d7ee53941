//! The rounds of tiered storage: every `remote.log.manager.task.interval.ms`, each replica applies retention,
//! and each leader starts the tasks that its partition needs. A round never waits for the store.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use base::config::tiered_storage::METADATA_TOPIC;
use base::ids::PartitionIndex;

use super::metadata_cache::metadata_partition;
use super::partition_state::Role;
use super::scrub::Scope;
use super::{Activity, Context, Failure, Kind, Replica};
use crate::repair_state::Repair;
use crate::shard::Closed;

/// The minimum interval between two rounds.
const PAUSE_MS: i64 = 100;
/// The interval while the metadata topic is missing, or a partition takes no records.
const URGENT_INTERVAL_MS: i64 = 500;
/// Requests cost money, so a check that finds the store in order is repeated only after this many intervals.
const IDLE_INTERVALS: i64 = 10;

/// Runs rounds for the lifetime of the broker.
pub(super) async fn run(context: Context) {
    loop {
        let due = context.tiers.due.listen();
        let is_urgent = context.begin_round();
        let mut interval_ms = context.broker.config().remote_log_manager_task_interval_ms;
        if is_urgent {
            interval_ms = interval_ms.min(URGENT_INTERVAL_MS);
        }

        let next = context.now().mono.plus_ms(interval_ms);
        context.clock.sleep_ms(PAUSE_MS.min(interval_ms)).await;
        context.clock.until(next, due).await;
    }
}

impl Replica {
    pub(super) fn is_restoring(&self) -> bool {
        self.shared().write_state().is(Closed::Restoring)
    }

    /// Returns whether this is a leader that takes no records before it has compared its log end with the store.
    pub(super) fn is_closed(&self) -> bool {
        let state = self.shared().write_state();
        state.awaits_log_end_check() || (state.leads && state.is(Closed::Restoring))
    }
}

impl Context {
    /// Starts the tasks of one round. Returns whether the next round should follow soon.
    fn begin_round(&self) -> bool {
        let (tiers, config) = (&self.tiers, self.broker.config());
        let count = |count: i32| usize::try_from(count).unwrap_or(1);
        *tiers.downloads_max.lock() =
            (count(config.remote_log_reader_threads), count(config.remote_log_reader_max_pending_tasks));
        tiers.cache.lock().expire(tiers.settings.cache_retention_ms, self.now().mono);

        // Each partition of the metadata topic has its own round. One that this broker leads has a round even without
        // replicas, for its cleanup.
        let mut tiered = BTreeMap::new();
        let mut rounds = BTreeMap::<PartitionIndex, Vec<Replica>>::new();
        for handle in self.broker.partitions().into_iter().filter(|handle| !handle.shared.is_offline()) {
            if handle.shared.reader().tiering().is_some() {
                tiered.insert(handle.shared.replica(), Replica::new(handle));
            } else if *handle.shared.topic == *METADATA_TOPIC && handle.shared.leads() {
                rounds.entry(handle.shared.index).or_default();
            }
        }

        // State that belongs to a role that this broker no longer has is dropped.
        tiers.partitions.apply_roles(|partition| match tiered.get(partition) {
            Some(replica) if replica.shared().leads() => Role::Leader,
            Some(_) => Role::Follower,
            None => Role::Removed,
        });

        // The number of led partitions stretches the interval between the sweeps of each.
        self.limits
            .led_count
            .store(tiered.values().filter(|replica| replica.shared().leads()).count(), Relaxed);

        // Failures are forgotten for the cleanups that this broker no longer runs. Only the unfenced broker with the
        // lowest id reviews the topic folders.
        tiers.cleanup_failures.lock().retain(|activity, _| match activity {
            Activity::Cleanup(index) => rounds.contains_key(index),
            Activity::ReviewTopicFolders => self.broker.is_among_first_brokers(1),
            _ => true,
        });

        self.start_topic_tasks();

        // The next round follows soon only while the metadata topic is missing after a restore. `metadata_shape`
        // starts to create it.
        if tiered.is_empty() && rounds.is_empty() {
            // Backups need the metadata topic, and must continue after a restore that brings back no tiered topic.
            return self.broker.image().topic_by_name(storage::remote::Owner::RESTORE_TOPIC).is_some()
                && self.metadata_shape().is_err();
        }

        // These leaders take no records until their check is done, so it does not wait for the metadata topic.
        let closed: Vec<_> = tiered.values().filter(|replica| replica.is_closed()).collect();
        for replica in &closed {
            self.start(replica, Kind::CheckLogEnd, |context, replica| async move {
                context.check_log_end(&replica).await
            });
        }
        let has_closed = !closed.is_empty();

        // The shape is the metadata topic's id and partition count. It is an error while the topic is missing.
        let shape = self.metadata_shape();
        let Ok((_, count)) = shape else {
            for replica in tiered.values() {
                tiers.record_outcome(replica.shared(), Kind::ReadMetadata, &shape);
            }
            return true;
        };

        let is_restoring = tiered.values().any(Replica::is_restoring);
        let replicas: Vec<_> = tiered.values().cloned().collect();

        // `spawn_once` starts no second task for an activity. After a success, the check of the store's owner skips
        // the next rounds.
        tiers.spawn_once(Activity::CheckOwner, move |context| async move {
            let owns = context.check_owner().await;
            if owns.is_ok() {
                context.set_idle(Activity::CheckOwner);
            }
            for replica in &replicas {
                context.tiers.record_outcome(replica.shared(), Kind::CheckOwner, &owns);
            }
        });

        for (partition, replica) in tiered {
            rounds.entry(metadata_partition(partition, count)).or_default().push(replica);
        }
        for (index, replicas) in rounds {
            tiers.spawn_once(Activity::Round(index), move |context| async move {
                context.round(index, replicas).await
            });
        }

        // The next round follows soon while a restore runs, or while a leader takes no records.
        is_restoring || has_closed
    }

    /// Reads one partition of the metadata topic to its end, and then does the work of the replicas whose segments it
    /// lists.
    async fn round(&self, index: PartitionIndex, replicas: Vec<Replica>) {
        let mut caught_up = self.catch_up(index).await;
        if caught_up.is_err() {
            // The read is tried once more, because most often the partition's leader has just changed.
            self.back_off(1).await;
            caught_up = self.catch_up(index).await;
        }

        for replica in replicas {
            self.tiers.record_outcome(replica.shared(), Kind::ReadMetadata, &caught_up);

            // Retention applies even if the read has failed, with the segments that the catalog already lists, because
            // total retention needs no request to the store.
            if let Err(failure) = self.apply_retention(&replica).await {
                tracing::debug!(partition = %replica.shared().name(), %failure, "retention is skipped");
            }

            // A closed replica is a leader that takes no records until it has compared its log end with the store.
            if caught_up.is_err() || replica.is_closed() {
                continue;
            }

            // The replica is not closed, so an earlier failure of its log end check is cleared from the status.
            self.tiers.record_outcome(replica.shared(), Kind::CheckLogEnd, &Ok(()));
            self.start_repairs(&replica);
            if replica.check_leads(&self.broker).is_ok() {
                // `roll_if_old` closes an active segment that has reached `ottla.remote.segment.ms`, so that it can be
                // uploaded.
                if let Err(failure) = self.roll_if_old(&replica).await {
                    tracing::debug!(partition = %replica.shared().name(), %failure, "the active segment stays open");
                }
                self.start_leader_tasks(&replica);
            }
        }

        if caught_up.is_ok() {
            self.tiers.spawn_once(Activity::Cleanup(index), move |context| async move {
                context.record_cleanup(Activity::Cleanup(index), context.clean_up(index).await);
            });
        }
    }

    fn start_leader_tasks(&self, replica: &Replica) {
        let uploading = replica.clone();
        self.tiers
            .spawn_once(Activity::Of(replica.shared().replica(), Kind::Upload), move |context| async move {
                context.upload_all(&uploading).await
            });
        self.start(replica, Kind::Delete, |context, replica| async move {
            context.delete_expired(&replica).await
        });
        if self.is_reconciliation_due(replica) {
            self.start(replica, Kind::Reconcile, |context, replica| async move {
                context.reconcile(&replica).await
            });
        }
    }

    fn start_repairs(&self, replica: &Replica) {
        let partition = replica.shared().replica();
        let states = &self.tiers.partitions;
        if states.has_suspects(partition) || states.has_failed(partition, Kind::Scrub) {
            self.start(replica, Kind::Scrub, |context, replica| async move {
                context.scrub(&replica, Scope::Suspects).await.map(drop)
            });
        }

        match replica.shared().repair() {
            Repair::Corrupt(offset) => {
                self.start(replica, Kind::RepairLocal, move |context, replica| async move {
                    context.repair_local(&replica, offset).await
                })
            }
            _ => self.tiers.record_outcome(replica.shared(), Kind::RepairLocal, &Ok(())),
        }
    }

    /// Starts a task for a replica, unless it is running, and records its outcome.
    pub(super) fn start<F: Future<Output = Result<(), Failure>> + Send + 'static>(
        &self,
        replica: &Replica,
        kind: Kind,
        task: impl FnOnce(Context, Replica) -> F + Send + 'static,
    ) {
        let (replica, tiers) = (replica.clone(), self.tiers.clone());
        self.tiers.spawn_once(Activity::Of(replica.shared().replica(), kind), move |context| async move {
            tiers.record_outcome(replica.shared(), kind, &task(context, replica.clone()).await);
        });
    }

    pub(super) fn is_idle(&self, activity: Activity) -> bool {
        self.limits.idle_until.lock().get(&activity).is_some_and(|until| self.now().mono < *until)
    }

    /// Lets an activity skip the next rounds.
    pub(super) fn set_idle(&self, activity: Activity) {
        let idle_ms = self.broker.config().remote_log_manager_task_interval_ms.saturating_mul(IDLE_INTERVALS);
        let until = self.now().mono.plus_ms(idle_ms.min(self.tiers.settings.orphan_grace_ms / 2));
        self.limits.idle_until.lock().insert(activity, until);
    }

    /// Starts the tasks for topics that the cluster no longer has.
    fn start_topic_tasks(&self) {
        self.tiers.spawn_once(Activity::RecordDeletions, |context| async move {
            context.record_cleanup(Activity::RecordDeletions, context.record_deletions().await);
        });
        if self.broker.is_among_first_brokers(1) {
            self.tiers.spawn_once(Activity::ReviewTopicFolders, |context| async move {
                context.record_cleanup(Activity::ReviewTopicFolders, context.review_topic_folders().await);
            });
        } else {
            self.tiers.unknown_topics.lock().clear();
        }
    }
}
