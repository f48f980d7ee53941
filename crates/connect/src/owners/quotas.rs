//! A user's byte rate quotas. Brokers see only the worker's login, so each worker keeps a token bucket per user and quota.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use base::time::MonoTime;
use client::admin::QuotaEntity;
use security::quota::{CLIENT_ID, Quota, QuotaType, USER, Usage};

/// An idle user may use the quota of this many seconds at once, as with Kafka's default `quota.window.num`.
const BURST_SECONDS: i32 = 11;

/// The rate and the recent use of each quota that a user has.
#[derive(Default)]
pub(super) struct Quotas(Mutex<BTreeMap<QuotaType, (f64, Usage)>>);

impl Quotas {
    /// Takes the user's rates from the cluster's quotas, in Kafka's order. A rate that changes starts with a full bucket.
    pub(super) fn follow(&self, table: &BTreeMap<QuotaEntity, BTreeMap<String, f64>>, user: &str) {
        let entities = [Some(user.to_owned()), None].into_iter().flat_map(|name| {
            let user = (USER.to_owned(), name);
            [QuotaEntity::from([user.clone(), (CLIENT_ID.to_owned(), None)]), QuotaEntity::from([user])]
        });
        let entries: Vec<_> = entities.filter_map(|entity| table.get(&entity)).collect();

        let mut buckets = self.0.lock();
        for kind in [QuotaType::Produce, QuotaType::Fetch] {
            let before = buckets.remove(&kind);
            if let Some(&rate) = entries.iter().find_map(|entry| entry.get(kind.key())) {
                buckets.insert(
                    kind,
                    before.filter(|(known, _)| *known == rate).unwrap_or((rate, Usage::default())),
                );
            }
        }
    }

    /// Counts bytes, and returns the time until the user is within the quota again.
    pub(super) fn charge(&self, kind: QuotaType, bytes: usize) -> Duration {
        static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
        let mut buckets = self.0.lock();
        let Some((rate, usage)) = buckets.get_mut(&kind) else { return Duration::ZERO };
        let now = MonoTime(EPOCH.elapsed().as_nanos() as u64);
        Duration::from_millis(
            usage.take_tokens(bytes as f64, &Quota::new(*rate, BURST_SECONDS, 1), now) as u64
        )
    }
}
