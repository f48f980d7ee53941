//! The groups world: members that behave like Kafka's clients, while their coordinator moves between brokers.
//!
//! ```text
//!  members, admins ─► calls ─► a broker's connection ─► its coordinator ─► __consumer_offsets-0
//!        ▲                                                │                      │ committed records
//!        └──────────────────── checks ◄─── responses ◄────┘          checks ◄────┘
//! ```
//! In addition to the cluster's faults, topics grow and are deleted, the coordinator's appends fail, its log
//! is compacted, and a producer writes to it. Invariant: the same seed and options give the same transcript.

mod admin;
mod call;
mod check;
mod classic;
mod clients;
mod consumer;
mod counts;
mod log;
mod member;
mod offsets;
mod plan;
mod topics;
mod wire;

pub(super) use clients::{Clients, Cluster};
pub use counts::Counts;

use crate::check::Violation;
use crate::plan::Options;
use crate::random::Random;
use crate::run::Run;
use crate::transcript::Transcript;

/// A cluster whose clients are members of groups.
pub struct World(super::World);

impl Run for World {
    type Counts = Counts;

    /// Enough steps to cover member sessions, which last for seconds.
    const STEPS: u64 = 20_000;

    fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed);
        let plan = plan::Plan::draw(&mut random);
        let mut world = super::World::of(plan.cluster(&mut random), random.fork(), options);
        world.groups = Some(Clients::new(plan, random, world.clock.now()));
        Self(world)
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.0.run()
    }

    fn transcript(&self) -> &Transcript {
        self.0.transcript()
    }

    fn counts(&self) -> Counts {
        let super::Counts { steps, crashes, .. } = self.0.counts();
        Counts { steps, crashes, ..self.0.groups.as_ref().map(Clients::counts).unwrap_or_default() }
    }
}
