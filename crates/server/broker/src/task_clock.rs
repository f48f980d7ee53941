//! Timers for async tasks whose worker is given the time, so that the simulator can drive them.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};

use base::sync::Mutex;
use base::time::{MonoTime, Now};
use futures_channel::oneshot;
use futures_util::future::{Either, select};

pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The time of the worker's current run, and the timers of sleeping tasks.
#[derive(Default)]
pub(crate) struct Clock(Mutex<Timers>);

#[derive(Default)]
struct Timers {
    now: Now,
    next_id: u64,
    timers: BTreeMap<(MonoTime, u64), oneshot::Sender<()>>,
}

/// Cancels a timer when its task stops waiting.
struct Timer<'a>(&'a Clock, (MonoTime, u64));

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.0.0.lock().timers.remove(&self.1);
    }
}

impl Clock {
    pub(crate) fn now(&self) -> Now {
        self.0.lock().now
    }

    /// Sleeps until `at`. This always completes in a later run of the worker, so that a task can use it to yield to
    /// others.
    pub(crate) async fn sleep_until(&self, at: MonoTime) {
        let (sender, receiver) = oneshot::channel();
        let _timer = {
            let mut state = self.0.lock();
            state.next_id += 1;
            let key = (at, state.next_id);
            state.timers.insert(key, sender);
            Timer(self, key)
        };
        let _ = receiver.await;
    }

    pub(crate) async fn sleep_ms(&self, ms: i64) {
        self.sleep_until(self.now().mono.plus_ms(ms)).await;
    }

    /// Awaits `future`. Returns `None` if it is not ready by `at`.
    pub(crate) async fn until<T>(&self, at: MonoTime, future: impl Future<Output = T>) -> Option<T> {
        match select(pin!(future), pin!(self.sleep_until(at))).await {
            Either::Left((value, _)) => Some(value),
            Either::Right(_) => None,
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        self.0.lock().timers.first_key_value().map(|((at, _), _)| *at)
    }

    pub(crate) fn advance(&self, now: Now) {
        let mut state = self.0.lock();
        state.now = now;
        let later = state.timers.split_off(&(now.mono, u64::MAX));
        let due = std::mem::replace(&mut state.timers, later);
        drop(state);

        for sender in due.into_values() {
            _ = sender.send(());
        }
    }
}
