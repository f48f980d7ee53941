//! Object storage: a local directory, an S3-compatible service through the shared HTTP client, or a
//! write-only store.

mod conditional;

use std::fs::{File, Metadata};
use std::future::poll_fn;
use std::io::{Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use connect::config::{Config, ConfigKey, Type, Validation};
use connect::{Error, Properties, Result, path_policy};
use http_server::header::{HeaderMap, HeaderName};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path as Key;
use object_store::{
    ClientConfigKey, ClientOptions, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, RetryConfig,
};
use service_runtime::object_stores::{AccessKey, S3Options};

use super::aws::Role;
use super::boxed_future::BoxFuture;
use super::config_keys::key;
pub(crate) use conditional::{Creation, Existing, Upload};

/// The settings that name a store.
pub(crate) const KEYS: &[ConfigKey] = &[
    key("s3.bucket.name", Type::String, "The bucket.").default(""),
    key("s3.region", Type::String, "The bucket's region.").default("us-west-2"),
    key(
        "store.url",
        Type::String,
        "An S3-compatible endpoint, https://host:port, or a local directory, file:///data/lake.",
    )
    .null(),
    key("aws.access.key.id", Type::Password, "The access key id; taken from the environment if unset.")
        .default(""),
    key("aws.secret.access.key", Type::Password, "The secret access key.").default(""),
    key("s3.credentials.provider.sts.role.arn", Type::String, "An IAM role to assume.").default(""),
    key("s3.credentials.provider.sts.role.session.name", Type::String, "The role's session name.")
        .default(""),
    key("s3.credentials.provider.sts.role.external.id", Type::String, "The role's external id.").default(""),
    key("s3.proxy.url", Type::String, "An HTTP proxy for all requests, as http://host:port.").default(""),
    key("s3.proxy.user", Type::String, "User name for the proxy.").default(""),
    key("s3.proxy.password", Type::Password, "Password for the proxy.").default(""),
    key(
        "s3.path.style.access.enabled",
        Type::Boolean,
        "Whether the bucket is in the URL path instead of the host name.",
    )
    .default("true"),
];

/// S3's limit for an object's name, in bytes.
pub(crate) const NAME_MAX: usize = 1024;

/// How long a request is repeated before its error reaches the task, which shows it in its status and tries again.
const RETRY_TIME: Duration = Duration::from_secs(20);

pub(crate) fn retries() -> RetryConfig {
    RetryConfig { retry_timeout: RETRY_TIME, ..RetryConfig::default() }
}

/// The settings that only some connectors have. An empty string means that a setting is unset.
#[derive(Default)]
pub(crate) struct Extras<'a> {
    /// The algorithm of server-side encryption.
    pub(crate) algorithm: &'a str,
    /// The KMS key.
    pub(crate) key: &'a str,
    /// The canned ACL of new objects.
    pub(crate) acl: &'a str,
    /// A role to assume instead of the one in the settings of [`KEYS`].
    pub(crate) role: Option<Role<'a>>,
}

/// An object that a listing has found.
#[derive(Clone)]
pub(crate) struct Listed {
    pub(crate) name: String,
    /// A version that changes whenever the content does.
    pub(crate) version: String,
    /// Whether this is an empty object in a bucket. Web consoles create such an object for each directory.
    pub(crate) may_be_directory: bool,
}

impl Listed {
    pub(crate) fn new(name: String, version: String) -> Self {
        Self { name, version, may_be_directory: false }
    }
}

pub(crate) struct Download {
    pub(crate) file: File,
    /// The object's `Content-Encoding`, or empty.
    pub(crate) encoding: String,
}

/// Where objects go.
pub(crate) enum Store {
    Folder(PathBuf),
    Objects(Box<dyn ObjectStore>),
    Azure(Box<dyn ObjectStore>),
    WriteOnly(Box<dyn WriteOnlyStore>),
}

/// A store that only sinks use, such as HDFS.
///
/// The futures are boxed without `#[async_trait]` to compile faster: see [`BoxFuture`].
pub(crate) trait WriteOnlyStore: Send + Sync {
    /// Creates or replaces a file atomically.
    fn put<'a>(&'a self, name: &'a str, bytes: Vec<u8>) -> BoxFuture<'a, Result<()>>;

    /// Returns the names of the files in a directory, without the directory. A missing one has none.
    fn list<'a>(&'a self, directory: &'a str) -> BoxFuture<'a, Result<Vec<String>>>;

    /// Deletes a file, if it exists.
    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>>;
}

impl Store {
    /// Returns the directory of a `file:` URL.
    pub(crate) fn local(url: &str) -> Option<Self> {
        let folder = url.strip_prefix("file:")?;
        Some(Self::Folder(folder.strip_prefix("//").unwrap_or(folder).into()))
    }

    pub(crate) fn s3(builder: AmazonS3Builder) -> Result<Self> {
        Ok(Self::Objects(Box::new(builder.with_retry(retries()).build().map_err(unusable)?)))
    }

    #[cfg(feature = "iceberg")]
    pub(crate) async fn get(&self, name: &str) -> Result<Vec<u8>> {
        self.find(name).await?.ok_or_else(|| Error::fatal(format!("cannot read {name}: it does not exist")))
    }

    /// Returns the content of an object, if it exists.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<Vec<u8>>> {
        match self {
            Self::Folder(folder) => match std::fs::read(allowed(folder, name)?) {
                Ok(bytes) => Ok(Some(bytes)),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(Error::fatal(format!("cannot read {name}: {error}"))),
            },
            Self::WriteOnly(_) => Err(Error::fatal("files in this store cannot be read")),
            Self::Objects(store) | Self::Azure(store) => {
                let key = object_key(name)?;
                let read = async { store.get_opts(&key, GetOptions::default()).await?.bytes().await };
                match read.await {
                    Ok(bytes) => Ok(Some(bytes.into())),
                    Err(object_store::Error::NotFound { .. }) => Ok(None),
                    Err(error) => Err(failed(&format!("read {name}"), &error)),
                }
            }
        }
    }

    /// Lists the directory that contains `name`. The result is empty if a sink has yet to create the store's root.
    pub(crate) async fn siblings(&self, name: &str) -> Result<Vec<Listed>> {
        match self {
            Self::Folder(root) if !root.exists() => Ok(Vec::new()),
            _ => self.list(directory_of(name)).await,
        }
    }

    /// Returns the names that begin with `prefix` and sort after `start`. A bucket is asked only for that range.
    pub(crate) async fn names_after(&self, prefix: &str, start: &str) -> Result<Vec<String>> {
        let (Self::Objects(store) | Self::Azure(store)) = self else {
            let names = self.siblings(prefix).await?.into_iter().map(|file| file.name);
            return Ok(names.filter(|name| name.starts_with(prefix) && name.as_str() > start).collect());
        };

        let mut objects =
            store.list_with_offset(Some(&object_key(directory_of(prefix))?), &object_key(start)?);
        let mut names = Vec::new();
        while let Some(object) = poll_fn(|context| objects.as_mut().poll_next(context)).await {
            let name =
                String::from(object.map_err(|error| failed(&format!("list {prefix}"), &error))?.location);
            if name.starts_with(prefix) {
                names.push(name);
            } else if name.as_str() > prefix {
                break;
            }
        }
        Ok(names)
    }

    /// Returns all objects below a directory, in any order.
    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<Listed>> {
        let mut all = Vec::new();
        match self {
            Self::Folder(root) => {
                // `allowed` fails for a path that connectors are not permitted to use.
                let path = allowed(root, directory)?;
                list_files(root, directory, &mut all)
                    .map_err(|error| Error::fatal(format!("cannot list {}: {error}", path.display())))?
            }
            Self::WriteOnly(store) => {
                let listed = |file| {
                    Listed::new(
                        Path::new(directory).join::<String>(file).to_string_lossy().into_owned(),
                        String::new(),
                    )
                };
                all.extend(store.list(directory).await?.into_iter().map(listed));
            }
            Self::Objects(store) | Self::Azure(store) => {
                let prefix =
                    Key::parse(directory).map_err(|error| Error::config(format!("{directory}: {error}")))?;
                let mut objects = store.list(Some(&prefix));
                while let Some(object) = poll_fn(|context| objects.as_mut().poll_next(context)).await {
                    let object = object.map_err(|error| failed(&format!("list {directory}/"), &error))?;
                    let (version, may_be_directory) = (object_version(&object), object.size == 0);
                    all.push(Listed { name: object.location.into(), version, may_be_directory });
                }
            }
        }
        Ok(all)
    }

    /// Returns the content as a file, or `None` if the object no longer has this version.
    pub(crate) async fn download(&self, Listed { name, version, .. }: &Listed) -> Result<Option<Download>> {
        let local = |error: std::io::Error| Error::fatal(format!("cannot read {name}: {error}"));
        match self {
            Self::Folder(root) => match File::open(allowed(root, name)?) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
                file => {
                    let file = file.map_err(local)?;
                    let is_current = file_version(&file.metadata().map_err(local)?) == *version;
                    Ok(is_current.then_some(Download { file, encoding: String::new() }))
                }
            },
            Self::WriteOnly(_) => Err(Error::fatal("files in this store cannot be read")),
            Self::Objects(store) | Self::Azure(store) => {
                let remote = |error| failed(&format!("read {name}"), &error);
                let object = match store.get_opts(&object_key(name)?, GetOptions::default()).await {
                    Ok(object) if object_version(&object.meta) == *version => object,
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => return Ok(None),
                    Err(error) => return Err(remote(error)),
                };

                let encoding = object.attributes.get(&object_store::Attribute::ContentEncoding);
                let encoding = encoding.map_or("", AsRef::as_ref).to_owned();
                let mut chunks = object.into_stream();
                let mut file = tempfile::tempfile().map_err(local)?;
                while let Some(chunk) = poll_fn(|context| chunks.as_mut().poll_next(context)).await {
                    file.write_all(&chunk.map_err(remote)?).map_err(local)?;
                }
                file.rewind().map(|()| Some(Download { file, encoding })).map_err(local)
            }
        }
    }

    /// Deletes an object, if it exists.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        match self {
            Self::Folder(folder) => {
                let path = allowed(folder, name)?;
                match std::fs::remove_file(&path)
                    .and_then(|()| File::open(path.parent().unwrap_or(folder))?.sync_all())
                {
                    Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                        Err(Error::fatal(format!("cannot delete {name}: {error}")))
                    }
                    _ => Ok(()),
                }
            }
            Self::WriteOnly(store) => store.delete(name).await,
            Self::Objects(store) | Self::Azure(store) => match store.delete(&object_key(name)?).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(failed(&format!("delete {name}"), &error)),
            },
        }
    }

    /// Stores an object atomically, replacing any with this name.
    pub(crate) async fn put(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        self.upload(&Upload::new(name, bytes)).await
    }

    /// Like [`Self::put`], with tags and a label.
    pub(crate) async fn upload(&self, upload: &Upload) -> Result<()> {
        let name = &upload.name;
        match self {
            Self::Folder(folder) => {
                let file = allowed(folder, name)?;
                let part = allowed(folder, &format!("{name}.part"))?;
                write(&file, &part, upload, |part, file| std::fs::rename(part, file)).map_err(|error| {
                    let text = format!("cannot store {name}: {error}");
                    match error.kind() {
                        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                            Error::retriable(text)
                        }
                        _ => Error::fatal(text),
                    }
                })
            }
            Self::WriteOnly(store) => store
                .put(name, upload.bytes.to_vec())
                .await
                .map_err(|error| error.within(format!("cannot store {name}"))),
            Self::Objects(store) | Self::Azure(store) => {
                let key = self.key_to_write(name)?;
                let stored = store
                    .put_opts(&key, upload.bytes.clone().into(), upload.options(PutMode::Overwrite))
                    .await;
                stored.map(drop).map_err(|error| failed(&format!("store {name}"), &error))
            }
        }
    }

    fn key_to_write(&self, name: &str) -> Result<Key> {
        if matches!(self, Self::Azure(_)) && name.contains('\\') {
            return Err(Error::fatal(format!(
                "cannot store {name}: Azure reads a backslash as a slash, so this could replace another blob"
            )));
        }
        object_key(name)
    }
}

fn object_key(name: &str) -> Result<Key> {
    Key::parse(name).map_err(|error| Error::fatal(format!("{name}: {error}")))
}

pub(crate) fn directory_of(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// Returns the path of an object in a directory, if connectors may use it.
fn allowed(folder: &Path, name: &str) -> Result<PathBuf> {
    let path = folder.join(name);
    path_policy::check(&path).map(|()| path)
}

/// Returns an object's ETag, or else its size and time. Quotes are removed, because stores differ in whether listings
/// have them.
fn object_version(object: &ObjectMeta) -> String {
    let tag = object.e_tag.as_deref().map(|tag| tag.trim_matches('"').to_owned());
    tag.unwrap_or_else(|| format!("{}-{}", object.size, object.last_modified.timestamp()))
}

fn file_version(metadata: &Metadata) -> String {
    format!("{}-{}.{}", metadata.len(), metadata.mtime(), metadata.mtime_nsec())
}

/// Adds the files below a directory to `all`. A file that is still being written, or that vanishes meanwhile, is left
/// out.
fn list_files(root: &Path, directory: &str, all: &mut Vec<Listed>) -> std::io::Result<()> {
    let entries = match std::fs::read_dir(root.join(directory)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && root.is_dir() => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = Path::new(directory).join(entry.file_name()).to_string_lossy().into_owned();
        if entry.file_type()?.is_dir() {
            list_files(root, &name, all)?;
        } else if !name.ends_with(".part") {
            let metadata = std::fs::metadata(entry.path()).ok().filter(Metadata::is_file);
            all.extend(metadata.map(|metadata| Listed::new(name, file_version(&metadata))));
        }
    }
    Ok(())
}

pub(crate) fn check_bucket(validation: &mut Validation) {
    let given = |name: &str| validation.value(name).unwrap_or_default();
    if given("s3.bucket.name").is_empty() && !given("store.url").starts_with("file:") {
        validation.error(
            "s3.bucket.name",
            "Missing required configuration \"s3.bucket.name\" which has no default value.",
        );
    }
}

/// Writes a file atomically and durably, so that a partial file is never visible, even after a power failure.
/// `publish` gives the complete temporary file `part` its final name.
fn write(
    file: &Path,
    part: &Path,
    upload: &Upload,
    publish: fn(&Path, &Path) -> std::io::Result<()>,
) -> std::io::Result<()> {
    let folder = file.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(folder)?;
    check_spelling(folder, part)?;
    check_spelling(folder, file)?;

    let mut open = File::create(part)?;
    open.write_all(&upload.bytes)?;
    if let Some(label) = &upload.label {
        conditional::set_label(&open, label)?;
    }
    open.sync_all()?;

    publish(part, file)?;
    File::open(folder)?.sync_all()
}

/// Fails if a file system that ignores case would replace another object with this one.
fn check_spelling(folder: &Path, file: &Path) -> std::io::Result<()> {
    let name = file.file_name().unwrap_or_default();
    // On a file system that respects case, the upper-case and lower-case names hardly ever both exist, which saves the
    // listing.
    let spellings = [name.to_owned(), name.to_ascii_uppercase(), name.to_ascii_lowercase()];
    if spellings.iter().all(|spelling| folder.join(spelling).exists())
        && !std::fs::read_dir(folder)?.flatten().any(|entry| entry.file_name() == name)
    {
        return Err(std::io::Error::other(
            "the file system ignores letter case, and has a file whose name differs only in case",
        ));
    }
    Ok(())
}

/// Opens the store that the configuration names. `algorithm` and `key` are those of server-side encryption, `acl` is
/// the canned ACL of new objects, and an empty string means unset. `role` replaces the role in `config`.
pub(crate) fn open(config: &Config, Extras { algorithm, key, acl, role }: Extras<'_>) -> Result<Store> {
    // The ACL `private` is S3's default. It is not sent, because a bucket whose ACLs are disabled may refuse the
    // header.
    let acl = Some(acl).filter(|acl| !matches!(*acl, "" | "private"));

    let address = config.string("store.url");
    if let Some(folder) = Store::local(address) {
        if !algorithm.is_empty() {
            return Err(Error::config(
                "a local directory has no server-side encryption (s3.ssea.name, aws.s3.sse.algorithm)",
            ));
        }
        if acl.is_some() {
            return Err(Error::config("a local directory has no ACLs (s3.acl.canned)"));
        }
        return Ok(folder);
    }

    let bucket = config.string("s3.bucket.name");
    if bucket.is_empty() {
        return Err(Error::config("s3.bucket.name is not set"));
    }
    let mut options = S3Options::new(bucket);
    options.endpoint = Some(address.to_owned()).filter(|address| !address.is_empty());
    options.is_virtual_hosted = !config.boolean("s3.path.style.access.enabled");
    options.access_key =
        AccessKey::parse(config.string("aws.access.key.id"), config.string("aws.secret.access.key"), "")
            .map_err(unusable)?;
    if let Some(proxy) = config.optional("s3.proxy.url").filter(|proxy| !proxy.is_empty()) {
        let login = (config.string("s3.proxy.user"), config.string("s3.proxy.password"));
        options.client =
            Some(super::http::client(super::tls::with_stores(Properties::new())?, proxy, login)?);
    }

    let [arn, session, external_id] = ["arn", "session.name", "external.id"]
        .map(|name| config.string(&format!("s3.credentials.provider.sts.role.{name}")));
    let role = role.unwrap_or(Role { arn, session, external_id, endpoint: "", seconds: 3600 });
    let builder = options.clone().builder().map_err(unusable)?.with_region(config.string("s3.region"));
    let mut builder = role.assume(builder, options.client)?;

    if !key.is_empty() {
        if algorithm != "aws:kms" {
            return Err(Error::config("s3.sse.kms.key.id needs s3.ssea.name=aws:kms"));
        }
        builder = builder.with_sse_kms_encryption(key);
    } else if !algorithm.is_empty() {
        builder = builder
            .with_config("aws_server_side_encryption".parse().expect("object_store has this key"), algorithm);
    }

    if let Some(acl) = acl {
        builder = with_canned_acl(builder, acl)?;
    }
    Store::s3(builder)
}

/// Sends a canned ACL with every request.
fn with_canned_acl(builder: AmazonS3Builder, acl: &str) -> Result<AmazonS3Builder> {
    let headers =
        HeaderMap::from_iter([(HeaderName::from_static("x-amz-acl"), acl.parse().map_err(unusable)?)]);
    let mut options = ClientOptions::new().with_default_headers(headers);

    // The new client options replace the builder's, so the options that it may have are carried over.
    for name in [ClientConfigKey::AllowHttp, ClientConfigKey::Timeout] {
        if let Some(value) = builder.get_config_value(&AmazonS3ConfigKey::Client(name)) {
            options = options.with_config(name, value);
        }
    }
    Ok(builder.with_client_options(options))
}

pub(crate) fn unusable(error: impl std::fmt::Display) -> Error {
    Error::config(format!("the store cannot be used: {error}"))
}

/// Classifies a store error. Denied access and a missing bucket are not retriable.
fn failed(what: &str, error: &object_store::Error) -> Error {
    let text = format!("cannot {what}: {error}");
    match error {
        object_store::Error::NotFound { .. }
        | object_store::Error::PermissionDenied { .. }
        | object_store::Error::Unauthenticated { .. }
        | object_store::Error::InvalidPath { .. } => Error::fatal(text),
        _ => Error::retriable(text),
    }
}
