//! One machine's way to the store. It outlives the machine's restarts, and checks that no key is used twice.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::ops::Range;
use std::sync::Arc;

use base::sync::Mutex;
use bytes::Bytes;
use storage::remote::{Call, RemoteStore, StoreError, StoredObject, Upload};

use crate::cluster::tiering::store::MemoryStore;

/// The last byte of a batch's leader epoch, which the batch's own CRC omits.
const EPOCH_BYTE: usize = 15;

/// What happens to a machine's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Open,
    Refused,
    /// Uploads and downloads never end.
    Silent,
    /// Downloads have a flipped bit.
    Corrupting,
}

pub(super) struct Access {
    store: Arc<MemoryStore>,
    state: Mutex<State>,
}

struct State {
    reach: Reach,
    /// The checksum of each key's content.
    keys: BTreeMap<String, u32>,
    downloads: u64,
}

impl Access {
    pub(super) fn new(store: Arc<MemoryStore>) -> Self {
        Self { store, state: Mutex::new(State { reach: Reach::Open, keys: BTreeMap::new(), downloads: 0 }) }
    }

    pub(super) fn set(&self, reach: Reach) {
        self.state.lock().reach = reach;
    }

    pub(super) fn downloads(&self) -> u64 {
        self.state.lock().downloads
    }

    fn is_cut_off(&self) -> bool {
        matches!(self.state.lock().reach, Reach::Refused | Reach::Silent)
    }
}

fn refusal<T: Send + 'static>() -> Call<T> {
    Box::pin(ready(Err(StoreError::Failed("the store cannot be reached".to_owned()))))
}

impl RemoteStore for Access {
    fn put(&self, key: &str, bytes: Bytes) -> Call<()> {
        let mut state = self.state.lock();
        let crc = wire::crc::crc32c(&bytes);
        assert_eq!(*state.keys.entry(key.to_owned()).or_insert(crc), crc, "{key} is used for other content");
        match state.reach {
            Reach::Open | Reach::Corrupting => self.store.put(key, bytes),
            Reach::Refused => refusal(),
            Reach::Silent => Box::pin(pending()),
        }
    }

    fn begin_upload(&self, key: &str) -> Call<Box<dyn Upload>> {
        unreachable!("the relay stores {key} in one request")
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> Call<Bytes> {
        let mut state = self.state.lock();
        match state.reach {
            Reach::Open => {
                state.downloads += 1;
                self.store.get(key, range)
            }
            Reach::Refused => refusal(),
            Reach::Silent => Box::pin(pending()),
            Reach::Corrupting => {
                let request = self.store.get(key, range);
                Box::pin(async move {
                    let mut bytes = request.await?.to_vec();
                    bytes[EPOCH_BYTE] ^= 1;
                    Ok(bytes.into())
                })
            }
        }
    }

    fn list(&self, prefix: &str) -> Call<Vec<StoredObject>> {
        if self.is_cut_off() { refusal() } else { self.store.list(prefix) }
    }

    fn delete(&self, key: &str) -> Call<()> {
        if self.is_cut_off() { refusal() } else { self.store.delete(key) }
    }
}
