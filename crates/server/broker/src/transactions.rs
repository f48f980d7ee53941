//! The transaction coordinators of this broker, and requests to those of other brokers.
//!
//! ```text
//!  producers ─► TransactionCoordinators ─► the id's coordinator ─► markers ─► local and remote partitions
//!  shards    ─► verification ─► the id's coordinator, local or remote
//! ```

pub(crate) mod add_partition;
pub(crate) mod durable_topics;
pub(crate) mod lost_markers;
pub(crate) mod markers;
pub(crate) mod verdicts;

use std::sync::Arc;

use base::ids::ProducerId;
use bytes::Bytes;
use machine::Shard;
use metadata::delta::Delta;
use metadata::features::TRANSACTION_VERSION;
use metadata::image::Image;
use protocol::{DecodeError, EncodeError};
use transactions::{Record, Reply, Settings, TRANSACTIONS_TOPIC, TransactionCoordinator, TransactionRequest};
use wire::output::Output;

use crate::broker::Broker;
use crate::coordinator_runtime::{CoordinatorQueue, Event, Leading, Logged, OnEffect, OnReply};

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
    pub(crate) fn submit(
        &self,
        image: &Image,
        id: &str,
        operation: TransactionRequest,
        on_reply: OnReply<Reply>,
    ) {
        self.queue.submit_one(Event::Decide(Self::partition_of(image, id), operation, on_reply));
    }

    /// Like [`Self::submit`]. If the coordinator needs a new producer id, allocates one and submits the
    /// operation again.
    pub(crate) fn submit_with_producer_id(
        broker: &Arc<Broker>,
        id: &str,
        operation: impl Fn(Option<ProducerId>) -> TransactionRequest + Send + 'static,
        on_reply: OnReply<Reply>,
    ) {
        let (shared_broker, owned_id) = (broker.clone(), id.to_owned());
        let first = operation(None);
        let on_first_reply: OnReply<Reply> = Box::new(move |reply| {
            if reply != Ok(Reply::NeedsProducerId) {
                return on_reply(reply);
            }

            let retry_broker = shared_broker.clone();
            shared_broker.producer_ids().take(Box::new(move |producer_id| match producer_id {
                Ok(producer_id) => {
                    retry_broker.transactions().submit(
                        &retry_broker.image(),
                        &owned_id,
                        operation(Some(producer_id)),
                        on_reply,
                    );
                }
                Err(code) => on_reply(Err(code)),
            }));
        });

        broker.transactions().submit(&broker.image(), id, first, on_first_reply);
    }

    /// Applies a metadata update: elects and resigns coordinators, and broadcasts changed settings.
    pub(crate) fn on_metadata_update(broker: &Arc<Broker>, delta: &Delta) {
        let (coordinators, image) = (broker.transactions(), broker.image());
        let settings = settings(broker, &image);
        let make = || TransactionCoordinator::new(settings);
        let shared_broker = broker.clone();
        let on_effect: OnEffect<TransactionCoordinator> =
            Arc::new(move |partition, effect, now| markers::write(&shared_broker, partition, effect, now));
        let mut events = coordinators.lead(broker, &image, make, &on_effect);
        if delta.features_changed || !delta.configs_changed.is_empty() {
            events.push(Event::Broadcast(Arc::new(move || TransactionRequest::Settings(settings))));
        }
        if !events.is_empty() {
            coordinators.queue.submit(&mut events);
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
        park_timeout_ms: config.add_partitions_to_txn_retry_backoff_max_ms,
    }
}
