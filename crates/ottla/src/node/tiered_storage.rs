//! The threads of tiered storage: one runs the broker's tasks, and a runtime runs the requests to the store and the backup.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::config::Properties;
use base::config::tiered_storage::{Backend, RemoteSettings};
use broker::broker::Broker;
use broker::remote::{TieredStorage, TieringWorker};
use net::clock::SystemClock;
use operations::{Session, Target};
use recovery::{Backup, ObjectStorage};
use rustix::process::{getpriority_process, setpriority_process};
use tokio::runtime::Runtime;

use super::worker_thread::WorkerThread;
use crate::error::StartError;

/// How much nicer the threads that use a bucket are than those that serve clients.
const NICE_INCREMENT: i32 = 10;

/// The threads of this node's tiered storage, and the store that they use.
pub struct RemoteThreads {
    runtime: Runtime,
    store: ObjectStorage,
    key_prefix: String,
    orphan_grace_ms: i64,
    thread: WorkerThread,
}

impl RemoteThreads {
    /// Opens the store. Nothing uses it before [`RemoteThreads::start`].
    ///
    /// # Errors
    /// The remote storage or its runtime cannot be set up.
    pub fn open(settings: RemoteSettings) -> Result<(Self, Arc<TieredStorage>), StartError> {
        for warning in &settings.warnings {
            tracing::warn!("{warning}");
        }

        let is_bucket = !matches!(settings.backend, Backend::Directory(_));
        let priority = if is_bucket { priority_below_clients() } else { None };
        let runtime = runtime(priority).map_err(StartError::spawning("the tiered storage threads"))?;
        let store = ObjectStorage::open(&settings, runtime.handle().clone())
            .map_err(|error| StartError::ObjectStore(error.into()))?;

        let threads = Self {
            runtime,
            store,
            key_prefix: settings.key_prefix.clone(),
            orphan_grace_ms: settings.orphan_grace_ms,
            thread: WorkerThread::default(),
        };

        let tiers = TieredStorage::new(Arc::new(threads.store.clone()), settings, threads.thread.waker());
        let (store, prefix) = (threads.store.clone(), threads.key_prefix.clone());
        tiers.read_saved_ends_with(super::saved_ends::reader(
            store,
            prefix,
            threads.runtime.handle().clone(),
        ));
        Ok((threads, tiers))
    }

    /// Starts the worker and the backup. `client` has the settings with which this node reaches its cluster.
    ///
    /// # Errors
    /// The thread cannot be created, or the client settings are invalid.
    pub fn start(&mut self, broker: &Arc<Broker>, clock: SystemClock, client: &Properties) -> io::Result<()> {
        let Some(mut worker) = TieringWorker::new(broker.clone(), self.thread.waker()) else {
            return Ok(());
        };
        self.thread.start("tiering", clock, move |now| {
            worker.run(now);
            worker.next_timeout()
        })?;

        let config = broker.config();
        if let Ok(interval_ms @ 1..) = u64::try_from(config.ottla_backup_interval_ms) {
            let backup = Backup::new(
                self.store.clone(),
                self.key_prefix.clone(),
                broker.node(),
                config.ottla_backup_compacted_max_bytes,
            )
            .without_records_of(config.ottla_backup_compacted_exclude.clone())
            .keeping_deleted_topics_ms(self.orphan_grace_ms)
            .with_interval_ms(config.ottla_backup_interval_ms);

            let target = Target::take(&mut client.clone()).map_err(io::Error::other)?;
            self.runtime.spawn(back_up(backup, target, Duration::from_millis(interval_ms), broker.clone()));
            let (store, prefix) = (self.store.clone(), self.key_prefix.clone());
            self.runtime.spawn(super::backup_age::watch(store, prefix, broker.clone(), clock));
        }
        Ok(())
    }

    /// Abandons the requests in flight. The next leader repeats an unfinished upload.
    pub fn stop(self) {
        self.thread.stop();
        self.runtime.shutdown_timeout(Duration::from_secs(1));
    }
}

/// Runs a backup after each `interval`, forever, and publishes the problems of the last round to the broker.
async fn back_up(backup: Backup, target: Target, interval: Duration, broker: Arc<Broker>) {
    let backup = Arc::new(backup);
    loop {
        tokio::time::sleep(interval).await;
        let (backup, session) = (backup.clone(), Session::new(target.clone()));
        // The round is a task of its own, so that a panic ends only this round.
        let problems = match tokio::spawn(async move { backup.run(&session).await }).await {
            Ok(Ok(omissions)) => omissions
                .into_iter()
                .map(|what| format!("the backup to tiered storage leaves out {what}"))
                .collect(),
            Ok(Err(error)) => vec![format!("the backup to tiered storage failed: {error}")],
            Err(error) => vec![format!("the backup to tiered storage failed: {error}")],
        };

        if let Some(tiers) = broker.tiered_storage() {
            tiers.set_backup_problems(problems);
        }
    }
}

/// Returns the nice value for requests to a bucket, whose signing and TLS are CPU-heavy. Only Linux has per-thread priorities.
fn priority_below_clients() -> Option<i32> {
    if base::platform::is_portable() {
        return None;
    }
    getpriority_process(None).ok().map(|current| current + NICE_INCREMENT)
}

/// Builds the runtime for requests to the store.
///
/// `priority` is an absolute nice value and not an increment, because a thread inherits the value of the thread that
/// starts it.
fn runtime(priority: Option<i32>) -> io::Result<Runtime> {
    let threads =
        std::thread::available_parallelism().map_or(1, |cores| (usize::from(cores) / 2).clamp(1, 4));
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("remote-io")
        .on_thread_start(move || {
            service_runtime::panics::unwind_on_this_thread();
            if let Some(priority) = priority {
                let _ = setpriority_process(None, priority);
            }
        })
        .enable_all()
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// At the lowest priority, a busy machine would starve the backup.
    #[test]
    fn a_blocking_thread_has_the_priority_of_the_worker_that_starts_it() {
        let own_priority = || getpriority_process(None).unwrap();
        let runtime = runtime(priority_below_clients()).unwrap();
        let both =
            runtime.spawn(async move { (own_priority(), tokio::task::spawn_blocking(own_priority).await) });
        let (worker, blocking) = runtime.block_on(both).unwrap();
        assert_eq!(worker, priority_below_clients().map_or(own_priority(), |priority| priority.min(19)));
        assert_eq!(blocking.unwrap(), worker);
    }
}
