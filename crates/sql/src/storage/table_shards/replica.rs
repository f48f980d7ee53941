//! This server's copy of a shard.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use base::sync::Mutex;

use crate::ksql::catalog::Source;
use crate::storage::table_store::TableStore;

pub(super) struct Replica {
    pub(super) source: Arc<Source>,
    pub(super) shard: usize,
    pub(super) store: TableStore,
    is_loaded: AtomicBool,
    is_closed: AtomicBool,
    /// The store has all records of the first partition below this offset. The topic of a view has no other partition.
    offset: AtomicI64,
    /// What keeps the replica from loading.
    problem: Mutex<Option<String>>,
    /// Why the replica's topic is not followed.
    halt: Mutex<Option<String>>,
}

impl Replica {
    pub(super) fn open(source: &Arc<Source>, shard: usize, directory: PathBuf) -> Self {
        let store = TableStore::open(directory);
        Self {
            source: source.clone(),
            shard,
            store,
            is_loaded: false.into(),
            is_closed: false.into(),
            offset: 0.into(),
            problem: Mutex::default(),
            halt: Mutex::default(),
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire) && !self.is_closed()
    }

    pub(super) fn offset(&self) -> i64 {
        self.offset.load(Ordering::Acquire)
    }

    pub(super) fn set_offset(&self, offset: i64) {
        self.offset.store(offset, Ordering::Release);
    }

    pub(super) fn set_loaded(&self) {
        self.is_loaded.store(true, Ordering::Release);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Deletes the replica. If its shard is still wanted here, a new replica takes its place.
    pub(super) fn close(&self) {
        self.store.remove();
        self.is_closed.store(true, Ordering::Release);
    }

    pub(super) fn discard(&self, reason: &str) {
        tracing::warn!(
            table = self.source.name,
            shard = self.shard,
            "rebuilding a shard from its topic: {reason}"
        );
        self.set_problem(Some(reason.to_owned()));
        self.close();
    }

    pub(super) fn halt(&self) -> Option<String> {
        self.halt.lock().clone()
    }

    pub(super) fn set_halt(&self, reason: Option<String>) {
        *self.halt.lock() = reason;
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    pub(super) fn set_problem(&self, problem: Option<String>) {
        *self.problem.lock() = problem;
    }
}
