//! The runtime of an application: stream threads, group membership, and the [`Streams`] handle.
//!
//! ```text
//! Streams ──► stream_thread ──► membership (task assignment) ──► restore (changelogs) ──► tasks
//!    │              └──► consumer, producer, commits
//!    ├──────► global_tables (one consumer for all of them)
//!    └──────► topic_watch (topic ids and partition counts)
//! ```
//! Invariant: input offsets are committed only after all resulting output and changelog records are
//! acknowledged. After a crash, records may be reprocessed but none is lost; with exactly-once, each takes
//! effect once.

mod assignor;
mod commit_metadata;
mod config;
mod event_time_order;
mod global_tables;
mod held_changelogs;
#[cfg(feature = "http")]
mod http_queries;
mod interactive_queries;
mod key_owner;
mod membership;
mod metrics;
mod placement_check;
mod process_id;
mod producer;
mod repartition_in_flight;
mod restore;
mod source_changelog;
mod state_checks;
mod state_file;
mod stream_thread;
mod task_and_topic_layout;
mod task_idling;
mod topic_creation;
mod topic_watch;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use base::ids::TopicId;
use client::Admin;
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::task::TaskId;
use crate::topology::Topology;
use config::Guarantee;
pub use config::{DefaultStore, MisplacedKeys, OutputOrder, StreamsOptions};
use global_tables::GlobalReader;
use interactive_queries::Instance;
pub use interactive_queries::{ReadOnlyKeyValueStore, ReadOnlyWindowStore};
pub use key_owner::Owner;
pub use metrics::Metric;
use metrics::Metrics;
use process_id::Process;
#[doc(hidden)]
pub use state_file::history;
use stream_thread::Worker;

/// The lifecycle state of an application instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamsState {
    /// Tasks are being assigned or restored, or their work is being repeated after it was aborted.
    Rebalancing,
    /// Records are processed.
    Running,
    /// Shutdown was requested, and the final commit is in progress.
    PendingShutdown,
    /// The instance has stopped.
    NotRunning,
    /// The instance has stopped after a failure; [`Streams::wait`] returns the error.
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
    pub(crate) cluster_id: Option<String>,
    topic_limits: crate::topic_limits::TopicLimits,
    /// The tasks and topics as last described. Receivers are notified only when the tasks' partitions change.
    pub(crate) layout: watch::Sender<Arc<task_and_topic_layout::Layout>>,
    /// The ids of the topics when the instance started.
    first_topic_ids: BTreeMap<String, TopicId>,
    /// What the tasks' state files said when this instance first opened them.
    provenance: base::sync::Mutex<BTreeSet<(TaskId, state_checks::Provenance)>>,
    /// The instances of the last assignment.
    pub(crate) hosts: base::sync::Mutex<assignor::Hosts>,
    /// Samples of the keys of joined topics, which show whether their producers use the same partitioner.
    joined_keys: base::sync::Mutex<placement_check::JoinedKeys>,
    /// Becomes true when the application is to stop.
    pub(crate) stop: watch::Sender<bool>,
    /// The message of the first fatal error.
    failed: OnceLock<String>,
    /// The first fatal error, until it is returned to the caller.
    failure: base::sync::Mutex<Option<Error>>,
}

impl Shared {
    pub(crate) fn application_id(&self) -> &str {
        &self.options.application_id
    }

    /// Returns whether a topic was created while this instance ran.
    fn is_new_topic(&self, topic: &str, layout: &task_and_topic_layout::Layout) -> bool {
        self.first_topic_ids.get(topic) != layout.topic_ids.get(topic)
    }

    fn has_provenance(&self, task: TaskId, provenance: state_checks::Provenance) -> bool {
        self.provenance.lock().contains(&(task, provenance))
    }

    /// Waits until the application is to stop.
    pub(crate) async fn stopped(&self) {
        let _ = self.stop.subscribe().wait_for(|stop| *stop).await;
    }

    /// Stops the application. Only the first error is kept.
    pub(crate) fn fail(&self, error: Error) {
        tracing::error!(application = self.application_id(), %error, "the application stops");
        if self.failed.set(error.to_string()).is_ok() {
            *self.failure.lock() = Some(error);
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
/// tokio::select! {
///     failure = streams.wait() => failure?,
///     signal = tokio::signal::ctrl_c() => signal?,
/// }
/// streams.close().await?;
/// # Ok(())
/// # }
/// ```
pub struct Streams {
    instance: Instance,
    threads: Vec<JoinHandle<()>>,
    /// The number of stream threads that have ended.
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

    /// Prepares the topics, restores the global tables, and starts the stream threads and the HTTP server for queries.
    pub(crate) async fn start(mut options: StreamsOptions, topology: Topology) -> Result<Self> {
        #[cfg(not(feature = "http"))]
        if options.server.is_some() {
            return Err(Error::Config(
                "application.server needs the Cargo feature `http`, which this build lacks".to_owned(),
            ));
        }
        #[cfg(feature = "http")]
        let listener = http_queries::listen(&mut options).await?;

        // The process id is kept in the state directory. `shares_directory` means that another instance has locked
        // that directory.
        let process = Process::of(&options.application_dir());
        let groups = topology.subtopologies(&options.application_id, &[]);
        let has_files =
            groups.iter().flat_map(|group| &group.stores).any(|store| options.is_on_disk(store.kind));
        if process.shares_directory && options.standbys > 0 && has_files {
            // A standby would hold the file of the other instance's task.
            let folder = options.application_dir();
            return Err(Error::Config(format!(
                "another instance uses {}; with standby replicas, each needs its own state.dir",
                folder.display()
            )));
        }

        // Check the source topics, and create the internal topics that are missing.
        let cluster = options.connect().await?;
        let admin = Admin::of(cluster.clone());
        let topics = topic_creation::describe(&admin, &topology, &options.application_id).await?;
        let layout = Arc::new(topic_creation::ensure(&admin, &topology, &options, topics).await?);

        // Internal topics that the topology does not use are only warned of. The limits of the topics are read now, so
        // that a record can be checked, or a dead letter truncated, before it is sent.
        topic_creation::report_orphans(&admin, &topology, &options.application_id).await?;
        if let Some(topic) = &options.errors.dead_letter_topic {
            options.errors.dead_letter_limit =
                Some(topic_creation::record_limit(&admin, &options, topic).await?);
        }
        let topic_limits = topic_creation::limits(&admin, &options, &layout).await?;
        let globals = global_tables::stores(&topology, &options).await?;

        let (stop, _) = watch::channel(false);
        let groups = layout.subtopologies.iter().filter(|group| !group.is_global);

        // A topology that has only global tables needs no stream thread.
        let threads = if groups.clone().next().is_none() { 0 } else { options.threads };
        let sources = groups.flat_map(|group| group.sources.iter().cloned());
        let shared = Arc::new(Shared {
            metrics: Metrics::new(&topology, threads),
            process,
            topic_limits,
            sources: sources.collect(),
            admin,
            globals,
            options,
            topology,

            // A Metadata request for no topics gives the cluster id.
            cluster_id: cluster.ask_metadata(Some(&[]), false).await?.cluster_id,
            layout: watch::Sender::new(layout.clone()),
            hosts: base::sync::Mutex::default(),
            joined_keys: base::sync::Mutex::default(),
            stop,
            first_topic_ids: layout.topic_ids.clone(),
            provenance: base::sync::Mutex::default(),
            failed: OnceLock::new(),
            failure: base::sync::Mutex::default(),
        });

        let (done, ended) = watch::channel(0);
        let instance = Instance { shared, threads: Vec::new() };
        let mut started = Self { instance, threads: Vec::new(), ended };
        let shared = started.shared();
        tokio::spawn(topic_watch::run(shared.clone()));

        // The global tables are restored before any stream thread starts, so that no join sees a partial table.
        if !layout.global.is_empty() {
            let reader =
                tokio::spawn(GlobalReader::restored(shared, &layout.global).await?.run(shared.clone()));
            let shared = shared.clone();

            // This task only watches the reader, so that a panic in it fails the application.
            tokio::spawn(async move {
                if let Err(Ok(panic)) = reader.await.map_err(tokio::task::JoinError::try_into_panic) {
                    shared.fail(Error::panicked(&*panic));
                }
            });
        }

        for number in 1..=threads {
            started.spawn_stream_thread(number, &done).await?;
        }

        #[cfg(feature = "http")]
        if let Some(listener) = listener {
            tokio::spawn(http_queries::serve(listener, started.instance.clone()));
        }
        Ok(started)
    }

    /// Starts the stream thread with this number, counted from 1. The thread increments `done` when it ends.
    async fn spawn_stream_thread(&mut self, number: usize, done: &watch::Sender<usize>) -> Result<()> {
        let (queries, query_receiver) = tokio::sync::mpsc::unbounded_channel();
        let worker = Worker::new(self.shared().clone(), number, query_receiver).await?;

        let (runtime, done) = (tokio::runtime::Handle::current(), done.clone());
        let name = format!("{}-StreamThread-{number}", self.shared().application_id());
        let thread = std::thread::Builder::new().name(name).spawn(move || {
            net::panics::unwind_on_this_thread();
            let shared = worker.shared();
            net::suspension::enter(shared.application_id());
            let run = std::panic::AssertUnwindSafe(|| runtime.block_on(worker.run()));
            if let Err(panic) = std::panic::catch_unwind(run) {
                shared.fail(Error::panicked(&*panic));
            }
            done.send_modify(|ended| *ended += 1);
        });

        self.threads.push(thread.map_err(|error| Error::Config(format!("no thread: {error}")))?);
        self.instance.threads.push(queries);
        Ok(())
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.instance.shared
    }

    /// Returns the current state.
    pub fn state(&self) -> StreamsState {
        let failed = self.shared().failed.get().is_some();
        let has_ended = *self.ended.borrow() == self.threads.len();
        match (*self.shared().stop.borrow(), has_ended, failed) {
            (true, true, true) => StreamsState::Error,
            (true, true, false) => StreamsState::NotRunning,
            (true, false, _) => StreamsState::PendingShutdown,
            _ if self.shared().metrics.running_threads() == self.threads.len() => StreamsState::Running,
            _ => StreamsState::Rebalancing,
        }
    }

    /// Waits until the application has stopped. Without a call of [`close`](Self::close), it stops only after a
    /// failure.
    ///
    /// # Errors
    /// The error that stopped the application. Further calls return its message.
    pub async fn wait(&self) -> Result<()> {
        self.join().await?;
        let failed = self.shared().failed.get();
        failed.map_or(Ok(()), |message| Err(Error::Config(format!("the application has failed: {message}"))))
    }

    /// Waits for the threads, and takes the first fatal error.
    async fn join(&self) -> Result<()> {
        let mut ended = self.ended.clone();
        let threads = self.threads.len();
        self.shared().stopped().await;
        let _ = ended.wait_for(|ended| *ended >= threads).await;

        global_tables::close(self.shared());
        self.shared().process.release();
        let failed = self.shared().failure.lock().take();
        failed.map_or(Ok(()), Err)
    }

    /// Shuts down gracefully: commits the processed records and releases the tasks to other instances.
    ///
    /// # Errors
    /// An earlier fatal error that [`wait`](Self::wait) has not returned, or a failure of the final commit.
    pub async fn close(self) -> Result<()> {
        self.shared().stop.send_replace(true);
        self.join().await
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
