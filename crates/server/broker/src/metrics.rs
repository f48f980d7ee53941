//! The counters of a broker: plain atomics, updated once per request or batch and read by the metrics page.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use base::error_code::ErrorCode;
use base::histogram::Histogram;
use base::ids::TopicId;
use base::sync::Mutex;
use metadata::image::Image;
use protocol::api::ApiKey;

use crate::partition::PartitionShared;
use crate::request_log::PhaseTimes;

/// API keys below this number are counted.
const KEYS: usize = 100;

/// The counters of one broker.
pub struct Metrics {
    apis: Box<[ApiCounters]>,
    errors: Mutex<BTreeMap<(ApiKey, i16), u64>>,
    topics: Mutex<BTreeMap<TopicId, Arc<Traffic>>>,
    /// The numbers of ISR shrinks and expansions in partitions that this broker leads.
    isr_changes: [AtomicU64; 2],
}

#[derive(Default)]
struct ApiCounters {
    requests: AtomicU64,
    latency: Histogram,
    /// The total time that the requests have spent in each [`Phase`].
    phase_nanoseconds: [AtomicU64; PHASES.len()],
}

/// A part of the time that a request takes; see [`crate::request_timing`].
#[derive(Clone, Copy)]
pub(crate) enum Phase {
    RequestQueue,
    Local,
    Remote,
    ResponseSend,
    Throttle,
}

/// The name of each [`Phase`].
const PHASES: [&str; 5] = ["request_queue", "local", "remote", "response_send", "throttle"];

/// The traffic of one topic on this broker.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Traffic {
    /// Batches that producers appended.
    pub batches_in: AtomicU64,
    /// The bytes in those batches.
    pub bytes_in: AtomicU64,
    /// The records in those batches.
    pub records_in: AtomicU64,
    /// Batches that the log rejected.
    pub batches_refused: AtomicU64,
    /// Partitions in fetch responses to consumers that had records.
    pub fetches: AtomicU64,
    /// Bytes sent to consumers.
    pub bytes_out: AtomicU64,
    /// Bytes sent to followers.
    pub replication_bytes_out: AtomicU64,
}

/// A snapshot of a latency histogram.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Latency {
    /// The sum of the latencies, in seconds.
    pub sum: f64,
    /// The upper bound of each bucket in seconds, and its non-cumulative count. The last bound is infinite.
    pub buckets: Vec<(f64, u64)>,
}

impl Latency {
    pub(crate) fn of(histogram: &Histogram) -> Self {
        Self { sum: histogram.sum(), buckets: histogram.buckets() }
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            apis: std::iter::repeat_with(ApiCounters::default).take(KEYS).collect(),
            errors: Mutex::default(),
            topics: Mutex::default(),
            isr_changes: Default::default(),
        }
    }
}

impl Metrics {
    fn api(&self, key: ApiKey) -> Option<&ApiCounters> {
        self.apis.get(key.0 as usize)
    }

    /// Counts a request.
    pub fn count_request(&self, key: ApiKey) {
        if let Some(api) = self.api(key) {
            api.requests.fetch_add(1, Relaxed);
        }
    }

    /// Records the latency of a response.
    pub(crate) fn count_response(&self, key: ApiKey, times: &PhaseTimes) {
        if let Some(api) = self.api(key) {
            api.latency.record(times.local + times.remote);
        }
        self.count_phase(key, Phase::RequestQueue, times.request_queue);
        self.count_phase(key, Phase::Local, times.local);
        self.count_phase(key, Phase::Remote, times.remote);
        self.count_phase(key, Phase::Throttle, times.throttle);
    }

    #[inline]
    pub(crate) fn count_phase(&self, key: ApiKey, phase: Phase, nanoseconds: u64) {
        if let Some(api) = self.api(key).filter(|_| nanoseconds > 0) {
            api.phase_nanoseconds[phase as usize].fetch_add(nanoseconds, Relaxed);
        }
    }

    /// Returns the seconds that the requests of an API have spent in each phase.
    pub fn phase_seconds(&self, key: ApiKey) -> impl Iterator<Item = (&'static str, f64)> {
        let sums = self.api(key).into_iter().flat_map(|api| &api.phase_nanoseconds);
        PHASES.into_iter().zip(sums.map(|sum| sum.load(Relaxed) as f64 / 1e9))
    }

    #[cold]
    pub(crate) fn count_error(&self, key: ApiKey, code: i16) {
        *self.errors.lock().entry((key, code)).or_default() += 1;
    }

    /// Returns the counters of a partition's topic.
    pub(crate) fn traffic_of<'a>(&self, partition: &'a PartitionShared) -> &'a Arc<Traffic> {
        partition.traffic.get_or_init(|| self.topics.lock().entry(partition.topic_id).or_default().clone())
    }

    /// Drops the counters of deleted topics.
    pub(crate) fn retain_topics(&self, image: &Image) {
        self.topics
            .lock()
            .retain(|id, traffic| Arc::strong_count(traffic) > 1 || image.topic_by_id(*id).is_some());
    }

    /// Counts a change of the ISR of a led partition from `before` members to `after`.
    pub(crate) fn count_isr(&self, before: usize, after: usize) {
        if before != after {
            self.isr_changes[usize::from(before < after)].fetch_add(1, Relaxed);
        }
    }

    /// Returns the number of ISR shrinks in partitions that this broker leads.
    pub fn isr_shrinks(&self) -> u64 {
        self.isr_changes[0].load(Relaxed)
    }

    /// Returns the number of ISR expansions in partitions that this broker leads.
    pub fn isr_expands(&self) -> u64 {
        self.isr_changes[1].load(Relaxed)
    }

    /// Returns the request count of each API that has had requests.
    pub fn requests(&self) -> impl Iterator<Item = (ApiKey, u64)> {
        let counts = (0..).zip(&self.apis).map(|(key, api)| (ApiKey(key), api.requests.load(Relaxed)));
        counts.filter(|(_, count)| *count > 0)
    }

    /// Returns the latency histogram of each API that has had requests.
    pub fn latencies(&self) -> impl Iterator<Item = (ApiKey, Latency)> {
        self.requests().filter_map(|(key, _)| Some((key, Latency::of(&self.api(key)?.latency))))
    }

    /// Returns the number of responses by API and first error code.
    pub fn errors(&self) -> Vec<(ApiKey, ErrorCode, u64)> {
        self.errors.lock().iter().map(|(&(key, code), count)| (key, ErrorCode(code), *count)).collect()
    }

    /// Returns the counters of each topic that has had traffic.
    pub fn traffic(&self) -> Vec<(TopicId, Arc<Traffic>)> {
        self.topics.lock().iter().map(|(id, traffic)| (*id, traffic.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_is_counted_in_the_first_bucket_that_holds_it() {
        for nanoseconds in [0, 65_535, 65_536, 1_000_000, 3_000_000_000, u64::MAX] {
            let metrics = Metrics::default();
            metrics.count_request(ApiKey::FETCH);
            metrics.count_response(
                ApiKey::FETCH,
                &PhaseTimes { request_queue: 0, local: 0, remote: nanoseconds, throttle: 0 },
            );
            let (_, latency) = metrics.latencies().next().unwrap();
            let counted = latency.buckets.iter().position(|(_, count)| *count == 1);
            assert_eq!(
                counted,
                latency.buckets.iter().position(|(bound, _)| nanoseconds as f64 / 1e9 < *bound),
                "{nanoseconds}"
            );
        }
    }
}
