//! An object store that is slow, goes down, loses responses, applies failed writes later, and returns short
//! or corrupt objects.
//!
//! Invariant: what it stores stays intact.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now, WallTime};
use bytes::Bytes;
use futures_channel::oneshot;
use storage::remote::{Call, RemoteStore, StoreError, StoredObject, Upload};

use crate::random::Random;
use crate::transcript::Transcript;

/// The store's clock is behind every machine's.
const SKEW_MS: i64 = -60_000;

type Objects = BTreeMap<String, (Bytes, WallTime)>;

pub(crate) struct MemoryStore {
    objects: Mutex<Objects>,
    writes: AtomicU64,
    state: Mutex<State>,
}

struct State {
    random: Random,
    /// One request in so many has a fault; `None` after the last fault.
    fault_every: Option<u64>,
    put_delay_ms: i64,
    latency_ms: i64,
    down_until: MonoTime,
    /// The pending requests, each with its due time; `None` until that is drawn.
    requests: Vec<(Option<MonoTime>, Request, Option<Responder>)>,
}

#[derive(Clone)]
enum Request {
    Put(String, Bytes),
    PutIfAbsent(String, Bytes),
    Get(String, Option<Range<u64>>),
    List(String),
    Delete(String),
}

/// The bytes of a read, the entries of a listing, and whether a conditional write took effect.
type Response = (Bytes, Vec<StoredObject>, bool);
type Responder = oneshot::Sender<Result<Response, StoreError>>;

impl MemoryStore {
    pub(crate) fn new(mut random: Random) -> Self {
        let (fault_every, latency_ms) = (Some(*random.pick(&[6, 30, 300])), *random.pick(&[1, 20, 200]));
        let state = State {
            random,
            fault_every,
            put_delay_ms: 0,
            latency_ms,
            down_until: MonoTime(0),
            requests: Vec::new(),
        };
        Self { objects: Mutex::default(), writes: AtomicU64::new(0), state: Mutex::new(state) }
    }

    /// Returns a store that is only slow.
    pub(crate) fn reliable(random: Random, latency_ms: i64) -> Self {
        let state = State {
            random,
            fault_every: None,
            put_delay_ms: 0,
            latency_ms,
            down_until: MonoTime(0),
            requests: Vec::new(),
        };
        Self { objects: Mutex::default(), writes: AtomicU64::new(0), state: Mutex::new(state) }
    }

    pub(crate) fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock()
    }

    /// Returns how many requests may have changed the objects.
    pub(crate) fn writes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed)
    }

    /// Makes the next uploads take this much longer.
    pub(crate) fn delay_puts(&self, delay_ms: i64) {
        self.state.lock().put_delay_ms = delay_ms;
    }

    pub(crate) fn heal(&self) {
        let mut state = self.state.lock();
        (state.fault_every, state.down_until, state.latency_ms) = (None, MonoTime(0), 1);
    }

    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        self.state.lock().requests.iter().map(|(due, ..)| due.unwrap_or_default()).min()
    }

    pub(crate) fn step(&self, transcript: &mut Transcript, now: Now) {
        let State { random, fault_every, put_delay_ms, latency_ms, down_until, requests } =
            &mut *self.state.lock();
        for (due, request, _) in requests.iter_mut().filter(|(due, ..)| due.is_none()) {
            let max_ms = if fault_every.is_some_and(|every| random.chance(1, 4 * every)) {
                5_000
            } else {
                *latency_ms
            };
            let delay_ms = if matches!(request, Request::Put(..)) { *put_delay_ms } else { 0 };
            *due = Some(now.mono.plus_ms(delay_ms + random.range(0, max_ms)));
        }
        let Some(index) = requests.iter().position(|(due, ..)| *due <= Some(now.mono)) else { return };
        let (_, request, responder) = requests.remove(index);
        let fault = fault_every
            .filter(|every| responder.is_some() && random.chance(1, *every))
            .map(|_| random.below(6));
        if fault == Some(0) && random.chance(1, 4) {
            *down_until = now.mono.plus_ms(random.range(100, 8_000));
        }
        let failed = || Err(StoreError::Failed("the store is unavailable".to_owned()));
        let response = match fault {
            _ if now.mono < *down_until => failed(),
            Some(0) => failed(),
            Some(1) => self.apply(&request, now).and(failed()),
            Some(2) => {
                requests.push((Some(now.mono.plus_ms(random.range(0, 3_000))), request.clone(), None));
                failed()
            }
            Some(fault) => self
                .apply(&request, now)
                .map(|(bytes, listed, is_new)| (damage(bytes, fault == 3, random), listed, is_new)),
            None => self.apply(&request, now),
        };
        let (verb, key) = match &request {
            Request::Put(key, _) => ("put", key),
            Request::PutIfAbsent(key, _) => ("put if absent", key),
            Request::Get(key, _) => ("get", key),
            Request::List(key) => ("list", key),
            Request::Delete(key) => ("delete", key),
        };
        transcript.line(format_args!(
            "the store: {verb} {key}, fault {fault:?}, {:?}",
            response.as_ref().map(|(bytes, ..)| bytes.len())
        ));
        responder.into_iter().zip([response]).for_each(|(responder, response)| _ = responder.send(response));
    }

    fn apply(&self, request: &Request, now: Now) -> Result<Response, StoreError> {
        let (mut objects, mut response) = (self.objects(), Response::default());
        if !matches!(request, Request::Get(..) | Request::List(_)) {
            self.writes.fetch_add(1, Ordering::Relaxed);
        }
        match request {
            Request::Put(key, bytes) => {
                _ = objects.insert(key.clone(), (bytes.clone(), now.wall.plus_ms(SKEW_MS)))
            }
            Request::PutIfAbsent(key, bytes) => {
                response.2 = !objects.contains_key(key);
                objects.entry(key.clone()).or_insert((bytes.clone(), now.wall.plus_ms(SKEW_MS)));
            }
            Request::Delete(key) => _ = objects.remove(key),
            Request::Get(key, range) => {
                let (bytes, _) = objects.get(key).ok_or_else(|| StoreError::NotFound(key.clone()))?;
                response.0 = range.as_ref().map_or_else(
                    || bytes.clone(),
                    |range| bytes.slice(range.start as usize..range.end as usize),
                );
            }
            Request::List(prefix) => {
                let below = objects.iter().filter(|(key, _)| key.starts_with(prefix));
                response.1 = below
                    .map(|(key, (bytes, modified))| {
                        StoredObject::new(key.clone(), bytes.len() as u64, *modified)
                    })
                    .collect();
            }
        }
        Ok(response)
    }

    fn call<T: 'static>(&self, request: Request, result: fn(Response) -> T) -> Call<T> {
        let (responder, response) = oneshot::channel();
        self.state.lock().requests.push((None, request, Some(responder)));
        Box::pin(async move { response.await.expect("the store outlives the machines").map(result) })
    }
}

/// Truncates the bytes, or flips one of their bits.
fn damage(bytes: Bytes, is_truncated: bool, random: &mut Random) -> Bytes {
    let (mut bytes, position) = (bytes.to_vec(), random.below(bytes.len().max(1) as u64) as usize);
    match bytes.get_mut(position) {
        Some(byte) if !is_truncated => *byte ^= 1 << random.below(8),
        _ => bytes.truncate(position),
    }
    bytes.into()
}

impl RemoteStore for MemoryStore {
    fn put(&self, key: &str, bytes: Bytes) -> Call<()> {
        self.call(Request::Put(key.to_owned(), bytes), drop)
    }

    fn put_if_absent(&self, key: &str, bytes: Bytes) -> Call<bool> {
        self.call(Request::PutIfAbsent(key.to_owned(), bytes), |(.., is_new)| is_new)
    }

    fn begin_upload(&self, key: &str) -> Call<Box<dyn Upload>> {
        unreachable!("{key} is smaller than a part")
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> Call<Bytes> {
        self.call(Request::Get(key.to_owned(), range), |(bytes, ..)| bytes)
    }

    fn list(&self, prefix: &str) -> Call<Vec<StoredObject>> {
        self.call(Request::List(prefix.to_owned()), |(_, listed, _)| listed)
    }

    fn delete(&self, key: &str) -> Call<()> {
        self.call(Request::Delete(key.to_owned()), drop)
    }
}
