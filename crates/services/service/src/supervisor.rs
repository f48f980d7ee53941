//! Runs a service on a runtime of its own: starts it on first use, and restarts it after a failure.
//!
//! Invariant: the port stays bound throughout, so a client waits for a start instead of being refused. Each run has a new
//! runtime, so none of its tasks outlives it.

use std::io;
use std::net::TcpListener;
use std::pin::Pin;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::io::unix::AsyncFd;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::{http, panics};

/// SQL statements and schemas are trees that may be deep. Unused stack costs no memory.
const STACK_BYTES: usize = 64 << 20;
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// A future that runs on the supervisor's thread.
pub type Step<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A service with a REST API.
pub trait Service: Send {
    /// The rules of its listeners, which also apply while it restarts.
    fn access(&self) -> &http::Access;

    /// Whether it must start without waiting for a client.
    fn has_work(&self) -> Step<'_, bool>;

    /// Starts it on the current runtime, and returns the step that stops it.
    fn start(&self, listener: tokio::net::TcpListener) -> Step<'_, Result<Step<'static, ()>, String>>;
}

/// A supervised service. Dropping it stops the service and waits for that.
#[derive(Debug)]
pub struct Supervisor {
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl Supervisor {
    /// Supervises a service on a listener from [`http::bind`].
    ///
    /// # Errors
    /// If no thread can be created.
    pub fn spawn(name: &'static str, listener: TcpListener, service: Box<dyn Service>) -> io::Result<Self> {
        let (stop, stopped) = watch::channel(false);
        let supervised = Supervised { name, listener, service, stopped };
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .stack_size(STACK_BYTES)
            .spawn(move || supervised.supervise())?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

struct Supervised {
    name: &'static str,
    listener: TcpListener,
    service: Box<dyn Service>,
    stopped: watch::Receiver<bool>,
}

impl Supervised {
    fn supervise(self) {
        panics::unwind_on_this_thread();
        let (mut is_first, mut backoff) = (true, BACKOFF_MIN);
        while !*self.stopped.borrow() {
            let started = Instant::now();
            let Err(error) = self.run_on_new_runtime(std::mem::take(&mut is_first)) else { return };
            backoff =
                if started.elapsed() > 2 * BACKOFF_MAX { BACKOFF_MIN } else { BACKOFF_MAX.min(2 * backoff) };
            tracing::error!(service = self.name, %error, ?backoff, "the service failed and will restart");
            if self.refuse_requests(format!("{} is restarting: {error}", self.name), backoff).is_err() {
                std::thread::sleep(backoff);
            }
        }
    }

    fn run_on_new_runtime(&self, is_first: bool) -> io::Result<()> {
        let panicked = Arc::new(Notify::new());
        let reported = panicked.clone();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name(self.name)
            .thread_stack_size(STACK_BYTES)
            .on_thread_start(move || panics::report_to(&reported))
            .enable_all()
            .build()?;
        let result = runtime.block_on(panics::catch(async {
            let mut close = None;
            let mut stopped = self.stopped.clone();
            let run = async {
                if is_first && !self.service.access().has_more_listeners() {
                    self.wait_for_use().await?;
                }
                close = Some(self.service.start(self.listener()?).await.map_err(io::Error::other)?);
                std::future::pending().await
            };
            let result = tokio::select! {
                result = run => result,
                () = panicked.notified() => Err(io::Error::other("a background task panicked")),
                _ = stopped.wait_for(|stop| *stop) => Ok(()),
            };
            if let Some(close) = close
                && timeout(STOP_TIMEOUT, close).await.is_err()
            {
                tracing::warn!(service = self.name, "the service did not stop in time");
            }
            result
        }));
        runtime.shutdown_timeout(Duration::from_secs(2));
        result.unwrap_or_else(|| Err(io::Error::other("it panicked while starting or stopping")))
    }

    fn listener(&self) -> io::Result<tokio::net::TcpListener> {
        tokio::net::TcpListener::from_std(self.listener.try_clone()?)
    }

    async fn wait_for_use(&self) -> io::Result<()> {
        #[expect(deprecated, reason = "the listener owns its descriptor and is never replaced")]
        let listener = AsyncFd::new(self.listener.try_clone()?)?;
        tokio::select! {
            true = self.service.has_work() => Ok(()),
            ready = listener.readable() => ready.map(drop),
        }
    }

    fn refuse_requests(&self, reason: String, duration: Duration) -> io::Result<()> {
        let router = axum::Router::new().fallback(move || {
            std::future::ready(http::error(http::StatusCode::SERVICE_UNAVAILABLE, &reason))
        });
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            tokio::spawn(http::serve(self.listener()?, router, self.service.access().clone()));
            let _ = timeout(duration, self.stopped.clone().wait_for(|stop| *stop)).await;
            Ok(())
        })
    }
}
