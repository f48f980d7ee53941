//! Ends the transactions that are open in a partition although no coordinator will send a marker, as after a power loss.
//!
//! ```text
//!  the last stable offset has not moved for a round ─► list the open transactions ─► ask every coordinator
//!      ongoing, or no answer ─► wait
//!      completed             ─► repeat the marker
//!      denied by all         ─► abort after transaction.max.timeout.ms
//! ```
//! Invariant: a transaction counts as denied only if every partition of `__transaction_state` has said so in one round.
//! A verdict takes effect in the next round, and only if the same transaction is still open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::{NodeId, Offset, PartitionIndex, ProducerEpoch, TopicId};
use base::sync::Mutex;
use base::time::{MonoTime, Now};
use machine::{Marker, Producer};
use protocol::messages::list_transactions_request::{ListTransactionsRequest, OpenTransaction};
use protocol::messages::list_transactions_response::ListTransactionsResponse;
use protocol::request::{Request, Response};
use reports::findings::{Code, Finding};
use storage::log::Log;
use transactions::TRANSACTIONS_TOPIC;

use super::markers::write_marker_locally;
use super::verdicts::{self, Verdict};
use crate::broker::Broker;
use crate::gather::gather;
use crate::health::{broker_finding, name_examples};
use crate::inter_broker_requests::InterBrokerRequest;
use crate::partition::{PartitionHandle, Writer};
use crate::shard::{Op, ShardOps};

/// An abort stays in the status for this long.
const ABORT_REPORTED_MS: i64 = 3_600_000;

type PartitionId = (TopicId, PartitionIndex);

/// The long transactions in the partitions that this broker leads.
#[derive(Debug, Default)]
pub(crate) struct LostMarkers {
    /// The last stable offsets of the previous round, where they were below the high watermark.
    last_stable: Mutex<BTreeMap<PartitionId, Offset>>,
    suspects: Mutex<BTreeMap<OpenInPartition, Suspect>>,
}

/// A transaction that is open in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct OpenInPartition {
    partition: PartitionId,
    first_offset: Offset,
    producer: Producer,
    coordinator_epoch: i32,
}

#[derive(Clone, Copy, Debug)]
struct Suspect {
    seen_at: MonoTime,
    /// The verdict of the last round, or `None` if a coordinator did not respond.
    verdict: Option<Verdict>,
    denied_since: Option<MonoTime>,
}

impl LostMarkers {
    /// Starts a round.
    pub(crate) fn check(broker: &Arc<Broker>, now: Now) {
        let stuck = broker.lost_markers().stuck_partitions(broker);
        let owner = broker.clone();
        let parts = gather(vec![Vec::new(); stuck.len()], move |lists: Vec<Vec<OpenInPartition>>| {
            let undecided = owner.lost_markers().act_on_verdicts(&owner, lists.concat(), now);
            ask_coordinators(&owner, undecided, now.mono);
        });

        for (handle, part) in stuck.into_iter().zip(parts) {
            let partition = handle.shared.replica();
            let list = move |log: &mut Log, _| {
                part.complete(open_transactions(partition, log));
                Ok(())
            };
            handle.shard.submit_one(Op::WithLog(handle.slot, Box::new(list)));
        }
    }

    /// Returns when the oldest of the long transactions was first seen.
    pub(crate) fn oldest(&self) -> Option<MonoTime> {
        self.suspects.lock().values().map(|suspect| suspect.seen_at).min()
    }

    /// Returns the health findings about transactions that hang because no coordinator knows them, and about those
    /// that were recently aborted for that reason.
    pub(crate) fn findings(&self, broker: &Broker, now: MonoTime) -> Vec<Finding> {
        // A transaction that ends normally is denied too, but is gone in the next round.
        let round_ms = i64::from(broker.config().transaction_abort_timed_out_transaction_cleanup_interval_ms);
        let is_hanging =
            |suspect: &Suspect| suspect.denied_since.is_some_and(|since| since.plus_ms(2 * round_ms) <= now);
        let hanging: BTreeSet<_> = self
            .suspects
            .lock()
            .iter()
            .filter(|(_, suspect)| is_hanging(suspect))
            .map(|(open, _)| open.partition)
            .collect();

        let partitions = broker.partitions();
        let names = |applies: &dyn Fn(&PartitionHandle) -> bool| {
            partitions
                .iter()
                .filter(|handle| applies(handle))
                .map(|handle| handle.shared.name().to_string())
                .collect()
        };
        let hanging = name_examples(
            names(&|handle| hanging.contains(&handle.shared.replica())),
            "a transaction that no coordinator knows blocks read_committed consumers",
        );
        let aborted = name_examples(
            names(&|handle| {
                handle.shared.unknown_abort_at.lock().is_some_and(|at| now < at.plus_ms(ABORT_REPORTED_MS))
            }),
            "a transaction whose outcome was lost has been aborted; its producer may have committed it",
        );

        let hanging = hanging.map(|cause| broker_finding(broker.node(), Code::TransactionHanging, cause));
        let aborted = aborted.map(|cause| broker_finding(broker.node(), Code::TransactionAborted, cause));
        hanging.into_iter().chain(aborted).collect()
    }

    /// Returns the led partitions whose last stable offset is below the high watermark, and has not moved since the
    /// last round.
    fn stuck_partitions(&self, broker: &Broker) -> Vec<PartitionHandle> {
        let mut last_stable = self.last_stable.lock();
        let before = std::mem::take(&mut *last_stable);
        let mut stuck = Vec::new();
        for handle in broker.partitions() {
            let shared = &handle.shared;
            let ends = shared.reader().ends();
            // A mirror's transactions belong to the coordinators of its source.
            if ends.last_stable >= ends.high_watermark
                || !shared.leads()
                || shared.write_state().writer != Writer::Clients
            {
                continue;
            }
            last_stable.insert(shared.replica(), ends.last_stable);
            if before.get(&shared.replica()) == Some(&ends.last_stable) {
                stuck.push(handle);
            }
        }
        stuck.sort_by_key(|handle| handle.shared.replica());
        stuck
    }

    /// Writes the markers that the last round's verdicts call for. Returns the other transactions.
    fn act_on_verdicts(&self, broker: &Broker, open: Vec<OpenInPartition>, now: Now) -> Vec<OpenInPartition> {
        let mut suspects = self.suspects.lock();
        let unseen = Suspect { seen_at: now.mono, verdict: None, denied_since: None };
        *suspects = open.iter().map(|open| (*open, suspects.get(open).copied().unwrap_or(unseen))).collect();
        let current = suspects.clone();
        drop(suspects);

        let timeout_ms = i64::from(broker.config().transaction_max_timeout_ms);
        let mut undecided = Vec::new();
        for (open, suspect) in current {
            let has_timed_out =
                suspect.denied_since.is_some_and(|since| since.plus_ms(timeout_ms) <= now.mono);
            match suspect.verdict {
                Some(verdict @ (Verdict::Committed | Verdict::Aborted)) => end(broker, open, verdict, now),
                Some(Verdict::Denied) if has_timed_out => end(broker, open, Verdict::Denied, now),
                _ => undecided.push(open),
            }
        }
        undecided
    }

    /// Stores the coordinators' verdicts. `partitions` is the partition count of `__transaction_state`.
    fn on_responses(
        &self,
        asked: &[OpenInPartition],
        partitions: usize,
        responses: &[ListTransactionsResponse],
        now: MonoTime,
    ) {
        let responded: BTreeSet<_> =
            responses.iter().flat_map(|response| &response.coordinated_partitions).collect();
        let mut suspects = self.suspects.lock();
        for (position, open) in asked.iter().enumerate() {
            let Some(suspect) = suspects.get_mut(open) else { continue };
            let verdicts = responses.iter().filter_map(|response| response.verdicts.get(position));
            let verdict =
                verdicts.map(|number| Verdict::from_number(*number)).max().unwrap_or(Verdict::Denied);
            suspect.verdict =
                (verdict != Verdict::Denied || responded.len() == partitions).then_some(verdict);
            suspect.denied_since = match suspect.verdict {
                None => suspect.denied_since,
                Some(Verdict::Denied) => suspect.denied_since.or(Some(now)),
                Some(_) => None,
            };
        }
    }
}

fn open_transactions(partition: PartitionId, log: &Log) -> Vec<OpenInPartition> {
    let open = log.producers().entries().filter_map(|(id, entry)| {
        Some(OpenInPartition {
            partition,
            first_offset: entry.transaction_start()?,
            producer: Producer { id, epoch: entry.epoch() },
            coordinator_epoch: entry.coordinator_epoch().max(0),
        })
    });
    open.collect()
}

/// Writes the marker that `verdict` calls for. A transaction that all coordinators deny is aborted.
fn end(broker: &Broker, open: OpenInPartition, verdict: Verdict, now: Now) {
    let image = broker.image();
    let (topic, index) = open.partition;
    let Some((topic, handle)) = image.topic_by_id(topic).zip(broker.hosted(topic, index)) else { return };
    let is_known = verdict != Verdict::Denied;
    let marker = Marker {
        // A marker that repeats a known outcome has the next epoch, as the coordinator's own marker had.
        producer: Producer {
            epoch: ProducerEpoch(open.producer.epoch.0 + i16::from(is_known)),
            ..open.producer
        },
        coordinator_epoch: open.coordinator_epoch,
        committed: verdict == Verdict::Committed,
        is_epoch_new: is_known,
    };

    let on_written = Box::new(move |code: base::error_code::ErrorCode| match (code.is_none(), is_known) {
        (false, _) => {}
        (true, false) => handle.shared.note_unknown_abort(open.producer, now.mono),
        (true, true) => {
            tracing::warn!(partition = %handle.shared.name(), producer = %open.producer.id, committed = marker.committed, "repeated the lost marker of a transaction")
        }
    });
    let mut ops = ShardOps::default();
    write_marker_locally(broker, topic, index.0, marker, now, on_written, &mut ops);
    ops.submit();
}

/// Asks every broker that leads a partition of `__transaction_state` for its verdicts on the open transactions in
/// `asked`. A broker that does not respond counts with an empty response.
fn ask_coordinators(broker: &Arc<Broker>, mut asked: Vec<OpenInPartition>, now: MonoTime) {
    let image = broker.image();
    asked.retain(|open| image.topic_by_id(open.partition.0).is_some());
    if asked.is_empty() {
        return;
    }

    let describe = |open: &OpenInPartition| {
        Some(OpenTransaction {
            producer_id: open.producer.id.0,
            producer_epoch: open.producer.epoch.0,
            topic: image.topic_by_id(open.partition.0)?.name.to_string(),
            partition_index: open.partition.1.0,
        })
    };
    let open_transactions: Vec<_> = asked.iter().filter_map(describe).collect();

    let partitions =
        image.topic_by_name(TRANSACTIONS_TOPIC).into_iter().flat_map(|topic| topic.partitions.values());
    let mut leaders: Vec<_> = partitions.map(|partition| partition.leader).collect();

    // Partitions without a leader are counted too, so that no transaction is denied while its coordinator may be
    // offline.
    let partition_count = leaders.len();
    leaders.retain(|leader| *leader != NodeId::NONE);
    leaders.sort();
    leaders.dedup();

    let owner = broker.clone();
    let parts = gather(vec![ListTransactionsResponse::default(); leaders.len()], move |responses| {
        owner.lost_markers().on_responses(&asked, partition_count, &responses, now);
    });
    for (node, part) in leaders.into_iter().zip(parts) {
        if node == broker.node() {
            verdicts::collect(broker, open_transactions.clone(), move |response| part.complete(response));
            continue;
        }
        let request = Request::ListTransactions(ListTransactionsRequest {
            // Apache Kafka ignores `open_transactions`, and without this filter would list all its transactions.
            producer_id_filters: open_transactions.iter().map(|open| open.producer_id).collect(),
            open_transactions: open_transactions.clone(),
            ..Default::default()
        });
        let on_response = Box::new(move |response| {
            if let Ok(Response::ListTransactions(response)) = response {
                part.complete(response);
            }
        });
        broker.inter_broker_requests().submit_one(InterBrokerRequest { node, request, on_response });
    }
}
