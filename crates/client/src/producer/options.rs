//! Producer configuration. Names and defaults follow Kafka's.

use std::time::Duration;

use wire::compress::{Compression, CompressionType};

use super::Producer;
use crate::error::{Error, Result};
use crate::options::{ClientOptions, clamp, invalid, parse, parse_ms};

/// The acknowledgement that a record needs to count as delivered (`acks`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Acks {
    /// `acks=0`: a record counts as delivered once it is written to the socket.
    None,
    /// `acks=1`: the leader has appended the record.
    Leader,
    /// `acks=all`: all in-sync replicas have the record.
    #[default]
    All,
}

/// The configuration and builder of a [`Producer`].
#[derive(Clone, Debug)]
pub struct ProducerOptions {
    /// Settings common to all clients.
    pub client: ClientOptions,
    /// The acknowledgement that a record needs (`acks`).
    pub acks: Acks,
    /// Whether the broker deduplicates retries (`enable.idempotence`). `None` enables it if `acks` is all,
    /// `retries` is positive and `max_in_flight` is at most 5.
    pub idempotence: Option<bool>,
    /// Size at which a batch is full, in bytes before compression (`batch.size`).
    pub batch_size: usize,
    /// How long a batch that is not full waits for more records (`linger.ms`).
    pub linger: Duration,
    /// The compression codec and level (`compression.type`).
    pub compression: Compression,
    /// Bytes of undelivered records to buffer before `send` waits (`buffer.memory`).
    pub buffer_memory: usize,
    /// How long `send` waits for metadata or memory (`max.block.ms`).
    pub max_block: Duration,
    /// Time limit for delivering a batch, from its creation and including retries (`delivery.timeout.ms`).
    pub delivery_timeout: Duration,
    /// Maximum number of retries per batch (`retries`).
    pub retries: u32,
    /// Maximum number of in-flight requests per broker (`max.in.flight.requests.per.connection`).
    pub max_in_flight: usize,
    /// Maximum size of a request, and of a record, in bytes (`max.request.size`).
    pub max_request_size: usize,
    /// How long the leader may wait for replication (`request.timeout.ms`).
    pub request_timeout: Duration,
    /// How long a transaction may stay open before the coordinator aborts it (`transaction.timeout.ms`).
    pub transaction_timeout: Duration,
}

impl ProducerOptions {
    /// Returns options with Kafka's defaults.
    pub fn new(bootstrap_servers: &str) -> Self {
        let client = ClientOptions::new(bootstrap_servers);
        Self {
            request_timeout: client.request_timeout,
            client,
            acks: Acks::All,
            idempotence: None,
            batch_size: 16 * 1024,
            linger: Duration::from_millis(5),
            compression: Compression::None,
            buffer_memory: 32 * 1024 * 1024,
            max_block: Duration::from_secs(60),
            delivery_timeout: Duration::from_secs(120),
            retries: i32::MAX as u32,
            max_in_flight: 5,
            max_request_size: 1024 * 1024,
            transaction_timeout: Duration::from_secs(60),
        }
    }

    /// Sets `acks`.
    pub fn acks(mut self, acks: Acks) -> Self {
        self.acks = acks;
        self
    }

    /// Sets `enable.idempotence`.
    pub fn idempotence(mut self, idempotence: bool) -> Self {
        self.idempotence = Some(idempotence);
        self
    }

    /// Sets `batch.size`.
    pub fn batch_size(mut self, bytes: usize) -> Self {
        self.batch_size = bytes;
        self
    }

    /// Sets `linger.ms`.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
        self
    }

    /// Sets `compression.type`, with the codec's default level.
    pub fn compression(mut self, compression: CompressionType) -> Self {
        self.compression = Compression::with_default_level(compression);
        self
    }

    /// Sets `buffer.memory`.
    pub fn buffer_memory(mut self, bytes: usize) -> Self {
        self.buffer_memory = bytes;
        self
    }

    /// Sets `client.id`.
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client.client_id = client_id.into();
        self
    }

    /// Sets an option by its Kafka name. Returns false if the producer has no such option.
    ///
    /// [`compression`](Self::compression) holds one codec with its level, so a level selects its codec if
    /// none is selected. [`Secured`](crate::Secured) keeps levels apart from the codec, as Kafka does.
    ///
    /// # Errors
    /// If the value cannot be parsed, or if `name` is `transactional.id`: use
    /// [`TransactionalProducer`](crate::TransactionalProducer) for transactions.
    pub fn set(&mut self, name: &str, value: &str) -> Result<bool> {
        if let Some(level) = parse_compression_level(name, value)? {
            let selected = self.compression.compression_type();
            if selected == CompressionType::None || selected == level.compression_type() {
                self.compression = level;
            }
            return Ok(true);
        }

        match name {
            "acks" => {
                self.acks = match value {
                    "0" => Acks::None,
                    "1" => Acks::Leader,
                    "-1" | "all" => Acks::All,
                    _ => return Err(invalid(name, value)),
                }
            }
            "enable.idempotence" => self.idempotence = Some(parse(name, value)?),
            "batch.size" => self.batch_size = parse(name, value)?,
            "linger.ms" => self.linger = parse_ms(name, value)?,
            "compression.type" => {
                // Naming the codec that is already selected keeps its level.
                let codec: CompressionType = parse(name, value)?;
                if self.compression.compression_type() != codec {
                    self.compression = Compression::with_default_level(codec);
                }
            }
            "buffer.memory" => self.buffer_memory = parse(name, value)?,
            "max.block.ms" => self.max_block = parse_ms(name, value)?,
            "delivery.timeout.ms" => self.delivery_timeout = parse_ms(name, value)?,
            "retries" => self.retries = parse(name, value)?,
            "max.in.flight.requests.per.connection" => self.max_in_flight = parse(name, value)?,
            "max.request.size" => self.max_request_size = parse(name, value)?,
            "request.timeout.ms" => {
                // The producer's value is how long the leader may wait for replication. The client's value limits the
                // wait for the responses to its other requests.
                self.request_timeout = parse_ms(name, value)?;
                self.client.request_timeout = self.request_timeout;
            }
            "transaction.timeout.ms" => self.transaction_timeout = parse_ms(name, value)?,
            "transactional.id" => {
                return Err(Error::Unsupported("Transactions are not supported here.".to_owned()));
            }
            _ => return self.client.set(name, value),
        }
        Ok(true)
    }

    pub(crate) fn clamp_durations(&mut self) {
        self.client.clamp_durations();
        clamp([&mut self.linger, &mut self.max_block, &mut self.delivery_timeout, &mut self.request_timeout]);
    }

    /// Validates the options and returns whether the producer is idempotent.
    ///
    /// # Errors
    /// If idempotence is requested but the other options rule it out, or if `max_in_flight` is 0.
    pub(crate) fn validated(&self) -> Result<bool> {
        let possible = self.acks == Acks::All && self.max_in_flight <= 5 && self.retries > 0;
        if self.idempotence == Some(true) && !possible {
            return Err(Error::Invalid(
                "enable.idempotence needs acks=all, retries and at most 5 \
                 max.in.flight.requests.per.connection"
                    .to_owned(),
            ));
        }
        if self.max_in_flight == 0 {
            return Err(invalid("max.in.flight.requests.per.connection", "0"));
        }
        Ok(self.idempotence.unwrap_or(possible))
    }

    /// Connects to the cluster and returns the producer.
    ///
    /// # Errors
    /// If the options conflict, or no bootstrap server responds in time.
    pub async fn build(self) -> Result<Producer> {
        Producer::start(self.into(), None).await
    }
}

/// Parses a `compression.*.level` setting. Returns `None` for any other setting.
pub(crate) fn parse_compression_level(name: &str, value: &str) -> Result<Option<Compression>> {
    let codec = match name {
        "compression.gzip.level" => Compression::Gzip,
        "compression.lz4.level" => Compression::Lz4,
        "compression.zstd.level" => Compression::Zstd,
        _ => return Ok(None),
    };
    Ok(Some(codec(parse(name, value)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idempotence_follows_from_the_other_options() {
        let check = |settings: &[(&str, &str)], expect: Option<bool>| {
            let mut options = ProducerOptions::new("h:1");
            for (name, value) in settings {
                assert_eq!(options.set(name, value), Ok(true));
            }
            assert_eq!(options.validated().ok(), expect, "{settings:?}");
        };
        check(&[], Some(true));
        check(&[("acks", "1")], Some(false));
        check(&[("acks", "-1")], Some(true));
        check(&[("acks", "1"), ("enable.idempotence", "true")], None);
        check(&[("max.in.flight.requests.per.connection", "6")], Some(false));
        check(&[("enable.idempotence", "false")], Some(false));
        check(&[("retries", "0")], Some(false));
    }

    #[test]
    fn a_level_survives_its_codec_in_any_order() {
        for order in
            [["compression.type", "compression.gzip.level"], ["compression.gzip.level", "compression.type"]]
        {
            let mut options = ProducerOptions::new("h:1");
            for name in order {
                let value = if name.ends_with("type") { "gzip" } else { "9" };
                assert_eq!(options.set(name, value), Ok(true));
            }
            assert_eq!(options.compression, Compression::Gzip(9));
        }
    }
}
