//! The threads that serve connections: one until it is busy, and then up to `num.network.threads`.
//!
//! ```text
//!  a connection is woken ─► gathered: one queue ─► the runner, a single tokio task, polls it
//!                        └► spread:   its own tokio task polls it, on any worker
//! ```
//! With several runnable tasks, tokio wakes another worker to steal some. At moderate load that costs a fifth of a
//! node's CPU time, in wake-ups and cache misses. A single runner leaves the other workers nothing to steal. The
//! [`governor`] decides when to spread.
//!
//! Invariants:
//! - A woken connection is polled again, by one thread at a time, however often the mode changes
//!   (`no_wake_up_is_lost_while_the_mode_changes`).
//! - A connection that waits for the disk in [`run_blocking`] holds up no other. One that computes for long does so only until
//!   the governor's next check (`a_long_poll_holds_up_no_other_connection`).

mod governor;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use base::sync::Mutex;
use tokio::runtime::{Handle, Runtime, RuntimeFlavor};

use super::inline_worker::InlineLimit;
use governor::{Activity, Governor};

/// The limit of tokio's blocking threads, which are started on demand and end when they are idle.
const BLOCKING_THREADS_MAX: usize = 512;
/// The runner lets tokio look for socket events and timers after this many polls.
const POLLS_PER_TURN: usize = 32;

/// The bits of [`Task::state`]. A task with neither bit waits for a wake-up.
const WOKEN: u8 = 1;
const RUNNING: u8 = 2;

thread_local! {
    /// Set while the runner is on this thread.
    static RUNNER: RefCell<Option<Arc<Scheduler>>> = const { RefCell::new(None) };
}

/// A node's tokio runtime.
pub struct NetworkThreads {
    /// `None` with a single worker.
    governor: Option<Governor>,
    spawner: Spawner,
    runtime: Runtime,
}

/// Starts the tasks of connections.
#[derive(Clone)]
pub struct Spawner {
    handle: Handle,
    scheduler: Option<Arc<Scheduler>>,
}

/// Decides who polls a woken task.
struct Scheduler {
    /// Connections are spread unless this count is 0. The governor can add one reason, and so can a runner that waits
    /// for the disk.
    reasons_to_spread: AtomicUsize,
    queue: Mutex<Queue>,
    activity: Activity,
}

#[derive(Default)]
struct Queue {
    tasks: VecDeque<Arc<Task>>,
    /// The runner's waker, while it has nothing to do.
    idle_runner: Option<Waker>,
}

/// A connection's future, which the runner or its own tokio task polls.
struct Task {
    /// `None` once the future has completed, or the runtime has shut down.
    future: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
    state: AtomicU8,
    /// Whether the connection's own tokio task is to poll it next, instead of the runner.
    is_handed_over: AtomicBool,
    is_complete: AtomicBool,
    /// The waker of the connection's own tokio task.
    own: Waker,
    scheduler: Arc<Scheduler>,
}

/// Drops a connection's future when its tokio task ends. Otherwise a future that holds its own waker would keep itself
/// alive.
struct Owner(Arc<Task>);

impl NetworkThreads {
    /// Starts `workers` threads, of which all but one sleep until they are needed.
    pub fn start(workers: usize) -> io::Result<Self> {
        // One worker never runs a shard inline: an append to a disk that hangs blocks its thread for good, and a
        // thread must remain for heartbeats and votes.
        let inline_limit = InlineLimit::new(workers.saturating_sub(1).max(1));
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(workers)
            // Each call in `run_blocking` takes a blocking thread, and with none left it would stall the other connections.
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("network")
            .on_thread_start(move || inline_limit.apply_to_this_thread())
            .enable_all()
            .build()?;

        let handle = runtime.handle().clone();
        let scheduler = (workers > 1).then(|| Scheduler::start(&handle));
        let governor =
            scheduler.clone().map(|scheduler| Governor::start(scheduler, handle.clone())).transpose()?;
        Ok(Self { governor, spawner: Spawner { handle, scheduler }, runtime })
    }

    /// Returns the runtime, for everything but connections.
    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Returns the handle that starts connections.
    pub fn spawner(&self) -> &Spawner {
        &self.spawner
    }

    /// Drops all tasks, and waits at most `timeout` for those that are running.
    pub fn stop(self, timeout: Duration) {
        drop(self.governor);
        self.runtime.shutdown_timeout(timeout);
    }
}

impl Spawner {
    /// Runs a connection until it completes or the runtime shuts down.
    pub fn spawn(&self, connection: impl Future<Output = ()> + Send + 'static) {
        match self.scheduler.clone() {
            Some(scheduler) => drop(self.handle.spawn(own_task(Box::pin(connection), scheduler))),
            None => drop(self.handle.spawn(connection)),
        }
    }

    /// Runs a call that may block on a thread of its own.
    pub fn spawn_blocking(&self, call: impl FnOnce() + Send + 'static) {
        drop(self.handle.spawn_blocking(call));
    }
}

/// Runs a call that may block on disk. This thread's other connections and tasks move to another thread meanwhile.
pub fn run_blocking(call: &mut dyn FnMut()) {
    if !Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread) {
        return call();
    }

    // The scheduler is taken out, so that a nested call does not spread the connections a second time.
    let Some(scheduler) = RUNNER.take() else { return tokio::task::block_in_place(call) };
    scheduler.activity.set_runner_waits(true);
    scheduler.spread();
    tokio::task::block_in_place(call);
    scheduler.gather();
    scheduler.activity.set_runner_waits(false);
    RUNNER.set(Some(scheduler));
}

/// The tokio task of one connection. It polls the connection only when that was handed over to it.
async fn own_task(future: Pin<Box<dyn Future<Output = ()> + Send>>, scheduler: Arc<Scheduler>) {
    let own = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    let owner = Owner(Arc::new(Task {
        future: Mutex::new(Some(future)),
        state: AtomicU8::new(WOKEN),
        is_handed_over: AtomicBool::new(true),
        is_complete: AtomicBool::new(false),
        own,
        scheduler,
    }));

    let task = &owner.0;
    poll_fn(|_| {
        if task.is_handed_over.swap(false, Ordering::AcqRel) {
            let start = Instant::now();
            task.poll();
            task.scheduler.activity.on_spread_poll(start.elapsed());
        }
        if task.is_complete.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl Scheduler {
    /// Spawns the runner. Connections are spread until the governor's first decision.
    fn start(handle: &Handle) -> Arc<Self> {
        let scheduler = Arc::new(Self {
            reasons_to_spread: AtomicUsize::new(1),
            queue: Mutex::default(),
            activity: Activity::default(),
        });
        let shared = scheduler.clone();
        // The runner is exempt from tokio's cooperative budget, which is meant for one connection. Each connection
        // limits its own turn.
        handle.spawn(tokio::task::unconstrained(async move {
            loop {
                poll_fn(|cx| shared.run_turn(cx.waker())).await;
                tokio::task::yield_now().await;
            }
        }));
        scheduler
    }

    /// Polls queued tasks. Returns `Pending` if none is left.
    fn run_turn(self: &Arc<Self>, runner: &Waker) -> Poll<()> {
        let start = Instant::now();
        RUNNER.set(Some(self.clone()));
        let mut turn = Poll::Ready(());
        for _ in 0..POLLS_PER_TURN {
            let Some(task) = self.next_task(runner) else {
                turn = Poll::Pending;
                break;
            };
            task.poll();
            self.activity.on_gathered_poll();
        }

        RUNNER.set(None);
        self.activity.add_busy_time(start.elapsed());
        turn
    }

    fn next_task(&self, runner: &Waker) -> Option<Arc<Task>> {
        let mut queue = self.queue.lock();
        let task = queue.tasks.pop_front();
        queue.idle_runner = task.is_none().then(|| runner.clone());
        task
    }

    fn schedule(&self, task: &Arc<Task>) {
        if self.is_spread() {
            return task.hand_over();
        }

        let mut queue = self.queue.lock();
        // The mode is checked again under the lock, because `spread` may have emptied the queue meanwhile.
        if self.is_spread() {
            drop(queue);
            return task.hand_over();
        }

        queue.tasks.push_back(task.clone());
        let runner = queue.idle_runner.take();
        drop(queue);
        if let Some(runner) = runner {
            runner.wake();
        }
    }

    fn is_spread(&self) -> bool {
        self.reasons_to_spread.load(Ordering::Acquire) > 0
    }

    fn is_runner_idle(&self) -> bool {
        self.queue.lock().idle_runner.is_some()
    }

    /// Leaves all tasks to their own tokio tasks, until [`Scheduler::gather`].
    fn spread(&self) {
        let mut queue = self.queue.lock();
        self.reasons_to_spread.fetch_add(1, Ordering::AcqRel);
        let queued = std::mem::take(&mut queue.tasks);
        drop(queue);
        queued.iter().for_each(|task| task.hand_over());
    }

    fn gather(&self) {
        let before = self.reasons_to_spread.fetch_sub(1, Ordering::AcqRel);
        assert!(before > 0, "each reason to spread ends once");
    }
}

impl Task {
    fn poll(self: &Arc<Self>) {
        let before = self.state.swap(RUNNING, Ordering::AcqRel);
        assert_eq!(before, WOKEN, "a task is polled once for each time that it is scheduled");

        let waker = Waker::from(self.clone());
        let mut future = self.future.lock();
        let Some(running) = future.as_mut() else { return };
        if running.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            // The task stays `RUNNING`, so that nothing schedules it again.
            *future = None;
            self.is_complete.store(true, Ordering::Release);
            return self.own.wake_by_ref();
        }

        drop(future);
        if self.state.fetch_and(!RUNNING, Ordering::AcqRel) & WOKEN != 0 {
            self.scheduler.schedule(self);
        }
    }

    fn hand_over(&self) {
        self.is_handed_over.store(true, Ordering::Release);
        self.own.wake_by_ref();
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) == 0 {
            self.scheduler.schedule(self);
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let future = self.0.future.lock().take();
        drop(future);
    }
}
