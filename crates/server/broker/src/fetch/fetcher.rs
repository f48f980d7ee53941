//! Who fetches, and how far into a log that fetcher may read.

use std::sync::Arc;

use base::ids::{BrokerEpoch, NodeId, Offset};
use storage::Ends;

use crate::access::Caller;
use crate::partition::{DEBUGGING_REPLICA_ID, PartitionShared};

/// The upper bound of the offsets that a fetch may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Up to the high watermark.
    ReadUncommitted,
    /// Up to the last stable offset.
    ReadCommitted,
    /// Up to the log end offset: for followers, and for debugging consumers (replica id -2).
    LogEnd,
}

/// The consumer or follower that fetches.
#[derive(Clone, Debug)]
pub(crate) struct Fetcher {
    pub(crate) caller: Arc<Caller>,
    /// The follower's broker id; -1 for a consumer.
    pub(crate) replica: NodeId,
    /// The follower's broker epoch (KIP-903).
    pub(crate) replica_epoch: BrokerEpoch,
    pub(crate) isolation: Isolation,
    /// The rack of a consumer that may fetch from a follower, possibly empty. `None` for any other fetcher.
    pub(crate) rack: Option<String>,
    /// Whether the fetcher is a follower that accepts extents, which are references into the object store, in place of
    /// records.
    pub(crate) reads_store: bool,
}

impl Isolation {
    #[inline]
    pub(super) fn end(self, ends: &Ends) -> Offset {
        match self {
            Self::ReadUncommitted => ends.high_watermark,
            Self::ReadCommitted => ends.last_stable,
            Self::LogEnd => ends.log_end,
        }
    }
}

/// Two fetchers are equal only within one login of one connection, because their callers are compared by pointer.
impl PartialEq for Fetcher {
    fn eq(&self, other: &Self) -> bool {
        let Self { caller, replica, replica_epoch, isolation, rack, reads_store } = self;
        Arc::ptr_eq(caller, &other.caller)
            && *replica == other.replica
            && *replica_epoch == other.replica_epoch
            && *isolation == other.isolation
            && *rack == other.rack
            && *reads_store == other.reads_store
    }
}

impl Fetcher {
    pub(crate) fn is_follower(&self) -> bool {
        self.replica.0 >= 0
    }

    pub(super) fn awaits_log_end(&self) -> bool {
        self.isolation == Isolation::LogEnd
    }

    /// Returns whether a follower may serve this fetch: for consumers that support KIP-392, and debugging
    /// consumers.
    pub(super) fn may_read_followers(&self) -> bool {
        self.rack.is_some() || self.replica == DEBUGGING_REPLICA_ID
    }

    /// Returns whether cached batches may be sent. A debugging consumer compares replicas, so it must see what their
    /// files contain.
    pub(super) fn may_read_cache(&self) -> bool {
        self.replica != DEBUGGING_REPLICA_ID
    }

    /// Returns the end offset of what this fetcher can be sent now.
    #[inline]
    pub(super) fn readable_end(&self, partition: &PartitionShared, ends: &Ends) -> Offset {
        if self.reads_store
            && let Some(log) = partition.relayed_log()
        {
            return log.released();
        }
        self.isolation.end(ends)
    }

    /// Returns whether a fetch at `offset` finds nothing until the partition announces a change.
    #[inline]
    pub(super) fn is_at_end(&self, offset: Offset, ends: &Ends) -> bool {
        let end = match self.isolation {
            Isolation::ReadUncommitted | Isolation::ReadCommitted => ends.high_watermark,
            Isolation::LogEnd if self.is_follower() => ends.log_end,
            // A debugging consumer may read a follower, which does not announce its appends.
            Isolation::LogEnd => return false,
        };
        offset == end && offset >= ends.local_log_start
    }
}
