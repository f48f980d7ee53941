//! One seed in one of the worlds.

use std::fmt::Display;
use std::ops::AddAssign;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::check::Violation;
use crate::plan::Options;
use crate::transcript::Transcript;
use crate::world::{Counts, World};

/// A world that a seed brings to life.
pub trait Run {
    /// How often things happened.
    type Counts: Copy + Default + AddAssign + Display;

    /// Steps before a run is brought to its end, if nothing else is asked for.
    const STEPS: u64 = 1500;

    /// The world of a seed, before anything happened.
    fn new(options: &Options) -> Self;

    /// Runs to the end.
    ///
    /// # Errors
    /// The first promise that was broken.
    fn run(&mut self) -> Result<(), Violation>;

    /// What happened.
    fn transcript(&self) -> &Transcript;

    /// How often.
    fn counts(&self) -> Self::Counts;
}

/// What became of a seed.
#[derive(Clone, Debug)]
pub struct Outcome<C = Counts> {
    /// What was asked for.
    pub options: Options,
    /// The promise that was broken, if one was.
    pub violation: Option<Violation>,
    /// Stands for the whole transcript.
    pub hash: u64,
    /// How often things happened.
    pub counts: C,
    /// The last lines of the transcript with their numbers, when a promise was broken.
    pub tail: Vec<(u64, String)>,
}

/// How many lines are shown of a seed that found something.
const SHOWN: usize = 60;

/// Runs a seed of whole nodes. A panic counts as a broken promise.
pub fn run(options: &Options) -> Outcome {
    run_in::<World>(options)
}

/// Runs a seed of another world.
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
        .unwrap_or_else(|| "a panic without words".to_owned())
}
