//! Client telemetry (KIP-714): subscriptions, and the latest metrics of each client instance.
//!
//! Invariant: a broker keeps at most `INSTANCES_MAX` client instances, and at most `PAYLOAD_BYTES_MAX` bytes
//! of their metrics in total. `Telemetry::push` asserts both, and fails a PushTelemetry that would exceed
//! either with THROTTLING_QUOTA_EXCEEDED. `apis::telemetry` rejects compressed payloads, so none can expand
//! past the limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::sync::{Mutex, MutexGuard};
use base::time::MonoTime;
use base::uuid::Uuid;
use bytes::Bytes;
use groups::consumer::NameExpression;
use metadata::image::{ConfigOverrides, Image, ResourceType};

const INSTANCES_MAX: usize = 10_000;
const PAYLOAD_BYTES_MAX: usize = 64 << 20;
const DEFAULT_INTERVAL_MS: i32 = 300_000;
/// An instance is forgotten after three intervals without a request, and no sooner than this.
const EXPIRY_MIN_MS: i64 = 60_000;

/// The telemetry subscriptions and client instances of a broker.
#[derive(Default)]
pub struct Telemetry(Mutex<TelemetryState>);

#[derive(Default)]
struct TelemetryState {
    configs: Vec<ConfigOverrides>,
    subscriptions: Vec<Subscription>,
    instances: BTreeMap<Uuid, Instance>,
    payload_bytes: usize,
    next_expiry: MonoTime,
}

struct Subscription {
    /// The client attributes to match, each with its pattern. A pattern that RE2 cannot compile is `None`, and matches
    /// nothing.
    selectors: Vec<(String, Option<NameExpression>)>,
    prefixes: Vec<String>,
    interval_ms: i32,
}

struct Instance {
    principal: String,
    expires: MonoTime,
    next_push: MonoTime,
    is_terminating: bool,
    pushed: Option<Pushed>,
}

/// The latest metrics of a client instance.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Pushed {
    /// The client instance id.
    pub instance: Uuid,
    /// The client's `client.id`.
    pub client_id: Arc<str>,
    /// An OpenTelemetry `MetricsData` message.
    pub payload: Bytes,
}

/// The sender of a request.
pub(crate) struct Client<'a> {
    pub(crate) instance: Uuid,
    pub(crate) id: &'a str,
    pub(crate) principal: &'a str,
    pub(crate) software: (&'a str, &'a str),
    pub(crate) address: &'a str,
}

/// The union of the subscriptions that match a client.
pub(crate) struct EffectiveSubscription {
    pub(crate) id: i32,
    pub(crate) prefixes: Vec<String>,
    pub(crate) interval_ms: i32,
}

impl Telemetry {
    /// Returns whether the cluster has a subscription.
    pub fn is_enabled(&self) -> bool {
        !self.state().subscriptions.is_empty()
    }

    /// Returns the latest metrics of all live instances.
    pub fn pushed(&self, now: MonoTime) -> Vec<Pushed> {
        let state = self.state();
        state
            .instances
            .values()
            .filter(|instance| now < instance.expires)
            .filter_map(|instance| instance.pushed.clone())
            .collect()
    }

    pub(crate) fn on_metadata_update(&self, image: &Image) {
        let configs: Vec<_> =
            image.configs_of(ResourceType::ClientMetrics).map(|(_, configs)| configs.clone()).collect();
        let mut state = self.state();
        if state.configs != configs {
            state.subscriptions = configs.iter().map(Subscription::new).collect();
            state.configs = configs;
        }
    }

    pub(crate) fn effective_subscription(&self, client: &Client<'_>) -> EffectiveSubscription {
        self.state().effective_subscription(client)
    }

    /// Accepts a client's PushTelemetry, and keeps its `payload` in place of the previous one. `subscription` is the
    /// subscription id that the client knows, and `is_terminating` marks its last push.
    pub(crate) fn push(
        &self,
        client: &Client<'_>,
        subscription: i32,
        is_terminating: bool,
        payload: &[u8],
        now: MonoTime,
    ) -> Result<(), ErrorCode> {
        let mut state = self.state();
        state.expire(now);
        let effective = state.effective_subscription(client);
        if effective.id != subscription {
            return Err(ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
        }

        // An instance sends nothing after its last push, and only the principal that first used its id can replace its
        // metrics.
        let previous = state.instances.get(&client.instance);
        if previous.is_some_and(|instance| instance.is_terminating || instance.principal != client.principal)
        {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        let is_early = previous.is_some_and(|instance| now < instance.next_push) && !is_terminating;
        let payload_bytes = state.payload_bytes + payload.len() - previous.map_or(0, Instance::payload_bytes);
        if is_early
            || payload_bytes > PAYLOAD_BYTES_MAX
            || (previous.is_none() && state.instances.len() >= INSTANCES_MAX)
        {
            return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        }

        // The client id is cut to 256 bytes. The payload is kept only if the client stays and is subscribed to some
        // metrics.
        let client_id = client.id[..client.id.floor_char_boundary(256)].into();
        let pushed =
            Pushed { instance: client.instance, client_id, payload: Bytes::copy_from_slice(payload) };
        let instance = Instance {
            principal: client.principal.to_owned(),
            expires: now.plus_ms(EXPIRY_MIN_MS.max(3 * i64::from(effective.interval_ms))),
            // Half the interval is enough, because clients add jitter to it.
            next_push: now.plus_ms(i64::from(effective.interval_ms) / 2),
            is_terminating,
            pushed: (!is_terminating && !effective.prefixes.is_empty()).then_some(pushed),
        };

        state.payload_bytes = payload_bytes - payload.len() + instance.payload_bytes();
        state.instances.insert(client.instance, instance);
        assert!(state.instances.len() <= INSTANCES_MAX, "the number of client instances is bounded");
        assert!(state.payload_bytes <= PAYLOAD_BYTES_MAX, "the stored payloads are bounded");
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, TelemetryState> {
        self.0.lock()
    }
}

impl TelemetryState {
    fn effective_subscription(&self, client: &Client<'_>) -> EffectiveSubscription {
        let matching: Vec<_> =
            self.subscriptions.iter().filter(|subscription| subscription.matches(client)).collect();
        let prefixes: BTreeSet<_> =
            matching.iter().flat_map(|subscription| subscription.prefixes.clone()).collect();
        let prefixes =
            if prefixes.contains("*") { vec!["*".to_owned()] } else { prefixes.into_iter().collect() };
        let interval_ms =
            matching.iter().map(|subscription| subscription.interval_ms).min().unwrap_or(DEFAULT_INTERVAL_MS);

        // Every broker computes the same subscription id, so a client can push to any of them.
        let text = format!("{}{interval_ms}{prefixes:?}", client.instance);
        EffectiveSubscription {
            id: text.bytes().fold(0_i32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into())),
            prefixes,
            interval_ms,
        }
    }

    fn expire(&mut self, now: MonoTime) {
        if self.next_expiry <= now {
            self.next_expiry = now.plus_ms(1000);
            self.instances.retain(|_, instance| now < instance.expires);
            self.payload_bytes = self.instances.values().map(Instance::payload_bytes).sum();
        }
    }
}

impl Instance {
    fn payload_bytes(&self) -> usize {
        self.pushed.as_ref().map_or(0, |pushed| pushed.payload.len())
    }
}

impl Subscription {
    fn new(configs: &ConfigOverrides) -> Self {
        let list = |name: &str| {
            configs
                .get(name)
                .into_iter()
                .flat_map(|text| text.split(','))
                .map(str::trim)
                .filter(|entry| !entry.is_empty())
        };
        let selectors = list("match").filter_map(|entry| entry.split_once('='));
        Self {
            selectors: selectors
                .map(|(name, pattern)| (name.trim().to_owned(), NameExpression::new(pattern.trim()).ok()))
                .collect(),
            prefixes: list("metrics").map(str::to_owned).collect(),
            interval_ms: list("interval.ms")
                .find_map(|text| text.parse().ok())
                .unwrap_or(DEFAULT_INTERVAL_MS),
        }
    }

    fn matches(&self, client: &Client<'_>) -> bool {
        self.selectors.iter().all(|(name, pattern)| {
            let instance = client.instance.to_string();
            let value = match name.as_str() {
                "client_id" => client.id,
                "client_instance_id" => &instance,
                "client_software_name" => client.software.0,
                "client_software_version" => client.software.1,
                "client_source_address" => client.address,
                _ => return false,
            };
            pattern.as_ref().is_some_and(|pattern| pattern.matches(value))
        })
    }
}
