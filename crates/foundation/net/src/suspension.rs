//! Links a service to its supervisor. The supervisor learns which thread runs which stored work, and the service
//! learns which work is suspended and must not run.
//!
//! A piece of work, such as a query or a connector, has a name that its service chooses. Without a supervisor nothing
//! is ever suspended.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use base::sync::Mutex;

static SUPERVISOR: OnceLock<fn(Event<'_>)> = OnceLock::new();
/// The reason for each suspension, by the name of the work.
static SUSPENDED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// What a service reports to its supervisor.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    /// The calling thread runs this work until it exits.
    Entered(&'a str),
    /// This work is no longer suspended.
    Resumed(&'a str),
}

/// Connects this process to its supervisor, once. `suspended` has the reason for each piece of work that must not run,
/// and `notify` receives the events.
pub fn supervise(suspended: BTreeMap<String, String>, notify: fn(Event<'_>)) {
    if SUPERVISOR.set(notify).is_ok() {
        *SUSPENDED.lock() = suspended;
    }
}

/// Declares that the calling thread runs this work until the thread exits or enters other work. The empty name stands
/// for no work.
pub fn enter(work: &str) {
    if let Some(notify) = SUPERVISOR.get() {
        notify(Event::Entered(work));
    }
}

/// Returns why this work must not be started, or `None` if it is not suspended.
pub fn reason(work: &str) -> Option<String> {
    SUSPENDED.lock().get(work).cloned()
}

/// Ends the suspension of all work whose name `is_resumed` accepts, for example because a user has changed or
/// restarted it.
pub fn resume(is_resumed: impl Fn(&str) -> bool) {
    let resumed: Vec<_> = SUSPENDED.lock().extract_if(.., |work, _| is_resumed(work)).collect();
    for (work, _) in resumed {
        if let Some(notify) = SUPERVISOR.get() {
            notify(Event::Resumed(&work));
        }
    }
}
