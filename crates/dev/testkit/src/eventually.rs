//! Polling for a state that another process or thread reaches on its own.

use std::fmt::Debug;
use std::task::Poll;
use std::time::{Duration, Instant};

use crate::Deadline;

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Calls `observe` until its value satisfies `holds`, and returns that value.
///
/// # Panics
/// If the [`Deadline`] has passed and the value still does not satisfy `holds`. The message completes "timed out
/// waiting until" with `what`, and shows the last value. A call of `observe` is never interrupted.
#[track_caller]
pub fn eventually<T: Debug>(what: &str, observe: impl FnMut() -> T, holds: impl FnMut(&T) -> bool) -> T {
    poll(what, Deadline::start(), observe, holds)
}

/// The async form of [`eventually`]. Other tasks of the runtime keep running between the polls.
pub async fn eventually_async<T: Debug>(
    what: &str,
    observe: impl AsyncFnMut() -> T,
    holds: impl FnMut(&T) -> bool,
) -> T {
    poll_async(what, Deadline::start(), observe, holds).await
}

#[track_caller]
fn poll<T: Debug>(
    what: &str,
    deadline: Deadline,
    mut observe: impl FnMut() -> T,
    mut holds: impl FnMut(&T) -> bool,
) -> T {
    loop {
        let value = observe();
        if holds(&value) {
            return value;
        }
        check_deadline(what, deadline, &value);
        std::thread::sleep(pause(deadline));
    }
}

async fn poll_async<T: Debug>(
    what: &str,
    deadline: Deadline,
    mut observe: impl AsyncFnMut() -> T,
    mut holds: impl FnMut(&T) -> bool,
) -> T {
    loop {
        let value = observe().await;
        if holds(&value) {
            return value;
        }
        check_deadline(what, deadline, &value);
        sleep(pause(deadline)).await;
    }
}

#[track_caller]
fn check_deadline(what: &str, deadline: Deadline, last: &dyn Debug) {
    let elapsed = deadline.elapsed();
    assert!(
        !deadline.has_passed(),
        "timed out after {elapsed:.0?} waiting until {what}; last observed: {last:?}"
    );
}

/// A poll often starts a tool, so a long wait polls less often and leaves the CPU to other tests.
fn pause(deadline: Deadline) -> Duration {
    (deadline.elapsed() / 5).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Sleeps on a thread instead of Tokio's timer, so that the tests of synchronous crates do not build Tokio.
async fn sleep(duration: Duration) {
    let end = Instant::now() + duration;
    std::future::poll_fn(|context| {
        let Some(remaining) = end.checked_duration_since(Instant::now()) else { return Poll::Ready(()) };
        let waker = context.waker().clone();
        std::thread::spawn(move || {
            std::thread::sleep(remaining);
            waker.wake();
        });
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::task::{Context, Wake, Waker};

    use super::*;

    struct ChannelWaker(mpsc::Sender<()>);

    impl Wake for ChannelWaker {
        fn wake(self: Arc<Self>) {
            let _ = self.0.send(());
        }
    }

    /// Polls the future again only after it has woken its waker.
    fn block_on<T>(future: impl Future<Output = T>) -> T {
        let (sender, wakeups) = mpsc::channel();
        let waker = Waker::from(Arc::new(ChannelWaker(sender)));
        let mut future = std::pin::pin!(future);
        loop {
            match future.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(value) => return value,
                Poll::Pending => wakeups.recv_timeout(crate::timeout()).expect("the future wakes its task"),
            }
        }
    }

    #[test]
    fn the_first_value_that_holds_is_returned() {
        let mut numbers = 0..;
        assert_eq!(eventually("it is 2", || numbers.next(), |next| *next >= Some(2)), Some(2));
        let polling = eventually_async("it is 5", async || numbers.next(), |next| *next >= Some(5));
        assert_eq!(block_on(polling), Some(5));
    }

    #[test]
    #[should_panic(expected = "waiting until broker 2 leads; last observed: 1")]
    fn a_timeout_names_the_condition_and_the_last_value() {
        poll("broker 2 leads", Deadline::passed(), || 1, |leader| *leader == 2);
    }

    #[test]
    #[should_panic(expected = "waiting until broker 2 leads; last observed: 1")]
    fn an_async_timeout_names_the_condition_and_the_last_value() {
        block_on(poll_async("broker 2 leads", Deadline::passed(), async || 1, |leader| *leader == 2));
    }
}
