//! The invariant checks of the single-node world, one per file.
//!
//! A check sees every event and keeps its own state; it never queries the node. So each violation is one that
//! a client or an operator could observe, independently of the node's implementation.

mod acked_survives;
mod always_starts;
mod everybody_served;
mod fetch_below_high_watermark;
mod high_watermark;
mod metadata_survives;
mod never_doubled;
mod producer_ids;
mod refusals;
mod reply_order;
mod synced_survives;
mod valid_prefix;

use std::fmt;

use crate::event::Event;
use crate::ledger::Ledger;

/// The check of one invariant.
pub trait Check {
    /// Returns the name under which violations are reported.
    fn name(&self) -> &'static str;

    /// Processes an event.
    ///
    /// # Errors
    /// A description of how the invariant was violated.
    fn on(&mut self, event: &Event, ledger: &Ledger) -> Result<(), String>;
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the check that found it.
    pub check: &'static str,
    /// A description of the violation.
    pub what: String,
}

/// All checks of a run.
pub struct Checks(Vec<Box<dyn Check>>);

impl Checks {
    /// Creates all checks. `durable` means that every topic has `flush.messages=1`.
    pub fn new(durable: bool) -> Self {
        Self(vec![
            Box::new(acked_survives::AckedSurvives::new(durable)),
            Box::new(valid_prefix::ValidPrefix::default()),
            Box::new(synced_survives::SyncedSurvives::default()),
            Box::new(never_doubled::NeverDoubled::default()),
            Box::new(high_watermark::HighWatermark::default()),
            Box::new(fetch_below_high_watermark::FetchBelowHighWatermark::default()),
            Box::new(metadata_survives::MetadataSurvives::default()),
            Box::new(producer_ids::ProducerIds::default()),
            Box::new(reply_order::ReplyOrder::default()),
            Box::new(refusals::Refusals::new(durable)),
            Box::new(always_starts::AlwaysStarts),
            Box::new(everybody_served::EverybodyServed),
        ])
    }

    /// Passes an event to every check.
    ///
    /// # Errors
    /// The first violation.
    pub fn on(&mut self, event: &Event, ledger: &Ledger) -> Result<(), Violation> {
        for check in &mut self.0 {
            check.on(event, ledger).map_err(|what| Violation { check: check.name(), what })?;
        }
        Ok(())
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.what)
    }
}
