//! Processing errors of a running query: all are counted, and the latest are kept for display.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::sync::Mutex;

use crate::error::shorten;

/// How many of the latest errors are kept for display.
const LATEST_MAX: usize = 20;
/// The most errors that wait to be written to the processing log. Further errors are left out of that log.
const UNLOGGED_MAX: usize = 1000;

/// The text that replaces an error message for a user who may not read the input, because the message could quote a
/// record.
pub(crate) const HIDDEN: &str = "The message is shown only to users with Read on the query's input.";

/// An error that waits to be written to the processing log.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) text: String,
    pub(crate) time: i64,
    /// The topic, if a record could not be deserialized.
    pub(crate) unreadable_in: Option<String>,
}

/// The errors and the counts of skipped records of one query.
#[derive(Debug, Default)]
pub(crate) struct Problems {
    count: AtomicU64,
    /// The number of records for which an inner join found no row in its table. These are not errors, because a join
    /// can be meant as a filter.
    unmatched: AtomicU64,
    /// The number of records that were skipped entirely.
    rejected: AtomicU64,
    last: Mutex<VecDeque<String>>,
    unlogged: Mutex<Vec<Problem>>,
    /// Whether the query has failed in a way that a restart would repeat.
    is_stopped: AtomicBool,
}

impl Problems {
    pub(crate) fn add(&self, text: String) {
        self.add_many(1, text);
    }

    pub(crate) fn add_many(&self, count: u64, text: String) {
        self.record(count, text, None);
    }

    pub(crate) fn add_unreadable(&self, topic: &str, text: String) {
        self.record(1, text, Some(topic));
    }

    /// Returns an error that stops the query until a user restarts it. The application's error handler cannot skip it.
    pub(crate) fn stop(&self, text: String) -> Box<streams::Error> {
        self.is_stopped.store(true, Ordering::Relaxed);
        Box::new(streams::Error::Config(text))
    }

    pub(crate) fn add_rejected(&self) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    pub(crate) fn add_unmatched(&self) {
        self.unmatched.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn unmatched(&self) -> u64 {
        self.unmatched.load(Ordering::Relaxed)
    }

    /// Returns whether [`Self::stop`] was called, and resets that flag.
    pub(crate) fn take_stop(&self) -> bool {
        self.is_stopped.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn take_unlogged(&self) -> Vec<Problem> {
        std::mem::take(&mut self.unlogged.lock())
    }

    fn record(&self, count: u64, mut text: String, unreadable_in: Option<&str>) {
        shorten(&mut text);
        self.count.fetch_add(count, Ordering::Relaxed);

        let mut unlogged = self.unlogged.lock();
        if unlogged.len() < UNLOGGED_MAX {
            unlogged.push(Problem {
                text: text.clone(),
                time: crate::clock_and_random::now(),
                unreadable_in: unreadable_in.map(str::to_owned),
            });
        }

        let mut last = self.last.lock();
        if last.len() == LATEST_MAX {
            last.pop_front();
        }
        last.push_back(text);
    }

    /// Collects the evaluation errors recorded on this thread.
    pub(crate) fn collect(&self) {
        crate::expression::problems().into_iter().for_each(|text| self.add(text));
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the latest errors, oldest first.
    pub(crate) fn last(&self) -> Vec<String> {
        self.last.lock().iter().cloned().collect()
    }
}
