//! Starts a service on first use, and restarts it after a failure. A [`Runner`] decides where it runs.
//! On a standby cluster, a service with stored work waits until its topics are writable.
//!
//! Invariant: the port stays bound throughout, so a client waits for a start instead of being refused. Each run has a new
//! runtime or process, so none of its tasks outlives it.

use std::fmt;
use std::io;
use std::net::TcpListener;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use client::{Admin, Secured};
use tokio::io::unix::AsyncFd;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::{panics, topic_log};

/// The stack size of a service's threads. SQL statements and schemas are trees that may be deep, and unused stack
/// costs no memory.
pub const STACK_BYTES: usize = 64 << 20;
/// How long [`run`] waits for a service to stop.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// How often a service on a standby checks whether its topics have become writable.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);
/// The text that follows the name of a service in its refusal of a request on a standby.
pub const ON_STANDBY: &str = " is on standby: ";
/// The timeout of the first check for a standby. After it the service starts anyway, and reports the cause itself.
const STANDBY_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The error that ends a run because a topic with the service's state was replaced or truncated. The service then
/// restarts without a backoff.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct StaleState {}

impl StaleState {
    /// Returns whether this is why a run has ended.
    pub fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

impl fmt::Display for StaleState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("its state topic was replaced or truncated")
    }
}

impl std::error::Error for StaleState {}

/// A future that runs on the supervisor's thread.
pub type Step<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A service with a REST API.
pub trait Service: Send {
    /// Returns the rules of the service's listeners, which also apply while it restarts.
    fn access(&self) -> &http_server::Access;

    /// Returns whether the service must start without waiting for a client.
    fn has_work(&self) -> Step<'_, bool>;

    /// Returns the topics with the service's stored work, and a client for them. The service does not run while one of
    /// them is a read-only mirror, because the source cluster does that work.
    fn work_topics(&self) -> Option<(&Secured, Vec<String>)> {
        None
    }

    /// Starts the service on the current runtime, and returns the step that stops it.
    fn start(&self, listener: tokio::net::TcpListener) -> Step<'_, Result<Step<'static, ()>, String>>;
}

/// Runs a service once.
pub trait Runner: Send {
    /// Blocks until the service has failed, or until `stop` is true and the service has stopped.
    ///
    /// # Errors
    /// The reason why the service failed.
    fn run(
        &mut self,
        service: &dyn Service,
        listener: &TcpListener,
        stop: watch::Receiver<bool>,
    ) -> io::Result<()>;
}

/// Runs a service in this process, on threads of this name.
struct Threads(&'static str);

impl Runner for Threads {
    fn run(
        &mut self,
        service: &dyn Service,
        listener: &TcpListener,
        mut stop: watch::Receiver<bool>,
    ) -> io::Result<()> {
        run(self.0, service, listener, async { drop(stop.wait_for(|stop| *stop).await) })
    }
}

/// A supervised service. Dropping this value stops the service and waits until it has stopped.
#[derive(Debug)]
pub struct Supervisor {
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl Supervisor {
    /// Supervises a service that runs in this process, on a listener from [`http_server::bind`].
    ///
    /// # Errors
    /// If no thread can be created.
    pub fn spawn(name: &'static str, listener: TcpListener, service: Box<dyn Service>) -> io::Result<Self> {
        Self::with_runner(name, listener, service, Box::new(Threads(name)))
    }

    /// Like [`Self::spawn`], for a service that `runner` runs. All runs are on one thread, which outlives them.
    ///
    /// # Errors
    /// If no thread can be created.
    pub fn with_runner(
        name: &'static str,
        listener: TcpListener,
        service: Box<dyn Service>,
        runner: Box<dyn Runner>,
    ) -> io::Result<Self> {
        let (stop, stopped) = watch::channel(false);
        let supervised = Supervised { name, listener, service, stopped };
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .stack_size(STACK_BYTES)
            .spawn(move || supervised.supervise(runner))?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Runs a service on a new runtime until `stop` completes. The calling thread needs a stack of [`STACK_BYTES`].
///
/// # Errors
/// If the service cannot start, has [`StaleState`], or one of its background tasks has panicked.
pub fn run(
    name: &'static str,
    service: &dyn Service,
    listener: &TcpListener,
    stop: impl Future<Output = ()>,
) -> io::Result<()> {
    // Panics unwind on this thread and on those of the runtime, so that they end only this run. Each thread of the
    // runtime also notifies `panicked`.
    panics::unwind_on_this_thread();
    let panicked = Arc::new(Notify::new());
    let reported = panicked.clone();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name(name)
        .thread_stack_size(STACK_BYTES)
        .on_thread_start(move || panics::report_to(&reported))
        .enable_all()
        .build()?;

    let result = runtime.block_on(panics::catch(async {
        // Starting the service returns the future that closes it. That future is awaited however the run ends.
        let mut close = None;
        let run = async {
            close = Some(service.start(register(listener)?).await.map_err(io::Error::other)?);
            std::future::pending().await
        };
        let result = tokio::select! {
            biased;
            () = stop => Ok(()),
            () = STALE_STATE.notified() => Err(io::Error::other(StaleState {})),
            () = panicked.notified() => Err(io::Error::other("a background task panicked or failed")),
            result = run => result,
        };

        if let Some(close) = close
            && timeout(STOP_TIMEOUT, close).await.is_err()
        {
            tracing::warn!(service = name, "the service did not stop in time");
        }
        result
    }));

    runtime.shutdown_timeout(Duration::from_secs(2));
    result.unwrap_or_else(|| Err(io::Error::other("it panicked while starting or stopping")))
}

fn register(listener: &TcpListener) -> io::Result<tokio::net::TcpListener> {
    tokio::net::TcpListener::from_std(listener.try_clone()?)
}

static STALE_STATE: Notify = Notify::const_new();

/// Ends each [`run`] of this process with [`StaleState`].
pub(crate) fn report_stale_state() {
    STALE_STATE.notify_waiters();
}

static NEW_WORK: Notify = Notify::const_new();

/// Makes the services that wait for their first use check [`Service::has_work`] again.
pub fn look_for_work() {
    NEW_WORK.notify_waiters();
}

/// The state of a supervisor's thread.
struct Supervised {
    name: &'static str,
    listener: TcpListener,
    service: Box<dyn Service>,
    stopped: watch::Receiver<bool>,
}

impl Supervised {
    /// Waits for the first use, then runs the service again and again until it is stopped.
    fn supervise(self, mut runner: Box<dyn Runner>) {
        panics::unwind_on_this_thread();
        if let Err(error) = self.unless_stopped(self.wait_for_use()) {
            tracing::warn!(service = self.name, %error, "cannot wait for the first use of the service");
        }

        let mut backoff = BACKOFF_MIN;
        loop {
            // On a standby cluster, requests are refused for as long as one of the service's topics is a read-only
            // mirror.
            if let Err(error) = self.unless_stopped(self.wait_on_standby()) {
                tracing::warn!(service = self.name, %error, "cannot check whether the service's topics are mirrors");
            }
            if *self.stopped.borrow() {
                return;
            }

            let started = Instant::now();
            let error = match runner.run(&*self.service, &self.listener, self.stopped.clone()) {
                Ok(()) => return,

                // The service's state topic was replaced or truncated. That is no failure, so the service restarts
                // without a backoff.
                Err(error) if StaleState::is_cause_of(&error) => continue,
                Err(error) => error,
            };

            // The backoff doubles with each failure, and starts over after a run that lasted.
            backoff =
                if started.elapsed() > 2 * BACKOFF_MAX { BACKOFF_MIN } else { BACKOFF_MAX.min(2 * backoff) };
            tracing::error!(service = self.name, %error, ?backoff, "the service failed and will restart");
            let reason = format!("{} is restarting: {error}", self.name);

            // During the backoff, requests get the status 503. If they cannot be answered, the thread only sleeps.
            let pause = async { timeout(backoff, self.refuse_requests(reason)).await.unwrap_or(Ok(())) };
            if self.unless_stopped(pause).is_err() {
                std::thread::sleep(backoff);
            }
        }
    }

    /// Runs a step on this thread, unless the supervisor is stopped first. The tasks that the step spawns end with it.
    fn unless_stopped(&self, step: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut stopped = self.stopped.clone();
        let result = runtime.block_on(async {
            tokio::select! {
                result = panics::catch(step) => result.unwrap_or_else(|| Err(io::Error::other("it panicked"))),
                _ = stopped.wait_for(|stop| *stop) => Ok(()),
            }
        });
        runtime.shutdown_background();
        result
    }

    /// Completes when a client connects to any listener, or the service has stored work.
    async fn wait_for_use(&self) -> io::Result<()> {
        #[expect(deprecated, reason = "the listener owns its descriptor and is never replaced")]
        let watch = |socket: &TcpListener| AsyncFd::new(socket.try_clone()?);
        let sockets = std::iter::once(&self.listener).chain(self.service.access().other_sockets());
        let sockets = sockets.map(watch).collect::<io::Result<Vec<_>>>()?;

        let connected = std::future::poll_fn(|context| {
            let is_ready = sockets.iter().any(|socket| socket.poll_read_ready(context).is_ready());
            if is_ready { Poll::Ready(()) } else { Poll::Pending }
        });
        let has_work = async {
            while let changed = NEW_WORK.notified()
                && !self.service.has_work().await
            {
                changed.await;
            }
        };

        tokio::select! {
            () = has_work => Ok(()),
            () = connected => Ok(()),
        }
    }

    /// Refuses requests for as long as one of [`Service::work_topics`] is a read-only mirror.
    async fn wait_on_standby(&self) -> io::Result<()> {
        let Some((client, topics)) = self.service.work_topics() else { return Ok(()) };
        let admin =
            timeout(STANDBY_CHECK_TIMEOUT, client.clone().admin()).await?.map_err(io::Error::other)?;
        let refusal = match timeout(STANDBY_CHECK_TIMEOUT, check_all_writable(&admin, &topics)).await? {
            Err(error) if error.code() == Some(ErrorCode::POLICY_VIOLATION) => error,
            checked => return checked.map_err(io::Error::other),
        };

        let reason = format!("{}{ON_STANDBY}{refusal}", self.name);
        tracing::info!("{reason}");
        let promoted = async {
            while check_all_writable(&admin, &topics).await.is_err() {
                tokio::time::sleep(STANDBY_INTERVAL).await;
            }
        };
        tokio::select! {
            () = promoted => Ok(()),
            result = self.refuse_requests(reason) => result,
        }
    }

    /// Responds to every request with status 503 and this reason.
    async fn refuse_requests(&self, reason: String) -> io::Result<()> {
        // A connection that is kept alive would be cut when the service starts, perhaps during a request.
        let router = axum::Router::new().fallback(move || {
            let response = http_server::error(http_server::StatusCode::SERVICE_UNAVAILABLE, &reason);
            std::future::ready(([(http_server::header::CONNECTION, "close")], response))
        });
        let access = self.service.access().clone().with_small_limits();
        http_server::serve(register(&self.listener)?, router, access).await
    }
}

async fn check_all_writable(admin: &Admin, topics: &[String]) -> Result<(), client::Error> {
    for topic in topics {
        topic_log::check_writable(admin, topic).await?;
    }
    Ok(())
}
