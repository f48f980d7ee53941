//! What this broker's coordinators know of the transactions that a partition's leader finds open.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::messages::list_transactions_request::OpenTransaction;
use protocol::messages::list_transactions_response::ListTransactionsResponse;
use transactions::{State, TRANSACTION_VERSION_2, Transaction, Transactions};

use crate::broker::Broker;
use crate::gather::gather;

/// A coordinator's answer about an open transaction. Of several answers, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    /// The coordinator will send no marker, and does not know the outcome.
    Denied = 0,
    Aborted = 1,
    Committed = 2,
    /// The coordinator may still send a marker.
    Pending = 3,
}

impl Verdict {
    pub(crate) fn from_number(number: i8) -> Self {
        [Self::Denied, Self::Aborted, Self::Committed]
            .into_iter()
            .find(|verdict| *verdict as i8 == number)
            .unwrap_or(Self::Pending)
    }

    /// Returns the verdict on `open`, given the coordinator's `transaction` that has, or has just had, its producer
    /// id.
    fn of(transaction: &Transaction, open: &OpenTransaction) -> Self {
        let has_partition = transaction
            .partitions
            .get(open.topic.as_str())
            .is_some_and(|indexes| indexes.contains(&open.partition_index));
        // Before version 2, a producer's transactions share an epoch, so the last outcome may be that of another one.
        let is_same = transaction.version >= TRANSACTION_VERSION_2
            && transaction.producer.id.0 == open.producer_id
            && Some(transaction.producer.epoch.0) == open.producer_epoch.checked_add(1);
        match transaction.state {
            State::Ongoing | State::PrepareCommit | State::PrepareAbort if has_partition => Self::Pending,
            State::CompleteCommit if is_same => Self::Committed,
            State::CompleteAbort if is_same => Self::Aborted,
            _ => Self::Denied,
        }
    }
}

/// Asks all coordinators of this broker for their verdicts. The response lists the coordinator partitions that are
/// loaded.
pub(crate) fn collect(
    broker: &Broker,
    open: Vec<OpenTransaction>,
    respond: impl FnOnce(ListTransactionsResponse) + Send + 'static,
) {
    let partitions = broker.transactions().partitions();
    let mut response =
        ListTransactionsResponse { verdicts: vec![Verdict::Denied as i8; open.len()], ..Default::default() };
    let parts = gather(vec![None; partitions.len()], move |answers: Vec<Option<(i32, Vec<Verdict>)>>| {
        for (partition, verdicts) in answers.into_iter().flatten() {
            response.coordinated_partitions.push(partition);
            for (greatest, verdict) in response.verdicts.iter_mut().zip(verdicts) {
                *greatest = (verdict as i8).max(*greatest);
            }
        }
        respond(response);
    });

    let open = Arc::new(open);
    for (partition, part) in partitions.into_iter().zip(parts) {
        let open = open.clone();
        broker.transactions().read_partition(partition, move |shard| {
            part.complete(shard.ok().map(|shard| (partition.0, judge(shard.committed(), &open))));
        });
    }
}

fn judge(transactions: &Transactions, open: &[OpenTransaction]) -> Vec<Verdict> {
    let mut by_producer: BTreeMap<i64, Option<&Transaction>> =
        open.iter().map(|transaction| (transaction.producer_id, None)).collect();
    for (_, transaction) in transactions.iter() {
        for id in [transaction.producer.id, transaction.previous_id] {
            by_producer.entry(id.0).and_modify(|found| *found = Some(transaction));
        }
    }

    let verdict = |open_transaction: &OpenTransaction| {
        by_producer[&open_transaction.producer_id]
            .map_or(Verdict::Denied, |found| Verdict::of(found, open_transaction))
    };
    open.iter().map(verdict).collect()
}

#[cfg(test)]
mod tests {
    use base::ids::{ProducerEpoch, ProducerId};
    use base::time::WallTime;
    use machine::Producer;

    use super::*;

    #[test]
    fn an_outcome_counts_only_for_the_transaction_of_the_previous_epoch() {
        let open =
            OpenTransaction { producer_id: 7, producer_epoch: 4, topic: "t".to_owned(), partition_index: 1 };
        let cases = [
            (State::CompleteCommit, 5, 2, 1, Verdict::Committed),
            (State::CompleteAbort, 5, 2, 1, Verdict::Aborted),
            (State::CompleteCommit, 4, 2, 1, Verdict::Denied),
            (State::CompleteCommit, 6, 2, 1, Verdict::Denied),
            (State::CompleteCommit, 5, 0, 1, Verdict::Denied),
            (State::Ongoing, 4, 0, 1, Verdict::Pending),
            (State::PrepareCommit, 5, 2, 1, Verdict::Pending),
            (State::Ongoing, 4, 2, 0, Verdict::Denied),
        ];
        for (state, epoch, version, partition, expected) in cases {
            let transaction = Transaction {
                state,
                producer: Producer { id: ProducerId(7), epoch: ProducerEpoch(epoch) },
                previous_id: ProducerId::NONE,
                next_id: ProducerId::NONE,
                timeout_ms: 1000,
                partitions: BTreeMap::from([("t".into(), [partition].into())]),
                began: None,
                changed: WallTime(0),
                version,
            };
            assert_eq!(Verdict::of(&transaction, &open), expected, "{transaction:?}");
        }
    }
}
