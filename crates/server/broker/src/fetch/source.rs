//! Resolves a partition of a fetch: authorizes it, finds its log, and asks the metadata what a read needs to know.
//!
//! Invariant: a [`Source`] is used only in the metadata generation in which it was resolved, so a revoked ACL stops the
//! next read (`a_revoked_acl_stops_a_session`). A failure is never cached.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{NodeId, TopicId};
use replication::changed_partitions::ChangedPartitions;
use security::acl::Operation;

use super::Fetcher;
use super::replica_selector::preferred_read_replica;
use super::table::{Entry, TopicKey};
use crate::access::Rights;
use crate::broker::Broker;
use crate::partition::{Awaited, PartitionShared, Slot, Subscription};
use crate::shard::ShardQueue;

/// The log that serves a partition of a fetch, and what the metadata says about its fetcher.
pub(super) struct Source {
    generation: u64,
    subscription: Subscription,
    pub(super) shard: Arc<ShardQueue>,
    pub(super) slot: Slot,
    /// Whether the fetcher is a follower that the metadata does not list as a replica.
    pub(super) is_unknown_replica: bool,
    /// The rate limit of a follower whose replication is throttled.
    pub(super) throttle_rate: Option<i64>,
    /// Where a consumer should fetch instead, while this node leads.
    pub(super) preferred_replica: Option<NodeId>,
}

/// Resolves the partitions of one pass over a fetch.
pub(super) struct Resolver<'a> {
    broker: &'a Broker,
    fetcher: &'a Fetcher,
    rights: &'a Rights,
    /// The metadata generation. It is read before any of the metadata, so that what changes concurrently is resolved
    /// again.
    generation: u64,
    /// The last topic, so that it is authorized and audited once for all its partitions.
    last_topic: Option<(TopicKey, Result<TopicId, ErrorCode>)>,
}

impl Source {
    #[inline]
    pub(super) fn partition(&self) -> Option<Arc<PartitionShared>> {
        self.subscription.partition()
    }
}

impl<'a> Resolver<'a> {
    pub(super) fn new(broker: &'a Broker, fetcher: &'a Fetcher, rights: &'a Rights) -> Self {
        Self { broker, fetcher, rights, generation: broker.metadata_generation(), last_topic: None }
    }

    /// Returns the log of entry `number`, which then has a current source.
    #[inline]
    pub(super) fn resolve(
        &mut self,
        entry: &mut Entry,
        number: u32,
        changes: &Arc<ChangedPartitions>,
    ) -> Result<Arc<PartitionShared>, ErrorCode> {
        let current = entry.source.as_ref().filter(|source| source.generation == self.generation);
        match current.and_then(Source::partition) {
            Some(partition) => Ok(partition),
            None => self.resolve_again(entry, number, changes),
        }
    }

    /// Finds the log of `entry` anew, and caches what reads need in `entry.source`. The subscription makes the log
    /// mark the entry's `number` in `changes` when there is more to read.
    #[cold]
    fn resolve_again(
        &mut self,
        entry: &mut Entry,
        number: u32,
        changes: &Arc<ChangedPartitions>,
    ) -> Result<Arc<PartitionShared>, ErrorCode> {
        let before = entry.source.take();
        let topic = self.topic(&entry.topic)?;
        let handle = self.broker.partition(topic, entry.index)?;

        // A subscription to the same log is kept. With a new one, the leader must be told the follower's position
        // again.
        let kept = before.map(|source| source.subscription).filter(|before| before.is_to(&handle.shared));
        let subscription = kept.unwrap_or_else(|| {
            entry.must_report = true;

            // A follower reads up to the log end, and so waits for appends. A consumer waits for the high watermark.
            let awaited =
                if self.fetcher.awaits_log_end() { Awaited::LogEnd } else { Awaited::HighWatermark };
            handle.shared.subscribe(changes, number, awaited)
        });

        let replica = self.fetcher.replica;
        let is_replica = || {
            let image = self.broker.image();
            image.partition(topic, entry.index).is_some_and(|partition| partition.replicas.contains(&replica))
        };

        // `throttle_rate` is set only for a follower outside the ISR, on a partition whose leader replica is listed as
        // throttled.
        entry.source = Some(Source {
            generation: self.generation,
            subscription,
            is_unknown_replica: self.fetcher.is_follower() && !is_replica(),
            throttle_rate: self.broker.throttled().rate(self.broker, &handle, replica),
            preferred_replica: preferred_read_replica(self.broker, &handle, self.fetcher),
            shard: handle.shard,
            slot: handle.slot,
        });
        Ok(handle.shared)
    }

    fn topic(&mut self, key: &TopicKey) -> Result<TopicId, ErrorCode> {
        if let Some((_, found)) = self.last_topic.as_ref().filter(|(last, _)| last == key) {
            return *found;
        }
        let found = match key {
            TopicKey::Id(id) => self.rights.topic_id(Operation::Read, *id).map(|()| *id),
            TopicKey::Name(name) => self.rights.topic(Operation::Read, name).and_then(|()| {
                let id = self.broker.image().topic_by_name(name).map(|topic| topic.id);
                id.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            }),
        };
        self.last_topic = Some((key.clone(), found));
        found
    }
}
