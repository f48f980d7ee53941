//! The topic-backed registry: reads come from memory, and writes go through the journal.

use std::sync::Arc;

use bytes::Bytes;
use client::{ClientOptions, Secured};

use crate::error::{Error, Result};
use crate::registry::Registry;
use crate::topic_records::{Change, Key};
use crate::{Entry, Journal, JournalOptions, Shared};

/// The maximum size of a record: a producer's limit of 1 MiB, less the overhead of a batch.
const RECORD_MAX: usize = (1 << 20) - 128;
const SCHEMA_TOO_LARGE: u32 = 42209;
/// Kafka's error code.
const MESSAGE_TOO_LARGE: i16 = 10;

/// The configuration of the registry's storage.
#[derive(Clone, Debug)]
pub struct Options {
    /// The connection options for the Kafka cluster.
    pub client: ClientOptions,
    /// The topic of schemas (`kafkastore.topic`).
    pub topic: String,
    /// The topic's replication factor; `None` uses the cluster's default.
    pub replication_factor: Option<i16>,
}

impl Options {
    /// Creates options with Confluent's default topic, `_schemas`.
    pub fn new(client: ClientOptions) -> Self {
        Self { client, topic: "_schemas".to_owned(), replication_factor: None }
    }
}

/// A handle to a running registry. Clones share it.
#[derive(Clone)]
pub struct SchemaRegistry {
    state: Shared<Registry>,
    journal: Arc<Journal>,
}

impl SchemaRegistry {
    /// Replays the topic, and follows it on the current Tokio runtime.
    ///
    /// # Errors
    /// The cluster is unreachable, or the topic of an earlier registry has been deleted.
    pub async fn open(options: impl Into<Secured<Options>>) -> Result<Self> {
        let options: Secured<Options> = options.into();
        let topic = &options.topic;
        if Journal::was_deleted(&options.security.attach(options.client.clone()), topic).await? {
            return Err(Error::backend(format!(
                "the topic {topic} was deleted. Without it, new schemas would get the ids that existing records refer to. \
                 Restore it, or start without schemas: ottla topic create {topic} --partitions 1 --config cleanup.policy=compact"
            )));
        }

        let state = Shared::<Registry>::default();
        let replayed_state = state.clone();
        let replay = move |offset: i64, key: &Bytes, value: Option<&Bytes>| {
            let text = value.map(|value| String::from_utf8_lossy(value));
            let applied = serde_json::from_slice::<Key>(key)
                .and_then(|key| replayed_state.write().apply(key, text.as_deref()));
            if let Err(error) = applied {
                tracing::warn!(offset, %error, "skipping a malformed record of the schemas topic");
            }
        };

        // The mark is a record without effect. A writer appends it and reads it back, to know that it has caught up.
        let mark = (r#"{"keytype":"NOOP","magic":0}"#.into(), "{}".into());
        let options = options.map(|Options { client, topic, replication_factor }| JournalOptions {
            client,
            topic,
            replication_factor,
            compacted: true,
            mark,
        });
        let journal = Journal::open(options, Box::new(replay)).await?;
        Ok(Self { state, journal: Arc::new(journal) })
    }

    /// Sets the compatibility level that applies while none is stored.
    pub fn set_default_level(&self, level: crate::Level) {
        self.state.write().default_level = level;
    }

    /// Reads the current in-memory state.
    pub fn read<T>(&self, query: impl FnOnce(&Registry) -> T) -> T {
        query(&self.state.read())
    }

    /// Like [`Self::read`], but catches up with the topic and retries if something is not found.
    ///
    /// # Errors
    /// Those of `query`.
    pub async fn read_soon<T>(&self, query: impl Fn(&Registry) -> Result<T>) -> Result<T> {
        match self.read(&query) {
            Err(error) if error.status() == 404 => {
                // A client skips a record whose schema is not found, so a stale replica must not report that.
                self.catch_up().await?;
                self.read(&query)
            }
            other => other,
        }
    }

    /// Reads the topic to its end.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        Ok(self.journal.catch_up().await?)
    }

    /// Writes the changes that `decide` returns, and returns its result.
    pub(crate) async fn write<T>(&self, decide: impl Fn(&Registry) -> Result<(T, Vec<Change>)>) -> Result<T> {
        let decide = || {
            if let Some(id) = self.journal.restore_id() {
                self.state.write().set_restore(id.to_string());
            }
            if let Some(id) = self.journal.failover_id() {
                self.state.write().set_failover(id);
            }
            let (answer, changes) = self.read(&decide).map_err(WriteError)?;
            Ok((answer, changes.into_iter().map(entry).collect::<Result<_>>().map_err(WriteError)?))
        };
        self.journal.write(decide).await.map_err(|WriteError(error)| error)
    }

    /// The id of the Kafka cluster.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.journal.cluster_id()
    }

    /// Registers a schema and returns its id.
    ///
    /// # Errors
    /// The schema is invalid or incompatible, or the write fails.
    pub async fn register(&self, subject: &str, definition: &schema::Definition) -> Result<i32> {
        self.write(|registry| {
            let (value, changes) = registry.register(subject, &definition.into())?;
            Ok((value.id, changes))
        })
        .await
    }

    /// Soft-deletes a subject if it exists. Its schemas stay readable by id.
    ///
    /// # Errors
    /// A read-only or referenced subject, or an error of the cluster.
    pub async fn delete_subject(&self, subject: &str) -> Result<()> {
        match self.write(|registry| registry.delete_subject(subject, false)).await {
            Err(error) if error.status() != 404 => Err(error),
            _ => Ok(()),
        }
    }
}

fn entry(Change { key, value }: Change) -> Result<Entry> {
    let key = serde_json::to_vec(&key).expect("keys are JSON");
    let size = key.len() + value.as_ref().map_or(0, String::len);
    if size > RECORD_MAX {
        let message = format!(
            "The schema or config is too large: its record has {size} bytes, and the limit is {RECORD_MAX}."
        );
        return Err(Error::new(SCHEMA_TOO_LARGE, message));
    }
    Ok((key.into(), value.map(Bytes::from)))
}

/// Distinguishes a record that the topic refuses from a failure of the cluster, which is worth a retry.
struct WriteError(Error);

impl From<client::Error> for WriteError {
    fn from(error: client::Error) -> Self {
        Self(match error.code() {
            Some(code) if code.0 == MESSAGE_TOO_LARGE => Error::new(
                SCHEMA_TOO_LARGE,
                "The schema or config is larger than max.message.bytes of the topic of schemas.",
            ),
            _ => error.into(),
        })
    }
}
