//! The options of a share consumer. Names and defaults are Kafka's.

use std::time::Duration;

use super::ShareConsumer;
use crate::Secured;
use crate::error::{Error, Result};
use crate::options::{ClientOptions, invalid, parse, parse_ms};

/// Consumer configs that do not apply to share groups, each with the group config that replaces it, if any.
const UNSUPPORTED: [(&str, Option<&str>); 9] = [
    ("auto.offset.reset", Some("share.auto.offset.reset")),
    ("isolation.level", Some("share.isolation.level")),
    ("session.timeout.ms", Some("share.session.timeout.ms")),
    ("heartbeat.interval.ms", Some("share.heartbeat.interval.ms")),
    ("enable.auto.commit", None),
    ("group.instance.id", None),
    ("group.protocol", None),
    ("group.remote.assignor", None),
    ("partition.assignment.strategy", None),
];

/// Whether the application acknowledges records itself (`share.acknowledgement.mode`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum AcknowledgementMode {
    /// The next poll or commit accepts all records of the last poll.
    #[default]
    Implicit,
    /// The application acknowledges each record before it polls again.
    Explicit,
}

/// How `max.poll.records` limits a fetch (`share.acquire.mode`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum AcquireMode {
    /// Whole record batches are acquired, from all leaders at once, so the limit is soft.
    #[default]
    BatchOptimized,
    /// The consumer never holds more records than the limit. Leaders are fetched from in turn.
    RecordLimit,
}

/// The configuration and builder of a [`ShareConsumer`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShareConsumerOptions {
    /// The options that all clients share.
    pub client: ClientOptions,
    /// The share group (`group.id`).
    pub group_id: String,
    /// Whether the application acknowledges records itself (`share.acknowledgement.mode`).
    pub acknowledgement_mode: AcknowledgementMode,
    /// How `max_poll_records` limits a fetch (`share.acquire.mode`).
    pub acquire_mode: AcquireMode,
    /// The number of records that a poll asks for (`max.poll.records`).
    pub max_poll_records: i32,
    /// Bytes that a leader accumulates before it responds (`fetch.min.bytes`).
    pub fetch_min_bytes: i32,
    /// How long a leader waits for `fetch_min_bytes` (`fetch.max.wait.ms`).
    pub fetch_max_wait: Duration,
    /// The maximum size of a response (`fetch.max.bytes`).
    pub fetch_max_bytes: i32,
    /// Whether checksums are verified (`check.crcs`).
    pub check_crcs: bool,
    /// The rack of this client (`client.rack`).
    pub client_rack: String,
}

impl ShareConsumerOptions {
    /// Returns options with Kafka's defaults.
    pub fn new(bootstrap_servers: &str, group_id: impl Into<String>) -> Self {
        let consumer = crate::ConsumerOptions::new(bootstrap_servers);
        Self {
            client: consumer.client,
            group_id: group_id.into(),
            acknowledgement_mode: AcknowledgementMode::default(),
            acquire_mode: AcquireMode::default(),
            max_poll_records: consumer.max_poll_records as i32,
            fetch_min_bytes: consumer.fetch_min_bytes,
            fetch_max_wait: consumer.fetch_max_wait,
            fetch_max_bytes: consumer.fetch_max_bytes,
            check_crcs: consumer.check_crcs,
            client_rack: consumer.client_rack,
        }
    }

    /// Sets `share.acknowledgement.mode`.
    pub fn acknowledgement_mode(mut self, mode: AcknowledgementMode) -> Self {
        self.acknowledgement_mode = mode;
        self
    }

    /// Sets how `max_poll_records` limits a fetch.
    pub fn acquire_mode(mut self, mode: AcquireMode) -> Self {
        self.acquire_mode = mode;
        self
    }

    /// Sets the number of records that a poll asks for.
    pub fn max_poll_records(mut self, records: i32) -> Self {
        self.max_poll_records = records;
        self
    }

    /// Sets the client id.
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client.client_id = client_id.into();
        self
    }

    /// Sets an option by Kafka's name; returns false if a share consumer has no such option.
    ///
    /// # Errors
    /// If the value has the wrong type, or the name is a consumer config that does not apply to share groups.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        if let Some((_, instead)) = UNSUPPORTED.iter().find(|(known, _)| *known == name) {
            let hint =
                instead.map(|config| format!(" Set the group config {config} instead.")).unwrap_or_default();
            return Err(Error::Invalid(format!("{name} cannot be set when using a share group.{hint}")));
        }

        match (name, value.trim().to_lowercase().as_str()) {
            ("share.acknowledgement.mode", "implicit") => {
                self.acknowledgement_mode = AcknowledgementMode::Implicit
            }
            ("share.acknowledgement.mode", "explicit") => {
                self.acknowledgement_mode = AcknowledgementMode::Explicit
            }
            ("share.acquire.mode", "batch_optimized") => self.acquire_mode = AcquireMode::BatchOptimized,
            ("share.acquire.mode", "record_limit") => self.acquire_mode = AcquireMode::RecordLimit,
            ("share.acknowledgement.mode" | "share.acquire.mode", _) => return Err(invalid(name, value)),
            ("group.id", _) => self.group_id = value.to_owned(),
            ("max.poll.records", _) => self.max_poll_records = parse(name, value)?,
            ("fetch.min.bytes", _) => self.fetch_min_bytes = parse(name, value)?,
            ("fetch.max.wait.ms", _) => self.fetch_max_wait = parse_ms(name, value)?,
            ("fetch.max.bytes", _) => self.fetch_max_bytes = parse(name, value)?,
            ("check.crcs", _) => self.check_crcs = parse(name, value)?,
            ("client.rack", _) => self.client_rack = value.to_owned(),
            _ => return self.client.set(name, value),
        }
        Ok(true)
    }

    /// Connects and returns the consumer.
    ///
    /// # Errors
    /// If the options are invalid, or no bootstrap server responds in time.
    pub async fn build(self) -> Result<ShareConsumer> {
        ShareConsumer::start(self.into()).await
    }

    pub(super) fn validate(&self) -> Result<()> {
        if self.group_id.trim().is_empty() {
            return Err(Error::Invalid(
                "You must provide a valid group.id in the consumer configuration.".to_owned(),
            ));
        }
        if self.max_poll_records < 1 {
            return Err(invalid("max.poll.records", &self.max_poll_records.to_string()));
        }
        Ok(())
    }
}

impl Secured<ClientOptions> {
    /// Returns the default options of a share consumer for the same cluster.
    pub fn share_consumer(&self, group_id: impl Into<String>) -> Secured<ShareConsumerOptions> {
        self.clone().map(|client| ShareConsumerOptions { client, ..ShareConsumerOptions::new("", group_id) })
    }
}

impl Secured<ShareConsumerOptions> {
    /// Like [`ShareConsumerOptions::set`], but also accepts security settings.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        Ok(self.security.set(name, value)? || self.options.set(name, value)?)
    }

    /// Like [`ShareConsumerOptions::build`].
    pub async fn build(self) -> Result<ShareConsumer> {
        ShareConsumer::start(self).await
    }
}
