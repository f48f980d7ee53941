//! Opens the store of a table's files, with the settings of the connector, the catalog and the table.

use base::config::kinds::Password;
use base::config::tiered_storage::{Azure, Gcs};
use connect::config::{ConfigKey, Type, Validator};
use connect::{Error, Properties, Release, Result};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use service_runtime::object_stores::{self, AccessKey, S3Options};

use super::aws_login;
use super::catalog::{Catalog, DELEGATION_HEADER, Loaded};
use super::remote_signer::RemoteSigner;
use crate::common::config_keys::key;
use crate::common::object_storage::{Store, retries, unusable};

const REMOTE_SIGNING: &str = "iceberg.catalog.s3.remote-signing-enabled";

pub(super) const KEYS: &[ConfigKey] = &[
    key(REMOTE_SIGNING, Type::Boolean, "Whether the catalog signs requests to S3. By default it does if it offers to, and no access key is set.").null(),
    key("iceberg.catalog.s3.sse.type", Type::String, "Server-side encryption, unless the table names one.")
        .null()
        .validator(Validator::OneOfAnyCase(&["", "none", "s3", "kms", "dsse-kms", "custom"])),
    key("iceberg.catalog.s3.sse.key", Type::Password, "The KMS key's id, or the custom key in Base64.").null(),
    key("iceberg.catalog.gcs.oauth2.token", Type::Password, "A token for Google Cloud Storage, unless the catalog or the environment has one.").null(),
    key("iceberg.catalog.gcs.service.host", Type::String, "Another endpoint than Google's. It needs a token.").null(),
    key("iceberg.catalog.adls.sas-token.*", Type::Password, "The SAS token of an Azure account, unless the catalog or the environment has credentials.").null(),
    key("iceberg.catalog.adls.auth.shared-key.account.key", Type::Password, "The account's key instead.").null(),
    key("iceberg.catalog.adls.connection-string.*", Type::Password, "The URL of an account's Blob endpoint. It needs a token or a key.").null(),
];

/// The part of a file's location that selects its object store.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Bucket {
    scheme: String,
    name: String,
    /// The index of the bucket's credential in [`Loaded::credentials`].
    credential: Option<usize>,
}

/// Returns the bucket of a file, and the file's name in it.
pub(super) fn locate<'a>(table: &Loaded, location: &'a str) -> (Bucket, &'a str) {
    let (scheme, rest) = match location.split_once(':') {
        Some(parts) if !location.starts_with('/') => parts,
        _ if location.starts_with('/') => ("file", location),
        _ => ("", location),
    };
    let rest = rest.trim_start_matches('/');
    let (bucket, name) =
        if scheme == "file" { ("", rest) } else { rest.split_once('/').unwrap_or((rest, "")) };

    // The credential with the longest matching prefix applies. A catalog may spell a prefix with another scheme, such
    // as s3a, so the last credential serves if none matches.
    let credential = (0..table.credentials.len()).max_by_key(|index| {
        let prefix = &table.credentials[*index].prefix;
        location.starts_with(prefix).then_some(prefix.len())
    });
    (Bucket { scheme: scheme.to_owned(), name: bucket.to_owned(), credential }, name)
}

/// The settings for one bucket.
pub(super) struct Access<'a> {
    catalog: &'a Catalog,
    bucket: &'a Bucket,
    /// The settings and credentials that the catalog has returned with the table.
    vended: Properties,
}

impl<'a> Access<'a> {
    pub(super) fn new(catalog: &'a Catalog, table: &Loaded, bucket: &'a Bucket) -> Self {
        let mut vended = table.config.clone();
        if let Some(index) = bucket.credential {
            vended.extend(table.credentials[index].config.clone());
        }
        Self { catalog, bucket, vended }
    }

    /// Returns a setting. The value that came with the table takes precedence.
    fn get(&self, name: &str) -> Option<&str> {
        let value = self.vended.get(name).or(self.catalog.settings.get(name));
        value.map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns a setting about the store's address. Here the connector's value takes precedence, because the catalog
    /// may know the store under another address than the worker.
    fn address(&self, name: &str) -> Option<&str> {
        self.catalog.settings.get(name).map(String::as_str).or(self.get(name))
    }

    pub(super) fn open(&self) -> Result<Store> {
        match &*self.bucket.scheme {
            "file" if self.catalog.allows_files => Ok(Store::Folder("/".into())),
            "file" => Err(Error::config(
                "it is a local file, but iceberg.catalog.warehouse is not a local directory",
            )),
            "s3" | "s3a" | "s3n" => self.s3(),
            "gs" | "gcs" => self.gcs(),
            "abfs" | "abfss" | "wasb" | "wasbs" => self.azure(),
            _ => Err(Error::config("it is not in S3, Google Cloud Storage, Azure or a local directory")),
        }
    }

    fn offers_signer(&self) -> bool {
        self.get("s3.remote-signing-enabled").is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    fn uses_signer(&self) -> bool {
        let config = &self.catalog.config;
        if config.originals().contains_key(REMOTE_SIGNING) {
            return config.boolean(REMOTE_SIGNING);
        }
        // A connector created before 1.1 may depend on the worker's own credentials.
        self.offers_signer() && self.get("s3.access-key-id").is_none() && config.created_by() >= Release::V1_1
    }

    /// Adds a likely cause to an error of the store.
    pub(super) fn explain(&self, error: Error) -> Error {
        if self.offers_signer() && !self.uses_signer() {
            return error.within(format!(
                "the catalog offers to sign requests to S3, which needs {REMOTE_SIGNING}=true"
            ));
        }
        let has_key = self.get("s3.access-key-id").is_some() || self.uses_signer();
        if self.bucket.scheme.starts_with("s3") && !has_key {
            return error.within(format!(
                "the catalog has sent no credentials, so the worker's are used. Set iceberg.catalog.s3.access-key-id and secret-access-key, \
                 or let the catalog grant iceberg.catalog.header.{DELEGATION_HEADER}=vended-credentials. A store other than Amazon's also \
                 needs iceberg.catalog.s3.endpoint"
            ));
        }
        error
    }

    /// Opens the table's S3 bucket. `vended` has the settings and credentials that the catalog has returned with the
    /// table.
    fn s3(&self) -> Result<Store> {
        let config = &self.catalog.config;
        let mut options = S3Options::new(&self.bucket.name);
        options.endpoint = self.address("s3.endpoint").map(str::to_owned);
        options.is_virtual_hosted =
            self.address("s3.path-style-access").is_some_and(|value| value.eq_ignore_ascii_case("false"));

        // An access key's id, secret and token must all come from the table, or all from the connector.
        let is_vended = self.vended.contains_key("s3.access-key-id");
        let source = if is_vended { &self.vended } else { &self.catalog.settings };
        let [id, secret, token] = ["s3.access-key-id", "s3.secret-access-key", "s3.session-token"]
            .map(|name| source.get(name).map_or("", String::as_str));
        options.access_key = AccessKey::parse(id, secret, token).map_err(unusable)?;

        // Bulk deletes are off, because a signer authorizes a request by its URL, and the URL of a bulk delete does
        // not name the objects.
        let mut builder = options.builder().map_err(unusable)?.with_disable_bulk_delete(true);
        if let Some(region) =
            self.get("client.region").or(self.get("s3.region")).or(aws_login::region(config))
        {
            builder = builder.with_region(region);
        }

        // With a signer, the catalog signs each request. Vended credentials are used as they are, without assuming a
        // role.
        if self.uses_signer() {
            let region = builder.get_config_value(&AmazonS3ConfigKey::Region);
            builder = builder.with_skip_signature(true).with_http_connector(self.signer(region)?);
        } else if !is_vended {
            builder = aws_login::assume_role(config, builder)?;
        }
        Store::s3(self.encrypted(builder)?)
    }

    fn signer(&self, region: Option<String>) -> Result<RemoteSigner> {
        let base = self.get("signer.uri").or(self.get("s3.signer.uri")).unwrap_or(&self.catalog.uri);
        let endpoint =
            self.get("signer.endpoint").or(self.get("s3.signer.endpoint")).unwrap_or("v1/aws/s3/sign");
        let url = if endpoint.contains("://") {
            endpoint.to_owned()
        } else {
            format!("{}/{}", base.trim_end_matches('/'), endpoint.trim_start_matches('/'))
        };

        let mut catalog = self.catalog.clone();
        if let Some(token) = self.vended.get("token") {
            catalog.token = Some(token.clone());
        }
        let client = object_stores::http_client().map_err(unusable)?;
        Ok(RemoteSigner::new(catalog, client, url, region.unwrap_or_else(|| "us-east-1".to_owned())))
    }

    /// Adds the server-side encryption that the table names, or else the connector.
    fn encrypted(&self, builder: AmazonS3Builder) -> Result<AmazonS3Builder> {
        let chosen = [&self.vended, &self.catalog.settings].into_iter().find_map(|source| {
            let kind = source.get("s3.sse.type")?.trim().to_ascii_lowercase();
            (!kind.is_empty() && kind != "none").then_some(kind)
        });
        let Some(kind) = chosen else { return Ok(builder) };

        let algorithm = "aws_server_side_encryption".parse().expect("object_store has this key");
        match (&*kind, self.get("s3.sse.key")) {
            ("s3", _) => Ok(builder.with_config(algorithm, "AES256")),
            ("kms", None) => Ok(builder.with_config(algorithm, "aws:kms")),
            ("kms", Some(key)) => Ok(builder.with_sse_kms_encryption(key)),
            ("dsse-kms", None) => Ok(builder.with_config(algorithm, "aws:kms:dsse")),
            ("dsse-kms", Some(key)) => Ok(builder.with_dsse_kms_encryption(key)),
            ("custom", Some(key)) => Ok(builder.with_ssec_encryption(key)),
            ("custom", None) => Err(Error::config("s3.sse.type=custom needs iceberg.catalog.s3.sse.key")),
            _ => Err(Error::config(format!("s3.sse.type={kind:.40} is not supported"))),
        }
    }

    fn gcs(&self) -> Result<Store> {
        let mut gcs = Gcs::default();
        gcs.bucket.clone_from(&self.bucket.name);
        gcs.endpoint = self.address("gcs.service.host").map(str::to_owned);
        let mut builder = object_stores::gcs(&gcs).map_err(unusable)?;
        if let Some(token) = self.get("gcs.oauth2.token") {
            if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(Error::config("gcs.oauth2.token has characters that no token has"));
            }
            builder = builder.with_bearer_token(token);
        } else if gcs.endpoint.is_some() {
            return Err(Error::config(
                "gcs.service.host would receive the worker's token: set iceberg.catalog.gcs.oauth2.token",
            ));
        }
        Ok(Store::Objects(Box::new(builder.with_retry(retries()).build().map_err(unusable)?)))
    }

    fn azure(&self) -> Result<Store> {
        let (container, host) =
            self.bucket.name.split_once('@').ok_or_else(|| Error::config("it names no container"))?;
        let account = host.split('.').next().unwrap_or_default();
        let of_account =
            |name: &str| self.get(&format!("{name}.{host}")).or(self.get(&format!("{name}.{account}")));

        let mut azure = Azure::default();
        azure.container = container.to_owned();
        azure.account = Some(account.to_owned());
        azure.sas_token = of_account("adls.sas-token").map(Password::new);
        if azure.sas_token.is_none() {
            azure.key = self.get("adls.auth.shared-key.account.key").map(Password::new);
        }
        azure.endpoint = of_account("adls.connection-string").map(str::to_owned);
        if azure.endpoint.is_none() && !host.ends_with(".core.windows.net") {
            azure.endpoint = Some(format!("https://{}", host.replacen(".dfs.", ".blob.", 1)));
        }

        // The worker's own identity must not be sent to an endpoint that the catalog or the connector has chosen.
        if azure.endpoint.is_some() && azure.sas_token.is_none() && azure.key.is_none() {
            return Err(Error::config(format!(
                "the endpoint would receive the worker's token: set iceberg.catalog.adls.sas-token.{account}"
            )));
        }

        let builder = object_stores::azure(&azure).map_err(unusable)?;
        Ok(Store::Azure(Box::new(builder.with_retry(retries()).build().map_err(unusable)?)))
    }
}
