//! Consumer configuration. Names and defaults follow Kafka's.

use std::time::Duration;

use super::Consumer;
use super::group::{Assignor, GroupOptions, GroupProtocol};
use super::offset_reset::AutoOffsetReset;
use crate::error::Result;
use crate::options::{ClientOptions, clamp, invalid, parse, parse_ms};

/// Whether records of open and aborted transactions are returned (`isolation.level`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum IsolationLevel {
    /// All records.
    #[default]
    ReadUncommitted,
    /// Non-transactional records and those of committed transactions, up to the last stable offset.
    ReadCommitted,
}

/// The configuration and builder of a [`Consumer`].
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// Settings common to all clients.
    pub client: ClientOptions,
    /// Where to start when a partition has no valid position (`auto.offset.reset`).
    pub auto_offset_reset: AutoOffsetReset,
    /// Bytes that a broker accumulates before it responds to a Fetch (`fetch.min.bytes`).
    pub fetch_min_bytes: i32,
    /// How long a broker waits for `fetch_min_bytes` (`fetch.max.wait.ms`).
    pub fetch_max_wait: Duration,
    /// Size limit of a Fetch response, in bytes (`fetch.max.bytes`).
    pub fetch_max_bytes: i32,
    /// Size limit per partition in a Fetch response, in bytes (`max.partition.fetch.bytes`). A partition is
    /// not prefetched further while this much is buffered.
    pub max_partition_fetch_bytes: i32,
    /// Maximum number of records that one poll returns (`max.poll.records`).
    pub max_poll_records: usize,
    /// Whether to verify the CRC of each batch (`check.crcs`).
    pub check_crcs: bool,
    /// Which transactional records are returned (`isolation.level`).
    pub isolation_level: IsolationLevel,
    /// The client's rack, for fetching from a nearby replica (`client.rack`).
    pub client_rack: String,
    /// Consumer group settings.
    pub group: GroupOptions,
}

impl ConsumerOptions {
    /// Returns options with Kafka's defaults.
    pub fn new(bootstrap_servers: &str) -> Self {
        Self {
            client: ClientOptions::new(bootstrap_servers),
            auto_offset_reset: AutoOffsetReset::Latest,
            fetch_min_bytes: 1,
            fetch_max_wait: Duration::from_millis(500),
            fetch_max_bytes: 50 * 1024 * 1024,
            max_partition_fetch_bytes: 1024 * 1024,
            max_poll_records: 500,
            check_crcs: true,
            isolation_level: IsolationLevel::ReadUncommitted,
            client_rack: String::new(),
            group: GroupOptions::default(),
        }
    }

    /// Sets `auto.offset.reset`.
    pub fn auto_offset_reset(mut self, reset: AutoOffsetReset) -> Self {
        self.auto_offset_reset = reset;
        self
    }

    /// Sets `isolation.level`.
    pub fn isolation_level(mut self, level: IsolationLevel) -> Self {
        self.isolation_level = level;
        self
    }

    /// Sets `max.poll.records`.
    pub fn max_poll_records(mut self, records: usize) -> Self {
        self.max_poll_records = records;
        self
    }

    /// Sets `group.id`.
    pub fn group_id(mut self, group_id: impl Into<String>) -> Self {
        self.group.group_id = Some(group_id.into());
        self
    }

    /// Sets `group.instance.id`, which lets the member restart without a rebalance.
    pub fn group_instance_id(mut self, instance_id: impl Into<String>) -> Self {
        self.group.group_instance_id = Some(instance_id.into());
        self
    }

    /// Sets `group.protocol`.
    pub fn group_protocol(mut self, protocol: GroupProtocol) -> Self {
        self.group.protocol = protocol;
        self
    }

    /// Sets `partition.assignment.strategy`, in order of preference.
    pub fn assignors(mut self, assignors: impl Into<Vec<Assignor>>) -> Self {
        self.group.assignors = Some(assignors.into());
        self
    }

    /// Sets `enable.auto.commit`.
    pub fn auto_commit(mut self, enabled: bool) -> Self {
        self.group.enable_auto_commit = enabled;
        self
    }

    /// Sets `client.id`.
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client.client_id = client_id.into();
        self
    }

    /// Sets an option by its Kafka name. Returns false if the consumer has no such option.
    ///
    /// # Errors
    /// If the value cannot be parsed.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        match name {
            "auto.offset.reset" => self.auto_offset_reset = AutoOffsetReset::parse(value)?,
            "fetch.min.bytes" => self.fetch_min_bytes = parse(name, value)?,
            "fetch.max.wait.ms" => self.fetch_max_wait = parse_ms(name, value)?,
            "fetch.max.bytes" => self.fetch_max_bytes = parse(name, value)?,
            "max.partition.fetch.bytes" => self.max_partition_fetch_bytes = parse(name, value)?,
            "max.poll.records" => self.max_poll_records = parse(name, value)?,
            "check.crcs" => self.check_crcs = parse(name, value)?,
            "isolation.level" => {
                self.isolation_level = match value {
                    "read_uncommitted" => IsolationLevel::ReadUncommitted,
                    "read_committed" => IsolationLevel::ReadCommitted,
                    _ => return Err(invalid(name, value)),
                }
            }
            "client.rack" => self.client_rack = value.to_owned(),
            _ if self.group.set(name, value)? => {}
            _ => return self.client.set(name, value),
        }
        Ok(true)
    }

    pub(crate) fn clamp_durations(&mut self) {
        self.client.clamp_durations();
        let group = &mut self.group;
        clamp([&mut self.fetch_max_wait, &mut group.max_poll_interval, &mut group.auto_commit_interval]);
        clamp(&mut group.heartbeat_interval);
    }

    /// Connects to the cluster and returns the consumer.
    ///
    /// # Errors
    /// If the options conflict, or no bootstrap server responds in time.
    pub async fn build(self) -> Result<Consumer> {
        Consumer::start(self.into()).await
    }
}

impl IsolationLevel {
    pub(crate) fn code(self) -> i8 {
        match self {
            Self::ReadUncommitted => 0,
            Self::ReadCommitted => 1,
        }
    }
}
