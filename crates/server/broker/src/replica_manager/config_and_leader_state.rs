//! Derives a hosted partition's log config and its leader and ISR state from the configs and the metadata.
//!
//! This node is a follower of every partition until the metadata has the registration of its incarnation.
//! Checked by the simulator test `clusters_keep_their_promises`.

use std::sync::Arc;

use base::config::replication_mode::ReplicationMode;
use base::config::{BrokerConfig, Layers, Properties, TOPIC};
use base::ids::NodeId;
use metadata::delta::Delta;
use metadata::image::{Image, LeaderRecoveryState, Partition, Topic};
use reports::mirrors::State;
use storage::remote::{Tiering, TopicFolder};

use super::{PartitionConfig, ReplicaManager};
use crate::dynamic_configs::to_properties;
use crate::partition::{LeaderAndIsr, PartitionShared, Role, Writer};
use crate::relay;
use crate::shard::{CheckEvent, Op};
use crate::topic_config::log_config;

impl ReplicaManager {
    /// Applies dynamic broker configs, and reconfigures all topics if their defaults changed.
    pub(super) fn apply_broker_configs(&self, image: &Image, delta: &Delta) {
        let of_topics = |layers: Arc<Layers>, config: Arc<BrokerConfig>| {
            (layers.topic_config(&Properties::new()), config.producer_id_expiration_ms)
        };
        let (layers, config) = (self.broker.layers(), self.broker.config());
        if self.broker.follow_configs(image, delta)
            && of_topics(layers, config) != of_topics(self.broker.layers(), self.broker.config())
        {
            image.topics().for_each(|topic| self.configure(image, topic));
        }
    }

    /// Applies a topic's configs, and its leader and ISR state, to all its hosted partitions.
    pub(super) fn configure(&self, image: &Image, topic: &Topic) {
        let config = self.partition_config(image, topic);
        for (index, partition) in &topic.partitions {
            if let Some(handle) = self.broker.hosted(topic.id, *index) {
                let leader_and_isr = self.publish_leader_state(&handle.shared, partition, &config);

                // `set_tiering` returns the previous setting, so the two arms are for tiering that was just enabled,
                // and just disabled.
                match (handle.shared.reader().set_tiering(config.tiering), config.tiering) {
                    (None, Some(_)) => {
                        // The cluster may have been rolled back to a time before the topic was tiered.
                        handle.shared.advance_store_check(CheckEvent::TieringEnabled);
                        self.begin_tiering(topic);
                    }
                    (Some(_), None) => {
                        handle.shared.advance_store_check(CheckEvent::Waived);
                        let shared = handle.shared.clone();
                        let forget_remote = move |log: &mut storage::log::Log, _| {
                            let start = log.ends().log_start;
                            log.forget_remote()?;
                            shared.note_deletion_from(start, || "remote.storage.enable=false".to_owned());
                            Ok(())
                        };
                        handle.shard.submit_one(Op::WithLog(handle.slot, Box::new(forget_remote)));
                    }
                    _ => {}
                }

                let configure = Op::Configure(handle.slot, config.log.clone());
                handle.shard.submit(&mut vec![configure, Op::LeaderAndIsr(handle.slot, leader_and_isr)]);
            }
        }
    }

    pub(super) fn begin_tiering(&self, topic: &Topic) {
        match self.broker.tiered_storage() {
            Some(tiers) => tiers.trigger_round(),
            None => {
                tracing::error!(topic = %topic.name, "the topic is tiered, but remote.log.storage.system.enable is false: its remote records cannot be read, and its local ones are kept")
            }
        }
    }

    /// Publishes a partition's new role and leader epoch to request handlers. Returns the state, which the
    /// caller must submit to the shard.
    pub(super) fn publish_leader_state(
        &self,
        shared: &PartitionShared,
        partition: &Partition,
        config: &PartitionConfig,
    ) -> LeaderAndIsr {
        let leader_and_isr = self.leader_state_of(partition, config);
        let node = self.broker.node();
        let is_elected = leader_and_isr.leads() && !shared.leads();
        let tiers = self.broker.tiered_storage().filter(|_| shared.reader().tiering().is_some());
        let is_unclean = is_elected && partition.leader_recovery_state == LeaderRecoveryState::Recovering;

        // The controller marks a leader as recovering after an unclean election.
        if is_unclean {
            shared.log_dir().losses.note_unclean_election(shared);
        }

        // A mirror's truncation empties a follower's log for a moment, if the rest of it is only in the store.
        let ends = shared.reader().ends();
        let is_empty_copy = is_elected && config.writer != Writer::Clients && ends.log_start == ends.log_end;

        // A replica that may lack records must compare its log with the object store before it leads. An in-sync
        // follower has its leader's records, and need not, but the ISR describes this process only once it is
        // registered.
        if tiers.is_none() {
            shared.advance_store_check(CheckEvent::Waived);
        } else if !partition.isr.contains(&node) || is_unclean || is_empty_copy {
            shared.advance_store_check(CheckEvent::Required);
        } else if self.is_registered && ![node, NodeId::NONE].contains(&partition.leader) {
            shared.advance_store_check(CheckEvent::Waived);
        }

        // A follower sends one fetch at a time, so its parked fetch is completed when it has a partition to add: after
        // an election, during a reassignment, and when the replication mode changes, which moves the partition between
        // its fetchers.
        let changes_mode = shared.is_relayed() != leader_and_isr.is_relayed;
        shared.set_leader_and_isr(&leader_and_isr);
        if is_elected || changes_mode || (leader_and_isr.leads() && !partition.adding_replicas.is_empty()) {
            self.broker.expedite_follower_fetches();
        }

        // The new leader takes no records until its log end is checked, so the round that checks it starts at once.
        if let Some(tiers) = tiers
            && is_elected
            && shared.write_state().awaits_log_end_check()
        {
            tiers.trigger_round();
        }
        leader_and_isr
    }

    /// Has tiered storage record the deletion of a topic in the store, if the topic may have objects there.
    pub(super) fn record_remote_deletion(&self, before: &Image, topic: &Topic) {
        let Some(tiers) = self.broker.tiered_storage() else { return };
        let config = self.partition_config(before, topic);
        let was_tiered = config.tiering.is_some()
            || before.topic_config(&topic.name).get("remote.log.delete.on.disable").is_some();
        // The backup has the records of compacted topics. Backups begin with the first tiered topic.
        let was_saved = config.log.cleanup_policy.compact
            && before.topic_by_name(base::config::tiered_storage::METADATA_TOPIC).is_some();
        if was_tiered || was_saved {
            tiers.on_topic_deleted(TopicFolder::new(topic.name.clone(), topic.id));
        }
    }

    pub(super) fn leader_state_of(&self, partition: &Partition, config: &PartitionConfig) -> LeaderAndIsr {
        let leader_and_isr = LeaderAndIsr::of(partition, self.broker.node(), config.min_in_sync);
        let role = if self.is_registered { leader_and_isr.role } else { Role::Follower };
        LeaderAndIsr { role, writer: config.writer, is_relayed: config.is_relayed, ..leader_and_isr }
    }

    /// Returns the settings of a topic's partitions: its configs over the broker's defaults, adjusted if a cluster
    /// mirror writes the topic. A retention of -1 is unlimited.
    pub(super) fn partition_config(&self, image: &Image, topic: &Topic) -> PartitionConfig {
        let mut overrides = to_properties(&image.topic_config(&topic.name));
        // A controller of another version may have accepted a value that this node does not. The other configs must
        // stay, or a compacted topic would get the default retention.
        overrides.retain(|name, value| {
            let error = TOPIC.get(name).and_then(|definition| definition.parse(value).err());
            error
                .inspect(|error| tracing::error!(topic = %topic.name, "{error}; the default applies"))
                .is_none()
        });

        let config = self.broker.layers().topic_config(&overrides);
        let mut config = config.expect("the overrides and the node's own configs were checked");
        // The controller rejects compaction on a tiered topic, but the broker default can change afterwards.
        config.cleanup_policy.compact &= !config.remote_storage_enable;

        let state = image.topic_mirror(&topic.name).map(|mirror| mirror.state);
        let writer = match state {
            None | Some(State::Stopped) => Writer::Clients,
            Some(State::Stopping) => Writer::StoppingMirror,
            Some(_) => Writer::Mirror,
        };
        if matches!(state, Some(State::Truncating | State::Stopping)) {
            // The mirror is changing the end of the log, which must stay local meanwhile.
            config.remote_log_copy_disable = true;
            config.local_retention_ms = -1;
            config.local_retention_bytes = -1;
        }

        let tiering = Tiering::of(&config);
        if writer != Writer::Clients {
            // A mirrored topic follows the source's log start offset, and must not expire while the source is down.
            config.retention_ms = -1;
            config.retention_bytes = -1;
        }

        let log = Arc::new(log_config(&config, &self.broker.config()));
        // A mirror may truncate its leader's log within a leader epoch, which would invalidate extents.
        let is_relayed = writer == Writer::Clients
            && relay::mode_of(&self.broker, image, &topic.name) == ReplicationMode::Store;
        PartitionConfig { log, min_in_sync: config.min_insync_replicas, tiering, writer, is_relayed }
    }
}
