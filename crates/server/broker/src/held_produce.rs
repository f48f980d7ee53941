//! Holds the batches of a Produce request until they have passed [`crate::schema_check`].
//!
//! The connection takes no other request meanwhile. Kafka orders requests only within a connection, so to shards,
//! producer state and transactions, a held batch is like one that is slow in the network.

use base::config::schema_validation::RESTORE_CLIENT_ID;
use base::time::{MonoTime, Now};
use security::acl::{Operation, ResourceType};

use crate::access::Rights;
use crate::broker::Broker;
use crate::delayed_produce::ProducePart;
use crate::handler_context::ConnectionState;
use crate::inter_broker_requests;
use crate::request_context::RequestContext;
use crate::schema_check::{BatchCheck, Sender, WaitingBytes};
use crate::shard::Effects;
use crate::validated_batch::ValidatedBatch;

/// The longest time that a request waits for the schema registry.
pub(crate) const WAIT_MS_MAX: i64 = 5_000;

/// A batch that waits for its schema check.
pub(crate) struct HeldBatch {
    pub(crate) validated: ValidatedBatch,
    pub(crate) part: ProducePart,
    pub(crate) check: BatchCheck,
}

/// The batches of a connection's last request that wait for the registry.
pub(crate) struct HeldProduce {
    batches: Vec<HeldBatch>,
    pub(crate) deadline: MonoTime,
    request_bytes: usize,
    reservation: Option<WaitingBytes>,
}

impl HeldProduce {
    pub(crate) fn new(batches: Vec<HeldBatch>, request_bytes: usize, timeout_ms: i32, now: MonoTime) -> Self {
        let wait_ms = if timeout_ms > 0 { WAIT_MS_MAX.min(timeout_ms.into()) } else { WAIT_MS_MAX };
        Self { batches, deadline: now.plus_ms(wait_ms), request_bytes, reservation: None }
    }

    /// Submits or refuses the batches if all their checks have ended. Otherwise the connection keeps them.
    pub(crate) fn advance(mut self, broker: &Broker, connection: &mut ConnectionState, now: Now) {
        let mut is_waiting = false;
        for held in &mut self.batches {
            is_waiting |= held.check.poll(&held.validated.batch, &connection.waker, now.mono).is_pending();
        }

        if is_waiting {
            let Some(cause) = self.cause_to_give_up(broker, now.mono) else {
                assert!(connection.held.is_none(), "a connection holds one request at a time");
                connection.held = Some(Box::new(self));
                return;
            };
            for held in &mut self.batches {
                held.check.give_up(cause);
            }
        }
        self.release(connection, now);
    }

    /// Returns why the request may not wait any longer, if so. On its first wait, the request reserves its size from
    /// the memory budget for waiting requests.
    fn cause_to_give_up(&mut self, broker: &Broker, now: MonoTime) -> Option<&'static str> {
        if self.deadline <= now {
            return Some("the schema registry did not respond in time");
        }
        if self.reservation.is_none() {
            self.reservation = broker.schema_checks().reserve(self.request_bytes);
        }
        self.reservation.is_none().then_some("too many requests are waiting for the schema registry")
    }

    fn release(self, connection: &mut ConnectionState, now: Now) {
        let mut effects = Effects::default();
        for HeldBatch { validated, part, check } in self.batches {
            let client_id = part.pending.context.header.client_id.as_deref().unwrap_or_default();
            let sender = Sender { client_id, principal: &connection.caller.principal };
            match check.finish(&validated.batch, sender, now) {
                Ok(()) => validated.submit(part, connection),
                Err(refusal) => part.refuse(refusal, &mut effects),
            }
        }
        effects.wake();
    }
}

/// Returns whether a request's records are exempt from schema validation. That holds for the records of a restore, and
/// for the dead letters of another broker, which that broker would append unchecked if it were the leader.
pub(crate) fn is_exempt(context: &RequestContext, rights: &Rights, broker: &Broker, topic: &str) -> bool {
    let Some(client_id) = context.header.client_id.as_deref() else { return false };
    if client_id == RESTORE_CLIENT_ID {
        return rights.allows(Operation::AlterConfigs, ResourceType::Topic, topic);
    }
    let sender = inter_broker_requests::node_of_client_id(client_id);
    sender.is_some_and(|node| broker.image().broker(node).is_some())
        && rights.allows_on_cluster(Operation::ClusterAction)
}
