//! Client quotas on this node: which quota applies to a client, and how much of it is used.
//!
//! A client that exceeds a quota gets its response immediately, with a throttle time, and its connection is
//! muted for that long (KIP-219).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::config::BrokerConfig;
use base::sync::Mutex;
use base::time::MonoTime;
use metadata::image::{Image, QuotaEntity};
use protocol::api::ApiKey;
use protocol::request::RequestHeader;
use security::quota::{CLIENT_ID, IP, Quota, QuotaType, USER, Usage, parse_address};
use wire::output::Output;

use crate::access::Caller;
use crate::broker::Broker;

const SWEEP_INTERVAL_MS: i64 = 10_000;

/// The usage of all quotas.
#[derive(Default)]
pub struct Quotas {
    /// A number that changes with the configured quotas. It is 0 while there are none.
    generation: AtomicU64,
    state: Mutex<QuotaState>,
}

#[derive(Default)]
struct QuotaState {
    usage: BTreeMap<(QuotaType, QuotaEntity), Arc<Mutex<Usage>>>,
    /// Connection rates by address; `None` is the default entity.
    connection_rates: BTreeMap<Option<IpAddr>, f64>,
    next_sweep: MonoTime,
}

/// A quota and the usage of the clients that share it.
#[derive(Clone)]
pub struct Meter {
    quota: Quota,
    usage: Arc<Mutex<Usage>>,
}

impl Quotas {
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) fn on_metadata_update(&self, image: &Image) {
        let rates = image.client_quotas().filter_map(|(entity, _, rate)| match &entity[..] {
            [(kind, None)] if **kind == *IP => Some((None, rate)),
            [(kind, Some(name))] if **kind == *IP => {
                let address = parse_address(name);
                if address.is_none() {
                    tracing::warn!("the connection quota of {name} is not enforced: use its IP address");
                }
                address.map(|address| (Some(address), rate))
            }
            _ => None,
        });
        self.state.lock().connection_rates = rates.collect();

        self.generation.store(
            image.client_quotas().next().map_or(0, |_| image.offset().0.unsigned_abs() + 1),
            Ordering::Release,
        );
    }

    /// Returns the connection rate quota of an address, if it has one.
    pub fn address_meter(&self, address: IpAddr, config: &BrokerConfig, now: MonoTime) -> Option<Meter> {
        let address = address.to_canonical();
        let rate = [Some(address), None]
            .iter()
            .find_map(|key| self.state.lock().connection_rates.get(key).copied())?;
        Some(self.connection_meter((IP, &address.to_string()), rate, config, now))
    }

    /// Returns a meter for the new connections of any entity, such as a listener.
    pub fn connection_meter(
        &self,
        (kind, name): (&str, &str),
        rate: f64,
        config: &BrokerConfig,
        now: MonoTime,
    ) -> Meter {
        self.meter(QuotaType::Connection, vec![(kind.into(), Some(name.into()))], rate, config, now)
    }

    fn meter(
        &self,
        kind: QuotaType,
        entity: QuotaEntity,
        limit: f64,
        config: &BrokerConfig,
        now: MonoTime,
    ) -> Meter {
        let quota = match kind {
            QuotaType::Mutation => Quota::new(
                limit,
                config.controller_quota_window_num,
                config.controller_quota_window_size_seconds,
            ),
            _ => Quota::new(limit, config.quota_window_num, config.quota_window_size_seconds),
        };

        let mut state = self.state.lock();
        if state.next_sweep <= now {
            state.next_sweep = now.plus_ms(SWEEP_INTERVAL_MS);
            state.usage.retain(|_, usage| Arc::strong_count(usage) > 1 || !usage.lock().is_expired(now));
        }
        Meter { quota, usage: state.usage.entry((kind, entity)).or_default().clone() }
    }
}

impl Meter {
    /// Finds the most specific quota of a client. A default entity gives each user or client id its own
    /// quota.
    pub(crate) fn of_client(
        broker: &Broker,
        kind: QuotaType,
        caller: &Caller,
        header: &RequestHeader,
        now: MonoTime,
    ) -> Option<Self> {
        let choices = |kind: &str, name: &str| {
            [Some((kind.into(), Some(name.into()))), Some((kind.into(), None)), None]
        };
        let users = choices(USER, &caller.principal.name);
        let clients = choices(CLIENT_ID, header.client_id.as_deref().unwrap_or_default());

        // Each of the two lists has the exact name, the default entity and no entity, in Kafka's order of precedence.
        let image = broker.image();
        for user in &users {
            for client in &clients {
                let entity = client.iter().chain(user).cloned().collect();
                let Some(limit) = image.client_quota(&entity, kind.key()) else { continue };

                // The usage is counted under the exact names, even if the quota is that of a default entity.
                let shared_by =
                    [client.as_ref().and(clients[0].clone()), user.as_ref().and(users[0].clone())];
                let shared_by = shared_by.into_iter().flatten().collect();
                return Some(broker.quotas().meter(kind, shared_by, limit, &broker.config(), now));
            }
        }
        None
    }

    /// Records usage and returns the throttle time in ms.
    pub(crate) fn record(&self, amount: f64, now: MonoTime) -> i32 {
        clamp(self.usage.lock().record(amount, &self.quota, now))
    }

    /// Like [`Meter::record`], but the throttle time is at most one sample.
    pub fn record_capped(&self, amount: f64, now: MonoTime) -> i32 {
        self.record(amount, now).min(clamp(self.quota.sample_ms()))
    }

    /// Records the bytes of a fetch response, or returns the throttle time if they must be held back.
    pub(crate) fn admit_fetch(&self, bytes: usize, now: MonoTime) -> Result<(), i32> {
        let (mut usage, bytes) = (self.usage.lock(), bytes as f64);
        let delay_ms = usage.record(bytes, &self.quota, now);
        // A batch that is larger than the whole window must not block its consumer forever.
        if delay_ms == 0 || usage.total() <= bytes {
            return Ok(());
        }
        usage.record(-bytes, &self.quota, now);
        Err(clamp(delay_ms))
    }

    pub(crate) fn burst(&self) -> i32 {
        self.quota.burst() as i32
    }

    pub(crate) fn take_tokens(&self, count: usize, now: MonoTime) -> i32 {
        clamp(self.usage.lock().take_tokens(count as f64, &self.quota, now))
    }
}

/// The quotas of one connection.
#[derive(Default)]
pub(crate) struct Throttle {
    generation: u64,
    client_id: Option<String>,
    produce: Option<Meter>,
    pub(crate) fetch: Option<Meter>,
    request: Option<Meter>,
    /// Whether the last request came from another node.
    is_exempt: bool,
    /// The throttle time for the response to the last request.
    pending_ms: i32,
    pub(crate) muted_until: Option<MonoTime>,
    /// By how much the muting was extended since [`Throttle::take_muted_ms`].
    muted_ms: u32,
    now: MonoTime,
}

impl Throttle {
    /// Counts a request of `size` bytes.
    pub(crate) fn on_request(
        &mut self,
        broker: &Broker,
        caller: &Caller,
        header: &RequestHeader,
        size: usize,
        now: MonoTime,
    ) {
        let generation = broker.quotas().generation();
        if self.generation != generation || self.client_id != header.client_id {
            [self.produce, self.fetch, self.request] =
                [QuotaType::Produce, QuotaType::Fetch, QuotaType::Request]
                    .map(|kind| Meter::of_client(broker, kind, caller, header, now));
            self.generation = generation;
            self.client_id = header.client_id.clone();
        }

        let for_bytes = self
            .produce
            .as_ref()
            .filter(|_| header.api_key == ApiKey::PRODUCE)
            .map(|meter| meter.record(size as f64, now));
        let for_time = self.request.as_ref().map(|meter| meter.record_capped(0.0, now));

        self.now = now;
        self.is_exempt = false;
        self.pending_ms = for_bytes.max(for_time).unwrap_or(0);
        self.mute(self.pending_ms);
    }

    pub(crate) fn exempt(&mut self) {
        self.is_exempt = true;
        self.pending_ms = 0;
        self.muted_until = None;
        self.muted_ms = 0;
    }

    pub(crate) fn take_muted_ms(&mut self) -> u32 {
        std::mem::take(&mut self.muted_ms)
    }

    /// Puts the throttle time into the response to the last request. If the handler has set a throttle time itself,
    /// the connection is muted for that too.
    pub(crate) fn on_response(&mut self, response: &mut Output) {
        let set_by_handler = response.raise_throttle_time(std::mem::take(&mut self.pending_ms));
        self.mute(set_by_handler);
    }

    pub(crate) fn advance(&mut self, now: MonoTime) {
        self.now = now;
        self.muted_until.take_if(|until| *until <= now);
    }

    pub(crate) fn is_timed(&self) -> bool {
        self.request.is_some()
    }

    /// Counts processing time against the request quota, which is in percent of one thread.
    pub(crate) fn charge(&self, time: Duration, now: MonoTime) {
        if let Some(meter) = self.request.as_ref().filter(|_| !self.is_exempt) {
            meter.record(time.as_secs_f64() * 100.0, now);
        }
    }

    fn mute(&mut self, ms: i32) {
        if ms > 0 {
            let before = self.muted_until.unwrap_or(self.now).max(self.now);
            let until = before.max(self.now.plus_ms(ms.into()));
            self.muted_ms = self.muted_ms.saturating_add(until.since(before).as_millis() as u32);
            self.muted_until = Some(until);
        }
    }
}

fn clamp(ms: i64) -> i32 {
    i32::try_from(ms).unwrap_or(i32::MAX)
}
