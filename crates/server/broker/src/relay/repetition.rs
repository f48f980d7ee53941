//! Hedges requests to the store: repeats one that is far slower than the recent ones. The first response counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use futures_util::stream::{FuturesUnordered, StreamExt};
use storage::remote::Call;

use crate::task_clock::Clock;

const ATTEMPTS_MAX: i64 = 3;
/// A request is repeated after this many times the usual duration.
const PATIENCE_FACTOR: i64 = 4;
const PATIENCE_MS_MIN: i64 = 300;
/// The weight of the earlier requests in the usual duration, against a weight of 1 for the latest request.
const SMOOTHING: i64 = 8;

/// How long one kind of request usually takes, in ms.
#[derive(Default)]
pub(super) struct UsualDuration(AtomicI64);

impl UsualDuration {
    /// Starts `request`, and starts it again while no attempt has responded. The caller sets the deadline.
    pub(super) fn repeat<T: Send + 'static>(
        self: &Arc<Self>,
        clock: &Arc<Clock>,
        request: impl Fn() -> Call<T> + Send + 'static,
    ) -> Call<T> {
        let (usual, clock) = (self.clone(), clock.clone());
        let began = clock.now().mono;
        let patience_ms = (usual.0.load(Relaxed) * PATIENCE_FACTOR).max(PATIENCE_MS_MIN);
        let mut attempts = FuturesUnordered::from_iter([request()]);

        Box::pin(async move {
            let mut response = None;
            for attempt in 1..ATTEMPTS_MAX {
                response = clock.until(began.plus_ms(attempt * patience_ms), attempts.next()).await.flatten();
                if response.is_some() {
                    break;
                }
                attempts.push(request());
            }
            let response = match response {
                Some(response) => response,
                None => attempts.next().await.expect("the attempts are still there"),
            };

            let duration_ms = clock.now().mono.since(began).as_millis() as i64;
            usual.0.store((usual.0.load(Relaxed) * SMOOTHING + duration_ms) / (SMOOTHING + 1), Relaxed);
            response
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::task::{Context, Poll, Waker};

    use base::time::{MonoTime, Now};

    use super::*;

    /// Returns when a request completes of which so many attempts hang, and how many were made.
    fn completion(usual_ms: i64, hanging: i64) -> (Option<i64>, i64) {
        let (clock, count) = (Arc::<Clock>::default(), Arc::new(AtomicI64::new(0)));
        let counted = count.clone();
        let request = move || -> Call<()> {
            if counted.fetch_add(1, Relaxed) < hanging {
                Box::pin(pending())
            } else {
                Box::pin(ready(Ok(())))
            }
        };
        let mut call = Arc::new(UsualDuration(usual_ms.into())).repeat(&clock, request);
        let at = (0..2000).step_by(100).find(|ms| {
            clock.advance(Now { mono: MonoTime(0).plus_ms(*ms), ..Now::default() });
            matches!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(())))
        });
        (at, count.load(Relaxed))
    }

    #[test]
    fn only_a_request_that_is_unusually_slow_is_repeated() {
        assert_eq!(completion(20, 0), (Some(0), 1));
        assert_eq!(completion(20, 1), (Some(300), 2));
        assert_eq!(completion(100, 2), (Some(800), 3));
        assert_eq!(completion(20, 9), (None, 3));
        assert_eq!(completion(600, 1), (None, 1));
    }
}
