//! Collects partial results from several threads, and calls a completion with all of them.
//!
//! Invariant: the completion runs once, when every part has been completed or dropped, and gets one result
//! per part. A dropped part (for example, because its partition is gone) yields the fallback that was passed
//! to `gather`. `gather` has no timeout; any deadline is up to the holder of a part. Checked by the test
//! `last_part_runs_the_completion_and_a_dropped_part_uses_its_fallback`.

use std::sync::Arc;

use base::sync::Mutex;

/// The completion, which receives the results in the order of the parts.
type Finish<T> = Box<dyn FnOnce(Vec<T>) + Send>;

struct Gather<T> {
    state: Mutex<GatherState<T>>,
}

struct GatherState<T> {
    results: Vec<Option<T>>,
    remaining: usize,
    finish: Option<Finish<T>>,
}

/// The handle through which one partial result is delivered.
pub(crate) struct Part<T> {
    gather: Arc<Gather<T>>,
    index: usize,
    /// The result to use if the part is dropped; `None` once it is completed.
    fallback: Option<T>,
}

/// Returns one part per element of `fallback`, which is that part's result if it is dropped. `finish` runs
/// on the thread that completes the last part.
pub(crate) fn gather<T: Send>(
    fallback: Vec<T>,
    finish: impl FnOnce(Vec<T>) + Send + 'static,
) -> Vec<Part<T>> {
    if fallback.is_empty() {
        finish(Vec::new());
        return Vec::new();
    }
    let remaining = fallback.len();
    let results = fallback.iter().map(|_| None).collect();
    let state = GatherState { results, remaining, finish: Some(Box::new(finish)) };
    let gather = Arc::new(Gather { state: Mutex::new(state) });
    let part = |(index, fallback)| Part { gather: gather.clone(), index, fallback: Some(fallback) };
    fallback.into_iter().enumerate().map(part).collect()
}

impl<T> Part<T> {
    pub(crate) fn complete(mut self, result: T) {
        self.fallback = None;
        self.gather.complete(self.index, result);
    }
}

impl<T> Drop for Part<T> {
    fn drop(&mut self) {
        if let Some(fallback) = self.fallback.take() {
            self.gather.complete(self.index, fallback);
        }
    }
}

impl<T> Gather<T> {
    fn complete(&self, index: usize, result: T) {
        let mut state = self.state.lock();
        state.results[index] = Some(result);
        state.remaining -= 1;
        if state.remaining > 0 {
            return;
        }

        // The completion runs without the lock.
        let (results, finish) = (std::mem::take(&mut state.results), state.finish.take());
        drop(state);
        if let Some(finish) = finish {
            finish(results.into_iter().flatten().collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_part_runs_the_completion_and_a_dropped_part_uses_its_fallback() {
        let finished = Arc::new(Mutex::new(None));
        let slot = finished.clone();
        let mut parts = gather(vec![-1, -2, -3], move |all| *slot.lock() = Some(all));
        parts.remove(1).complete(20);
        parts.remove(0).complete(10);
        assert_eq!(*finished.lock(), None);
        drop(parts);
        assert_eq!(*finished.lock(), Some(vec![10, 20, -3]));
    }

    #[test]
    fn no_parts_complete_immediately() {
        let finished = Arc::new(Mutex::new(false));
        let slot = finished.clone();
        assert!(gather(Vec::<i32>::new(), move |_| *slot.lock() = true).is_empty());
        assert!(*finished.lock());
    }
}
