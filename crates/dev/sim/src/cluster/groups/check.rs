//! The promises of a group coordinator, each watched by a check of its own.
//!
//! A check sees what was asked, in the order in which it reached a broker, and what was answered, in the order in
//! which it left it. It never asks the coordinator.

mod committed;
mod epochs;
mod generations;
mod owners;
mod refusals;

use base::ids::TopicId;
use base::time::MonoTime;

use super::call::{Answer, Call};
use super::member::Claim;
use crate::check::Violation;

/// One promise.
trait Check {
    /// What it is called.
    fn name(&self) -> &'static str;

    /// The coordinator is asked.
    fn asked(&mut self, _: &Call) {}

    /// The coordinator has answered.
    fn answered(&mut self, _: &Call, _: &Answer) -> Result<(), String> {
        Ok(())
    }

    /// A topic is gone, and what was committed of it.
    fn topic_gone(&mut self, _: TopicId) {}

    /// A group is gone, or has become one of the other kind.
    fn group_gone(&mut self, _group: &str) {}

    /// A client says what it works on.
    fn claimed(&mut self, _client: usize, _: &Claim, _now: MonoTime) -> Result<(), String> {
        Ok(())
    }
}

/// All checks of a run.
pub(super) struct Checks {
    all: Vec<Box<dyn Check>>,
}

impl Checks {
    pub(super) fn new() -> Self {
        let all: Vec<Box<dyn Check>> = vec![
            Box::new(owners::Owners::default()),
            Box::new(committed::Committed::default()),
            Box::new(generations::Generations::default()),
            Box::new(epochs::Epochs::default()),
            Box::new(refusals::Refusals),
        ];
        Self { all }
    }

    pub(super) fn asked(&mut self, call: &Call) {
        self.all.iter_mut().for_each(|check| check.asked(call));
    }

    pub(super) fn answered(&mut self, call: &Call, answer: &Answer) -> Result<(), Violation> {
        each(&mut self.all, |check| check.answered(call, answer))
    }

    /// A committed record says that a group is gone.
    pub(super) fn group_gone(&mut self, group: &str) {
        self.all.iter_mut().for_each(|check| check.group_gone(group));
    }

    pub(super) fn topic_gone(&mut self, topic: TopicId) {
        self.all.iter_mut().for_each(|check| check.topic_gone(topic));
    }

    pub(super) fn claimed(&mut self, client: usize, claim: &Claim, now: MonoTime) -> Result<(), Violation> {
        each(&mut self.all, |check| check.claimed(client, claim, now))
    }
}

fn each(
    all: &mut [Box<dyn Check>],
    mut look: impl FnMut(&mut dyn Check) -> Result<(), String>,
) -> Result<(), Violation> {
    all.iter_mut()
        .try_for_each(|check| look(check.as_mut()).map_err(|what| Violation { check: check.name(), what }))
}
