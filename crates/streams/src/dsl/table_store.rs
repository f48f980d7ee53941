//! A typed view of a table's key-value or versioned store.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::{BoxError, Error, Result};
use crate::processor_node::Context;
use crate::serdes::{SerdeRef, from_bytes, to_bytes};
use crate::store::versioned::Put;
use crate::store::{Layout, Materialized, StateStore, StoreSpec};
use crate::topology::{Setup, StoreRef};

/// The definition and serdes of a table's store.
pub(crate) struct TableSpec<K, V> {
    pub(crate) store: StoreSpec,
    pub(crate) keys: SerdeRef<K>,
    pub(crate) values: SerdeRef<V>,
}

impl<K, V> Clone for TableSpec<K, V> {
    fn clone(&self) -> Self {
        Self { store: self.store.clone(), keys: self.keys.clone(), values: self.values.clone() }
    }
}

impl<K, V> TableSpec<K, V> {
    pub(crate) fn new(
        name: String,
        materialized: &Materialized,
        keys: SerdeRef<K>,
        values: SerdeRef<V>,
    ) -> Self {
        let layout = match materialized.history {
            Some(history) => Layout::Versioned { history },
            None => Layout::KeyValue,
        };
        let Materialized { kind, logged, .. } = *materialized;
        Self { store: StoreSpec { name, layout, kind, logged }, keys, values }
    }

    pub(crate) fn open(&self, setup: &Setup<'_>) -> Result<TableStore<K, V>> {
        Ok(TableStore {
            store: setup.any_store(&self.store.name)?,
            is_versioned: setup.is_versioned(&self.store.name),
            topic: setup.changelog(&self.store.name),
            keys: self.keys.clone(),
            values: self.values.clone(),
        })
    }
}

/// A table's store, opened for one task, with the table's serdes.
pub(crate) struct TableStore<K, V> {
    store: StoreRef,
    is_versioned: bool,
    topic: Arc<str>,
    keys: SerdeRef<K>,
    values: SerdeRef<V>,
}

impl<K, V> TableStore<K, V> {
    pub(crate) fn key(&self, key: &K) -> Result<Bytes, BoxError> {
        self.keys.serialize(&self.topic, key)
    }

    /// Clones a value by serializing and deserializing it.
    pub(crate) fn copy(&self, value: &V) -> Result<V, BoxError> {
        self.values.deserialize(&self.topic, &self.values.serialize(&self.topic, value)?)
    }

    /// Returns the latest value and its timestamp, or the value as of the given time in a versioned store.
    pub(crate) fn get(
        &self,
        context: &mut Context<'_>,
        key: &Bytes,
        as_of: Option<i64>,
    ) -> Result<Option<(V, i64)>, BoxError> {
        let found = match &self.store {
            StoreRef::Own(index) => read(&mut context.state.stores[*index], key, as_of)?,
            StoreRef::Global(store) => read(&mut store.write(), key, as_of)?,
        };
        let Some((bytes, timestamp)) = found else { return Ok(None) };
        Ok(from_bytes(&*self.values, &self.topic, Some(&bytes))?.map(|value| (value, timestamp)))
    }

    /// Writes a value; `None` deletes the key.
    pub(crate) fn put(
        &self,
        context: &mut Context<'_>,
        key: &Bytes,
        value: Option<&V>,
        timestamp: i64,
    ) -> Result<Put, BoxError> {
        let value = to_bytes(&*self.values, &self.topic, value)?;
        let outbox = &mut context.state.outbox;
        let write = |store: &mut StateStore, outbox| match store {
            StateStore::Versioned(store) => store.put(outbox, key, value, timestamp),
            store => store.key_value().put(outbox, key, value, timestamp).map(|()| Put::Latest),
        };
        let put = match &self.store {
            StoreRef::Own(index) => write(&mut context.state.stores[*index], outbox),
            StoreRef::Global(store) => write(&mut store.write(), outbox),
        };
        let put = put.map_err(|source| Error::store(&self.topic, source))?;

        if put == Put::Expired {
            context.drop_record("it is older than the history of the versioned store");
        }
        debug_assert!(put == Put::Latest || self.is_versioned);
        Ok(put)
    }
}

fn read(store: &mut StateStore, key: &[u8], as_of: Option<i64>) -> Result<Option<(Bytes, i64)>, Error> {
    let found = match (&mut *store, as_of) {
        (StateStore::Versioned(store), Some(timestamp)) => store.get_as_of(key, timestamp),
        (StateStore::Versioned(store), None) => store.get(key),
        (store, _) => store.key_value().get(key),
    };
    found.map_err(|source| Error::store(&store.log().store, source))
}
