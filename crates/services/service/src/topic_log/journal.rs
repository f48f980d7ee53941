//! A topic that several processes decide on: each of them reads all of it, and writes in the knowledge of all that was written.
//!
//! The writer is a transactional producer whose id all processes share. Who writes first after another one takes the id over, reads up
//! to there and only then decides; the one before is fenced and does the same when its turn comes.
//!
//! Invariant: what was decided on an older state is never written.

use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use bytes::Bytes;
use client::admin::NewTopic;
use client::{
    Admin, ClientOptions, Error, Record, Secured, TopicPartition, TransactionError, TransactionalProducer,
};
use tokio::sync::Mutex;

use super::Reader;

/// A key and its value; nothing deletes it.
pub type Entry = (Bytes, Option<Bytes>);

/// Is given every record, in order.
pub type Replay = Box<dyn FnMut(i64, &Bytes, Option<&Bytes>) + Send>;

/// Which topic, and how it is made.
#[derive(Clone, Debug)]
pub struct JournalOptions {
    /// Where the cluster is.
    pub client: ClientOptions,
    /// The topic, made with one partition where it is missing.
    pub topic: String,
    /// Its replicas; the cluster's default when absent.
    pub replication_factor: Option<i16>,
    /// Whether only the last value of each key stays.
    pub compacted: bool,
    /// A record that means nothing. It is written to know that everything before it was read.
    pub mark: (Bytes, Bytes),
}

/// The way to the topic. Lives on the runtime that opened it.
pub struct Journal {
    options: JournalOptions,
    client: Secured,
    writer: Mutex<Option<TransactionalProducer>>,
    reader: Reader,
    admin: Admin,
}

const ALREADY_EXISTS: i16 = 36;

/// How often others may come first before a write gives up.
const ATTEMPTS_MAX: usize = 20;

impl Journal {
    /// Opens the topic and begins to read it.
    ///
    /// # Errors
    /// When the cluster does not answer, or the topic cannot be made.
    pub async fn open(options: impl Into<Secured<JournalOptions>>, replay: Replay) -> Result<Self, Error> {
        let Secured { options, security, .. } = options.into();
        let client = security.attach(options.client.clone());
        let admin = client.clone().admin().await?;
        let policy = if options.compacted { "compact" } else { "delete" };
        let mut topic = NewTopic::new(&options.topic).partitions(1).config("cleanup.policy", policy);
        topic.replication_factor = options.replication_factor;
        if !options.compacted {
            topic = topic.config("retention.ms", "-1").config("retention.bytes", "-1");
        }
        // Creating needs an ACL even if the topic exists.
        let exists = admin.describe_topics(&[options.topic.as_str().into()]).await?.iter().any(Result::is_ok);
        if exists {
            check_retention(&admin, &options.topic).await?;
        }
        for made in if exists { Vec::new() } else { admin.create_topics(&[topic], false).await? } {
            match made {
                Err(error) if error.code().is_none_or(|code| code.0 != ALREADY_EXISTS) => return Err(error),
                Err(_) => check_retention(&admin, &options.topic).await?,
                Ok(_) => {}
            }
        }
        let reader = Reader::start(client.consumer(), &options.topic, replay).await?;
        let journal = Self { options, client, writer: Mutex::new(None), reader, admin };
        journal.write(|| Ok::<_, Error>(((), vec![journal.mark()]))).await?;
        Ok(journal)
    }

    fn mark(&self) -> Entry {
        (self.options.mark.0.clone(), Some(self.options.mark.1.clone()))
    }

    /// Writes what `decide` makes of the state, and gives its answer once the state has it. It may be asked several times.
    ///
    /// # Errors
    /// Those of `decide` on the newest state, and of the cluster.
    pub async fn write<T, E: From<Error>>(
        &self,
        decide: impl Fn() -> Result<(T, Vec<Entry>), E>,
    ) -> Result<T, E> {
        let mut writer = self.writer.lock().await;
        // Only a state that nobody else has changed since is good enough to refuse something.
        let mut is_newest = false;
        let mut last = Error::Closed;
        for _ in 0..ATTEMPTS_MAX {
            if !is_newest && writer.is_none() {
                *writer = Some(self.producer().await?);
                match self.append(&mut writer, vec![self.mark()]).await {
                    Ok(()) => is_newest = true,
                    Err(error) => last = error,
                }
                continue;
            }
            let entries = match decide() {
                Ok((answer, entries)) if entries.is_empty() => return Ok(answer),
                Ok((answer, entries)) => match self.append(&mut writer, entries).await {
                    Ok(()) => return Ok(answer),
                    Err(error) => {
                        (last, is_newest) = (error, false);
                        continue;
                    }
                },
                Err(error) if is_newest => return Err(error),
                Err(_) => vec![self.mark()],
            };
            match self.append(&mut writer, entries).await {
                Ok(()) => is_newest = true,
                Err(error) => last = error,
            }
        }
        Err(last.into())
    }

    async fn producer(&self) -> Result<TransactionalProducer, Error> {
        let mut options = self.client.producer();
        options.linger = Duration::ZERO;
        let id = format!("ottla-journal-{}", self.options.topic);
        options.transactional(&id).await.map_err(|error| match plain(error) {
            Error::Refused { code: code @ ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, .. } => {
                Error::Refused {
                    code,
                    message: format!("this service needs Write on the transactional id {id}"),
                }
            }
            other => other,
        })
    }

    /// Commits the entries and waits until they were read. A writer that fails is given up.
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
                return Err(plain(error));
            }
        };
        self.reached(end).await
    }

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
        let partition = TopicPartition::new(self.options.topic.as_str(), 0);
        for (_, end) in self.admin.list_offsets(&[(partition, client::OffsetSpec::Latest)]).await? {
            self.reached(end?.offset.0).await?;
        }
        Ok(())
    }

    /// Waits a moment for something new, for those who miss what another process may just have written.
    pub async fn changed(&self, most: Duration) {
        let mut read = self.reader.positions.clone();
        read.mark_unchanged();
        let _ = tokio::time::timeout(most, read.changed()).await;
    }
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

fn plain(error: TransactionError) -> Error {
    match error {
        TransactionError::Retriable(error)
        | TransactionError::Abortable(error)
        | TransactionError::Fatal(error) => error,
    }
}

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
    // Whether a commit without an answer counts is unknown: the next writer reads it, or does not.
    while let Err(error) = transaction.commit().await {
        if !matches!(error, TransactionError::Retriable(_)) {
            return Err(error);
        }
    }
    Ok(end)
}

/// Shares a journal's state between its replay and those who decide.
pub type Shared<T> = Arc<std::sync::RwLock<T>>;
