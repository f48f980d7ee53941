//! The transaction coordinators of this broker, and requests to those of other brokers.
//!
//! ```text
//!  producers ─► TransactionCoordinators ─► the id's coordinator ─► markers ─► local and remote partitions
//!  shards    ─► verification ─► the id's coordinator, local or remote
//! ```

pub(crate) mod add_partition;
pub(crate) mod markers;

use std::sync::Arc;

use base::ids::ProducerId;
use bytes::Bytes;
use machine::Shard;
use metadata::delta::Delta;
use metadata::features::TRANSACTION_VERSION;
use metadata::image::Image;
use protocol::{DecodeError, EncodeError};
use transactions::{Record, Reply, Settings, TRANSACTIONS_TOPIC, TransactionCoordinator, Verb};
use wire::output::Output;

use crate::broker::Broker;
use crate::coordinator::{CoordinatorQueue, Event, Leading, Logged, OnEffect, OnReply};

/// The event queue of the transaction coordinators.
pub type TransactionQueue = CoordinatorQueue<TransactionCoordinator>;
/// The state of one transaction coordinator partition.
pub type TransactionShard = Shard<TransactionCoordinator>;

impl Logged for TransactionCoordinator {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;

    fn encode(record: &Record, out: &mut Output) -> Result<Option<usize>, EncodeError> {
        record.encode(out)
    }

    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Record>, DecodeError> {
        Record::decode(key, value)
    }
}

/// The handle to this broker's transaction coordinators.
pub type TransactionCoordinators = Leading<TransactionCoordinator>;

impl TransactionCoordinators {
    /// Submits an operation to the coordinator of a transactional id.
    pub(crate) fn decide(&self, image: &Image, id: &str, verb: Verb, on_reply: OnReply<Reply>) {
        self.queue.submit_one(Event::Decide(Self::partition_of(image, id), verb, on_reply));
    }

    /// Like [`Self::decide`]. If the coordinator needs a new producer id, allocates one and submits the
    /// operation again.
    pub(crate) fn decide_with_id(
        broker: &Arc<Broker>,
        id: &str,
        verb: impl Fn(Option<ProducerId>) -> Verb + Send + 'static,
        on_reply: OnReply<Reply>,
    ) {
        let (asking, id_again) = (broker.clone(), id.to_owned());
        let first = verb(None);
        let on_first: OnReply<Reply> = Box::new(move |reply| {
            if reply != Ok(Reply::WantsProducerId) {
                return on_reply(reply);
            }
            let again = asking.clone();
            asking.producer_ids().take(Box::new(move |fresh| match fresh {
                Ok(fresh) => {
                    again.transactions().decide(&again.image(), &id_again, verb(Some(fresh)), on_reply);
                }
                Err(code) => on_reply(Err(code)),
            }));
        });
        broker.transactions().decide(&broker.image(), id, first, on_first);
    }

    /// Applies a metadata update: elects and resigns coordinators, and broadcasts changed settings.
    pub(crate) fn follow(broker: &Arc<Broker>, delta: &Delta) {
        let (own, image) = (broker.transactions(), broker.image());
        let settings = settings(broker, &image);
        let make = || TransactionCoordinator::new(settings);
        let asking = broker.clone();
        let on_effect: OnEffect<TransactionCoordinator> =
            Arc::new(move |partition, effect, now| markers::write(&asking, partition, effect, now));
        let mut events = own.lead(broker, &image, make, &on_effect);
        if delta.features_changed || !delta.configs_changed.is_empty() {
            events.push(Event::TellAll(Arc::new(move || Verb::Settings(settings))));
        }
        if !events.is_empty() {
            own.queue.submit(&mut events);
        }
    }
}

fn settings(broker: &Broker, image: &Image) -> Settings {
    let config = broker.config();
    Settings {
        transaction_version: image.feature(TRANSACTION_VERSION),
        abort_interval_ms: config.transaction_abort_timed_out_transaction_cleanup_interval_ms,
        expiration_ms: config.transactional_id_expiration_ms,
        expiry_interval_ms: config.transaction_remove_expired_transaction_cleanup_interval_ms,
        patience_ms: config.add_partitions_to_txn_retry_backoff_max_ms,
    }
}
