//! The log directories of a node: locks them, formats empty ones, opens their logs, and writes the clean
//! shutdown markers.
//!
//! An unreadable directory goes offline and the others keep serving, unless it holds the metadata log. A
//! directory of another node or cluster, or a non-empty unformatted one, is a configuration error that stops
//! the startup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::Waker;

use base::config::NodeConfig;
use base::ids::{BrokerEpoch, DirectoryId};
use base::sync::Mutex;
use base::time::Now;
use storage::config::LogConfig;
use storage::disk::Disk;
use storage::error::ErrorKind;
use storage::file_names::{DirKind, METADATA_TOPIC, TopicPartition};
use storage::incarnation::Incarnation;
use storage::journal::Journal;
use storage::log::{Checkpoint, Log};
use storage::log_dir::{LogDir, PartitionDir};

use crate::broker::Broker;

mod disk_space;
mod lost_files;
mod reservation;
mod state;
mod watchdog;

pub(crate) use self::lost_files::{Audit, LOST_FILES};
pub(crate) use self::reservation::Reservation;
pub use self::state::LogDirState;
pub use self::watchdog::{Watchdog, WatchdogEvent};

/// The number of logs that are created or closed concurrently. Each of them blocks on an fsync, and the disk can
/// combine several fsyncs.
pub const DISK_THREADS: usize = 8;

/// The log directories that a node has locked.
pub struct LogDirs {
    /// The directories that could be opened, including `metadata.log.dir` even if it is not in `log.dirs`.
    locked: Vec<(LogDir, Arc<LogDirState>)>,
    /// All of `log.dirs`, in order.
    states: Vec<Arc<LogDirState>>,
    /// Serializes checkpoint writes.
    writing: Mutex<()>,
    cluster_id: String,
    previous: Incarnation,
    pub(crate) audit: Option<Arc<Audit>>,
}

/// A parallel map: threads in the `ottla` binary, a plain loop in the simulator.
pub trait Workers {
    /// Applies `work` to every item on at most `threads` threads. Returns the results in any order.
    fn map<T: Send, R: Send>(&self, threads: usize, items: Vec<T>, work: impl Fn(T) -> R + Sync) -> Vec<R>;
}

/// The logs found in the directories at startup.
#[derive(Default)]
pub struct Found {
    /// The opened logs. They are boxed because they are large, numerous and moved several times.
    pub logs: Vec<Box<Log>>,
    /// Future replicas: unfinished moves between log directories.
    pub futures: Vec<PartitionDir>,
}

impl LogDirs {
    /// Opens and locks every configured directory, and calls `format` to format empty ones. `waker` wakes the
    /// thread that takes partitions offline when a directory fails.
    ///
    /// # Errors
    /// A message that names the directory, the problem and the fix.
    pub fn open(
        disk: &Arc<dyn Disk>,
        config: &NodeConfig,
        waker: &Waker,
        format: impl FnOnce(&mut [LogDir]) -> Result<(), String>,
    ) -> Result<Self, String> {
        let mut dirs = Vec::new();
        let mut failed = BTreeMap::new();
        let has_separate_metadata_dir = !config.log_dirs.contains(&config.metadata_log_dir);
        let paths: Vec<_> = config
            .log_dirs
            .iter()
            .chain(has_separate_metadata_dir.then_some(&config.metadata_log_dir))
            .collect();

        for path in &paths {
            match LogDir::open(disk.clone(), path.as_str()) {
                Ok(dir) => dirs.push(dir),

                // Any error other than a disk failure is a mistake in the setup, and stops the startup.
                Err(error) if error.kind() != ErrorKind::Storage => return Err(error.to_string()),
                Err(error) if **path == config.metadata_log_dir => {
                    return Err(format!(
                        "{error}; the directory holds the metadata log, without which no node starts"
                    ));
                }
                Err(error) => _ = failed.insert((*path).clone(), error.to_string()),
            }
        }

        format(&mut dirs)?;
        let cluster_id = check_all(&dirs, config)?;

        // A separate metadata directory is the last of `dirs`. `previous` identifies the broker's previous process if
        // the other directories have all its writes, and is otherwise unknown.
        let log_dirs = &dirs[..dirs.len() - usize::from(has_separate_metadata_dir)];
        let previous = previous_incarnation(log_dirs, !failed.is_empty());

        // `dirs` has the directories that could be opened, in the order of `paths`.
        let mut dirs = dirs.into_iter();
        let mut locked = Vec::new();
        let mut states = Vec::new();
        for path in paths {
            let reason = failed.get(path);
            let dir = if reason.is_none() { dirs.next() } else { None };
            let id = dir.as_ref().and_then(|dir| dir.meta()?.directory_id);
            let state = LogDirState::new(path.into(), id, *path == config.metadata_log_dir, waker.clone());
            let state = Arc::new(state.on_disk(disk.clone(), config.broker.ottla_disk_reserve_bytes));

            // A separate metadata directory is locked like the others, but hosts no replicas, so it is not among
            // `states`.
            if config.log_dirs.contains(path) {
                states.push(state.clone());
            }
            if let Some(reason) = reason {
                state.fail(reason);
            }
            locked.extend(dir.map(|dir| (dir, state)));
        }
        Ok(Self { locked, states, writing: Mutex::default(), cluster_id, previous, audit: None })
    }

    /// Returns the cluster id in the directories' `meta.properties`.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Records the current incarnation in every online directory.
    pub fn note(&self, broker: &Incarnation) {
        if let (Some(audit), Some(epoch)) = (&self.audit, broker.epoch)
            && let Err(error) = audit.inventory.set_epoch(epoch)
        {
            audit.home.observe(&error);
        }
        for (dir, state) in self.locked.iter().filter(|(_, state)| state.is_online()) {
            if let Err(error) = dir.record_broker(broker) {
                state.observe(&error);
            }
        }
    }

    /// Returns the previous incarnation if none of its writes were lost, and otherwise an unknown one.
    pub fn previous(&self) -> &Incarnation {
        &self.previous
    }

    /// Returns the broker epoch of [`LogDirs::previous`], or [`BrokerEpoch::NONE`] if it is unknown.
    pub fn previous_epoch(&self) -> BrokerEpoch {
        self.previous.epoch.unwrap_or(BrokerEpoch::NONE)
    }

    /// Returns the broker epoch of the process that last held the metadata directory's lock, and has
    /// therefore exited.
    pub fn predecessor(&self) -> Option<BrokerEpoch> {
        self.audit.as_ref()?.predecessor
    }

    /// Measures the free space of each directory, and restores ballast files where there is space.
    pub fn check_space(&self, broker: &Broker) {
        let reserve_bytes = broker.config().ottla_disk_reserve_bytes;
        for (_, state) in self.locked.iter().filter(|(_, state)| state.is_online() && !state.is_stalled()) {
            state.check_space(reserve_bytes);
        }
    }

    /// Returns how long the directory of the metadata log has not responded.
    pub fn metadata_stall_ms(&self) -> i32 {
        self.locked.iter().find(|(_, state)| state.holds_metadata()).map_or(0, |(_, state)| state.stall_ms())
    }

    /// Returns all directories in `log.dirs` order, including failed ones.
    pub fn states(&self) -> &[Arc<LogDirState>] {
        &self.states
    }

    /// Returns the online directories.
    pub fn online(&self) -> impl Iterator<Item = &Arc<LogDirState>> {
        self.states.iter().filter(|state| state.is_online())
    }

    /// Returns the id of the online directory at `path`.
    pub fn id_of(&self, path: &Path) -> Option<DirectoryId> {
        self.locked.iter().find(|(dir, state)| dir.path() == path && state.is_online())?.1.id()
    }

    /// Opens and recovers every log, on `threads` threads per directory, and removes directories that were
    /// marked for deletion. An I/O error takes its directory offline with all its logs.
    ///
    /// # Errors
    /// A message that names the log and the problem, or the failed directories without which the node cannot
    /// run.
    pub fn open_logs(
        &mut self,
        workers: &impl Workers,
        threads: usize,
        config: &Arc<LogConfig>,
        now: Now,
    ) -> Result<Found, String> {
        let mut found = Found::default();
        for (dir, state) in &mut self.locked {
            match open_dir(dir, workers, threads, config, now) {
                Ok(of_dir) => {
                    found.logs.extend(of_dir.logs);
                    found.futures.extend(of_dir.futures);
                }
                Err((name, error)) if error.kind() != ErrorKind::Storage => {
                    return Err(format!("{name}{error}"));
                }
                Err((_, error)) => state.fail(&error.to_string()),
            }
        }

        check_online_dirs(&self.states)?;
        Ok(found)
    }

    /// Gives each online directory of `log.dirs` a journal, after [`LogDirs::open_logs`]. An I/O error takes its
    /// directory offline, and its logs out of `found`.
    ///
    /// # Errors
    /// A message that names the failed directories without which the node cannot run.
    pub fn create_journals(&self, found: &mut Found, file_bytes: u64, random: u64) -> Result<(), String> {
        for state in self.online() {
            let Some((dir, _)) = self.locked.iter().find(|(dir, _)| dir.path() == state.path()) else {
                continue;
            };
            match Journal::create(dir.disk(), dir.path(), file_bytes, random) {
                Ok(Some(journal)) => {
                    assert!(state.journal.set(journal).is_ok(), "a directory has one journal")
                }
                Ok(None) => tracing::warn!(
                    dir = %dir.path().display(),
                    "no disk space for ottla.log.journal.enable: until the next start, each partition is synced by itself"
                ),
                Err(error) => state.observe(&error),
            }
        }

        let is_online = |partition: &Path| self.online().any(|dir| partition.parent() == Some(dir.path()));
        found.logs.retain(|log| is_online(&log.dir()));
        found.futures.retain(|future| is_online(&future.path));
        check_online_dirs(&self.states)
    }

    /// Writes the checkpoint files, including recovery points and high watermarks, so that recovery after a
    /// crash has little to scan.
    pub fn write_checkpoints(&self, broker: &Broker) {
        let _writing = self.writing.lock();
        let mut by_dir = broker.checkpoints();
        for (dir, state) in self.locked.iter().filter(|(_, state)| state.is_online()) {
            let checkpoints = by_dir.remove(dir.path()).unwrap_or_default();
            if let Err(error) = dir.write_checkpoints(&checkpoints) {
                state.observe(&error);
            }
        }
    }

    /// Writes the cleaner offset checkpoint of the log directory `path`.
    ///
    /// # Errors
    /// The disk failed.
    pub fn write_first_dirty(&self, broker: &Broker, path: &Path) -> Result<(), storage::Error> {
        let _writing = self.writing.lock();
        let checkpoints = broker.checkpoints().remove(path).unwrap_or_default();
        match self.locked.iter().find(|(dir, state)| dir.path() == path && state.is_online()) {
            Some((dir, _)) => dir.write_first_dirty(&checkpoints),
            None => Ok(()),
        }
    }

    /// Closes every log, and writes the clean shutdown marker, with the broker's `epoch`, in each directory that had
    /// no error.
    ///
    /// # Errors
    /// The error of the first directory without a marker. Its logs are recovered at the next startup.
    pub fn close(
        self,
        workers: &impl Workers,
        logs: Vec<Log>,
        epoch: BrokerEpoch,
        now: Now,
    ) -> Result<(), String> {
        // Each directory gets the checkpoints of all its logs, or the error of a log that could not be closed.
        let mut closed: BTreeMap<PathBuf, Result<Vec<Checkpoint>, String>> = BTreeMap::new();
        let close = |log: Log| {
            let parent = log.dir().parent().map(Path::to_owned).unwrap_or_default();
            (parent, log.close(now))
        };
        for (parent, checkpoint) in workers.map(DISK_THREADS, logs, close) {
            let all = closed.entry(parent).or_insert_with(|| Ok(Vec::new()));
            match (checkpoint, &mut *all) {
                (Ok(checkpoint), Ok(checkpoints)) => checkpoints.push(checkpoint),
                (Err(error), _) => *all = Err(error.to_string()),
                (Ok(_), Err(_)) => {}
            }
        }

        // The inventory records what each log must have at the next startup. A failure is reported to its directory.
        if let Some(audit) = &self.audit
            && let Err(error) = audit.inventory.sync()
        {
            audit.home.observe(&error);
        }

        let mut result = Ok(());
        for (dir, state) in self.locked {
            let path = dir.path().to_owned();
            let checkpoints = closed.remove(&path).unwrap_or_else(|| Ok(Vec::new()));
            let marked = match state.is_online() {
                true => checkpoints
                    .and_then(|checkpoints| dir.stop(&checkpoints, epoch).map_err(|error| error.to_string())),
                false => Err(format!("{} is offline", path.display())),
            };
            if let Err(error) = &marked {
                tracing::error!(dir = %path.display(), error, "no clean shutdown marker: the next startup recovers");
            }
            result = result.and(marked);
        }
        result
    }
}

/// Returns the broker's previous incarnation if every one of `dirs` has all of its writes, and otherwise an unknown one.
fn previous_incarnation(dirs: &[LogDir], has_failed_dirs: bool) -> Incarnation {
    let brokers: Vec<_> = dirs.iter().map(LogDir::previous_broker).collect();
    match brokers.first() {
        Some(Some(broker))
            if !has_failed_dirs && brokers.iter().all(|other| other.as_ref() == Some(broker)) =>
        {
            broker.clone()
        }
        _ => Incarnation::default(),
    }
}

/// Checks that the node can keep running on its online directories. As in Apache Kafka, it cannot if all directories
/// have failed, or if the directory of the metadata log has.
///
/// # Errors
/// A message that names the failed directories.
pub fn check_online_dirs(all: &[Arc<LogDirState>]) -> Result<(), String> {
    if all.iter().all(|dir| !dir.is_online()) {
        let paths: Vec<_> = all.iter().map(|dir| dir.path().display().to_string()).collect();
        return Err(format!("all log directories have failed ({}): the node shuts down", paths.join(", ")));
    }
    match all.iter().find(|dir| !dir.is_online() && dir.holds_metadata()) {
        Some(dir) => Err(format!(
            "the log directory {} has failed, and with it the log {}: the node shuts down",
            dir.path().display(),
            TopicPartition::new(METADATA_TOPIC, 0)
        )),
        None => Ok(()),
    }
}

/// Checks that all directories belong to this node and to one cluster. Returns the cluster id.
fn check_all(dirs: &[LogDir], config: &NodeConfig) -> Result<String, String> {
    let mut cluster_id: Option<(String, String)> = None;
    let mut ids = BTreeSet::new();
    for dir in dirs {
        let (dir_cluster_id, path) = (check(dir, config)?, dir.path().display().to_string());
        let id = dir.meta().and_then(|meta| meta.directory_id);
        if !ids.insert(id) {
            return Err(format!(
                "{path} has the directory.id of another of log.dirs: it is a copy; remove one of the two from log.dirs"
            ));
        }

        match &cluster_id {
            Some((other, first)) if *other != dir_cluster_id => {
                return Err(format!(
                    "{path} belongs to the cluster {dir_cluster_id}, but {first} to {other}: they cannot serve one node"
                ));
            }
            _ => cluster_id = Some((dir_cluster_id, path)),
        }
    }
    cluster_id
        .map(|(cluster_id, _)| cluster_id)
        .ok_or_else(|| "no directory of log.dirs can be used".to_owned())
}

/// Opens the logs of one directory on `threads` threads. An error comes with a prefix for its message: the log's name,
/// or nothing if it concerns the whole directory.
fn open_dir(
    dir: &mut LogDir,
    workers: &impl Workers,
    threads: usize,
    config: &Arc<LogConfig>,
    now: Now,
) -> Result<Found, (String, storage::Error)> {
    let of_dir = |error| (String::new(), error);

    // `begin` removes the clean shutdown marker and replays the journal, which must precede the opening of any log.
    dir.begin().map_err(of_dir)?;
    let mut found = Found::default();
    let mut current = Vec::new();
    for partition in dir.partitions().map_err(of_dir)? {
        match partition.kind {
            DirKind::Current => current.push(partition),
            DirKind::Deleted => dir.remove(&partition.path).map_err(of_dir)?,
            DirKind::Future => found.futures.push(partition),

            // A stray log is not assigned to this broker, and is left for an operator.
            DirKind::Stray => {}
        }
    }

    if !current.is_empty() {
        let (path, logs) = (dir.path().display(), current.len());
        match dir.clean_shutdown() {
            Some(_) => tracing::info!(dir = %path, logs, "opening the logs, which were closed cleanly"),
            None => tracing::info!(dir = %path, logs, "recovering the logs after an unclean shutdown"),
        }
    }

    let locked = &*dir;
    // The boxes are allocated here, before the logs are opened. The shards free them later, and boxes that were
    // allocated together leave whole pages to return to the kernel.
    let boxed = current.into_iter().map(|partition| (partition, Box::new_uninit())).collect();
    let opened = workers.map(threads, boxed, |(partition, place)| {
        let log = locked.open_log(&partition, None, config.clone(), now);
        log.map(|log| Box::write(place, log))
            .map_err(|error| (format!("{}: ", partition.topic_partition), error))
    });

    for log in opened {
        found.logs.push(log?);
    }

    // This records that all logs are recovered, so that the next startup can skip a full recovery if only the process
    // crashes.
    dir.opened().map_err(of_dir)?;
    Ok(found)
}

/// Checks that a directory is formatted for this node. Returns its cluster id.
fn check(dir: &LogDir, config: &NodeConfig) -> Result<String, String> {
    let path = dir.path().display();
    let Some(meta) = dir.meta() else {
        return Err(format!(
            "{path} is not empty and was never formatted: empty it, name another in log.dirs, or format it with \
             `ottla storage format`"
        ));
    };
    if meta.version == 0 {
        return Err(format!(
            "{path} belongs to a ZooKeeper-mode cluster and is left unchanged: name an empty directory in log.dirs, and copy the topics \
             over from the old cluster with Kafka's MirrorMaker"
        ));
    }
    if meta.node_id != Some(config.node_id) {
        let owner = meta.node_id.map_or_else(|| "no node".to_owned(), |node| format!("node {node}"));
        return Err(format!(
            "{path} belongs to {owner}, but this is node {}: correct node.id or log.dirs",
            config.node_id
        ));
    }
    if meta.directory_id.is_none() {
        return Err(format!(
            "{path}/meta.properties has no directory.id: start it once with Apache Kafka 3.7 or later"
        ));
    }
    meta.cluster_id.clone().ok_or_else(|| format!("{path}/meta.properties has no cluster.id"))
}
