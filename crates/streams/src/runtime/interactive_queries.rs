//! Interactive queries: read access to state stores from other threads.
//!
//! Invariant: a query runs on the stream thread that owns the store, between records, so it never sees a
//! partly processed record.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::key_owner::{Owner, owners};
use super::{Shared, Streams};
use crate::error::{BoxError, Error, Result};
use crate::serdes::{DefaultSerde, SerdeRef};
use crate::store::engine::Order;
use crate::store::{Layout, StateStore};

/// A query to run on each open store with this name.
pub(crate) struct StoreQuery {
    pub(crate) store: String,
    pub(crate) ask: Ask,
}

type Ask = Box<dyn FnOnce(Vec<&mut StateStore>) + Send>;

pub(crate) type QueryReceiver = mpsc::UnboundedReceiver<StoreQuery>;

/// The query channel of one stream thread.
pub(crate) type QuerySender = mpsc::UnboundedSender<StoreQuery>;

/// A handle for querying this instance.
#[derive(Clone)]
pub(crate) struct Instance {
    pub(crate) shared: Arc<Shared>,
    pub(crate) threads: Vec<QuerySender>,
}

/// This instance's partitions of a store, read-only. They change with each rebalance.
struct Local<'a, K, V> {
    instance: Instance,
    lifetime: PhantomData<&'a ()>,
    name: String,
    topic: String,
    keys: SerdeRef<K>,
    values: SerdeRef<V>,
}

impl<K, V> Local<'_, K, V> {
    /// Returns a copy that does not borrow the application.
    fn detached(&self) -> Local<'static, K, V> {
        let (instance, name, topic) = (self.instance.clone(), self.name.clone(), self.topic.clone());
        Local {
            instance,
            lifetime: PhantomData,
            name,
            topic,
            keys: self.keys.clone(),
            values: self.values.clone(),
        }
    }
}

type Entries<P> = Vec<(P, Bytes)>;

impl<K: DefaultSerde, V: DefaultSerde> Local<'_, K, V> {
    fn failed(&self, error: BoxError) -> Error {
        Error::store(&self.name, error)
    }

    fn key(&self, key: &K) -> Result<Bytes> {
        self.keys.serialize(&self.topic, key).map_err(|error| self.failed(error))
    }

    fn read_key(&self, bytes: &Bytes) -> Result<K> {
        self.keys.deserialize(&self.topic, bytes).map_err(|error| self.failed(error))
    }

    fn read_value(&self, bytes: &Bytes) -> Result<V> {
        self.values.deserialize(&self.topic, bytes).map_err(|error| self.failed(error))
    }

    fn owner(&self, key: &K) -> Result<Owner> {
        let (mut owners, bytes) = (owners(&self.instance.shared, &self.name)?, self.key(key)?);
        let routing = self.keys.routing_key(key).map_err(|error| self.failed(error))?;
        let partition_key = routing.as_deref().unwrap_or_else(|| self.keys.partitioned_by(&bytes));
        Ok(owners.swap_remove(client::producer::partition_of_key(partition_key, owners.len()).0 as usize))
    }

    /// Runs the query on each task's store, or on the global store.
    async fn ask<P: Send + 'static>(
        &self,
        read_store: impl Fn(&mut StateStore) -> Result<Entries<P>, BoxError> + Clone + Send + 'static,
    ) -> Result<Entries<P>> {
        let stopped = || Error::Config("the application has stopped".to_owned());
        let mut all = Entries::new();
        if let Some(global) = self.instance.shared.globals.get(&self.name) {
            let mut global = global.write();
            if *self.instance.shared.stop.borrow() {
                return Err(stopped());
            }
            return read_store(&mut global).map_err(|error| self.failed(error));
        }

        // The query is sent to all threads before any answer is awaited, so that the threads work concurrently.
        let mut answers = Vec::new();
        for thread in &self.instance.threads {
            let (answer, answered) = oneshot::channel();
            let read_store = read_store.clone();
            let ask = move |stores: Vec<&mut StateStore>| {
                let found: Result<Vec<Entries<P>>, BoxError> = stores.into_iter().map(read_store).collect();

                // The send fails only if the caller no longer waits for the answer.
                let _ = answer.send(found);
            };
            let query = StoreQuery { store: self.name.clone(), ask: Box::new(ask) };
            thread.send(query).map_err(|_| stopped())?;
            answers.push(answered);
        }

        for answered in answers {
            let found = answered.await.map_err(|_| stopped())?;
            all.extend(found.map_err(|error| self.failed(error))?.into_iter().flatten());
        }
        Ok(all)
    }
}

impl Instance {
    fn local<K: DefaultSerde, V: DefaultSerde>(
        &self,
        name: &str,
        is_expected_layout: impl Fn(&Layout) -> bool,
    ) -> Result<Local<'_, K, V>> {
        let topology = &self.shared.topology;
        match topology.store(name) {
            Some(spec) if is_expected_layout(&spec.layout) => {}
            Some(_) => return Err(Error::Topology(format!("state store {name} is of another kind"))),
            None => return Err(Error::Topology(format!("there is no state store {name}"))),
        }

        let topic = topology.changelog_name(self.shared.application_id(), name);
        let (keys, values) = (K::default_serde(), V::default_serde());
        Ok(Local {
            instance: self.clone(),
            lifetime: PhantomData,
            name: name.to_owned(),
            topic,
            keys,
            values,
        })
    }

    pub(crate) fn key_value_store<K: DefaultSerde, V: DefaultSerde>(
        &self,
        name: &str,
    ) -> Result<ReadOnlyKeyValueStore<'_, K, V>> {
        let is_expected_layout =
            |layout: &Layout| matches!(layout, Layout::KeyValue | Layout::Versioned { .. });
        self.local(name, is_expected_layout).map(ReadOnlyKeyValueStore)
    }

    pub(crate) fn window_store<K: DefaultSerde, V: DefaultSerde>(
        &self,
        name: &str,
    ) -> Result<ReadOnlyWindowStore<'_, K, V>> {
        self.local(name, |layout| matches!(layout, Layout::Window { .. })).map(ReadOnlyWindowStore)
    }
}

impl Streams {
    /// Returns a read-only view of the named key-value store.
    ///
    /// # Errors
    /// [`Error::Topology`] if the store does not exist or is windowed.
    pub fn key_value_store<K: DefaultSerde, V: DefaultSerde>(
        &self,
        name: &str,
    ) -> Result<ReadOnlyKeyValueStore<'_, K, V>> {
        self.instance.key_value_store(name)
    }

    /// Returns a read-only view of the named window store.
    ///
    /// # Errors
    /// [`Error::Topology`] if the store does not exist or is not a window store.
    pub fn window_store<K: DefaultSerde, V: DefaultSerde>(
        &self,
        name: &str,
    ) -> Result<ReadOnlyWindowStore<'_, K, V>> {
        self.instance.window_store(name)
    }
}

/// A read-only view of this instance's partitions of a key-value store.
pub struct ReadOnlyKeyValueStore<'a, K, V>(Local<'a, K, V>);

/// A read-only view of this instance's partitions of a window store.
pub struct ReadOnlyWindowStore<'a, K, V>(Local<'a, K, V>);

impl<K, V> ReadOnlyKeyValueStore<'_, K, V> {
    /// Returns a view that does not borrow the application, and so can move to another task.
    pub fn into_owned(self) -> ReadOnlyKeyValueStore<'static, K, V> {
        ReadOnlyKeyValueStore(self.0.detached())
    }
}

impl<K, V> ReadOnlyWindowStore<'_, K, V> {
    /// Returns a view that does not borrow the application, and so can move to another task.
    pub fn into_owned(self) -> ReadOnlyWindowStore<'static, K, V> {
        ReadOnlyWindowStore(self.0.detached())
    }
}

impl<K, V> Clone for ReadOnlyKeyValueStore<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.detached())
    }
}

impl<K, V> Clone for ReadOnlyWindowStore<'_, K, V> {
    fn clone(&self) -> Self {
        Self(self.0.detached())
    }
}

impl<K, V> fmt::Debug for ReadOnlyKeyValueStore<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReadOnlyKeyValueStore").field(&self.0.name).finish()
    }
}

impl<K, V> fmt::Debug for ReadOnlyWindowStore<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReadOnlyWindowStore").field(&self.0.name).finish()
    }
}

impl<K: DefaultSerde, V: DefaultSerde> ReadOnlyKeyValueStore<'_, K, V> {
    /// Returns the instance that hosts a key, if its records were partitioned as Kafka's Java producer does.
    ///
    /// # Errors
    /// [`Error::Store`] before the first assignment, or if the key cannot be serialized.
    pub fn owner(&self, key: &K) -> Result<Owner> {
        self.0.owner(key)
    }

    /// Returns the instance that hosts each partition, for keys that another partitioner has placed.
    ///
    /// # Errors
    /// [`Error::Store`] before the first assignment.
    pub fn owners(&self) -> Result<Vec<Owner>> {
        owners(&self.0.instance.shared, &self.0.name)
    }

    /// Returns the latest value of a key, or `None` if it is absent or another instance is its [`owner`](Self::owner).
    ///
    /// # Errors
    /// [`Error::Store`] when the store cannot be read; [`Error::Config`] when the application has stopped.
    pub async fn get(&self, key: &K) -> Result<Option<V>> {
        let key = self.0.key(key)?;
        let found = self.0.ask(move |store| {
            let found = match store {
                StateStore::Versioned(store) => store.get(&key)?,
                store => store.key_value().get(&key)?,
            };
            Ok(found.map(|(value, _)| ((), value)).into_iter().collect())
        });
        found.await?.pop().map(|((), value)| self.0.read_value(&value)).transpose()
    }

    /// Returns all local entries, ordered by serialized key within each partition. Versioned stores do not support
    /// this query.
    ///
    /// # Errors
    /// Those of [`ReadOnlyKeyValueStore::get`].
    pub async fn all(&self) -> Result<Vec<(K, V)>> {
        let entries = self.0.ask(|store| match store {
            StateStore::KeyValue(store) => store.range(&[], None),
            _ => Err("a versioned store supports only lookups by key".into()),
        });
        let typed = |(key, value)| Ok((self.0.read_key(&key)?, self.0.read_value(&value)?));
        entries.await?.into_iter().map(typed).collect()
    }
}

impl<K: DefaultSerde, V: DefaultSerde> ReadOnlyWindowStore<'_, K, V> {
    /// Returns the instance that hosts a key, as [`ReadOnlyKeyValueStore::owner`] does.
    ///
    /// # Errors
    /// Those of [`ReadOnlyKeyValueStore::owner`].
    pub fn owner(&self, key: &K) -> Result<Owner> {
        self.0.owner(key)
    }

    /// Returns the instance that hosts each partition.
    ///
    /// # Errors
    /// Those of [`ReadOnlyKeyValueStore::owners`].
    pub fn owners(&self) -> Result<Vec<Owner>> {
        owners(&self.0.instance.shared, &self.0.name)
    }

    /// Returns the start and value of the key's windows that start in this range of milliseconds, oldest
    /// first.
    ///
    /// # Errors
    /// Those of [`ReadOnlyKeyValueStore::get`].
    pub async fn fetch(&self, key: &K, starts: RangeInclusive<i64>) -> Result<Vec<(i64, V)>> {
        let key = self.0.key(key)?;
        let found = self.0.ask(move |store| {
            let found = store.window().fetch(&key, starts.clone(), Order::Ascending)?;
            Ok(found.into_iter().map(|window| (window.start, window.value)).collect())
        });
        let typed = |(start, value)| Ok((start, self.0.read_value(&value)?));
        found.await?.into_iter().map(typed).collect()
    }

    /// Returns the key, start and value of all local windows within the retention period.
    ///
    /// # Errors
    /// Those of [`ReadOnlyKeyValueStore::get`].
    pub async fn all(&self) -> Result<Vec<(K, i64, V)>> {
        let found = self.0.ask(|store| {
            let all = store.window().all()?;
            Ok(all.into_iter().map(|(key, window)| ((key, window.start), window.value)).collect())
        });
        let typed = |((key, start), value)| Ok((self.0.read_key(&key)?, start, self.0.read_value(&value)?));
        found.await?.into_iter().map(typed).collect()
    }
}
