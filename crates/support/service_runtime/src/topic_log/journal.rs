//! A replicated log in a topic, with several potential writers. Each process replays the whole topic, and
//! bases its writes on the latest state.
//!
//! All processes share one transactional id. To write, a process takes over the id, which fences the previous
//! writer, and reads to the end of the topic before it decides what to write.
//!
//! Invariant: a write that was decided on stale state is never committed.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use bytes::Bytes;
use client::admin::NewTopic;
use client::{
    Admin, ClientOptions, Error, Record, Secured, TopicPartition, TransactionError, TransactionalProducer,
};
use tokio::sync::Mutex;

use super::Reader;

/// A key and its value; `None` is a tombstone.
pub type Entry = (Bytes, Option<Bytes>);

/// The callback that receives every record in order.
pub type Replay = Box<dyn FnMut(i64, &Bytes, Option<&Bytes>) + Send>;

/// The configuration of a journal's topic.
#[derive(Clone, Debug)]
pub struct JournalOptions {
    /// The connection options for the Kafka cluster.
    pub client: ClientOptions,
    /// The topic. If it is missing, it is created with one partition.
    pub topic: String,
    /// The topic's replication factor; `None` uses the cluster's default.
    pub replication_factor: Option<i16>,
    /// Whether the topic is compacted.
    pub compacted: bool,
    /// A no-op record. A writer appends it and waits to read it back, to know that it has caught up.
    pub mark: (Bytes, Bytes),
}

/// A handle to the journal. The journal's reader runs on the Tokio runtime that opened it.
pub struct Journal {
    options: JournalOptions,
    client: Secured,
    /// The transactional producer, while this process is the writer.
    writer: Mutex<Option<TransactionalProducer>>,
    reader: Reader,
    admin: Admin,
    /// The id of the topic that was replayed. A new topic with the same name does not have that state.
    topic_id: OnceLock<TopicId>,
    restore_id: OnceLock<TopicId>,
    failover_id: base::sync::Mutex<Option<String>>,
}

/// The error code TOPIC_ALREADY_EXISTS.
const ALREADY_EXISTS: i16 = 36;
/// `ottla restore` creates this topic first.
const RESTORE_TOPIC: &str = "__ottla_restore";

/// The maximum number of attempts of a write, which is retried when another writer fences it.
const ATTEMPTS_MAX: usize = 20;

impl Journal {
    /// Opens the topic and begins to read it.
    ///
    /// # Errors
    /// If the cluster is unreachable, or the topic cannot be created.
    pub async fn open(options: impl Into<Secured<JournalOptions>>, replay: Replay) -> Result<Self, Error> {
        let Secured { options, security, .. } = options.into();
        let client = security.attach(options.client.clone());
        let admin = client.clone().admin().await?;
        ensure_topic(&admin, &options).await?;

        let reader = Reader::start(client.consumer(), &options.topic, replay).await?;
        let journal = Self {
            options,
            client,
            writer: Mutex::new(None),
            reader,
            admin,
            topic_id: OnceLock::new(),
            restore_id: OnceLock::new(),
            failover_id: base::sync::Mutex::default(),
        };

        // The first write takes over the journal and catches up. On a standby the topic is read-only: a compacted
        // journal, such as the registry's, then only catches up and serves lookups. A log of statements fails instead,
        // because it must not run beside the log that it copies.
        match journal.write(|| Ok::<_, Error>(((), vec![journal.mark()]))).await {
            Err(error) if journal.options.compacted && error.code() == Some(ErrorCode::POLICY_VIOLATION) => {
                journal.catch_up().await?
            }
            written => written?,
        }

        // The topic must still be the one that was replayed, and not a new one of the same name.
        journal.check_topic().await?;
        Ok(journal)
    }

    /// Whether a journal has written to this topic, although the topic does not exist. The evidence is its transactional id,
    /// which the cluster keeps for `transactional.id.expiration.ms`.
    ///
    /// # Errors
    /// If the cluster is unreachable.
    pub async fn was_deleted(client: &Secured, topic: &str) -> Result<bool, Error> {
        let admin = client.clone().admin().await?;
        // The topic is looked up a second time, because another process may have opened the journal in the meantime.
        Ok(topic_id(&admin, topic).await?.is_none()
            && admin.describe_transaction(&transactional_id(topic)).await.is_ok()
            && topic_id(&admin, topic).await?.is_none())
    }

    /// The id of the cluster that has the topic.
    pub fn cluster_id(&self) -> Option<String> {
        self.admin.cluster().metadata().cluster_id.clone()
    }

    /// Identifies the restore of the cluster, after which a compacted topic may lack its last records. A write is
    /// decided again if this id changes. Returns `None` without the permission to describe `__ottla_restore`.
    pub fn restore_id(&self) -> Option<TopicId> {
        self.restore_id.get().copied()
    }

    /// Returns whether [`Self::restore_id`] has changed.
    async fn notice_restore(&self) -> Result<bool, Error> {
        match topic_id(&self.admin, RESTORE_TOPIC).await {
            Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Ok(false),
            id => Ok(id?.is_some_and(|id| self.restore_id.set(id).is_ok())),
        }
    }

    /// Like [`Self::restore_id`], for the failover of a cluster mirror. Reading this id needs DescribeConfigs on the
    /// topic.
    pub fn failover_id(&self) -> Option<String> {
        self.failover_id.lock().clone()
    }

    /// Returns whether [`Self::failover_id`] has changed.
    async fn notice_failover(&self) -> Result<bool, Error> {
        let Some(id) = super::mirrored::failover_id(&self.admin, &self.options.topic).await? else {
            return Ok(false);
        };
        Ok(self.failover_id.lock().replace(id.clone()) != Some(id))
    }

    /// Fails if the topic has been deleted since it was replayed.
    async fn check_topic(&self) -> Result<(), Error> {
        let topic = &self.options.topic;
        let change = match topic_id(&self.admin, topic).await? {
            Some(id) if *self.topic_id.get_or_init(|| id) == id => return Ok(()),
            // A new topic may not have reached every broker.
            None if self.topic_id.get().is_none() => return Ok(()),
            Some(_) => "deleted and created again: this service must restart",
            None => "deleted: restore it",
        };
        Err(Error::Invalid(format!("the topic {topic} was {change}")))
    }

    fn mark(&self) -> Entry {
        (self.options.mark.0.clone(), Some(self.options.mark.1.clone()))
    }

    /// Writes the entries that `decide` returns, and returns its result once they are replayed. `decide` may
    /// be called several times.
    ///
    /// # Errors
    /// The error of `decide` on the newest state, or an error of the cluster.
    pub async fn write<T, E: From<Error>>(
        &self,
        decide: impl Fn() -> Result<(T, Vec<Entry>), E>,
    ) -> Result<T, E> {
        let mut writer = self.writer.lock().await;

        // An error of `decide` is returned only if the state is known to be the newest.
        let mut is_newest = false;
        let mut last_error = Error::Closed;
        for _ in 0..ATTEMPTS_MAX {
            // Become the writer, and catch up by reading back a mark, which is a record without effect.
            if !is_newest && writer.is_none() {
                // A topic that was deleted or recreated, or that is a read-only mirror, is refused before the previous
                // writer is fenced.
                self.check_topic().await?;
                crate::topic_log::check_writable(&self.admin, &self.options.topic).await?;
                *writer = Some(self.producer().await?);
                match self.append(&mut writer, vec![self.mark()]).await {
                    Ok(()) => is_newest = true,
                    Err(error) => last_error = error,
                }
                continue;
            }

            let decided = match decide() {
                Ok((answer, entries)) if entries.is_empty() => return Ok(answer),
                Err(error) if is_newest => return Err(error),
                decided => decided.ok(),
            };

            self.check_topic().await?;

            // If a restore or a failover has been noticed only now, `decide` is asked again, because its decision may
            // depend on that.
            if self.options.compacted && (self.notice_restore().await? || self.notice_failover().await?) {
                continue;
            }

            // If `decide` has failed on state that may be stale, a mark is written to catch up, and it is asked again.
            let entries = match decided {
                Some((answer, entries)) => match self.append(&mut writer, entries).await {
                    Ok(()) => return Ok(answer),

                    // Entries that are too large would fail again, so they are not retried.
                    Err(error) if error.code() == Some(ErrorCode::MESSAGE_TOO_LARGE) => {
                        return Err(error.into());
                    }

                    // A failed append discards the writer, which may have been fenced. The next attempt takes over
                    // again.
                    Err(error) => {
                        last_error = error;
                        is_newest = false;
                        continue;
                    }
                },
                None => vec![self.mark()],
            };
            match self.append(&mut writer, entries).await {
                Ok(()) => is_newest = true,
                Err(error) => last_error = error,
            }
        }
        Err(last_error.into())
    }

    /// Takes over the journal's transactional id, which fences the previous writer.
    async fn producer(&self) -> Result<TransactionalProducer, Error> {
        let mut options = self.client.producer();
        options.linger = Duration::ZERO;
        let id = transactional_id(&self.options.topic);
        options.transactional(&id).await.map_err(|error| match into_client_error(error) {
            Error::Refused { code: code @ ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, .. } => {
                Error::Refused {
                    code,
                    message: format!("this service needs Write on the transactional id {id}"),
                }
            }
            other => other,
        })
    }

    /// Commits the entries and waits until they are replayed. The producer is discarded after a failure.
    async fn append(
        &self,
        writer: &mut Option<TransactionalProducer>,
        entries: Vec<Entry>,
    ) -> Result<(), Error> {
        let Some(producer) = writer else { return Err(Error::Closed) };
        let end = match commit(producer, &self.options.topic, entries).await {
            Ok(end) => end,
            Err(error) => {
                *writer = None;
                return Err(into_client_error(error));
            }
        };
        self.reached(end).await
    }

    /// Waits until the reader has replayed all records below `end`.
    async fn reached(&self, end: i64) -> Result<(), Error> {
        let ends = [(TopicPartition::new(self.options.topic.as_str(), 0), end)].into();
        match tokio::time::timeout(self.options.client.api_timeout, self.reader.wait_for(&ends)).await {
            Ok(reached) => reached,
            Err(_) => {
                Err(Error::TimedOut(format!("{} was written, but not read in time", self.options.topic)))
            }
        }
    }

    /// Waits until all that other processes have written is replayed.
    ///
    /// # Errors
    /// If the cluster is unavailable.
    pub async fn catch_up(&self) -> Result<(), Error> {
        self.check_topic().await?;
        let partition = TopicPartition::new(self.options.topic.as_str(), 0);
        for (_, end) in self.admin.list_offsets(&[(partition, client::OffsetSpec::Latest)]).await? {
            self.reached(end?.offset.0).await?;
        }
        Ok(())
    }

    /// Waits up to `max_wait` for a new record, for callers that expect a recent write of another process.
    pub async fn changed(&self, max_wait: Duration) {
        let mut read = self.reader.positions.clone();
        read.mark_unchanged();
        let _ = tokio::time::timeout(max_wait, read.changed()).await;
    }
}

fn transactional_id(topic: &str) -> String {
    format!("ottla-journal-{topic}")
}

/// Returns `None` if the topic does not exist.
async fn topic_id(admin: &Admin, topic: &str) -> Result<Option<TopicId>, Error> {
    match admin.describe_topics(&[topic.into()]).await?.remove(0) {
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(None),
        described => described.map(|topic| Some(topic.id)),
    }
}

/// Creates the journal's topic if it is missing, and otherwise checks its retention.
async fn ensure_topic(admin: &Admin, options: &JournalOptions) -> Result<(), Error> {
    // Creating needs an ACL even if the topic exists, so the topic is looked up first.
    let exists = admin.describe_topics(&[options.topic.as_str().into()]).await?.iter().any(Result::is_ok);
    if exists {
        return check_retention(admin, &options.topic).await;
    }

    let policy = if options.compacted { "compact" } else { "delete" };
    let mut topic = NewTopic::new(&options.topic).partitions(1).config("cleanup.policy", policy);
    topic.replication_factor = options.replication_factor;
    if !options.compacted {
        topic = topic.config("retention.ms", "-1").config("retention.bytes", "-1");
    }

    for created in admin.create_topics(&[topic], false).await? {
        match created {
            Err(error) if error.code().is_none_or(|code| code.0 != ALREADY_EXISTS) => return Err(error),
            Err(_) => check_retention(admin, &options.topic).await?,
            Ok(_) => {}
        }
    }
    Ok(())
}

/// Refuses an existing topic whose records expire: they are the only copy of the state.
async fn check_retention(admin: &Admin, topic: &str) -> Result<(), Error> {
    let describe = || admin.describe_config(client::admin::ResourceType::Topic, topic, false);
    let configs = admin.cluster().retry("describing the topic", describe).await?;
    let value = |name: &str| {
        configs
            .iter()
            .find(|entry| entry.name == name)
            .and_then(|entry| entry.value.as_deref())
            .unwrap_or_default()
    };

    let is_limited = |name| value(name).parse().is_ok_and(|limit| (0..i64::MAX).contains(&limit));
    if value("cleanup.policy").contains("delete")
        && (is_limited("retention.ms") || is_limited("retention.bytes"))
    {
        return Err(Error::Invalid(format!(
            "the topic {topic} has cleanup.policy=delete and would lose its records: set retention.ms and retention.bytes to -1"
        )));
    }
    Ok(())
}

fn into_client_error(error: TransactionError) -> Error {
    match error {
        TransactionError::Retriable(error)
        | TransactionError::Abortable(error)
        | TransactionError::Fatal(error) => error,
    }
}

/// Writes the entries in one transaction, and returns the offset after the last.
async fn commit(
    producer: &mut TransactionalProducer,
    topic: &str,
    entries: Vec<Entry>,
) -> Result<i64, TransactionError> {
    let mut transaction = producer.begin().await?;
    let mut deliveries = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        let record = Record { key: Some(key), value, ..Record::new(topic).partition(0) };
        deliveries.push(transaction.send(record).await?);
    }

    let mut end = 0;
    for delivery in deliveries {
        end = delivery.await?.offset.0 + 1;
    }

    // The outcome of an unacknowledged commit is unknown. The next writer finds out by reading the topic.
    while let Err(error) = transaction.commit().await {
        if !matches!(error, TransactionError::Retriable(_)) {
            return Err(error);
        }
    }
    Ok(end)
}

/// A journal's state, shared between the replay callback and writers.
pub type Shared<T> = Arc<base::sync::RwLock<T>>;
