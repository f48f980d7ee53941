//! Applies a user's Kafka quotas to what SQL reads and writes for that user.
//!
//! The server has one Kafka login, so brokers cannot tell its users apart. Each server keeps a token bucket per user and quota.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use base::sync::{Mutex, MutexGuard, RwLock};
use base::time::MonoTime;
use bytes::Bytes;
use security::quota::{Quota, QuotaType, Usage};
use streams::{BoxError, Serde, SerdeRef};

/// An idle user may use the quota of so many seconds at once, as with Kafka's default `quota.window.num`.
const BURST_SECONDS: i32 = 11;
/// How often a wait checks whether it is still needed.
const WAIT_SLICE: Duration = Duration::from_millis(100);
/// The record size that [`Quotas::records_per_poll`] assumes.
const RECORD_BYTES: f64 = 10_000.0;

/// Rates per second.
pub(crate) type Rates = BTreeMap<QuotaType, f64>;

/// The quotas of one user, and their recent use. The default has no quotas.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    is_limited: AtomicBool,
    buckets: Mutex<BTreeMap<QuotaType, (f64, Usage)>>,
}

/// A wait that a charge has caused.
struct Debt {
    kind: QuotaType,
    rate: f64,
    charged_at: Instant,
    delay: Duration,
}

impl Quotas {
    fn buckets(&self) -> MutexGuard<'_, BTreeMap<QuotaType, (f64, Usage)>> {
        self.buckets.lock()
    }

    /// Replaces the rates. A quota that changes starts with a full bucket.
    pub(crate) fn set(&self, rates: &Rates) {
        let mut buckets = self.buckets();
        buckets.retain(|kind, (rate, _)| rates.get(kind) == Some(rate));
        for (kind, rate) in rates {
            buckets.entry(*kind).or_insert_with(|| (*rate, Usage::default()));
        }
        self.is_limited.store(!buckets.is_empty(), Ordering::Relaxed);
    }

    fn rate(&self, kind: QuotaType) -> Option<f64> {
        self.buckets().get(&kind).map(|(rate, _)| *rate)
    }

    /// A batch size that takes about a second at the lower byte rate, if there is one.
    pub(crate) fn records_per_poll(&self) -> Option<usize> {
        let rates = [QuotaType::Fetch, QuotaType::Produce].into_iter().filter_map(|kind| self.rate(kind));
        rates.reduce(f64::min).map(|rate| ((rate / RECORD_BYTES) as usize).clamp(1, 1000))
    }

    /// Counts `amount` against a quota. Returns the wait that is due if the quota is exceeded.
    fn charge(&self, kind: QuotaType, amount: usize) -> Option<Debt> {
        static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
        if !self.is_limited.load(Ordering::Relaxed) {
            return None;
        }

        let mut buckets = self.buckets();
        let (rate, usage) = buckets.get_mut(&kind)?;
        let now = MonoTime(EPOCH.elapsed().as_nanos() as u64);
        let delay = usage.take_tokens(amount as f64, &Quota::new(*rate, BURST_SECONDS, 1), now);
        let delay = Duration::from_millis(delay as u64);
        (!delay.is_zero()).then(|| Debt { kind, rate: *rate, charged_at: Instant::now(), delay })
    }

    /// Returns how long to sleep next, or `None` when the wait is over or its quota has changed.
    fn next_wait(&self, debt: &Debt) -> Option<Duration> {
        let left = debt.delay.checked_sub(debt.charged_at.elapsed())?;
        (self.rate(debt.kind) == Some(debt.rate)).then(|| left.min(WAIT_SLICE))
    }

    /// Counts `amount`, and waits until the user is within the quota again.
    pub(crate) async fn pace(&self, kind: QuotaType, amount: usize) {
        let Some(debt) = self.charge(kind, amount) else { return };
        while let Some(wait) = self.next_wait(&debt) {
            tokio::time::sleep(wait).await;
        }
    }
}

/// The size of a record, for byte rates.
pub(crate) fn record_size(key: Option<&Bytes>, value: Option<&Bytes>) -> usize {
    key.into_iter().chain(value).map(Bytes::len).sum()
}

/// Slows down the stream threads of one query. It does nothing until it is attached to a user.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    quotas: RwLock<Arc<Quotas>>,
    is_attached: AtomicBool,
    is_released: AtomicBool,
}

impl Throttle {
    pub(crate) fn attach(&self, quotas: Option<&Arc<Quotas>>) {
        *self.quotas.write() = quotas.cloned().unwrap_or_default();
        self.is_attached.store(quotas.is_some(), Ordering::Relaxed);
        self.is_released.store(false, Ordering::Relaxed);
    }

    /// Ends the waits, so that the query can stop. The query's last records are still counted.
    pub(crate) fn release(&self) {
        self.is_released.store(true, Ordering::Relaxed);
    }

    fn pace(&self, kind: QuotaType, amount: usize) {
        if !self.is_attached.load(Ordering::Relaxed) {
            return;
        }

        let attached = self.quotas.read();
        let Some(debt) = attached.charge(kind, amount) else { return };
        let quotas = attached.clone();
        drop(attached);
        while let Some(wait) = quotas.next_wait(&debt).filter(|_| !self.is_released.load(Ordering::Relaxed)) {
            std::thread::sleep(wait);
        }
    }

    /// Counts what a source reads. The source deserializes each record `passes` times.
    pub(crate) fn reading<T: 'static>(self: &Arc<Self>, serde: SerdeRef<T>, passes: usize) -> SerdeRef<T> {
        Arc::new(Metered { serde, throttle: self.clone(), kind: QuotaType::Fetch, passes })
    }

    /// Counts what a sink writes.
    pub(crate) fn writing<T: 'static>(self: &Arc<Self>, serde: SerdeRef<T>) -> SerdeRef<T> {
        Arc::new(Metered { serde, throttle: self.clone(), kind: QuotaType::Produce, passes: 1 })
    }
}

/// A serde that charges the bytes which pass through it to a throttle.
struct Metered<T> {
    serde: SerdeRef<T>,
    throttle: Arc<Throttle>,
    kind: QuotaType,
    passes: usize,
}

impl<T> Serde<T> for Metered<T> {
    fn serialize(&self, topic: &str, data: &T) -> Result<Bytes, BoxError> {
        let bytes = self.serde.serialize(topic, data)?;
        if self.kind == QuotaType::Produce {
            self.throttle.pace(self.kind, bytes.len());
        }
        Ok(bytes)
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<T, BoxError> {
        self.deserialize_with_schema_id(topic, bytes, None)
    }

    fn drops_schema_id_header(&self) -> bool {
        self.serde.drops_schema_id_header()
    }

    fn deserialize_with_schema_id(
        &self,
        topic: &str,
        bytes: &Bytes,
        header: Option<&[u8]>,
    ) -> Result<T, BoxError> {
        if self.kind == QuotaType::Fetch {
            self.throttle.pace(self.kind, bytes.len().div_ceil(self.passes));
        }
        self.serde.deserialize_with_schema_id(topic, bytes, header)
    }

    fn null(&self) -> Option<T> {
        self.serde.null()
    }

    fn is_null(&self, data: &T) -> bool {
        self.serde.is_null(data)
    }

    fn partitioned_by<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        self.serde.partitioned_by(key)
    }

    fn routing_key(&self, key: &T) -> Result<Option<Bytes>, BoxError> {
        self.serde.routing_key(key)
    }
}
