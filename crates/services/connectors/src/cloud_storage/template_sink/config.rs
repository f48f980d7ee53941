//! The settings, with the names of Aiven's connector.

use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{Error, Result};

use crate::common::aws::Role;
use crate::common::config_keys::{joined, key};
use crate::common::object_sink::Backend;
use crate::common::object_storage::{self, Extras, Store};

const S3: &[ConfigKey] = &[
    key("aws.s3.bucket.name", Type::String, "The bucket.").default(""),
    key("aws.s3.region", Type::String, "The bucket's region.").default("us-east-1"),
    key(
        "aws.s3.endpoint",
        Type::String,
        "An S3-compatible endpoint, https://host:port, or a local directory, file:///data/lake.",
    )
    .default(""),
    key("aws.access.key.id", Type::Password, "The access key id; taken from the environment if unset.")
        .default(""),
    key("aws.secret.access.key", Type::Password, "The secret access key.").default(""),
    key("aws.sts.role.arn", Type::String, "An IAM role to assume.").default(""),
    key("aws.sts.role.session.name", Type::String, "The role's session name.").default(""),
    key("aws.sts.role.external.id", Type::String, "The role's external id.").default(""),
    key("aws.sts.role.session.duration", Type::Int, "The seconds for which its credentials last.")
        .default("3600")
        .validator(Validator::Between(900, 43_200)),
    key("aws.sts.config.endpoint", Type::String, "The STS endpoint; by default the region's.").default(""),
    key("aws.s3.sse.algorithm", Type::String, "Server-side encryption.")
        .default("")
        .validator(Validator::OneOf(&["", "AES256", "aws:kms", "aws:kms:dsse"])),
    key(
        "aws.s3.prefix",
        Type::String,
        "The same for the default template, whose offset then has leading zeros.",
    )
    .default(""),
    COMPRESSION.default("gzip"),
];

pub(crate) const COMPRESSION: ConfigKey = key(
    "file.compression.type",
    Type::String,
    "The compression of objects, or of the columns of Parquet files.",
)
.default("none")
.validator(Validator::OneOfAnyCase(&["none", "gzip", "snappy", "zstd"]));

/// The settings for all stores.
pub(crate) const FILES: &[ConfigKey] = &[
    key("file.name.template", Type::String, "The names of objects: with {{topic}}, {{partition}}, {{start_offset}} and optionally {{timestamp:unit=yyyy}}, MM, dd or HH; or with {{key}} for the last record of each key. \
         {{partition:padding=true}} and {{start_offset:padding=true}} have leading zeros. The default is {{topic}}-{{partition}}-{{start_offset}} with the extension of the compression.").null(),
    key("file.name.prefix", Type::String, "Text before each name.").default(""),
    key("file.name.timestamp.timezone", Type::String, "The time zone of {{timestamp}}.").default("UTC"),
    key("file.name.timestamp.source", Type::String, "Whether {{timestamp}} is the current time or the record's.").default("wallclock").validator(Validator::OneOfAnyCase(&["wallclock", "event"])),
    key("file.max.records", Type::Int, "Maximum number of records per object; 0 for no limit.").default("0").validator(Validator::AtLeast(0)),
    key("format.output.type", Type::String, "The format of objects.").default("csv").validator(Validator::OneOfAnyCase(&["csv", "json", "jsonl", "avro", "parquet"])),
    key("format.output.fields", Type::List, "The parts of each record to write.").default("value").validator(Validator::OneOf(&["key", "value", "offset", "timestamp", "headers"])),
    key("format.output.fields.value.encoding", Type::String, "The encoding of values in CSV.").default("base64").validator(Validator::OneOfAnyCase(&["base64", "none"])),
    key("format.output.envelope", Type::Boolean, "Whether a single part is wrapped in an object with its name.").default("true"),
];

/// Defines the older names of settings (`OLDER`), and which current name replaces each (`RENAMED`).
macro_rules! older {
    ($($old:literal => $new:literal, $kind:ident;)*) => {
        const OLDER: &[ConfigKey] = &[$(key($old, Type::$kind, concat!("An older name of ", $new, ".")).null()),*];
        const RENAMED: &[(&str, &str)] = &[$(($old, $new)),*];
    };
}

older! {
    "aws_s3_bucket" => "aws.s3.bucket.name", String;
    "aws_s3_region" => "aws.s3.region", String;
    "aws_s3_endpoint" => "aws.s3.endpoint", String;
    "aws_s3_prefix" => "aws.s3.prefix", String;
    "aws_access_key_id" => "aws.access.key.id", Password;
    "aws_secret_access_key" => "aws.secret.access.key", Password;
    "output_compression" => "file.compression.type", String;
    "output_fields" => "format.output.fields", String;
    "timestamp.timezone" => "file.name.timestamp.timezone", String;
    "timestamp.source" => "file.name.timestamp.source", String;
}

pub(super) const KEYS: &[ConfigKey] = joined!(S3, FILES, OLDER);

/// Reads the settings, with the older names replaced.
pub(super) fn parse(backend: &Backend, properties: &Properties) -> Result<Config> {
    let properties = backend.own_settings(properties);
    let mut renamed = properties.clone();
    for (old, new) in RENAMED {
        if let Some(value) = properties.get(*old) {
            renamed.entry((*new).to_owned()).or_insert_with(|| value.clone());
        }
    }
    Config::parse(&[S3, backend.keys], &renamed)
}

pub(super) fn validate_store(validation: &mut Validation) {
    if let Ok(config) = parse(&super::S3, validation.properties())
        && let Err(error) = check_store(&config)
    {
        validation.error("aws.s3.bucket.name", error.to_string());
    }
}

fn check_store(config: &Config) -> Result<()> {
    if config.string("aws.s3.bucket.name").is_empty()
        && !config.string("aws.s3.endpoint").starts_with("file:")
    {
        return Err(Error::config(
            "Missing required configuration \"aws.s3.bucket.name\" which has no default value.",
        ));
    }
    Ok(())
}

/// Opens the store, by translating Aiven's settings to those of the shared S3 client.
pub(super) fn store(config: &Config) -> Result<Store> {
    check_store(config)?;

    let names = [
        ("aws.s3.bucket.name", "s3.bucket.name"),
        ("aws.s3.region", "s3.region"),
        ("aws.s3.endpoint", "store.url"),
        ("aws.access.key.id", "aws.access.key.id"),
        ("aws.secret.access.key", "aws.secret.access.key"),
    ];
    let properties = names.map(|(own, common)| (common.to_owned(), config.string(own).to_owned())).into();

    let [arn, session, external_id, endpoint] =
        ["role.arn", "role.session.name", "role.external.id", "config.endpoint"]
            .map(|name| config.string(&format!("aws.sts.{name}")));
    let role = Role {
        arn,
        session,
        external_id,
        endpoint,
        seconds: config.size("aws.sts.role.session.duration") as u64,
    };

    object_storage::open(
        &Config::parse(&[object_storage::KEYS], &properties)?,
        Extras { algorithm: config.string("aws.s3.sse.algorithm"), role: Some(role), ..Extras::default() },
    )
}
