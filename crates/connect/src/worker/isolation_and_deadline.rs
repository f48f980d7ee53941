//! Gives each connector and task its own thread and runtime, so that a panic, an endless loop or a blocking
//! call fails only that one.
//!
//! A thread cannot be killed. An abandoned one continues until its call returns, but its results are ignored.
//! Its clients send nothing meanwhile, because the stuck thread is the one that drives their runtime.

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
pub(super) struct Heart {
    /// The name and start time of the connector call in progress.
    call: Mutex<Option<(&'static str, Instant)>>,
    panic: Mutex<Option<String>>,
    panicked: Notify,
    given_up: AtomicBool,
}

thread_local! {
    /// Set on threads that belong to a task, those for blocking work included.
    static HEART: RefCell<Option<Arc<Heart>>> = const { RefCell::new(None) };
}

impl Heart {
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
    pub(super) fn is_given_up(&self) -> bool {
        self.given_up.load(Ordering::Acquire)
    }

    fn late(&self, deadline: Duration) -> Option<Error> {
        let (name, since) = (*self.call.lock())?;
        let late = since.elapsed() > deadline;
        late.then(|| {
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
    heart: Arc<Heart>,
    result: oneshot::Receiver<Result<()>>,
    deadline: Duration,
}

/// How often the watchdog checks the call deadline.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl Isolated {
    /// Starts a thread of the connector `name` that runs the future that `main` returns, unless it is suspended.
    pub(super) fn start<F: Future<Output = Result<()>>>(
        name: &str,
        deadline: Duration,
        main: impl FnOnce(Arc<Heart>) -> F + Send + 'static,
    ) -> Self {
        listen_for_panics();
        let heart = Arc::new(Heart::default());
        let (done, result) = oneshot::channel();
        if let Some(reason) = suspension::reason(name) {
            let _ = done.send(Err(Error::config(format!("{reason}. Restart or change it to try again."))));
            return Self { heart, result, deadline };
        }
        let (own, work) = (heart.clone(), name.to_owned());
        // Linux limits thread names to 15 bytes, and a NUL in one is a panic.
        let thread = std::thread::Builder::new()
            .name(name.chars().filter(|letter| !letter.is_control()).take(15).collect());
        let started = thread.spawn(move || {
            HEART.with(|heart| *heart.borrow_mut() = Some(own.clone()));
            suspension::enter(&work);
            let helpers = own.clone();
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .on_thread_start(move || {
                    suspension::enter(&work);
                    HEART.with(|heart| *heart.borrow_mut() = Some(helpers.clone()));
                })
                .build();
            let outcome = match runtime {
                Ok(runtime) => {
                    let outcome = runtime.block_on(main(own));
                    // A normal shutdown would wait forever for a blocking read, such as from a terminal.
                    runtime.shutdown_background();
                    outcome
                }
                Err(error) => Err(Error::retriable(format!("cannot create a runtime: {error}"))),
            };
            let _ = done.send(outcome);
        });
        if let Err(error) = started {
            let (done, result) = oneshot::channel();
            let _ = done.send(Err(Error::retriable(format!("cannot spawn a thread: {error}"))));
            return Self { heart, result, deadline };
        }
        Self { heart, result, deadline }
    }

    /// Waits until the future completes, panics or exceeds the call deadline.
    pub(super) async fn ended(&mut self) -> Result<()> {
        let mut look = tokio::time::interval(LOOK_EVERY);
        loop {
            tokio::select! {
                biased;
                _ = self.heart.panicked.notified() => return Err(self.panic()),
                result = &mut self.result => return result.unwrap_or_else(|_| Err(self.panic())),
                _ = look.tick() => if let Some(error) = self.heart.late(self.deadline) {
                    self.heart.given_up.store(true, Ordering::Release);
                    return Err(error);
                },
            }
        }
    }

    fn panic(&self) -> Error {
        self.heart.given_up.store(true, Ordering::Release);
        let text = self.heart.panic.lock().clone();
        Error::fatal(format!("the connector panicked: {}", text.as_deref().unwrap_or("no panic message")))
    }
}

impl Drop for Isolated {
    fn drop(&mut self) {
        self.heart.given_up.store(true, Ordering::Release);
    }
}

/// Installs a panic hook that makes a panic on a task's thread fail that task. If panics abort the process,
/// the thread sleeps forever instead, and its memory is leaked.
fn listen_for_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let heart = HEART.with(|heart| heart.try_borrow().ok().and_then(|heart| heart.clone()));
            match heart {
                Some(heart) => {
                    *heart.panic.lock() = Some(describe(info));
                    heart.panicked.notify_one();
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
        main: impl FnOnce(Arc<Heart>) -> F + Send + 'static,
    ) -> String {
        let mut isolated = Isolated::start("test", Duration::from_millis(100), main);
        isolated.ended().await.map_or_else(|error| error.to_string(), |()| "ok".to_owned())
    }

    #[tokio::test]
    async fn each_end_has_its_reason() {
        assert_eq!(outcome(|_| async { Ok(()) }).await, "ok");
        assert_eq!(outcome(|_| async { Err(Error::fatal("no disk")) }).await, "no disk");
        let panicked =
            outcome(|heart| async move { heart.call("put", async { panic!("index {}", 7) }).await }).await;
        assert!(panicked.starts_with("the connector panicked: index 7 ("), "{panicked}");
        let spawned = outcome(|_| async {
            tokio::spawn(async { panic!("aside") }).await.map_err(|_| Error::fatal(""))
        });
        assert!(spawned.await.starts_with("the connector panicked: aside ("));
        // One call that never completes, and one that blocks its thread.
        let late = "poll has not returned for 0 s: the task is abandoned";
        assert_eq!(
            outcome(|heart| async move { heart.call("poll", std::future::pending()).await }).await,
            late
        );
        let blocks = |heart: Arc<Heart>| async move {
            heart.call("poll", async { std::thread::park_timeout(Duration::from_secs(5)) }).await;
            Ok(())
        };
        assert_eq!(outcome(blocks).await, late);
    }
}
