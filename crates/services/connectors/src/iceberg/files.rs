//! Reads, stores and deletes the files of a table.

use std::collections::HashMap;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use base::sync::Mutex;
use bytes::Bytes;
use connect::{Error, Result, path_policy};
use iceberg::io::{FileIO, OutputFile};
use object_store::ObjectStoreExt;
use object_store::path::Path as Key;
use uuid::Uuid;

use super::catalog::{Catalog, Loaded};
use super::failed;
use super::metadata::directory;
use super::storage::{Access, Bucket, locate};
use crate::common::object_storage::Store;

/// Returns a random UUID for a file's name. Some stores accept only the file names that Iceberg's own writers use.
pub(super) fn random_name() -> String {
    Uuid::new_v4().to_string()
}

/// The files of a table. The writers fill a buffer in memory, which then goes through the connectors' own store.
pub(super) struct Files<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) table: &'a Loaded,
    memory: FileIO,
    stores: Mutex<HashMap<Bucket, Arc<Store>>>,
}

impl<'a> Files<'a> {
    pub(super) fn new(catalog: &'a Catalog, table: &'a Loaded) -> Self {
        Self { catalog, table, memory: FileIO::new_with_memory(), stores: Mutex::default() }
    }

    pub(super) fn object(&self, path: &str) -> Result<Object> {
        let (bucket, name) = locate(self.table, path);
        let mut stores = self.stores.lock();
        if !stores.contains_key(&bucket) {
            let store =
                Access::new(self.catalog, self.table, &bucket).open().map_err(|error| error.within(path))?;
            stores.insert(bucket.clone(), Arc::new(store));
        }
        Ok(Object { store: stores[&bucket].clone(), name: name.to_owned() })
    }

    /// Creates a file in memory, which [`Self::upload`] stores later. `kind` is `data` or `metadata`.
    pub(super) fn create(&self, kind: &str, name: &str) -> Result<OutputFile> {
        self.memory.new_output(format!("{}/{name}", directory(&self.table.metadata, kind))).map_err(failed)
    }

    /// Moves a file that [`Self::create`] has created from memory to the table's store.
    pub(super) async fn upload(&self, path: &str) -> Result<()> {
        let bytes = self.memory.new_input(path).map_err(failed)?.read().await.map_err(failed)?;
        self.memory.delete(path).await.map_err(failed)?;
        let Object { store, name } = self.object(path)?;
        store.put(&name, bytes.into()).await.map_err(|error| self.explain(path, error))
    }

    pub(super) async fn download(&self, path: &str) -> Result<Vec<u8>> {
        let Object { store, name } = self.object(path)?;
        store.get(&name).await.map_err(|error| self.explain(path, error))
    }

    pub(super) async fn download_if_exists(&self, path: &str) -> Result<Option<Vec<u8>>> {
        let Object { store, name } = self.object(path)?;
        store.find(&name).await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        let Object { store, name } = self.object(path)?;
        store.delete(&name).await
    }

    fn explain(&self, path: &str, error: Error) -> Error {
        Access::new(self.catalog, self.table, &locate(self.table, path).0).explain(error)
    }
}

/// One file in its store.
pub(super) struct Object {
    store: Arc<Store>,
    name: String,
}

impl Object {
    pub(super) async fn read(&self, range: Range<u64>) -> Result<Bytes> {
        match &*self.store {
            Store::Folder(folder) => {
                let path = folder.join(&self.name);
                path_policy::check(&path)?;
                let mut bytes = vec![0; (range.end - range.start) as usize];
                std::fs::File::open(path)
                    .and_then(|file| file.read_exact_at(&mut bytes, range.start))
                    .map_err(failed)?;
                Ok(bytes.into())
            }
            Store::Objects(store) | Store::Azure(store) => {
                let key = Key::parse(&self.name).map_err(failed)?;
                store.get_range(&key, range).await.map_err(|error| Error::retriable(error.to_string()))
            }
            Store::WriteOnly(_) => Err(Error::fatal("files in this store cannot be read")),
        }
    }
}
