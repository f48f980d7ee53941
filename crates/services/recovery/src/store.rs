//! A bucket or a directory as the store of tiered storage. Every request runs on a Tokio runtime, and has a deadline.

mod s3;

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use base::config::ConfigError;
use base::config::tiered_storage::{Backend, RemoteSettings};
use base::time::WallTime;
use bytes::Bytes;
use futures_util::StreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{
    Attribute, Attributes, GetOptions, MultipartUpload, ObjectStore, ObjectStoreExt, PutMode, RetryConfig,
};
use storage::remote::{Call, RemoteStore, StoreError, StoredObject, Upload};
use tokio::runtime::Handle;

use super::backup_format::FOLDER;
use s3::Bucket;

/// How often the store's client retries within one request. The caller retries for as long as it takes.
const RETRIES: usize = 3;

/// A remote store backed by a bucket or a directory.
#[derive(Clone)]
pub struct ObjectStorage {
    store: Arc<dyn ObjectStore>,
    /// The S3 bucket, which chooses the value of `store` anew for each request.
    bucket: Option<Arc<Bucket>>,
    runtime: Handle,
    timeout: Duration,
    /// The attributes of `.log` objects, such as their storage class.
    attributes: Attributes,
    /// A directory's path, and its inode at the start.
    root: Option<(Arc<str>, u64)>,
    /// Whether the last write showed that the bucket keeps versions. `None` for Google's store, whose responses have a
    /// generation in any case.
    keeps_versions: Option<Arc<AtomicBool>>,
}

/// Who finds an object that was damaged on its way to the store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Integrity {
    CheckedByStore,
    CheckedByReader,
}

/// A multipart upload, which is aborted if it is dropped unfinished.
struct PartsUpload {
    storage: ObjectStorage,
    key: String,
    /// `None` once the upload is being completed.
    upload: Option<Box<dyn MultipartUpload>>,
}

impl ObjectStorage {
    /// Opens the store without contacting a bucket. A directory is created if it is missing.
    ///
    /// # Errors
    /// The settings name no usable store.
    pub fn open(settings: &RemoteSettings, runtime: Handle) -> Result<Self, ConfigError> {
        Self::open_with(settings, runtime, Integrity::CheckedByStore)
    }

    /// Like [`ObjectStorage::open`], for objects that are never the only copy, and that their readers verify. Uploads
    /// skip SHA-256 where the bucket allows it.
    ///
    /// # Errors
    /// The settings name no usable store.
    pub fn open_for_transit(settings: &RemoteSettings, runtime: Handle) -> Result<Self, ConfigError> {
        Self::open_with(settings, runtime, Integrity::CheckedByReader)
    }

    /// Builds the client for the configured backend. `integrity` says whether the store or the reader finds an object
    /// that was damaged on its way. Only S3 uses it.
    fn open_with(
        settings: &RemoteSettings,
        runtime: Handle,
        integrity: Integrity,
    ) -> Result<Self, ConfigError> {
        let mut attributes = Attributes::new();
        let mut bucket = None;
        let opened: Result<Arc<dyn ObjectStore>, String> = match &settings.backend {
            Backend::S3(s3) => {
                if let Some(class) = &s3.storage_class {
                    attributes.insert(Attribute::StorageClass, class.clone().into());
                }
                Bucket::open(s3, integrity).map(|opened| bucket.insert(Arc::new(opened)).client())
            }
            Backend::Gcs(gcs) => built(
                service_runtime::object_stores::gcs(gcs).map(|builder| builder.with_retry(retry()).build()),
            ),
            Backend::Azure(azure) => built(
                service_runtime::object_stores::azure(azure)
                    .map(|builder| builder.with_retry(retry()).build()),
            ),
            Backend::Directory(root) => directory(root),
            other => Err(format!("{other:?} is not supported")),
        };
        let store = opened
            .map_err(|why| ConfigError::Rule(format!("The store of tiered storage cannot be used: {why}")))?;

        // A directory's inode is remembered, so that `check_root` can notice if another directory takes its place.
        let root = match &settings.backend {
            Backend::Directory(root) => {
                std::fs::metadata(root).ok().map(|found| (root.as_str().into(), found.ino()))
            }
            _ => None,
        };
        Ok(Self {
            store,
            bucket,
            runtime,
            timeout: Duration::from_millis(settings.call_timeout_ms),
            attributes,
            root,
            keeps_versions: (!matches!(settings.backend, Backend::Gcs(_))).then(Arc::default),
        })
    }

    /// Fails if the store's directory is no longer the one that was opened. An unmounted share would look empty, and
    /// writes would go to the local disk below it.
    async fn check_root(&self) -> object_store::Result<()> {
        let Some((root, inode)) = self.root.clone() else { return Ok(()) };
        let check = move || match std::fs::metadata(&*root) {
            Ok(found) if found.ino() == inode => Ok(()),
            _ => Err(object_store::Error::Generic {
                store: "directory",
                source: format!("{root} was removed, replaced or unmounted").into(),
            }),
        };
        tokio::task::spawn_blocking(check).await?
    }

    /// If `key` belongs to a backup in a directory, restricts the backups' folder to its owner, because backups hold
    /// secrets. Returns the path of the object in that case.
    async fn protect_backups(&self, key: &Key) -> object_store::Result<Option<PathBuf>> {
        let (Some((root, _)), Some(at)) = (&self.root, key.as_ref().find(FOLDER)) else { return Ok(None) };
        let folder = Path::new(&**root).join(&key.as_ref()[..at + FOLDER.len()]);
        on_files(move || {
            std::fs::create_dir_all(&folder)?;
            std::fs::set_permissions(&folder, Permissions::from_mode(0o700))
        })
        .await?;
        Ok(Some(Path::new(&**root).join(key.as_ref())))
    }

    fn attributes(&self, key: &str) -> Attributes {
        if key.ends_with(".log") { self.attributes.clone() } else { Attributes::new() }
    }

    /// Runs `request`, which applies [`ObjectStorage::timed`] to each of its steps.
    fn spawn<T: Send + 'static, F>(&self, key: &str, request: impl FnOnce(Self, Key) -> F) -> Call<T>
    where
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let path = Key::parse(key).map_err(|error| StoreError::Failed(error.to_string()));
        let mut storage = self.clone();
        if let Some(bucket) = &self.bucket {
            storage.store = bucket.client();
        }
        let task = path.map(|path| self.runtime.spawn(request(storage, path)));
        Box::pin(async move { task?.await.map_err(|error| StoreError::Failed(error.to_string()))? })
    }

    /// Runs one step of a request within the timeout, and turns its error into a [`StoreError`]. `verb` names the
    /// request in messages, and also decides the checks: only a read or a delete can result in `NotFound`.
    async fn timed<T>(
        &self,
        verb: &str,
        key: &Key,
        step: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        let step = async {
            // An unmounted share would look empty to a listing, and a write would go to the local disk below it. So
            // these two first check that a directory store is still the one that was opened.
            if matches!(verb, "write" | "list") {
                self.check_root().await?;
            }
            step.await
        };

        match tokio::time::timeout(self.timeout, step).await {
            Ok(Ok(result)) => Ok(result),
            Ok(Err(object_store::Error::NotFound { .. })) if matches!(verb, "read" | "delete") => {
                Err(StoreError::NotFound(key.to_string()))
            }
            Ok(Err(error)) => {
                let cause = cause(&error);

                // An S3 bucket may have refused the write because of its checksum header. It then switches to its
                // other client for the next attempt.
                if let Some(bucket) = self.bucket.as_ref().filter(|_| verb == "write") {
                    bucket.on_failed_write(&self.store, &cause);
                }
                Err(StoreError::Failed(format!("cannot {verb} {key}: {cause}")))
            }
            Err(_) => Err(StoreError::Failed(format!(
                "cannot {verb} {key}: no response within {} ms",
                self.timeout.as_millis()
            ))),
        }
    }
}

/// Runs blocking file operations off the runtime's threads.
async fn on_files(run: impl FnOnce() -> std::io::Result<()> + Send + 'static) -> object_store::Result<()> {
    let done = tokio::task::spawn_blocking(run).await?;
    done.map_err(|error| object_store::Error::Generic { store: "directory", source: error.into() })
}

fn retry() -> RetryConfig {
    RetryConfig { max_retries: RETRIES, ..RetryConfig::default() }
}

fn built(
    store: Result<object_store::Result<impl ObjectStore>, service_runtime::object_stores::ConfigError>,
) -> Result<Arc<dyn ObjectStore>, String> {
    Ok(Arc::new(store.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?))
}

fn directory(root: &str) -> Result<Arc<dyn ObjectStore>, String> {
    std::fs::create_dir_all(root).map_err(|error| format!("{root}: {error}"))?;
    Ok(Arc::new(
        LocalFileSystem::new_with_prefix(root)
            .map_err(|error| error.to_string())?
            .with_fsync(true)
            .with_automatic_cleanup(true),
    ))
}

/// Returns the innermost error on one line. The outer errors only repeat the URL.
fn cause(error: &object_store::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let text = base::text::without_logins(cause.to_string());
    let text = without_xml(&text).unwrap_or(text);
    text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(400).collect()
}

/// Replaces the error document of S3, GCS or Azure with its code and its explanations.
fn without_xml(text: &str) -> Option<String> {
    let element = |name| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0)
    };
    let (status, _) = text.split_once('<')?;
    let explanations = ["Message", "Details", "AuthenticationErrorDetail", "Endpoint"].map(element);
    let explanations = Vec::from_iter(explanations.into_iter().flatten());
    Some(format!("{status}{}: {}", element("Code")?, explanations.join(" ")))
}

impl RemoteStore for ObjectStorage {
    fn put(&self, key: &str, bytes: Bytes) -> Call<()> {
        let options = self.attributes(key).into();
        self.spawn(key, |storage, key| async move {
            let write = async {
                let secret = storage.protect_backups(&key).await?;
                let stored = storage.store.put_opts(&key, bytes.into(), options).await?;
                if let Some(keeps_versions) = &storage.keeps_versions {
                    // S3 gives this id while versioning is suspended.
                    keeps_versions.store(stored.version.is_some_and(|id| id != "null"), Relaxed);
                }
                let Some(path) = secret else { return Ok(()) };
                on_files(|| std::fs::set_permissions(path, Permissions::from_mode(0o600))).await
            };
            storage.timed("write", &key, write).await
        })
    }

    fn keeps_versions(&self) -> bool {
        self.keeps_versions.as_ref().is_some_and(|keeps_versions| keeps_versions.load(Relaxed))
    }

    fn put_if_absent(&self, key: &str, bytes: Bytes) -> Call<bool> {
        self.spawn(key, |storage, key| async move {
            let write = async {
                match storage.store.put_opts(&key, bytes.into(), PutMode::Create.into()).await {
                    Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                    written => written.map(|_| true),
                }
            };
            storage.timed("write", &key, write).await
        })
    }

    fn list_folders(&self, prefix: &str) -> Call<BTreeSet<String>> {
        self.spawn(prefix, |storage, prefix| async move {
            let listed =
                storage.timed("list", &prefix, storage.store.list_with_delimiter(Some(&prefix))).await?;
            Ok(listed.common_prefixes.iter().map(|folder| format!("{folder}/")).collect())
        })
    }

    fn begin_upload(&self, key: &str) -> Call<Box<dyn Upload>> {
        let options = self.attributes(key).into();
        self.spawn(key, |storage, key| async move {
            let upload =
                storage.timed("write", &key, storage.store.put_multipart_opts(&key, options)).await?;
            Ok(Box::new(PartsUpload { storage, key: key.to_string(), upload: Some(upload) })
                as Box<dyn Upload>)
        })
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> Call<Bytes> {
        let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
        self.spawn(key, |storage, key| async move {
            storage
                .timed("read", &key, async { storage.store.get_opts(&key, options).await?.bytes().await })
                .await
        })
    }

    fn list(&self, prefix: &str) -> Call<Vec<StoredObject>> {
        self.spawn(prefix, |storage, prefix| async move {
            let (mut listing, mut objects) = (storage.store.list(Some(&prefix)), Vec::new());
            while let Some(object) =
                storage.timed("list", &prefix, async { listing.next().await.transpose() }).await?
            {
                objects.push(StoredObject::new(
                    object.location.to_string(),
                    object.size,
                    WallTime(object.last_modified.timestamp_millis()),
                ));
            }
            Ok(objects)
        })
    }

    fn delete(&self, key: &str) -> Call<()> {
        self.spawn(key, |storage, key| async move {
            match storage.timed("delete", &key, storage.store.delete(&key)).await {
                Err(StoreError::NotFound(_)) => Ok(()),
                other => other,
            }
        })
    }
}

impl Upload for PartsUpload {
    fn put_part(&mut self, bytes: Bytes) -> Call<()> {
        let _entered = self.storage.runtime.enter();
        let part = self.upload.as_mut().expect("only finish takes it").put_part(bytes.into());
        // An upload keeps the client with which it began.
        let storage = self.storage.clone();
        self.storage.spawn(&self.key, |_, key| async move { storage.timed("write", &key, part).await })
    }

    fn finish(mut self: Box<Self>) -> Call<()> {
        let mut upload = self.upload.take().expect("it is finished once");
        self.storage.spawn(&self.key, |storage, key| async move {
            let completed = storage.timed("write", &key, upload.complete()).await;
            if completed.is_err() {
                let _ = storage.timed("abort", &key, upload.abort()).await;
            }
            completed.map(drop)
        })
    }
}

impl Drop for PartsUpload {
    fn drop(&mut self) {
        if let Some(mut upload) = self.upload.take() {
            drop(self.storage.spawn(&self.key, |storage, key| async move {
                storage.timed("abort", &key, upload.abort()).await
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_error_document_becomes_its_code_and_message() {
        let cause =
            |text: &str| super::cause(&object_store::Error::Generic { store: "S3", source: text.into() });
        let document = "404: <?xml version=\"1.0\"?>\n<Error><Code>NoSuchBucket</Code><Message>It is\ngone</Message><Key>k</Key></Error>";
        assert_eq!(cause(document), "404: NoSuchBucket: It is gone");
        assert_eq!(cause("502: <html>Bad Gateway"), "502: <html>Bad Gateway");
    }
}
