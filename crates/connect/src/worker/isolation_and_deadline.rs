//! Gives each connector and task its own thread and runtime, so that a panic, an endless loop or a blocking
//! call fails only that one.
//!
//! A thread cannot be killed. An abandoned thread continues until its call returns, but its results are ignored. The
//! task's clients send nothing meanwhile, because the stuck thread is the one that drives their runtime.

use std::cell::RefCell;
use std::panic::{self, PanicHookInfo};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

use base::sync::Mutex;
use service_runtime::suspension;
use tokio::sync::{Notify, oneshot};

use crate::error::{Error, Result};

/// The state that the thread shares with its watchdog.
#[derive(Debug, Default)]
pub(super) struct WatchdogState {
    /// The name and start time of the connector call in progress.
    call: Mutex<Option<(&'static str, Instant)>>,
    panic: Mutex<Option<String>>,
    panicked: Notify,
    is_abandoned: AtomicBool,
}

thread_local! {
    /// The state of the task to which the current thread belongs. It is also set on the task's threads for blocking
    /// work.
    static WATCHDOG_STATE: RefCell<Option<Arc<WatchdogState>>> = const { RefCell::new(None) };
}

impl WatchdogState {
    /// Awaits a connector call. [`Isolated::ended`] detects when it exceeds the deadline.
    pub(super) async fn call<T>(&self, name: &'static str, call: impl Future<Output = T>) -> T {
        *self.call.lock() = Some((name, Instant::now()));
        service_runtime::panics::failpoint("connector");
        let result = call.await;
        *self.call.lock() = None;
        result
    }

    /// Returns the name of the connector call in progress.
    pub(super) fn pending_call(&self) -> Option<&'static str> {
        self.call.lock().map(|(name, _)| name)
    }

    /// Returns whether this thread has been abandoned. If so, it must not write anything.
    pub(super) fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Acquire)
    }

    /// Returns an error if the connector call in progress has exceeded the deadline.
    fn deadline_error(&self, deadline: Duration) -> Option<Error> {
        let (name, since) = (*self.call.lock())?;
        let is_late = since.elapsed() > deadline;
        is_late.then(|| {
            Error::fatal(format!(
                "{name} has not returned for {} s: the task is abandoned",
                deadline.as_secs()
            ))
        })
    }
}

/// A future that runs on its own thread.
#[derive(Debug)]
pub(super) struct Isolated {
    watchdog: Arc<WatchdogState>,
    result: oneshot::Receiver<Result<()>>,
    deadline: Duration,
}

/// How often the watchdog checks the call deadline.
const WATCHDOG_INTERVAL: Duration = Duration::from_millis(500);

impl Isolated {
    /// Starts a thread for the connector `name`, which runs the future that `main` returns. `deadline` limits each
    /// call that the watchdog observes. If the process's supervisor has suspended the connector, that is, has marked
    /// it as work that must not run, no thread starts and the result is an error.
    pub(super) fn start<F: Future<Output = Result<()>>>(
        name: &str,
        deadline: Duration,
        main: impl FnOnce(Arc<WatchdogState>) -> F + Send + 'static,
    ) -> Self {
        listen_for_panics();
        let watchdog = Arc::new(WatchdogState::default());
        let (done, result) = oneshot::channel();

        if let Some(reason) = suspension::reason(name) {
            let _ = done.send(Err(Error::config(format!("{reason}. Restart or change it to try again."))));
            return Self { watchdog, result, deadline };
        }

        let (thread_state, work) = (watchdog.clone(), name.to_owned());
        // Linux limits thread names to 15 bytes, and a NUL in a name causes a panic.
        let thread = std::thread::Builder::new()
            .name(name.chars().filter(|letter| !letter.is_control()).take(15).collect());
        let started = thread.spawn(move || {
            WATCHDOG_STATE.with(|watchdog| *watchdog.borrow_mut() = Some(thread_state.clone()));

            // `suspension::enter` tells the supervisor that the calling thread runs this connector. The runtime's
            // helper threads do so too.
            suspension::enter(&work);
            let helper_state = thread_state.clone();
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .on_thread_start(move || {
                    suspension::enter(&work);
                    WATCHDOG_STATE.with(|watchdog| *watchdog.borrow_mut() = Some(helper_state.clone()));
                })
                .build();

            let outcome = match runtime {
                Ok(runtime) => {
                    let outcome = runtime.block_on(main(thread_state));
                    // A normal shutdown would wait forever for a blocking read, such as from a terminal.
                    runtime.shutdown_background();
                    outcome
                }
                Err(error) => Err(Error::retriable(format!("cannot create a runtime: {error}"))),
            };
            let _ = done.send(outcome);
        });

        // The first sender was moved into the thread's closure and dropped with it, so the error needs a new channel.
        if let Err(error) = started {
            let (done, result) = oneshot::channel();
            let _ = done.send(Err(Error::retriable(format!("cannot spawn a thread: {error}"))));
            return Self { watchdog, result, deadline };
        }
        Self { watchdog, result, deadline }
    }

    /// Waits until the future completes, panics or exceeds the call deadline.
    pub(super) async fn ended(&mut self) -> Result<()> {
        let mut watchdog_timer = tokio::time::interval(WATCHDOG_INTERVAL);
        loop {
            tokio::select! {
                biased;
                _ = self.watchdog.panicked.notified() => return Err(self.panic()),
                result = &mut self.result => return result.unwrap_or_else(|_| Err(self.panic())),
                _ = watchdog_timer.tick() => if let Some(error) = self.watchdog.deadline_error(self.deadline) {
                    self.watchdog.is_abandoned.store(true, Ordering::Release);
                    return Err(error);
                },
            }
        }
    }

    fn panic(&self) -> Error {
        self.watchdog.is_abandoned.store(true, Ordering::Release);
        let text = self.watchdog.panic.lock().clone();
        Error::fatal(format!("the connector panicked: {}", text.as_deref().unwrap_or("no panic message")))
    }
}

impl Drop for Isolated {
    fn drop(&mut self) {
        self.watchdog.is_abandoned.store(true, Ordering::Release);
    }
}

/// Installs a panic hook that makes a panic on a task's thread fail that task. If panics abort the process,
/// the thread sleeps forever instead, and its memory is leaked.
fn listen_for_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let watchdog = WATCHDOG_STATE
                .with(|watchdog| watchdog.try_borrow().ok().and_then(|watchdog| watchdog.clone()));
            match watchdog {
                Some(watchdog) => {
                    *watchdog.panic.lock() = Some(describe(info));
                    watchdog.panicked.notify_one();
                    while cfg!(panic = "abort") {
                        std::thread::park();
                    }
                }
                None => before(info),
            }
        }));
    });
}

fn describe(info: &PanicHookInfo<'_>) -> String {
    let payload = info.payload();
    let text = payload
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    match info.location() {
        Some(location) => {
            format!("{} ({}:{})", text.unwrap_or("unknown reason"), location.file(), location.line())
        }
        None => text.unwrap_or("unknown reason").to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn outcome<F: Future<Output = Result<()>>>(
        main: impl FnOnce(Arc<WatchdogState>) -> F + Send + 'static,
    ) -> String {
        let mut isolated = Isolated::start("test", Duration::from_millis(100), main);
        isolated.ended().await.map_or_else(|error| error.to_string(), |()| "ok".to_owned())
    }

    #[tokio::test]
    async fn each_end_has_its_reason() {
        assert_eq!(outcome(|_| async { Ok(()) }).await, "ok");
        assert_eq!(outcome(|_| async { Err(Error::fatal("no disk")) }).await, "no disk");
        let panicked =
            outcome(|watchdog| async move { watchdog.call("put", async { panic!("index {}", 7) }).await })
                .await;
        assert!(panicked.starts_with("the connector panicked: index 7 ("), "{panicked}");
        let spawned = outcome(|_| async {
            tokio::spawn(async { panic!("aside") }).await.map_err(|_| Error::fatal(""))
        });
        assert!(spawned.await.starts_with("the connector panicked: aside ("));
        // One call that never completes, and one that blocks its thread.
        let deadline_error = "poll has not returned for 0 s: the task is abandoned";
        assert_eq!(
            outcome(|watchdog| async move { watchdog.call("poll", std::future::pending()).await }).await,
            deadline_error
        );
        let blocks = |watchdog: Arc<WatchdogState>| async move {
            watchdog.call("poll", async { std::thread::park_timeout(Duration::from_secs(5)) }).await;
            Ok(())
        };
        assert_eq!(outcome(blocks).await, deadline_error);
    }
}
