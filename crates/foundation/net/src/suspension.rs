//! Tells the supervisor of a service which threads run which stored work, and the service which work must not run.
//!
//! Work, such as a query or a connector, is named by its service. Without a supervisor nothing is ever suspended.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use base::sync::Mutex;

static SUPERVISOR: OnceLock<fn(Event<'_>)> = OnceLock::new();
/// The reasons, by work.
static SUSPENDED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// What the supervisor is told.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    /// The calling thread runs this work until it exits.
    Entered(&'a str),
    /// This work is no longer suspended.
    Resumed(&'a str),
}

/// Connects this process to its supervisor, once. `suspended` has the reason for each work that must not run.
pub fn supervise(suspended: BTreeMap<String, String>, tell: fn(Event<'_>)) {
    if SUPERVISOR.set(tell).is_ok() {
        *SUSPENDED.lock() = suspended;
    }
}

/// Declares that the calling thread runs this work until it exits or enters another. The empty name stands for none.
pub fn enter(work: &str) {
    SUPERVISOR.get().iter().for_each(|tell| tell(Event::Entered(work)));
}

/// Returns why this work must not be started.
pub fn reason(work: &str) -> Option<String> {
    SUSPENDED.lock().get(work).cloned()
}

/// Ends the suspension of the work that `is_resumed` accepts, such as that which a user has changed or restarted.
pub fn resume(is_resumed: impl Fn(&str) -> bool) {
    let resumed: Vec<_> = SUSPENDED.lock().extract_if(.., |work, _| is_resumed(work)).collect();
    for (work, _) in resumed {
        SUPERVISOR.get().iter().for_each(|tell| tell(Event::Resumed(&work)));
    }
}
