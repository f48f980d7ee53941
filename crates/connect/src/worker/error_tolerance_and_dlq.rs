//! Error handling as configured by `errors.*` (KIP-298): retries, tolerance and the dead letter queue.

use std::time::Duration;

use client::{Admin, Producer, Record, TopicPartition};
use tokio::time::Instant;

use super::client_configs;
use super::metrics::TaskMetrics;
use super::task::TaskSetup;
use crate::config::Config;
use crate::data::SchemaAndValue;
use crate::error::{Error, Result};
use crate::record::ConnectRecord;
use crate::status::TaskId;
use crate::warnings::Warnings;

/// The processing stage that failed. The names are those in Kafka Connect's dead letter headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    TaskPoll,
    TaskPut,
    Transformation,
    KeyConverter,
    ValueConverter,
    HeaderConverter,
    KafkaProduce,
}

impl Stage {
    fn name(self) -> &'static str {
        match self {
            Self::TaskPoll => "TASK_POLL",
            Self::TaskPut => "TASK_PUT",
            Self::Transformation => "TRANSFORMATION",
            Self::KeyConverter => "KEY_CONVERTER",
            Self::ValueConverter => "VALUE_CONVERTER",
            Self::HeaderConverter => "HEADER_CONVERTER",
            Self::KafkaProduce => "KAFKA_PRODUCE",
        }
    }
}

/// A task's error handling policy.
pub(super) struct ErrorHandler {
    task: TaskId,
    retry_timeout: Option<Duration>,
    delay_max: Duration,
    tolerate: bool,
    log: bool,
    log_messages: bool,
    dead_letters: Option<DeadLetters>,
    warnings: Warnings,
}

struct DeadLetters {
    topic: String,
    headers: bool,
    producer: Producer,
}

/// The initial retry backoff, which doubles.
const FIRST_DELAY: Duration = Duration::from_millis(300);

impl ErrorHandler {
    /// Reads the policy from a connector's configuration, and creates the dead letter topic if it does not
    /// exist.
    pub(super) async fn new(setup: &TaskSetup, config: &Config) -> Result<Self> {
        let topic = config.string("errors.deadletterqueue.topic.name").to_owned();
        let timeout = config.int("errors.retry.timeout");
        let dead_letters = match topic.is_empty() {
            true => None,
            false => Some(DeadLetters::new(setup, config, topic).await?),
        };
        Ok(Self {
            task: setup.id.clone(),
            // A negative timeout becomes `None`, which retries forever.
            retry_timeout: u64::try_from(timeout).ok().map(Duration::from_millis),
            delay_max: config.millis("errors.retry.delay.max.ms"),
            tolerate: config.string("errors.tolerance") == "all",
            log: config.boolean("errors.log.enable"),
            log_messages: config.boolean("errors.log.include.messages"),
            dead_letters,
            warnings: setup.warnings.clone(),
        })
    }

    /// Returns when to retry a call that first failed at `since` and has been retried `tries` times, or
    /// `None` after the retry timeout.
    pub(super) fn retry_at(&self, since: Instant, tries: u32) -> Option<Instant> {
        let delay = FIRST_DELAY.saturating_mul(1 << tries.min(20)).min(self.delay_max);
        let at = Instant::now() + delay;
        self.retry_timeout.is_none_or(|timeout| at <= since + timeout).then_some(at)
    }

    /// Returns whether bad records are skipped (`errors.tolerance=all`).
    pub(super) fn tolerates(&self) -> bool {
        self.tolerate
    }

    /// Skips a record. `origin` is the partition and offset of a sink's record. `letter` has the record's serialized
    /// key, value and headers for the dead letter queue.
    ///
    /// # Errors
    /// `error` itself if errors are not tolerated, or the error of the write to the dead letter queue.
    pub(super) async fn skip(
        &self,
        stage: Stage,
        error: Error,
        origin: Option<(&TopicPartition, i64)>,
        letter: impl FnOnce() -> Record,
        metrics: &TaskMetrics,
    ) -> Result<()> {
        if self.log {
            let place = origin.filter(|_| self.log_messages);
            let place =
                place.map(|(partition, offset)| format!(" of {partition}@{offset}")).unwrap_or_default();
            tracing::error!(task = %self.task, stage = stage.name(), %error, "a record{place} cannot be handled");
        }

        // A retriable or fatal error of a conversion is never skipped. An unavailable schema registry, or a plugin's
        // crashed process, says nothing about the record.
        let is_conversion =
            matches!(stage, Stage::KeyConverter | Stage::ValueConverter | Stage::Transformation);
        if !self.tolerate
            || is_conversion && matches!(error.kind(), crate::ErrorKind::Retriable | crate::ErrorKind::Fatal)
        {
            return Err(error);
        }

        TaskMetrics::add(&metrics.records_skipped, 1);
        self.warnings.skipped(self.dead_letters.as_ref().map(|queue| queue.topic.as_str()), &error);
        let skipped = metrics.records_skipped.load(std::sync::atomic::Ordering::Relaxed);

        // Logging only at powers of two keeps the log short.
        if !self.log && skipped.is_power_of_two() {
            tracing::warn!(task = %self.task, stage = stage.name(), skipped, "records are skipped; errors.log.enable=true logs each cause");
        }

        let Some(dead_letters) = &self.dead_letters else { return Ok(()) };
        let mut letter = letter();
        letter.topic = dead_letters.topic.as_str().into();
        letter.partition = None;
        if dead_letters.headers {
            self.add_context_headers(&mut letter, stage, &error, origin);
        }

        // A dead letter that is itself refused, for example for its size, is sent again in a shortened form.
        let send = async |letter| dead_letters.producer.send(letter).await?.await;
        let mut written = send(letter.clone()).await;
        if written.as_ref().is_err_and(is_record_error) {
            written = send(truncated(letter)).await;
        }
        written
            .map_err(|error| Error::from(error).within(format!("cannot write to {}", dead_letters.topic)))?;
        TaskMetrics::add(&metrics.dead_letters, 1);
        Ok(())
    }

    fn add_context_headers(
        &self,
        letter: &mut Record,
        stage: Stage,
        error: &Error,
        origin: Option<(&TopicPartition, i64)>,
    ) {
        let mut add = |name: &str, value: String| {
            letter.headers.push(client::RecordHeader::new(&format!("__connect.errors.{name}"), value));
        };
        if let Some((partition, offset)) = origin {
            add("topic", partition.topic.to_string());
            add("partition", partition.partition.0.to_string());
            add("offset", offset.to_string());
        }
        add("connector.name", self.task.connector.clone());
        add("task.id", self.task.task.to_string());
        add("stage", stage.name().to_owned());
        add("class.name", "ottla".to_owned());
        add("exception.class.name", error.class().to_owned());
        add("exception.message", error.to_string());
        add("exception.stacktrace", format!("{}: {error}\n", error.class()));
    }
}

impl DeadLetters {
    async fn new(setup: &TaskSetup, config: &Config, topic: String) -> Result<Self> {
        let TaskSetup { worker, id: task, permit, .. } = setup;
        worker.check_not_internal(&topic)?;
        let options =
            client_configs::producer(worker, config.originals(), &format!("connector-dlq-producer-{task}"))?;
        let producer = options.build().await.map_err(Error::from)?;
        let admin = Admin::of(producer.cluster().clone());
        let factor =
            i16::try_from(config.int("errors.deadletterqueue.topic.replication.factor")).unwrap_or(-1);
        permit.check_creation(&admin, &topic).await?;
        super::topic_creation::make(&admin, &topic, 1, factor, &[]).await?;
        Ok(Self { topic, headers: config.boolean("errors.deadletterqueue.context.headers.enable"), producer })
    }
}

/// Renders a record as text, for a dead letter whose serialized form is unavailable.
pub(super) fn as_text(record: &ConnectRecord) -> Record {
    let text = |data: &SchemaAndValue| (!data.value.is_null()).then(|| data.value.to_string().into());
    let mut letter = Record::new("");
    (letter.key, letter.value, letter.timestamp) = (text(&record.key), text(&record.value), record.timestamp);
    letter
}

/// Whether the producer failed because of the record, and not because of the cluster.
pub(super) fn is_record_error(error: &client::Error) -> bool {
    use base::error_code::ErrorCode;
    matches!(error, client::Error::Invalid(_))
        || matches!(
            error.code(),
            Some(
                ErrorCode::MESSAGE_TOO_LARGE
                    | ErrorCode::RECORD_LIST_TOO_LARGE
                    | ErrorCode::INVALID_RECORD
                    | ErrorCode::INVALID_TIMESTAMP
                    | ErrorCode::INVALID_TOPIC_EXCEPTION
            )
        )
}

/// Reduces a rejected dead letter to what identifies its record.
fn truncated(mut letter: Record) -> Record {
    const KEPT: usize = 32 * 1024;
    let size = letter.value.as_ref().map_or(0, bytes::Bytes::len);
    let headers = letter.headers.iter_mut().map(|header| &mut header.value);
    headers.chain([&mut letter.key, &mut letter.value]).flatten().for_each(|bytes| bytes.truncate(KEPT));
    letter.timestamp = None;
    letter.header("__connect.errors.original.size", size.to_string())
}
