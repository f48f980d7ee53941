//! The settings of tiered storage under `rsm.config.` and `rlmm.config.`, with the names of Aiven's plugin and of Apache Kafka.

mod clouds;

use std::fmt;
use std::str::FromStr;

pub use self::clouds::{Azure, Gcs};
use super::error::ConfigError;
use super::kinds::Password;
use super::properties::Properties;
use super::tables::BrokerConfig;
use crate::ids::{LeaderEpoch, ProducerId, TopicId};

/// The topic that lists the remote segments.
pub const METADATA_TOPIC: &str = "__remote_log_metadata";
/// The topic config that marks a topic as being restored; see [`Restore`].
pub const RESTORE: &str = "ottla.remote.restore";
/// The environment variable with the URL of the HTTP proxy for all object stores.
pub const PROXY_VARIABLE: &str = "OTTLA_STORE_PROXY";

const MIB: u64 = 1 << 20;
const BUCKETS: [&str; 3] = ["storage.s3.bucket.name", clouds::GCS_BUCKET, clouds::AZURE_CONTAINER];

/// Everything that a broker needs to use the store.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct RemoteSettings {
    /// Where the objects are.
    pub backend: Backend,
    /// The prefix of every object key.
    pub key_prefix: String,
    /// The unit of downloads, checksums and the cache.
    pub chunk_size: u64,
    /// The size of an upload's parts.
    pub part_size: u64,
    /// The memory for downloaded chunks and indexes.
    pub cache_size: u64,
    /// How long an unused chunk stays cached.
    pub cache_retention_ms: i64,
    /// How far ahead of a reader chunks are downloaded.
    pub prefetch_size: u64,
    /// The deadline of each request to the store.
    pub call_timeout_ms: u64,
    /// How old an object without an owner must be before it is deleted.
    pub orphan_grace_ms: i64,
    /// How the metadata topic is created.
    pub metadata_topic: MetadataTopic,
    /// A warning for each setting that has no effect.
    pub warnings: Vec<String>,
}

/// A remote storage backend.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Backend {
    /// A directory that all brokers share.
    Directory(String),
    /// A bucket of S3, or of a store with its API.
    S3(Box<S3>),
    /// A bucket of Google Cloud Storage.
    Gcs(Box<Gcs>),
    /// A container of Azure Blob Storage.
    Azure(Box<Azure>),
}

impl Backend {
    /// Selects another bucket, container or directory of the same store.
    pub fn set_bucket(&mut self, name: &str) {
        name.clone_into(match self {
            Self::Directory(root) => root,
            Self::S3(s3) => &mut s3.bucket,
            Self::Gcs(gcs) => &mut gcs.bucket,
            Self::Azure(azure) => &mut azure.container,
        });
    }
}

/// The connection settings of a bucket. Fields that are `None` come from the `AWS_*` variables or the
/// instance's role.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct S3 {
    /// The bucket's name.
    pub bucket: String,
    /// The bucket's region.
    pub region: Option<String>,
    /// The URL of a store other than AWS.
    pub endpoint: Option<String>,
    /// Whether the bucket is named in the path and not in the host name.
    pub is_path_style: bool,
    /// Whether `is_path_style` was set explicitly, instead of being the default.
    pub is_style_configured: bool,
    /// The access key id and its secret.
    pub keys: Option<(String, Password)>,
    /// The token of temporary keys.
    pub session_token: Option<Password>,
    /// The storage class of segment objects.
    pub storage_class: Option<String>,
}

/// The creation settings of [`METADATA_TOPIC`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MetadataTopic {
    /// The topic's partition count.
    pub partitions: i32,
    /// The topic's replication factor.
    pub replication_factor: i16,
    /// The topic's `min.insync.replicas`.
    pub min_in_sync: i16,
    /// The topic's `retention.ms`.
    pub retention_ms: i64,
}

/// The value of [`RESTORE`], as `TOPIC_ID:LEADER_EPOCH:PRODUCER_ID`. A restored topic is created with the id under
/// which its objects are stored, and continues above the leader epochs and producer ids in their records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restore {
    /// The topic's id.
    pub topic_id: TopicId,
    /// The first leader epoch of the topic's partitions.
    pub leader_epoch: LeaderEpoch,
    /// The least producer id that the cluster may assign.
    pub producer_id: ProducerId,
}

/// The settings under one prefix that were not read yet. Reading a setting removes it, so those that remain at the end
/// have no effect.
struct UnreadSettings<'a> {
    prefix: &'a str,
    settings: Properties,
}

impl RemoteSettings {
    /// Reads the settings from a broker's properties.
    ///
    /// # Errors
    /// If a setting is missing or invalid, or asks for something that Ottla cannot do.
    pub fn parse(broker: &BrokerConfig, properties: &Properties) -> Result<Self, ConfigError> {
        let mut store = UnreadSettings::new(&broker.remote_log_storage_manager_impl_prefix, properties);
        let mut topic = UnreadSettings::new(&broker.remote_log_metadata_manager_impl_prefix, properties);
        let mut warnings = Vec::new();

        check_plugin_classes(broker, &mut warnings)?;
        check_unsupported_options(&mut store)?;

        let key_prefix = store.text("key.prefix").unwrap_or_default();

        // The text after the last slash is not a folder, and may be empty.
        if key_prefix.rsplit('/').skip(1).any(|folder| matches!(folder, "" | "." | "..")) {
            return Err(store.invalid("key.prefix", &key_prefix, "a folder in it is empty, . or .."));
        }

        let chunk_size = store.number("chunk.size", 64..=1 << 30)?.unwrap_or(4 * MIB);

        // A cache size of -1 asks for an unbounded cache. It is the only allowed value that fails the conversion to
        // `u64`.
        let cache_size = store.number("fetch.chunk.cache.size", -1..=i64::MAX)?.map(u64::try_from);
        if matches!(cache_size, Some(Err(_))) {
            warnings.push(format!(
                "{}fetch.chunk.cache.size: the cache is always bounded, and has its default size",
                store.prefix
            ));
        }

        // The cache holds at least four chunks, which is the default read-ahead.
        let cache_size = cache_size.and_then(Result::ok).unwrap_or(256 * MIB).max(4 * chunk_size);
        let is_on_disk = store.text("fetch.chunk.cache.class").is_some_and(|class| class.contains("Disk"));
        if is_on_disk {
            warnings.push(format!("{}fetch.chunk.cache.class: Ottla caches chunks in memory, and at most 256 MiB in place of a disk cache", store.prefix));
        }

        let metadata_topic = metadata_topic(&mut topic, broker)?;

        for name in ["storage.proxy.host", "proxy.host"] {
            if store.text(name).is_some() {
                warnings.push(format!(
                    "{}{name} has no effect: set {PROXY_VARIABLE} to the URL of an HTTP proxy",
                    store.prefix
                ));
            }
        }

        let backend = backend(&mut store)?;

        // Each store has its own name for the size of an upload's parts. S3 accepts no part below 5 MiB, except the
        // last.
        let (part_size_name, least) = match backend {
            Backend::Azure(_) => ("storage.azure.upload.block.size", 100 << 10),
            _ => ("storage.s3.multipart.upload.part.size", 5 * MIB),
        };
        let mut settings = Self {
            backend,
            key_prefix,
            chunk_size,
            part_size: store.number(part_size_name, least..=1 << 30)?.unwrap_or(8 * MIB),
            cache_size: if is_on_disk { cache_size.min((256 * MIB).max(4 * chunk_size)) } else { cache_size },
            cache_retention_ms: store
                .number("fetch.chunk.cache.retention.ms", -1..=i64::MAX)?
                .unwrap_or(600_000),
            prefetch_size: store
                .number("fetch.chunk.cache.prefetch.max.size", 0..=1 << 32)?
                .unwrap_or(4 * chunk_size),
            call_timeout_ms: store.number("storage.s3.api.call.timeout", 1..=86_400_000)?.unwrap_or(60_000),
            orphan_grace_ms: store.number("orphan.grace.ms", 1..=i64::MAX)?.unwrap_or(6 * 3_600_000),
            metadata_topic,
            warnings,
        };

        // Reading a setting removes it, so the settings that remain are those that nothing has used.
        let unread = [&store, &topic].into_iter().flat_map(|unread| {
            unread.settings.keys().map(|name| format!("{}{name} has no effect", unread.prefix))
        });
        settings.warnings.extend(unread);
        Ok(settings)
    }
}

/// Checks that the configured plugins are ones whose work Ottla does itself.
fn check_plugin_classes(broker: &BrokerConfig, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    match broker.remote_log_storage_manager_class_name.as_deref() {
        None | Some("io.aiven.kafka.tieredstorage.RemoteStorageManager") => {}
        Some(class) if class.ends_with(".LocalTieredStorage") => {
            warnings.push("LocalTieredStorage: Ottla uses its directory, but does not read the files that Apache Kafka put there".to_owned());
        }
        Some(class) => {
            return Err(ConfigError::invalid(
                "remote.log.storage.manager.class.name",
                class,
                "Ottla loads no Java classes; remove it, and see the manual on tiered storage",
            ));
        }
    }

    let class = &broker.remote_log_metadata_manager_class_name;
    if !class.ends_with(".TopicBasedRemoteLogMetadataManager") {
        return Err(ConfigError::invalid(
            "remote.log.metadata.manager.class.name",
            class,
            "only the topic-based manager is supported",
        ));
    }
    Ok(())
}

/// Refuses the options of Aiven's plugin for which Ottla supports only one value, if they have another.
fn check_unsupported_options(store: &mut UnreadSettings<'_>) -> Result<(), ConfigError> {
    for (name, supported) in [
        ("compression.enabled", "false"),
        ("encryption.enabled", "false"),
        ("segment.format", "kafka"),
        ("storage.aws.certificate.check.enabled", "true"),
    ] {
        if let Some(value) = store.text(name).filter(|value| !value.eq_ignore_ascii_case(supported)) {
            return Err(store.invalid(name, &value, format!("only {supported} is supported")));
        }
    }
    Ok(())
}

/// Reads the settings of the metadata topic. The replication factor defaults to that of the offsets topic.
fn metadata_topic(
    topic: &mut UnreadSettings<'_>,
    broker: &BrokerConfig,
) -> Result<MetadataTopic, ConfigError> {
    let replication_factor = topic
        .number("remote.log.metadata.topic.replication.factor", 1..=i16::MAX)?
        .unwrap_or(broker.offsets_topic_replication_factor);
    Ok(MetadataTopic {
        partitions: topic.number("remote.log.metadata.topic.num.partitions", 1..=i32::MAX)?.unwrap_or(50),
        replication_factor,
        min_in_sync: topic
            .number("remote.log.metadata.topic.min.isr", 1..=i16::MAX)?
            .unwrap_or(replication_factor.min(2)),
        retention_ms: topic.number("remote.log.metadata.topic.retention.ms", -1..=i64::MAX)?.unwrap_or(-1),
    })
}

/// Reads the backend that `storage.backend.class` names, or else the one whose bucket is set, or else a directory.
fn backend(store: &mut UnreadSettings<'_>) -> Result<Backend, ConfigError> {
    let class = store.text("storage.backend.class");
    let is_s3 = match class.as_deref().map(|class| class.rsplit('.').next().unwrap_or(class)) {
        Some("GcsStorage") => return clouds::gcs(store),
        Some("AzureBlobStorage") => return clouds::azure(store),
        None if let [first, second, ..] =
            BUCKETS.into_iter().filter(|name| store.settings.contains_key(*name)).collect::<Vec<_>>()[..] =>
        {
            return Err(ConfigError::Rule(format!(
                "{0}{first} and {0}{second} name two stores.",
                store.prefix
            )));
        }
        None if store.settings.contains_key(clouds::GCS_BUCKET) => return clouds::gcs(store),
        None if store.settings.contains_key(clouds::AZURE_CONTAINER) => return clouds::azure(store),
        None => store.settings.contains_key("storage.s3.bucket.name"),
        Some("S3Storage") => true,
        Some("FileSystemStorage") => false,
        Some(other) => {
            return Err(store.invalid(
                "storage.backend.class",
                other,
                "only S3Storage, GcsStorage, AzureBlobStorage and FileSystemStorage are supported",
            ));
        }
    };
    if is_s3 { s3(store) } else { directory(store) }
}

fn directory(store: &mut UnreadSettings<'_>) -> Result<Backend, ConfigError> {
    let prefix = store.prefix;
    let missing = || {
        ConfigError::Rule(format!(
            "Tiered storage needs a store: set {prefix}storage.s3.bucket.name for a bucket, or {prefix}storage.root for a directory."
        ))
    };
    store.text("storage.root").or_else(|| store.text("dir")).map(Backend::Directory).ok_or_else(missing)
}

/// Reads the settings of an S3 bucket, and removes them from `store`.
fn s3(store: &mut UnreadSettings<'_>) -> Result<Backend, ConfigError> {
    let prefix = store.prefix;
    if let Some(file) = store.text("storage.aws.credentials.file") {
        return Err(store.invalid(
            "storage.aws.credentials.file",
            &file,
            "set the keys directly, or with a config provider",
        ));
    }
    let keys = match (store.text("storage.aws.access.key.id"), store.text("storage.aws.secret.access.key")) {
        (Some(id), Some(secret)) => Some((id, Password::new(secret))),
        (None, None) => None,
        _ => {
            return Err(ConfigError::Rule(format!(
                "{prefix}storage.aws.access.key.id and {prefix}storage.aws.secret.access.key must be set together."
            )));
        }
    };

    let endpoint = store.text("storage.s3.endpoint.url");
    if let Some(url) =
        endpoint.as_ref().filter(|url| !url.starts_with("http://") && !url.starts_with("https://"))
    {
        return Err(store.invalid("storage.s3.endpoint.url", url, "it must begin with http:// or https://"));
    }

    // Path style puts the bucket in the URL's path instead of its host name. It is the default for a custom endpoint.
    let path_style = store.boolean("storage.s3.path.style.access.enabled")?;
    let is_path_style = path_style.unwrap_or(endpoint.is_some());
    Ok(Backend::S3(Box::new(S3 {
        bucket: store.required("storage.s3.bucket.name")?,
        region: store.text("storage.s3.region"),
        endpoint,
        is_path_style,
        is_style_configured: path_style.is_some(),
        keys,
        session_token: store.text("storage.aws.session.token").map(Password::new),

        // STANDARD is the default class of S3, so it need not be named in a request.
        storage_class: store.text("storage.s3.storage.class").filter(|class| class != "STANDARD"),
    })))
}

impl<'a> UnreadSettings<'a> {
    fn new(prefix: &'a str, properties: &Properties) -> Self {
        let own = properties.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(prefix)?.to_owned(), value.trim().to_owned()))
        });
        Self { prefix, settings: own.collect() }
    }

    /// Takes a setting's value. An empty value counts as not set.
    fn text(&mut self, name: &str) -> Option<String> {
        self.settings.remove(name).filter(|value| !value.is_empty())
    }

    fn required(&mut self, name: &str) -> Result<String, ConfigError> {
        self.text(name).ok_or_else(|| ConfigError::Missing { name: format!("{}{name}", self.prefix) })
    }

    fn boolean(&mut self, name: &str) -> Result<Option<bool>, ConfigError> {
        let Some(text) = self.text(name) else { return Ok(None) };
        text.to_lowercase()
            .parse()
            .map(Some)
            .map_err(|_| self.invalid(name, &text, "Expected value to be either true or false"))
    }

    fn number<T: FromStr + PartialOrd + fmt::Display>(
        &mut self,
        name: &str,
        range: std::ops::RangeInclusive<T>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.map(Some).ok_or_else(|| {
            self.invalid(
                name,
                &text,
                format!("Value must be a number between {} and {}", range.start(), range.end()),
            )
        })
    }

    fn invalid(&self, name: &str, value: &str, why: impl Into<String>) -> ConfigError {
        ConfigError::invalid(&format!("{}{name}", self.prefix), value, why)
    }
}

impl Restore {
    /// The largest leader epoch and producer id that are accepted. Both leave room for further increments.
    const LIMITS: (i32, i64) = (i32::MAX / 2, i64::MAX / 2);

    /// Creates a restore marker.
    pub fn new(topic_id: TopicId, leader_epoch: LeaderEpoch, producer_id: ProducerId) -> Self {
        Self { topic_id, leader_epoch, producer_id }
    }
}

impl fmt::Display for Restore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.topic_id.0, self.leader_epoch.0, self.producer_id.0)
    }
}

impl FromStr for Restore {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let parse = || {
            let [id, epoch, producer] = text.trim().split(':').collect::<Vec<_>>()[..] else { return None };
            let topic_id = id.parse().ok().filter(|id: &crate::uuid::Uuid| !id.is_reserved())?;
            let epoch = epoch.parse().ok().filter(|epoch| (0..=Self::LIMITS.0).contains(epoch))?;
            let producer_id = producer.parse().ok().filter(|id| (0..=Self::LIMITS.1).contains(id))?;
            Some(Self::new(TopicId(topic_id), LeaderEpoch(epoch), ProducerId(producer_id)))
        };
        parse().ok_or_else(|| ConfigError::invalid(RESTORE, text, "only ottla restore sets it"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeConfig;

    fn parse(lines: &str) -> Result<RemoteSettings, String> {
        let given = lines
            .split_whitespace()
            .filter_map(|line| line.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let node = NodeConfig::parse(NodeConfig::without_file("/data", given.collect())).unwrap();
        RemoteSettings::parse(&node.broker, &node.layers.static_broker).map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_for_aivens_plugin_is_understood() {
        let settings = parse(
            "remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager rsm.config.chunk.size=5242880
             rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.s3.S3Storage rsm.config.storage.s3.bucket.name=b
             rsm.config.storage.s3.endpoint.url=http://127.0.0.1:1 rsm.config.storage.aws.access.key.id=id
             rsm.config.storage.aws.secret.access.key=hunter2 rsm.config.fetch.chunk.cache.size=17179869184
             rsm.config.fetch.chunk.cache.class=io.aiven.kafka.tieredstorage.fetch.cache.DiskChunkCache rsm.config.fetch.chunk.cache.path=/c
             rlmm.config.remote.log.metadata.topic.replication.factor=3",
        )
        .unwrap();
        assert!(matches!(&settings.backend, Backend::S3(s3) if s3.bucket == "b" && s3.is_path_style));
        assert_eq!((settings.cache_size, settings.metadata_topic.min_in_sync), (256 * MIB, 2));
        assert_eq!(settings.warnings[1], "rsm.config.fetch.chunk.cache.path has no effect");
        assert!(!format!("{settings:?}").contains("hunter2"));
    }

    #[test]
    fn what_cannot_work_is_refused_by_name() {
        for (lines, expected) in [
            ("", "set rsm.config.storage.s3.bucket.name"),
            ("rsm.config.encryption.enabled=true", "rsm.config.encryption.enabled: only false"),
            ("rsm.config.storage.backend.class=io.aiven.GcsStorage", "rsm.config.storage.gcs.bucket.name"),
            ("rsm.config.storage.gcs.bucket.name=a rsm.config.storage.s3.bucket.name=b", "two stores"),
            (
                "rsm.config.storage.backend.class=io.aiven.OssStorage",
                "only S3Storage, GcsStorage, AzureBlobStorage and FileSystemStorage",
            ),
            (
                "rsm.config.storage.root=/r rsm.config.chunk.size=4M",
                "rsm.config.chunk.size: Value must be a number",
            ),
            ("rsm.config.storage.root=/r rsm.config.key.prefix=../x/", "rsm.config.key.prefix"),
            (
                "rsm.config.storage.s3.bucket.name=b rsm.config.storage.aws.access.key.id=x",
                "must be set together",
            ),
        ] {
            assert!(parse(lines).unwrap_err().contains(expected), "{lines}: {:?}", parse(lines));
        }
    }
}
