//! Well-behaved clients get only error codes that the run's faults explain.

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use base::ids::Offset;

use super::Check;
use crate::event::{Ending, Event};
use crate::ledger::{Ledger, Place};
use crate::network::ConnectionId;

/// Errors that any client may get at any time.
const ALWAYS: [ErrorCode; 10] = [
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::UNKNOWN_TOPIC_ID,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::TOPIC_ALREADY_EXISTS,
    ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
    ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::NOT_CONTROLLER,
];

/// Errors that indicate the loss of acknowledged records.
const AFTER_LOSS: [ErrorCode; 3] =
    [ErrorCode::OFFSET_OUT_OF_RANGE, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode::UNKNOWN_PRODUCER_ID];

pub(super) struct Refusals {
    durable: bool,
    /// Whether a power loss may have dropped acknowledged records.
    lost: bool,
    /// Whether a disk fault was injected.
    disk_failed: bool,
    /// The log end offset at the last start, for each partition whose high watermark is still below it. The
    /// high watermark catches up when the shard applies the leader role, and in a durable log after an fsync.
    recovered_ends: BTreeMap<Place, Offset>,
    /// The unanswered requests that were sent while a high watermark was catching up.
    early_requests: BTreeSet<(ConnectionId, i32)>,
    /// Whether the latest response answers one of those.
    answers_early_request: bool,
}

impl Refusals {
    pub(super) fn new(durable: bool) -> Self {
        Self {
            durable,
            lost: false,
            disk_failed: false,
            recovered_ends: BTreeMap::new(),
            early_requests: BTreeSet::new(),
            answers_early_request: false,
        }
    }
}

impl Check for Refusals {
    fn name(&self) -> &'static str {
        "errors have a cause"
    }

    fn on(&mut self, event: &Event, _ledger: &Ledger) -> Result<(), String> {
        match event {
            Event::Started { logs, .. } => {
                let lagging = logs.iter().filter(|log| log.ends.high_watermark < log.ends.log_end);
                self.recovered_ends = lagging.map(|log| (log.place.clone(), log.ends.log_end)).collect();
            }
            Event::Ends(place, _, ends) => {
                self.recovered_ends.retain(|known, end| known != place || ends.high_watermark < *end);
            }
            Event::Asked(connection, correlation, _) if !self.recovered_ends.is_empty() => {
                self.early_requests.insert((*connection, *correlation));
            }
            Event::Answered(connection, correlation) => {
                self.answers_early_request = self.early_requests.remove(&(*connection, *correlation));
            }
            Event::Refused { client, api, code } => {
                let reason = ALWAYS.contains(code)
                    // The alternative would be a lower latest offset than before the restart (KIP-207).
                    || (self.answers_early_request && *code == ErrorCode::OFFSET_NOT_AVAILABLE)
                    || (self.lost && AFTER_LOSS.contains(code))
                    || (self.disk_failed && *code == ErrorCode::KAFKA_STORAGE_ERROR);
                if !reason {
                    return Err(format!("{client} got {code} for {api}"));
                }
            }
            Event::Ended { ending: Ending::PowerLost, .. } | Event::EndedEarly(Ending::PowerLost) => {
                self.lost |= !self.durable;
            }
            Event::DiskFails => self.disk_failed = true,
            _ => {}
        }
        Ok(())
    }
}
