//! The runtime of an application: stream threads, group membership, and the [`Streams`] handle.
//!
//! ```text
//! Streams ──► stream_thread ──► membership (task assignment) ──► restore (changelogs) ──► tasks
//!    │              └──► consumer, producer, commits
//!    └──────► global_tables (one consumer for all of them)
//! ```
//! Invariant: input offsets are committed only after all resulting output and changelog records are
//! acknowledged. After a crash, records may be reprocessed but none is lost; with exactly-once, each takes
//! effect once.

mod assignor;
mod commit_metadata;
mod config;
mod event_time_order;
mod global_tables;
#[cfg(feature = "http")]
mod http_queries;
mod interactive_queries;
mod membership;
mod metrics;
mod process_id;
mod producer;
mod repartition_in_flight;
mod restore;
mod stream_thread;
mod task_and_topic_layout;
mod task_idling;
mod topic_creation;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use client::Admin;
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::topology::Topology;
use config::Guarantee;
pub use config::{DefaultStore, OutputOrder, StreamsOptions};
use global_tables::GlobalReader;
use interactive_queries::Instance;
pub use interactive_queries::{ReadOnlyKeyValueStore, ReadOnlyWindowStore};
pub use metrics::Metric;
use metrics::Metrics;
use process_id::Process;
use stream_thread::Worker;

/// The lifecycle state of an application instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamsState {
    /// Tasks are being assigned, or their state is being restored.
    Rebalancing,
    /// Records are processed.
    Running,
    /// Shutdown was requested, and the final commit is in progress.
    PendingShutdown,
    /// It has stopped.
    NotRunning,
    /// It has stopped after a failure; [`Streams::wait`] returns the error.
    Error,
}

/// State shared by the threads of an instance.
pub(crate) struct Shared {
    pub(crate) options: StreamsOptions,
    pub(crate) topology: Topology,
    pub(crate) admin: Admin,
    pub(crate) globals: crate::topology::Globals,
    pub(crate) metrics: Metrics,
    pub(crate) process: Process,
    /// The topics that tasks read.
    pub(crate) sources: Vec<String>,
    /// The `application.server` addresses of all instances.
    pub(crate) servers: std::sync::Mutex<BTreeSet<String>>,
    pub(crate) stop: watch::Sender<bool>,
    failed: AtomicBool,
    /// The first fatal error, until it is returned to the caller.
    failure: std::sync::Mutex<Option<Error>>,
}

impl Shared {
    pub(crate) fn application_id(&self) -> &str {
        &self.options.application_id
    }

    /// Stops the application. Only the first error is kept.
    pub(crate) fn fail(&self, error: Error) {
        tracing::error!(application = self.application_id(), %error, "the application stops");
        if !self.failed.swap(true, Ordering::Relaxed) {
            *self.failure.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(error);
        }
        self.stop.send_replace(true);
    }
}

/// A running application. Dropping the handle stops it without waiting for the final commit.
///
/// ```no_run
/// use streams::{Streams, StreamsBuilder};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = StreamsBuilder::new();
/// let lines = builder.stream::<String, String>("lines");
/// lines.map_values(|line| line.to_uppercase()).to("loud-lines");
///
/// let streams = Streams::builder("shout", "127.0.0.1:9092").start(builder.build()?).await?;
/// tokio::signal::ctrl_c().await?;
/// streams.close().await?;
/// # Ok(())
/// # }
/// ```
pub struct Streams {
    instance: Instance,
    threads: Vec<JoinHandle<()>>,
    ended: watch::Receiver<usize>,
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Streams").field(&self.shared().options).field(&self.state()).finish()
    }
}

impl Streams {
    /// Returns options with Kafka Streams' defaults; call `start` on them. The application id is the group id
    /// and the prefix of internal topics.
    pub fn builder(application_id: &str, bootstrap_servers: &str) -> StreamsOptions {
        StreamsOptions::new(application_id, bootstrap_servers)
    }

    #[cfg_attr(not(feature = "http"), expect(unused_mut, reason = "the listener sets its port"))]
    pub(crate) async fn start(mut options: StreamsOptions, topology: Topology) -> Result<Self> {
        #[cfg(not(feature = "http"))]
        if options.server.is_some() {
            return Err(Error::Config(
                "application.server needs the Cargo feature `http`, which this build lacks".to_owned(),
            ));
        }
        #[cfg(feature = "http")]
        let listener = http_queries::listen(&mut options).await?;
        let cluster = options.connect().await?;
        let admin = Admin::of(cluster);
        let layout = topic_creation::ensure(&admin, &topology, &options).await?;
        let globals = global_tables::stores(&topology, &options.application_id);
        let (stop, _) = watch::channel(false);
        let groups = layout.subtopologies.iter().filter(|group| !group.is_global);
        let sources = groups.flat_map(|group| group.sources.iter().cloned());
        let threads = if layout.tasks.is_empty() { 0 } else { options.threads };
        let shared = Arc::new(Shared {
            metrics: Metrics::new(&topology),
            process: Process::of(&options.application_dir()),
            sources: sources.collect(),
            admin,
            globals,
            options,
            topology,
            servers: std::sync::Mutex::default(),
            stop,
            failed: AtomicBool::new(false),
            failure: std::sync::Mutex::default(),
        });
        if !layout.global.is_empty() {
            let reader = GlobalReader::restored(&shared, &layout.global).await?;
            tokio::spawn(reader.run(shared.clone()));
        }
        let (done, ended) = watch::channel(0);
        let instance = Instance { shared, threads: Vec::new() };
        let mut started = Self { instance, threads: Vec::new(), ended };
        for number in 1..=threads {
            let (queries, asked) = tokio::sync::mpsc::unbounded_channel();
            let worker = Worker::new(started.shared().clone(), number, asked).await?;
            let (runtime, done) = (tokio::runtime::Handle::current(), done.clone());
            let name = format!("{}-StreamThread-{number}", started.shared().application_id());
            let thread = std::thread::Builder::new().name(name).spawn(move || {
                net::panics::unwind_on_this_thread();
                let shared = worker.shared();
                let run = std::panic::AssertUnwindSafe(|| runtime.block_on(worker.run()));
                if let Err(panic) = std::panic::catch_unwind(run) {
                    shared.fail(Error::panicked(&*panic));
                }
                done.send_modify(|ended| *ended += 1);
            });
            started.threads.push(thread.map_err(|error| Error::Config(format!("no thread: {error}")))?);
            started.instance.threads.push(queries);
        }
        #[cfg(feature = "http")]
        if let Some(listener) = listener {
            tokio::spawn(http_queries::serve(listener, started.instance.clone()));
        }
        Ok(started)
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.instance.shared
    }

    /// Returns the current state.
    pub fn state(&self) -> StreamsState {
        let failed = self.shared().failed.load(Ordering::Relaxed);
        let over = *self.ended.borrow() == self.threads.len();
        match (*self.shared().stop.borrow(), over, failed) {
            (true, true, true) => StreamsState::Error,
            (true, true, false) => StreamsState::NotRunning,
            (true, false, _) => StreamsState::PendingShutdown,
            _ if self.shared().metrics.running_threads() == self.threads.len() => StreamsState::Running,
            _ => StreamsState::Rebalancing,
        }
    }

    /// Waits until the application has stopped, which it does by itself only after a failure.
    ///
    /// # Errors
    /// The error that stopped the application.
    pub async fn wait(&self) -> Result<()> {
        let mut ended = self.ended.clone();
        let threads = self.threads.len();
        let _ = ended.wait_for(|ended| *ended >= threads).await;
        let failed = self.shared().failure.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take();
        failed.map_or(Ok(()), Err)
    }

    /// Shuts down gracefully: commits the processed records and releases the tasks to other instances.
    ///
    /// # Errors
    /// An earlier fatal error, or a failure of the final commit.
    pub async fn close(self) -> Result<()> {
        self.shared().stop.send_replace(true);
        self.wait().await
    }

    /// Returns this instance's address for interactive queries over HTTP, if configured.
    pub fn server(&self) -> Option<&str> {
        self.shared().options.server.as_deref()
    }

    /// Returns the current metrics, under Kafka Streams' names.
    pub fn metrics(&self) -> Vec<Metric> {
        self.shared().metrics.all()
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        self.shared().stop.send_replace(true);
    }
}
