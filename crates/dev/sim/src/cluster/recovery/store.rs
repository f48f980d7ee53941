//! One cluster's access to the store. It fails some requests, and checks every change when it is requested.

use std::ops::Range;
use std::sync::Arc;

use base::sync::Mutex;
use bytes::Bytes;
use client::TopicPartition;
use storage::remote::{Call, Manifest, RemoteStore, StoreError, StoredObject, Upload};

use super::model::Model;
use super::scheduler::Mailbox;
use crate::check::Violation;
use crate::cluster::tiering::store::MemoryStore;
use crate::random::Random;

pub(super) struct CheckedStore {
    pub(super) store: Arc<MemoryStore>,
    /// The cluster that uses it; `None` if it is not mounted, and so takes no changes from any.
    pub(super) cluster: Option<usize>,
    pub(super) model: Arc<Mutex<Model>>,
    pub(super) mailbox: Arc<Mutex<Mailbox>>,
    /// Draws the requests that fail, if any do.
    pub(super) faults: Option<Mutex<Random>>,
}

impl CheckedStore {
    fn report(&self, check: &'static str, what: String) {
        self.mailbox.lock().violation.get_or_insert(Violation { check, what });
    }

    fn check_owner(&self, key: &str) {
        let owner = self.model.lock().owner;
        match self.cluster {
            None => self.report("an unmounted store stays empty", format!("{key} is changed")),
            Some(cluster) if cluster != owner => {
                self.report("only the owner changes the store", format!("cluster {cluster} changes {key}"));
            }
            Some(_) => {}
        }
    }

    /// Makes a request, which may fail before or after it takes effect.
    fn call<T: Send + 'static>(&self, request: impl FnOnce() -> Call<T>) -> Call<T> {
        let call = match self.faults.as_ref().map(|random| random.lock().below(100)) {
            Some(0) => None,
            Some(1) => Some(request()),
            _ => return request(),
        };
        Box::pin(async move {
            if let Some(call) = call {
                call.await?;
            }
            Err(StoreError::Failed("the store is unavailable".to_owned()))
        })
    }
}

impl RemoteStore for CheckedStore {
    fn put(&self, key: &str, bytes: Bytes) -> Call<()> {
        self.check_owner(key);
        self.call(|| {
            let mut model = self.model.lock();
            model.backup_writes += u64::from(key.ends_with("/cluster.json"));
            if key.ends_with(".rsm-manifest") {
                let segment = Manifest::parse(&bytes).expect("a manifest is valid").segment;
                let partition = TopicPartition::new(&*segment.partition.topic, segment.partition.index.0);
                if let Some(log) = model.logs.get_mut(&partition).filter(|_| !segment.is_gap()) {
                    log.uploaded_end = log.uploaded_end.max(segment.end.0);
                    model.segments.insert(key.to_owned(), (partition, segment.start.0..segment.end.0));
                }
            }
            self.store.put(key, bytes)
        })
    }

    fn put_if_absent(&self, key: &str, bytes: Bytes) -> Call<bool> {
        self.check_owner(key);
        self.call(|| self.store.put_if_absent(key, bytes))
    }

    fn begin_upload(&self, key: &str) -> Call<Box<dyn Upload>> {
        self.store.begin_upload(key)
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> Call<Bytes> {
        self.call(|| self.store.get(key, range))
    }

    fn list(&self, prefix: &str) -> Call<Vec<StoredObject>> {
        self.call(|| self.store.list(prefix))
    }

    fn delete(&self, key: &str) -> Call<()> {
        self.check_owner(key);
        self.call(|| {
            let mut model = self.model.lock();
            // A segment is gone with any of its objects.
            let manifest = format!("{}.rsm-manifest", key.rsplit_once('.').map_or(key, |(stem, _)| stem));
            if let Some((partition, offsets)) = model.segments.remove(&manifest)
                && let Some(offset) = model.not_stored(&partition).into_iter().find(|at| offsets.contains(at))
            {
                self.report(
                    "live objects are kept",
                    format!("{key} is deleted, the only one with offset {offset}"),
                );
            }
            self.store.delete(key)
        })
    }
}
