//! Durable writes (fsync before the ack) right after a large burst of writes without fsync.

use std::time::Duration;

use super::{BATCH_RECORDS, Outcome, Produce, Site, Topic};
use crate::error::Result;

/// The load.
#[derive(Clone, Debug)]
pub struct AfterBurst {
    /// Bytes of values in the burst, which goes to another topic as fast as the broker accepts it.
    pub burst_bytes: u64,
    /// The load that is measured.
    pub durable: Produce,
}

impl AfterBurst {
    pub(super) fn run(&self, site: &Site, topic: &Topic) -> Result<Outcome> {
        let burst = Produce {
            records: BATCH_RECORDS,
            connections: 1,
            in_flight: 5,
            partitions: 1,
            durable: false,
            duration: Duration::MAX,
            bytes_max: self.burst_bytes,
        };
        let plain = burst.prepare(site.address, &format!("{}-burst", topic.name))?;
        burst.run(site.address, &plain)?;
        let outcome = self.durable.run(site.address, topic)?;
        super::delete(site.address, &plain)?;
        Ok(outcome)
    }
}
