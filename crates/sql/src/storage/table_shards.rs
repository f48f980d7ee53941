//! The rows of queryable tables, spread over the servers of a service.
//!
//! A table is cut into shards by key, independently of its topic's partitions. Each shard has an owner and standbys, which
//! follow the topic and keep the shard on disk. Any server reads any shard page by page, locally or from a peer.
//!
//! Invariant: a replica serves rows only after it has reached the end offsets that its topic had when it was
//! opened.

mod follower;
mod halts;
pub(crate) mod membership;
mod placement;
mod replica;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use follower::Followers;
use halts::Halts;
use membership::{Peers, Status};
pub(crate) use placement::{SHARDS, key_prefix, shard_of};
use registry::Shared;
use replica::Replica;
use streams::FileLock;
use tokio::sync::Notify;

use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::server::command_replay::State;
use crate::settings::{Properties, limits};
use crate::storage::table_store::Page;

/// How long a query waits for a shard to be loaded.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a query looks for a shard on other servers before this one loads it.
const TAKEOVER_DELAY: Duration = Duration::from_secs(3);
/// How long a shard that a query asked for is kept.
const LEASE: Duration = Duration::from_secs(600);
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

/// The id of a table, and the number of a shard.
type ShardId = (i64, usize);

/// A range of one shard.
#[derive(Clone, Debug)]
pub(crate) struct PageRequest {
    pub(crate) table: i64,
    pub(crate) shard: usize,
    pub(crate) from: Vec<u8>,
    pub(crate) to: Option<Vec<u8>>,
    /// About how many bytes of entries the page may cover.
    pub(crate) budget: usize,
    /// A replica that has not reached this offset of the first partition counts as loading.
    pub(crate) offset_min: i64,
}

/// Why a server returns no page.
pub(crate) enum Miss {
    /// The server has no replica, or cannot be reached.
    Absent,
    /// The replica is still loading. Holds the cause of the delay, if that is known.
    Loading(Option<String>),
    /// The server no longer follows the table, for this reason.
    Halted(String),
}

/// This server's replicas of table shards, and its access to the replicas of other servers.
pub(crate) struct Tables {
    directory: PathBuf,
    /// Keeps other servers on this machine out of the directory.
    _lock: FileLock,
    pub(crate) peers: Peers,
    /// How many servers keep each shard: its owner and the standbys.
    copies: usize,
    replicas: Mutex<BTreeMap<ShardId, Arc<Replica>>>,
    /// The shards that queries found nowhere, and until when they are kept here.
    leases: Mutex<BTreeMap<ShardId, Instant>>,
    /// The captured tables that queries have read, and until when they are kept. No catalog has them.
    captured: Mutex<BTreeMap<i64, (Arc<Source>, Instant)>>,
    status: Mutex<Status>,
    followers: Followers,
    pub(crate) halts: Arc<Halts>,
    wake: Arc<Notify>,
}

const SPILL_DIRECTORY: &str = "spill";

/// Takes the first numbered directory below `parent` that no other server uses. Returns it with its lock and its server's id.
fn claim_directory(parent: &Path) -> io::Result<(PathBuf, FileLock, u64)> {
    for directory in (0..1000).map(|number| parent.join(number.to_string())) {
        std::fs::create_dir_all(&directory)?;
        let file = File::options().read(true).append(true).create(true).open(directory.join("server-id"))?;
        let lock = match FileLock::try_acquire(file) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            locked => locked?,
        };

        let mut file = lock.file();
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let id = String::from_utf8_lossy(&bytes).parse().unwrap_or_else(|_| crate::clock_and_random::bits());
        file.set_len(0)?;
        file.write_all(id.to_string().as_bytes())?;
        return Ok((directory, lock, id));
    }
    Err(io::Error::other("all directories are in use"))
}

impl Tables {
    /// Claims a directory for this server's shards below `parent`, or in the temporary directory if that fails, and
    /// starts the threads that fill the replicas.
    pub(crate) async fn open(
        client: &client::Secured,
        parent: &Path,
        properties: &Properties,
    ) -> Result<Arc<Self>> {
        let claimed = claim_directory(parent).or_else(|error| {
            let fallback =
                std::env::temp_dir().join(format!("ottla-sql-tables-{:x}", crate::clock_and_random::bits()));
            tracing::warn!(
                "cannot use {}: {error}; keeping tables in {}",
                parent.display(),
                fallback.display()
            );
            claim_directory(&fallback)
        });
        let (directory, lock, id) = claimed.map_err(|error| {
            Error::server(format!("cannot use {}: {error}; set state.dir", parent.display()))
        })?;

        // A server that was killed has left the files of its queries.
        crate::storage::state_dir::remove_own(&directory.join(SPILL_DIRECTORY));
        let (wake, halts) = (Arc::new(Notify::new()), Arc::<Halts>::default());
        Ok(Arc::new(Self {
            directory,
            _lock: lock,
            peers: Peers::new(id),
            copies: properties.limit(limits::TABLE_REPLICAS) as usize,
            replicas: Mutex::default(),
            leases: Mutex::default(),
            captured: Mutex::default(),
            status: Mutex::default(),
            followers: Followers::start(client, properties.row_budget(), halts.clone(), wake.clone()).await?,
            halts,
            wake,
        }))
    }

    /// Returns this server's directory, which no other server uses.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Where queries spill.
    pub(crate) fn spill_directory(&self) -> PathBuf {
        let path = self.directory.join(SPILL_DIRECTORY);
        // If this fails, the query reports why.
        let _ = std::fs::create_dir(&path);
        path
    }

    pub(crate) fn status(&self) -> Status {
        *self.status.lock()
    }

    /// For each table, the number of shards that are ready here and their bytes on disk.
    pub(crate) fn usage(&self) -> BTreeMap<String, (u64, u64)> {
        let mut usage = BTreeMap::<_, (u64, u64)>::new();
        for replica in self.replicas.lock().values() {
            let (shards, bytes) = usage.entry(replica.source.name.clone()).or_default();
            *shards += u64::from(replica.is_ready());
            *bytes += replica.store.size();
        }
        usage
    }

    /// Stops updating the replicas.
    pub(crate) async fn close(&self) {
        self.followers.close().await;
    }

    /// Opens and drops replicas as tables and servers come and go, until the task is aborted.
    pub(crate) async fn maintain(self: Arc<Self>, state: Shared<State>) {
        let read = || state.read();
        let mut changes = read().changes();
        loop {
            let mut sources = read().engine.views.sources();
            sources.extend(read().engine.catalog.sources.values().cloned());
            self.captured.lock().retain(|_, (_, until)| *until > Instant::now());
            sources.extend(self.captured.lock().values().map(|(source, _)| source.clone()));
            let tables = self.clone();
            let _ = tokio::task::spawn_blocking(move || tables.reconcile(&sources)).await;
            tokio::select! {
                _ = changes.changed() => {}
                () = self.wake.notified() => {}
                () = tokio::time::sleep(RECONCILE_INTERVAL) => {}
            }
        }
    }

    /// Opens the replicas that this server should have, closes the others, and updates its status.
    fn reconcile(&self, sources: &[Arc<Source>]) {
        // The supervisor suspends the tables of a topic that has repeatedly crashed the process. That ends once the
        // topic has no table.
        halts::resume_dropped(sources);
        let members = self.peers.members();

        // A lease keeps a shard here for a while although it is not assigned to this server, because a query has found
        // it nowhere else.
        self.leases.lock().retain(|_, until| *until > Instant::now());
        let leased: BTreeSet<ShardId> = self.leases.lock().keys().copied().collect();
        let is_assigned = |id: ShardId| {
            placement::ranked(&members, id, self.copies)
                .iter()
                .take(self.copies)
                .any(|member| *member == self.peers.id())
        };
        let shards =
            sources.iter().flat_map(|source| (0..SHARDS).map(move |shard| ((source.id, shard), source)));
        let wanted: BTreeMap<ShardId, _> = shards
            .filter(|(id, source)| leased.contains(id) || source.is_queryable() && is_assigned(*id))
            .collect();

        // `view` is a hash of the set of members.
        let view = placement::view(&members);
        // A shard that moves is served here until all servers agree on their members and have loaded their shards.
        let is_handed_over = self.peers.all_report(Status { view, is_settled: true });

        // A replica that is no longer wanted is kept only while it can bridge a handover: it must be ready, and its
        // table must still exist.
        let exists = |table: i64| sources.iter().any(|source| source.id == table);
        let is_obsolete = |id: &ShardId, replica: &mut Arc<Replica>| {
            replica.is_closed()
                || !wanted.contains_key(id) && (is_handed_over || !replica.is_ready() || !exists(id.0))
        };
        let obsolete: Vec<_> = self.replicas.lock().extract_if(.., is_obsolete).collect();
        for (_, replica) in &obsolete {
            replica.close();
        }

        let missing: Vec<_> =
            wanted.iter().filter(|(id, _)| !self.replicas.lock().contains_key(id)).collect();
        let opened: Vec<_> = missing
            .into_iter()
            .map(|(id, source)| Arc::new(Replica::open(source, id.1, self.path(*id))))
            .collect();
        self.replicas
            .lock()
            .extend(opened.iter().map(|replica| ((replica.source.id, replica.shard), replica.clone())));
        self.followers.load(opened);

        // Delete the directories of shards that no replica uses, once the other servers have theirs.
        let held: BTreeSet<PathBuf> = self.replicas.lock().keys().map(|id| self.path(*id)).collect();
        for entry in std::fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            if is_handed_over
                && entry.file_name().to_string_lossy().starts_with("table-")
                && !held.contains(&entry.path())
            {
                crate::storage::state_dir::remove_own(&entry.path());
            }
        }

        let is_settled =
            self.replicas.lock().values().all(|replica| replica.is_ready() || replica.halt().is_some());
        *self.status.lock() = Status { view, is_settled };
    }

    fn path(&self, (table, shard): ShardId) -> PathBuf {
        self.directory.join(format!("table-{table}-shard-{shard}"))
    }

    pub(crate) fn local_page(&self, request: &PageRequest) -> Result<Page, Miss> {
        let replica =
            self.replicas.lock().get(&(request.table, request.shard)).cloned().ok_or(Miss::Absent)?;
        if let Some(reason) = replica.halt() {
            return Err(Miss::Halted(reason));
        }
        if !replica.is_ready() || replica.offset() < request.offset_min {
            return Err(Miss::Loading(replica.problem()));
        }
        replica.store.page(&request.from, request.to.as_deref(), request.budget).map_err(|error| {
            replica.discard(&error.to_string());
            self.wake.notify_one();
            Miss::Loading(Some(error.to_string()))
        })
    }

    /// Lets the shards of a captured table be loaded.
    pub(crate) fn admit_captured(&self, source: &Arc<Source>) {
        // The table is kept for longer than the leases that the query takes.
        self.captured.lock().insert(source.id, (source.clone(), Instant::now() + 6 * LEASE));
    }

    /// Makes this server load a shard and keep it for [`LEASE`], whether or not the shard is assigned to it.
    fn lease(&self, id: ShardId) {
        if self.leases.lock().insert(id, Instant::now() + LEASE).is_none() {
            self.wake.notify_one();
        }
    }

    /// Reads from this server, the owner or a standby, whichever is ready first in that order. Retries while the shard
    /// is loading, up to `LOAD_TIMEOUT`.
    pub(crate) async fn page(&self, source: &Source, request: &PageRequest) -> Result<Page> {
        let id = (request.table, request.shard);
        let started = Instant::now();
        let mut problem = None;

        // A table that is not queryable is assigned to no server, so this server loads all its shards.
        if !source.is_queryable() {
            for shard in 0..SHARDS {
                self.lease((source.id, shard));
            }
        }

        loop {
            let mut misses = match self.local_page(request) {
                Ok(page) => return Ok(page),
                Err(miss) => vec![miss],
            };
            for peer in self.peers.candidates(id, self.copies).into_iter().filter(|_| source.is_queryable()) {
                match self.peers.page(&peer, request).await {
                    Ok(page) => return Ok(page),
                    Err(miss) => misses.push(miss),
                }
            }

            // The first server that has a replica decides: if it has halted the table, waiting is of no use. If no
            // server has one, this server leases the shard, which makes it load the shard itself.
            if let Some(Miss::Halted(reason)) = misses.iter().find(|miss| !matches!(miss, Miss::Absent)) {
                return Err(Error::server(format!("The table {} cannot be read. {reason}", source.name)));
            }
            if started.elapsed() > TAKEOVER_DELAY && misses.iter().all(|miss| matches!(miss, Miss::Absent)) {
                self.lease(id);
            }

            problem = misses
                .into_iter()
                .find_map(|miss| if let Miss::Loading(problem) = miss { problem } else { None })
                .or(problem);
            if started.elapsed() > LOAD_TIMEOUT {
                return Err(Error::server(match problem {
                    Some(problem) => format!("The table {} cannot be read: {problem}", source.name),
                    None => format!("The table {} is still being read: try again soon", source.name),
                }));
            }
            tokio::time::sleep(
                (started.elapsed() / 4).clamp(Duration::from_millis(2), Duration::from_millis(200)),
            )
            .await;
        }
    }
}
