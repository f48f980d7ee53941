//! Liveness: every request gets a response, and every record in a log eventually becomes readable.
//!
//! A lost wake-up shows as a client that still waits when the node is idle.

use super::Check;
use crate::event::Event;
use crate::ledger::Ledger;

pub(super) struct EverybodyServed;

impl Check for EverybodyServed {
    fn name(&self) -> &'static str {
        "every client is served"
    }

    fn on(&mut self, event: &Event, _ledger: &Ledger) -> Result<(), String> {
        match event {
            Event::Stuck(who) => Err(who.clone()),
            Event::Settled(logs) => {
                let behind =
                    logs.iter().find(|log| !log.offline && log.ends.high_watermark < log.ends.log_end);
                behind.map_or(Ok(()), |log| Err(format!("{} ends with {:?}", log.place, log.ends)))
            }
            _ => Ok(()),
        }
    }
}
