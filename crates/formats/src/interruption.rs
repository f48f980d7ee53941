//! Ends long work from the inside, also within libraries that cannot be told to stop.
//!
//! The work calls [`spend`] now and then. If its caller wants it to end, that call unwinds to [`interruptible`]. So the work
//! must leave no shared state half changed, as if it could panic there.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// The callers' conditions are polled once in this many steps. A step is about the work for one byte.
const STEPS_PER_POLL: usize = 1 << 16;

thread_local! {
    /// The `must_end` condition of each call of [`interruptible`] on the stack, the outermost first.
    static CONDITIONS: RefCell<Vec<Box<dyn Fn() -> bool>>> = RefCell::default();
    static STEPS: Cell<usize> = const { Cell::new(0) };
}

/// The work was ended before it had a result.
#[derive(Debug, PartialEq, Eq)]
pub struct Interrupted {
    depth: usize,
}

/// Runs `work` until it returns, or until `must_end` is true at one of its calls of [`spend`].
///
/// # Errors
/// The work was ended before it had a result.
pub fn interruptible<T>(
    must_end: impl Fn() -> bool + 'static,
    work: impl FnOnce() -> T,
) -> Result<T, Interrupted> {
    let depth = CONDITIONS.with_borrow_mut(|conditions| {
        conditions.push(Box::new(must_end));
        conditions.len() - 1
    });
    let outcome = catch_unwind(AssertUnwindSafe(work));
    CONDITIONS.with_borrow_mut(|conditions| conditions.truncate(depth));

    // An interruption for an outer call, or a real panic, continues to unwind.
    outcome.map_err(|payload| match payload.downcast_ref() {
        Some(own @ Interrupted { .. }) if own.depth == depth => Interrupted { depth },
        _ => resume_unwind(payload),
    })
}

/// Announces work of about this many steps. Unwinds instead of returning if a caller wants the work to end.
#[inline]
pub fn spend(steps: usize) {
    STEPS.set(STEPS.get().saturating_add(steps));
    if STEPS.get() >= STEPS_PER_POLL {
        poll();
    }
}

/// Like [`spend`], after work of an unknown length.
#[cold]
pub fn poll() {
    STEPS.set(0);
    if let Some(depth) =
        CONDITIONS.with_borrow(|conditions| conditions.iter().position(|must_end| must_end()))
    {
        // Unlike a panic, this calls no hook.
        resume_unwind(Box::new(Interrupted { depth }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_unwinds_to_the_caller_that_wants_it_to_end() {
        let outcome = |outer: bool, inner: bool| {
            interruptible(move || outer, || interruptible(move || inner, || spend(STEPS_PER_POLL)))
        };
        assert_eq!(outcome(false, false), Ok(Ok(())));
        assert_eq!(outcome(false, true), Ok(Err(Interrupted { depth: 1 })));
        assert_eq!(outcome(true, false), Err(Interrupted { depth: 0 }));
        poll();
    }
}
