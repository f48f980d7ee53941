//! Kafka's quota arithmetic: a sampled rate, and a token bucket for controller mutations.

use std::collections::VecDeque;
use std::net::IpAddr;

use base::time::MonoTime;

/// The entity type for user names.
pub const USER: &str = "user";
/// The entity type for `client.id`.
pub const CLIENT_ID: &str = "client-id";
/// The entity type for addresses.
pub const IP: &str = "ip";

/// Parses the name of an `ip` entity. Of host names, only `localhost` is known.
pub fn parse_address(name: &str) -> Option<IpAddr> {
    if name == "localhost" {
        Some([127, 0, 0, 1].into())
    } else {
        name.trim_matches(['[', ']']).parse::<IpAddr>().ok().map(|address| address.to_canonical())
    }
}

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum QuotaType {
    /// Bytes of produce requests per second.
    Produce,
    /// Bytes of fetch responses per second.
    Fetch,
    /// Percent of one thread.
    Request,
    /// Partitions created or deleted per second.
    Mutation,
    /// New connections per second from one address.
    Connection,
}

impl QuotaType {
    /// Returns the quota's config key in Kafka.
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::Mutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }

    /// Parses Kafka's name.
    pub fn from_key(key: &str) -> Option<Self> {
        [Self::Produce, Self::Fetch, Self::Request, Self::Mutation, Self::Connection]
            .into_iter()
            .find(|kind| kind.key() == key)
    }
}

/// A limit per second and the window over which it is measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Quota {
    limit: f64,
    samples: i64,
    sample_ms: i64,
}

impl Quota {
    /// A limit measured over `samples` samples of `sample_seconds` each.
    pub fn new(limit: f64, samples: i32, sample_seconds: i32) -> Self {
        Self { limit, samples: samples.max(1).into(), sample_ms: i64::from(sample_seconds.max(1)) * 1000 }
    }

    /// Returns how much an idle client may use at once without being throttled.
    pub fn burst(&self) -> f64 {
        self.limit * (self.samples - 1) as f64 * self.sample_ms as f64 / 1000.0
    }

    /// The length of one sample, which bounds the delay for request time and connections.
    pub fn sample_ms(&self) -> i64 {
        self.sample_ms
    }

    fn window_ms(&self) -> i64 {
        self.samples.saturating_mul(self.sample_ms)
    }
}

/// The recent usage of one quota.
#[derive(Debug, Default)]
pub struct Usage {
    samples: VecDeque<Sample>,
    /// When the usage stops having any effect. For a token bucket that is when it is full again.
    expires: MonoTime,
}

#[derive(Debug)]
struct Sample {
    opened: MonoTime,
    last_used: MonoTime,
    sum: f64,
}

impl Usage {
    /// Adds to the rate and returns the delay in ms that brings it back to the quota. A negative amount undoes an earlier one.
    pub fn record(&mut self, amount: f64, quota: &Quota, now: MonoTime) -> i64 {
        self.expires = now.plus_ms(quota.window_ms());
        match self.samples.back_mut().filter(|sample| now < sample.opened.plus_ms(quota.sample_ms)) {
            Some(sample) => {
                sample.sum += amount;
                sample.last_used = now;
            }
            None => self.samples.push_back(Sample { opened: now, last_used: now, sum: amount }),
        }
        self.samples.retain(|sample| now < sample.last_used.plus_ms(quota.window_ms()));

        // As in Kafka, the rate is taken over at least all samples but one, so a short history is padded.
        let age_ms = self.samples.front().map_or(0, |oldest| now.since(oldest.opened).as_millis() as i64);
        let padding_ms =
            (quota.samples - 1 - age_ms / quota.sample_ms).max(0).saturating_mul(quota.sample_ms);
        (self.total() / quota.limit * 1000.0 - age_ms as f64 - padding_ms as f64).round().max(0.0) as i64
    }

    /// The sum in the window, as of the last [`Usage::record`].
    pub fn total(&self) -> f64 {
        self.samples.iter().map(|sample| sample.sum).sum()
    }

    /// Takes tokens from the bucket and returns the ms until it is no longer overdrawn.
    pub fn take_tokens(&mut self, tokens: f64, quota: &Quota, now: MonoTime) -> i64 {
        self.expires = MonoTime(self.expires.max(now).0.saturating_add((tokens / quota.limit * 1e9) as u64));
        (self.expires.since(now).as_millis() as i64 - quota.window_ms()).max(0)
    }

    /// Returns whether the recorded usage no longer has any effect.
    pub fn is_expired(&self, now: MonoTime) -> bool {
        self.expires <= now
    }
}
