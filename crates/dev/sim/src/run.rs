//! Runs one seed in one world.

use std::fmt::Display;
use std::ops::AddAssign;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::check::Violation;
use crate::plan::Options;
use crate::transcript::Transcript;
use crate::world::{Counts, World};

/// A simulated system that is built from a seed.
pub trait Run {
    /// The statistics of a run.
    type Counts: Copy + Default + AddAssign + Display;

    /// The default number of steps before a run winds down.
    const STEPS: u64 = 1500;

    /// Builds the initial state for a seed.
    fn new(options: &Options) -> Self;

    /// Runs to the end.
    ///
    /// # Errors
    /// The first violated invariant.
    fn run(&mut self) -> Result<(), Violation>;

    /// Returns the transcript.
    fn transcript(&self) -> &Transcript;

    /// Returns the statistics.
    fn counts(&self) -> Self::Counts;
}

/// The result of running a seed.
#[derive(Clone, Debug)]
pub struct Outcome<C = Counts> {
    /// The options of the run.
    pub options: Options,
    /// The violated invariant, if any.
    pub violation: Option<Violation>,
    /// The hash of the whole transcript.
    pub hash: u64,
    /// The statistics.
    pub counts: C,
    /// The last lines of the transcript with their numbers, if an invariant was violated.
    pub tail: Vec<(u64, String)>,
}

/// The number of transcript lines shown for a failing seed.
const SHOWN: usize = 60;

/// Runs a seed in the single-node world. A panic counts as a violation.
pub fn run(options: &Options) -> Outcome {
    run_in::<World>(options)
}

/// Runs a seed in the world `W`. A panic counts as a violation.
pub fn run_in<W: Run>(options: &Options) -> Outcome<W::Counts> {
    let mut world = W::new(options);
    let result = catch_unwind(AssertUnwindSafe(|| world.run()));
    let violation = match result {
        Ok(result) => result.err(),
        Err(panic) => Some(Violation { check: "no panic", what: message(&*panic) }),
    };
    let transcript = world.transcript();
    let tail = match violation {
        Some(_) => transcript.last(SHOWN).map(|(number, line)| (number, line.to_owned())).collect(),
        None => Vec::new(),
    };
    Outcome { options: *options, violation, hash: transcript.hash(), counts: world.counts(), tail }
}

fn message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".to_owned())
}
