//! Simulated clients. Each is a state machine that takes one step when it is scheduled, and sends real
//! request bytes.
//!
//! Except for the vandal, a client does nothing that Kafka's own clients would not do, so every error that it
//! gets must be explained by a fault.

pub mod admin;
pub mod consumer;
pub mod link;
pub mod producer;
pub mod topics;
pub mod vandal;

use base::time::{MonoTime, Now};

use crate::event::Event;
use crate::ledger::{Ledger, Place};
use crate::network::Network;
use crate::random::Random;

/// The environment of a client's step.
pub struct Io<'a> {
    /// The current time.
    pub now: Now,
    /// The client's random number generator.
    pub random: &'a mut Random,
    /// The connections to the node.
    pub network: &'a mut Network,
    /// The records and topics of all clients.
    pub ledger: &'a mut Ledger,
    /// The events for the checks and the transcript.
    pub events: &'a mut Vec<Event>,
}

/// A simulated client.
pub trait Client {
    /// Returns the client's name.
    fn name(&self) -> &str;

    /// Whether a step would make progress now.
    fn is_ready(&self, network: &Network, now: Now) -> bool;

    /// Returns the time of the client's next timer.
    fn next_timeout(&self) -> Option<MonoTime>;

    /// Takes one step.
    fn step(&mut self, io: &mut Io<'_>);

    /// Returns the partitions and offsets of the fetch in flight, if any record must complete it.
    fn fetching(&self) -> Vec<(Place, i64)> {
        Vec::new()
    }

    /// Stops starting new work. Work in flight is finished.
    fn wind_down(&mut self);

    /// Describes what the client still waits for; `None` once it is done.
    fn waits_for(&self) -> Option<String>;
}
