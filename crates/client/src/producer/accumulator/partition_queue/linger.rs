//! Decides when a partition's next batch is ready to send: `linger.ms`, `batch.size`, the retry backoff and
//! the limit on batches in flight.

use tokio::time::Instant;

use super::PartitionQueue;
use crate::producer::accumulator::AccumulatorSettings;

impl PartitionQueue {
    /// Returns when the first batch is ready, or `None` if the queue is empty or must wait for a response.
    pub(in crate::producer::accumulator) fn ready_at(
        &self,
        now: Instant,
        skip_linger: bool,
        settings: &AccumulatorSettings,
    ) -> Option<Instant> {
        let front = self.queued.front()?;
        let sent_before = front.attempts > 0;

        // Renumbering waits for all batches in flight, a retry waits for the earlier ones, and a new batch waits for
        // room in the sequence window.
        let blocked = if self.sequences.epoch_bump_pending()
            || self.sequences.has_gaps()
            || settings.one_batch_in_flight
        {
            !self.in_flight.is_empty()
        } else if sent_before {
            self.in_flight.iter().any(|id| *id < front.id)
        } else {
            !self.sequences.can_send_new_batch()
        };
        if blocked {
            return None;
        }

        let full = self.queued.len() > 1 || front.size() >= settings.batch_size;
        let ready_at = if sent_before || full || skip_linger { now } else { front.created + settings.linger };
        Some(self.not_before.map_or(ready_at, |at| ready_at.max(at)))
    }
}
