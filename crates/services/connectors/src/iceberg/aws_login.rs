//! The settings for catalogs that need signed requests, such as AWS Glue and S3 Tables, and for an assumed role.

use connect::config::{ConfigKey, Type, Validator};
use connect::{Config, Error, Result};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use service_runtime::object_stores::{AccessKey, S3Options};

use crate::common::aws::{Role, Signer};
use crate::common::config_keys::key;
use crate::common::object_storage::unusable;

pub(super) const KEYS: &[ConfigKey] = &[
    key("iceberg.catalog.rest.sigv4-enabled", Type::Boolean, "Whether requests to the catalog are signed.")
        .default("false"),
    key("iceberg.catalog.rest.auth.type", Type::String, "The same, if it is sigv4.").null(),
    key("iceberg.catalog.rest.signing-name", Type::String, "The service, such as glue or s3tables.")
        .default("execute-api"),
    key("iceberg.catalog.rest.signing-region", Type::String, "The catalog's region.").null(),
    key(
        "iceberg.catalog.rest.access-key-id",
        Type::Password,
        "The key id for the catalog; by default the worker's.",
    )
    .null(),
    key("iceberg.catalog.rest.secret-access-key", Type::Password, "Its secret.").null(),
    key("iceberg.catalog.rest.session-token", Type::Password, "Its session token.").null(),
    key(
        "iceberg.catalog.client.assume-role.arn",
        Type::String,
        "An IAM role for S3 and for signed requests.",
    )
    .null(),
    key("iceberg.catalog.client.assume-role.session-name", Type::String, "The role's session name.").null(),
    key("iceberg.catalog.client.assume-role.external-id", Type::String, "The role's external id.").null(),
    key("iceberg.catalog.client.assume-role.region", Type::String, "The region, if no other is set.").null(),
    key("iceberg.catalog.client.assume-role.timeout-sec", Type::Int, "How long its credentials last.")
        .default("3600")
        .validator(Validator::Between(900, 43_200)),
];

fn setting<'a>(config: &'a Config, name: &str) -> &'a str {
    config.string(&format!("iceberg.catalog.{name}"))
}

/// Returns the first AWS region that the settings name. This is the default for the catalog and for buckets.
pub(super) fn region(config: &Config) -> Option<&str> {
    let regions = ["rest.signing-region", "client.region", "client.assume-role.region"];
    regions.into_iter().map(|name| setting(config, name)).find(|region| !region.is_empty())
}

pub(super) fn assume_role(config: &Config, s3: AmazonS3Builder) -> Result<AmazonS3Builder> {
    let [arn, session, external_id] = ["arn", "session-name", "external-id"]
        .map(|name| setting(config, &format!("client.assume-role.{name}")));
    let seconds = config.size("iceberg.catalog.client.assume-role.timeout-sec") as u64;
    Role { arn, session, external_id, endpoint: "", seconds }.assume(s3, None)
}

/// Returns the SigV4 signer for requests to the catalog, or `None` if the settings ask for no signatures.
pub(super) fn signer(config: &Config) -> Result<Option<Signer>> {
    let kind = setting(config, "rest.auth.type").to_ascii_lowercase();
    if !["", "none", "oauth2", "sigv4"].contains(&&*kind) {
        tracing::warn!("iceberg.catalog.rest.auth.type={kind} has no effect");
    }
    if kind != "sigv4" && !config.boolean("iceberg.catalog.rest.sigv4-enabled") {
        return Ok(None);
    }

    let [id, secret, token] = ["rest.access-key-id", "rest.secret-access-key", "rest.session-token"]
        .map(|name| setting(config, name));
    let mut options = S3Options::new("unused");
    options.access_key = AccessKey::parse(id, secret, token).map_err(unusable)?;
    let mut s3 = options.builder().map_err(unusable)?;
    if let Some(region) = region(config) {
        s3 = s3.with_region(region);
    }
    if s3.get_config_value(&AmazonS3ConfigKey::Region).is_none() {
        return Err(Error::config("signed requests need iceberg.catalog.rest.signing-region"));
    }

    Signer::new(assume_role(config, s3)?, setting(config, "rest.signing-name")).map(Some)
}
