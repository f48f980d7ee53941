//! Runs application callbacks on the client's background tasks.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs a callback and logs its panic instead of unwinding the task. Returns false if the callback panicked.
pub(crate) fn run_callback(name: &str, callback: impl FnOnce()) -> bool {
    let Err(panic) = catch_unwind(AssertUnwindSafe(callback)) else { return true };

    let text = panic.downcast_ref::<String>().map(String::as_str);
    let cause = text.or_else(|| panic.downcast_ref::<&str>().copied());
    tracing::error!(cause, "a {name} callback panicked");
    false
}
