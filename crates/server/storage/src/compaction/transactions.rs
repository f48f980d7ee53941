//! The cleaner's transaction tracking (Kafka's `CleanedTransactionMetadata`).
//!
//! ```text
//! [p1 data] [p2 data] [p1 abort] [p2 commit]
//!     |         |          |          └ retained while p2's transaction has data
//!     |         |          └ retained, with its transaction index entry, if this pass saw p1's data
//!     |         └ filtered record by record, like any other batch
//!     └ deleted: the transaction index lists it as aborted
//! ```
//! A marker whose transaction has no data left gets a delete horizon, and is deleted once that has passed.

use std::collections::{HashMap, HashSet, VecDeque};

use base::ids::{Offset, ProducerId};
use wire::batch::Batch;

use crate::index::AbortedTransaction;

/// The transactions that are open at the cleaner's position in the log.
#[derive(Default)]
pub(crate) struct CleanedTransactions {
    /// The aborted transactions that begin after the cleaner's position, sorted by first offset.
    upcoming: VecDeque<AbortedTransaction>,
    /// The aborted transactions that are open at the cleaner's position, each with whether this pass has seen its
    /// data.
    aborted: HashMap<ProducerId, (AbortedTransaction, bool)>,
    /// Producers with data of a transaction that will be committed.
    committed: HashSet<ProducerId>,
}

/// The cleaner's decision about a control batch.
pub(crate) struct MarkerRetention {
    /// Whether the marker's transaction has no data left.
    pub(crate) discardable: bool,
    /// The transaction index entry to retain.
    pub(crate) retained: Option<AbortedTransaction>,
}

impl CleanedTransactions {
    /// Starts a pass. `aborted` lists all aborted transactions that overlap the range of the pass.
    pub(crate) fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_by_key(|transaction| transaction.first_offset);
        Self { upcoming: aborted.into(), ..Self::default() }
    }

    /// Tracks a data batch. Returns whether the batch belongs to an aborted transaction.
    pub(crate) fn on_data(&mut self, batch: &Batch<'_>) -> bool {
        self.open_up_to(batch.last_offset());
        if !batch.attributes().is_transactional() {
            return false;
        }
        match self.aborted.get_mut(&batch.producer_id()) {
            Some((_, seen)) => {
                *seen = true;
                true
            }
            None => {
                self.committed.insert(batch.producer_id());
                false
            }
        }
    }

    /// Tracks a control batch. `committed` is the outcome in the batch's marker, or `None` if the batch holds no
    /// marker.
    pub(crate) fn on_control(&mut self, batch: &Batch<'_>, committed: Option<bool>) -> MarkerRetention {
        self.open_up_to(batch.last_offset());
        let producer = batch.producer_id();
        let (discardable, retained) = match committed {
            // An earlier pass may have emptied the batch.
            None => (batch.record_count() == 0, None),
            Some(true) => (!self.committed.remove(&producer), None),
            Some(false) => match self.aborted.remove(&producer) {
                Some((transaction, true)) => (false, Some(transaction)),
                _ => (true, None),
            },
        };
        MarkerRetention { discardable, retained }
    }

    /// Marks the aborted transactions that begin at or before `offset` as open.
    fn open_up_to(&mut self, offset: Offset) {
        while let Some(next) = self.upcoming.front()
            && next.first_offset <= offset
        {
            let transaction = self.upcoming.pop_front().expect("there is a front");
            self.aborted.entry(transaction.producer_id).or_insert((transaction, false));
        }
    }
}
