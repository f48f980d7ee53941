//! The topic-backed registry: reads come from memory, and writes go through the journal.

use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use client::{ClientOptions, Secured};

use crate::error::{Error, Result};
use crate::registry::Registry;
use crate::topic_records::{Change, Key};
use crate::{Entry, Journal, JournalOptions, Shared};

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
    /// The cluster is unreachable.
    pub async fn open(options: impl Into<Secured<Options>>) -> Result<Self> {
        let state = Shared::<Registry>::default();
        let told = state.clone();
        let replay = move |offset: i64, key: &Bytes, value: Option<&Bytes>| {
            let text = value.map(|value| String::from_utf8_lossy(value));
            let applied = serde_json::from_slice::<Key>(key).and_then(|key| {
                told.write().unwrap_or_else(PoisonError::into_inner).apply(key, text.as_deref())
            });
            if let Err(error) = applied {
                tracing::warn!(offset, %error, "skipping a malformed record of the schemas topic");
            }
        };
        let mark = (r#"{"keytype":"NOOP","magic":0}"#.into(), "{}".into());
        let options = options.into().map(|Options { client, topic, replication_factor }| JournalOptions {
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
        self.state.write().unwrap_or_else(PoisonError::into_inner).default_level = level;
    }

    /// Reads the current in-memory state.
    pub fn read<T>(&self, ask: impl FnOnce(&Registry) -> T) -> T {
        ask(&self.state.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Like [`Self::read`], but catches up with the topic and retries if something is not found.
    ///
    /// # Errors
    /// Those of `ask`.
    pub async fn read_soon<T>(&self, ask: impl Fn(&Registry) -> Result<T>) -> Result<T> {
        match self.read(&ask) {
            Err(error) if error.status() == 404 => {
                // A client skips a record whose schema is not found, so a stale replica must not report that.
                self.journal.catch_up().await?;
                self.read(&ask)
            }
            other => other,
        }
    }

    /// Writes the changes that `decide` returns, and returns its result.
    pub(crate) async fn write<T>(&self, decide: impl Fn(&Registry) -> Result<(T, Vec<Change>)>) -> Result<T> {
        let decide = || {
            let (answer, changes) = self.read(&decide)?;
            Ok::<_, Error>((answer, changes.into_iter().map(entry).collect()))
        };
        self.journal.write(decide).await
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

fn entry(Change { key, value }: Change) -> Entry {
    (serde_json::to_vec(&key).expect("keys are JSON").into(), value.map(Bytes::from))
}
