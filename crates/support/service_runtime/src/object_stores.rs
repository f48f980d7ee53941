//! S3, Google Cloud Storage and Azure Blob Storage over the HTTP client of all services.
//!
//! Invariant: a setting wins over the environment, and credentials come from one source.

mod azure;
mod credentials;
mod gcs;
mod listing;
mod proxy;
mod transport;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};

pub use azure::azure;
pub use credentials::AccessKey;
pub use gcs::gcs;
use http_server::{Client, Url};
pub use proxy::http_client;
use transport::Connector;

/// The environment variables of the process.
type Variables = BTreeMap<String, String>;

/// Returns whether the settings of an Iceberg sink name Amazon S3 Tables, directly or through Glue. That service expires snapshots
/// and deletes their files itself.
pub fn is_s3_tables_catalog(sink: &BTreeMap<String, String>) -> bool {
    let setting = |name: &str| sink.get(name).map_or("", |value| value.trim());
    let warehouse = setting("iceberg.catalog.warehouse");
    setting("iceberg.catalog.rest.signing-name").eq_ignore_ascii_case("s3tables")
        || warehouse.starts_with("arn:") && warehouse.contains(":s3tables:")
        || warehouse.contains("s3tablescatalog/")
}

/// A bucket and how to reach it. What is not set comes from the `AWS_*` variables.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct S3Options {
    /// The bucket's name.
    pub bucket: String,
    /// The URL of an S3-compatible service, without the bucket.
    pub endpoint: Option<String>,
    /// Whether the bucket is in the host name instead of the path.
    pub is_virtual_hosted: bool,
    /// The credentials.
    pub access_key: Option<AccessKey>,
    /// The HTTP client, such as one with a proxy.
    pub client: Option<Client>,
    /// Whether uploads have no checksum header, which some S3-compatible stores refuse.
    pub omits_checksum: bool,
    /// Whether the role of the container or instance replaces an AWS profile that cannot be used.
    pub skips_unusable_profile: bool,
}

/// Settings or AWS profiles that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(String);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ConfigError {}

impl S3Options {
    /// Creates options for a bucket.
    pub fn new(bucket: impl Into<String>) -> Self {
        Self { bucket: bucket.into(), ..Self::default() }
    }

    /// Returns a builder whose uploads have a checksum, which buckets with Object Lock require.
    ///
    /// # Errors
    /// If the endpoint is invalid, or the AWS profile is missing or has no static keys.
    pub fn builder(self) -> Result<AmazonS3Builder, ConfigError> {
        self.builder_in(variables())
    }

    /// Returns a builder for the bucket. `variables` are those of the environment, which the options override.
    fn builder_in(self, mut variables: Variables) -> Result<AmazonS3Builder, ConfigError> {
        let access_key = match self.access_key {
            Some(own) => Some(own),
            None => match credentials::of_profile(&variables) {
                Err(error) if self.skips_unusable_profile => {
                    tracing::warn!("{error}; using the role of the container or instance");
                    None
                }
                found => found?,
            },
        };

        // A session token from the environment must not mix with a key from the settings or a profile.
        if access_key.is_some() {
            variables = without_token(variables);
        }

        let mut builder = AmazonS3Builder::new();
        if !self.omits_checksum {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        builder = configure(builder, &variables)
            .with_http_connector(Connector(self.client))
            .with_bucket_name(&self.bucket)
            .with_virtual_hosted_style_request(self.is_virtual_hosted);

        if let Some(endpoint) = self.endpoint.or_else(|| builder.get_config_value(&Key::Endpoint)) {
            // `address` puts the bucket into the host name for the virtual-hosted style. An IP address implies the
            // path style.
            let (url, is_virtual_hosted) = address(&endpoint, &self.bucket, self.is_virtual_hosted)?;
            builder = builder
                .with_allow_http(url.starts_with("http://"))
                .with_endpoint(url)
                .with_virtual_hosted_style_request(is_virtual_hosted);
        }

        if let Some(AccessKey { id, secret, token }) = access_key {
            builder = builder.with_access_key_id(id).with_secret_access_key(secret);
            builder = token.into_iter().fold(builder, AmazonS3Builder::with_token);
        }
        Ok(builder)
    }
}

/// Returns the endpoint as object_store expects it, and whether its host names the bucket. As in the AWS SDKs, an IP
/// address implies path style.
fn address(endpoint: &str, bucket: &str, is_virtual_hosted: bool) -> Result<(String, bool), ConfigError> {
    let mut url = endpoint_url("S3", endpoint)?;
    let host = url.host_str().unwrap_or_default().to_owned();
    let is_virtual_hosted = is_virtual_hosted && host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
    if is_virtual_hosted && !host.starts_with(&format!("{bucket}.")) {
        let is_label = |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '-' | '.');
        if !bucket.chars().all(is_label) || url.set_host(Some(&format!("{bucket}.{host}"))).is_err() {
            return Err(ConfigError(format!(
                "the bucket {bucket:?} cannot be part of a host name: enable path-style access"
            )));
        }
    }
    Ok((url.as_str().trim_end_matches('/').to_owned(), is_virtual_hosted))
}

fn endpoint_url(store: &str, endpoint: &str) -> Result<Url, ConfigError> {
    let url = Url::parse(endpoint).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    url.ok_or_else(|| ConfigError(format!("the {store} endpoint must be an http:// or https:// URL")))
}

fn variables() -> Variables {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(_, value)| !value.is_empty())
        .collect()
}

/// Removes the variables for a session token and for unsigned requests, which must not mix with a key from elsewhere.
fn without_token(mut variables: Variables) -> Variables {
    variables.retain(|name, _| !matches!(key_of(name), Some(Key::Token | Key::SkipSignature)));
    variables
}

/// Returns the object_store setting that an `AWS_*` variable stands for.
fn key_of(variable: &str) -> Option<Key> {
    variable.starts_with("AWS_").then(|| variable.to_ascii_lowercase().parse().ok())?
}

/// Applies the `AWS_*` variables to a builder.
///
/// object_store prefers `AWS_ENDPOINT_URL_S3` even to an explicit endpoint, so that variable is set as the ordinary
/// endpoint. Its name sorts after `AWS_ENDPOINT_URL`, so it overrides that one.
fn configure(builder: AmazonS3Builder, variables: &Variables) -> AmazonS3Builder {
    variables.iter().fold(builder, |builder, (name, value)| match key_of(name) {
        Some(Key::S3Endpoint) => builder.with_endpoint(value),
        Some(key) => builder.with_config(key, value),
        None => builder,
    })
}

/// Returns the endpoint that the `AWS_*` variables name.
pub fn s3_endpoint_variable() -> Option<String> {
    s3().get_config_value(&Key::Endpoint)
}

/// A builder with the settings of the `AWS_*` variables. A caller that has credentials of its own uses [`S3Options`].
pub fn s3() -> AmazonS3Builder {
    configure(AmazonS3Builder::new(), &variables()).with_http_connector(Connector(None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_in_the_host_or_in_the_path() {
        let check = |endpoint, bucket| address(endpoint, bucket, true).map_err(|error| error.0);
        assert_eq!(
            check("http://localhost:19000/", "lake"),
            Ok(("http://lake.localhost:19000".into(), true))
        );
        assert_eq!(check("https://lake.s3.example", "lake"), Ok(("https://lake.s3.example".into(), true)));
        assert_eq!(check("http://127.0.0.1:9000", "lake"), Ok(("http://127.0.0.1:9000".into(), false)));
        assert_eq!(check("http://[::1]:9000", "lake"), Ok(("http://[::1]:9000".into(), false)));
        for bucket in ["Lake", "a_b", "other.example/", "a@b"] {
            assert!(check("https://s3.example", bucket).unwrap_err().contains("path-style"), "{bucket}");
        }
        assert!(check("localhost:9000", "lake").is_err());
    }

    #[test]
    fn settings_win_over_the_environment() {
        let variables: Variables = [
            ("AWS_ENDPOINT_URL", "http://general.example"),
            ("AWS_ENDPOINT_URL_S3", "http://s3.example"),
            ("AWS_ACCESS_KEY_ID", "node"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_SESSION_TOKEN", "token"),
            ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
        let effective = |options: S3Options| {
            let builder = options.builder_in(variables.clone()).unwrap();
            [Key::S3Endpoint, Key::Endpoint, Key::AccessKeyId, Key::Token, Key::VirtualHostedStyleRequest]
                .map(|key| builder.get_config_value(&key).unwrap_or_default())
        };
        assert_eq!(effective(S3Options::new("lake")), ["", "http://s3.example", "node", "token", "false"]);
        let own = S3Options {
            endpoint: Some("http://own.example".to_owned()),
            access_key: AccessKey::parse("own", "secret", "").unwrap(),
            ..S3Options::new("lake")
        };
        assert_eq!(effective(own), ["", "http://own.example", "own", "", "false"]);
    }
}
