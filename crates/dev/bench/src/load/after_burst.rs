//! Records that must be on the disk before they are acked, right after many that need not be.

use std::time::Duration;

use super::{BATCH_RECORDS, Outcome, Produce, Site, Topic};
use crate::error::Result;

/// The load.
#[derive(Clone, Debug)]
pub struct AfterBurst {
    /// Bytes of values that are written before, as fast as the broker takes them, to another topic.
    pub burst_bytes: u64,
    /// What counts.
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
